//! Deletes the files that an `INSERT OVERWRITE` replaces.
//!
//! Invariant: no file is deleted before all output of the finished job is visible. The files to delete follow from the
//! directory alone, so an interrupted deletion can be repeated.

use weir_connector_kinds::filesystem::is_visible_file;
use weir_connector_kinds::overwrite::OVERWRITE;
use weir_coordination::metadata::JobRecord;
use weir_types::graph::OperatorSpec;
use weir_types::output::{CommittedSink, END_OF_INPUT, Settlement};
use weir_types::{Code, Error, Result, partition};

use super::directory::Directory;

/// The deletion that follows the last commit of a sink.
pub(super) struct Replacement {
    /// The common prefix of the job's files. Several of its sinks may write to the same table.
    new_prefix: String,
    is_partitioned: bool,
}

/// Rejects a restored job, which would delete the part of the result that its predecessor has committed.
pub(super) fn check_restore(sink: &CommittedSink) -> Result<()> {
    if sink.table.text(OVERWRITE).is_some() {
        return Err(Error::new(Code::Unsupported, "INSERT OVERWRITE cannot be restored from a snapshot")
            .with_hint("Run the statement again from the beginning."));
    }
    Ok(())
}

impl Replacement {
    /// Returns the deletion that is due after `settlement`, if any.
    pub(super) fn after(job: &JobRecord, sink: &CommittedSink, settlement: &Settlement) -> Option<Self> {
        if sink.table.text(OVERWRITE).is_none() || settlement.commit.as_ref()?.barrier != END_OF_INPUT {
            return None;
        }
        let operator = job.graph.operators.iter().find(|operator| operator.uid.as_ref() == Some(&sink.uid))?;
        let OperatorSpec::Sink(spec) = &operator.spec else { return None };
        let is_partitioned = spec.metadata.values().any(|key| partition::parse_key(key).is_some());
        Some(Self { new_prefix: format!("part-{}-", job.id), is_partitioned })
    }

    /// Deletes the visible files of other writers: all of them, or those in the partitions that the job has written.
    pub(super) fn apply(&self, table: &Directory) -> Result<()> {
        let mut replaced = (!self.is_partitioned).then(String::new);
        // The subdirectories of a directory directly follow it.
        for (relative, files) in table.storage.tree(&table.location)? {
            let (new, old): (Vec<_>, Vec<_>) = files.iter().partition(|file| file.name.starts_with(&self.new_prefix));
            if !replaced.as_ref().is_some_and(|replaced| relative.starts_with(replaced)) {
                if new.is_empty() {
                    continue;
                }
                replaced = Some(relative.clone());
            }
            let paths = old.iter().map(|file| format!("{relative}{}", file.name));
            let visible: Vec<_> = paths.filter(|path| is_visible_file(path)).map(|path| table.file(&path)).collect();
            if !visible.is_empty() {
                table.storage.delete_many(&visible)?;
                table.child(&relative).sync()?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_written_partitions_or_the_whole_table_are_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let table = Directory::local(directory.path());
        for name in ["d=1/_SUCCESS", "d=1/old", "d=1/part-j-u", "d=1/x/old", "d=10/old"] {
            table.storage.put(&table.file(name), b"").unwrap();
        }
        let remaining = |is_partitioned| -> Vec<String> {
            Replacement { new_prefix: "part-j-".to_owned(), is_partitioned }.apply(&table).unwrap();
            table.storage.list_recursive(&table.location).unwrap().into_iter().map(|file| file.name).collect()
        };
        assert_eq!(remaining(true), ["d=1/_SUCCESS", "d=1/part-j-u", "d=10/old"]);
        assert_eq!(remaining(false), ["d=1/_SUCCESS", "d=1/part-j-u"]);
    }
}
