//! Rejects an `INSERT OVERWRITE` that would delete files which the user needs.

use std::path::Path;

use weir_connector_kinds::filesystem::KIND;
use weir_storage::Location;
use weir_types::graph::ConnectorSpec;
use weir_types::output::CommittedSink;
use weir_types::{Code, Error, Result};

use super::directory::Directory;
use super::listing::TableFiles;

/// Rejects a file, and any directory that contains the working directory, where a local cluster keeps its own data.
pub(super) fn check_target(table: &Directory) -> Result<()> {
    if let Some(path) = table.location.as_local()
        && let Ok(working_directory) = Path::new(".").canonicalize()
        && let Ok(target) = working_directory.join(path).canonicalize()
        && working_directory.starts_with(&target)
    {
        return Err(Error::invalid(format!("cannot overwrite {}", target.display()))
            .with_detail("It is or contains the working directory of the servers.")
            .with_hint("INSERT OVERWRITE deletes all files below 'path'. Give the table a directory of its own."));
    }
    table.check_not_file()
}

/// Rejects a job that would delete its own input. Unlike the planner's check, this one resolves patterns and links.
pub(super) fn check_inputs(table: &Directory, inputs: &[ConnectorSpec]) -> Result<()> {
    let target = resolve_links(table.location.clone());
    for input in inputs.iter().filter(|input| input.kind == KIND) {
        let files = TableFiles::of(input)?;
        for file in files.list(u64::MAX)? {
            let location = files.location(&file.name)?;
            if resolve_links(location.clone()).starts_with(&target) {
                return Err(Error::invalid(format!("the job overwrites {table}, but also reads its file {location}"))
                    .with_hint("Write to another directory, or narrow the path of the input."));
            }
        }
    }
    Ok(())
}

/// Returns the canonical form of a local path that exists, and any other location unchanged.
fn resolve_links(location: Location) -> Location {
    location.as_local().and_then(|path| path.canonicalize().ok()).map_or(location, Location::Local)
}

/// Rejects a restored job, which would delete the part of the result that its predecessor has committed.
pub(super) fn check_restore(sink: &CommittedSink) -> Result<()> {
    if sink.overwrites() {
        return Err(Error::new(Code::Unsupported, "INSERT OVERWRITE cannot be restored from a snapshot")
            .with_hint("Run the statement again from the beginning."));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_the_working_directory_cannot_be_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a.csv");
        std::fs::write(&file, "1").unwrap();
        for path in [Path::new(""), Path::new("."), Path::new("/"), file.as_path()] {
            assert_eq!(check_target(&Directory::local(path)).unwrap_err().code, Code::InvalidArgument);
        }
        check_target(&Directory::local(directory.path())).unwrap();
        check_target(&Directory::local(&directory.path().join("new"))).unwrap();
    }
}
