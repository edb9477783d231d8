//! `weir savepoint`, `checkpoint`, `stop`, `snapshots`: one module per family of commands.

mod annotate;
mod delete;
mod explain;
mod gc;
mod import;
mod inputs;
mod inside;
mod list;
mod take;
pub(crate) mod view;

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use weir_types::location::Location;
use weir_types::{Error, Result};

use crate::args::Global;
use crate::args::snapshots::{SnapshotArgs, SnapshotsCommand};
use crate::identity::{Identity, Named};

pub(crate) use delete::dispose;
pub(crate) use take::{checkpoint, savepoint, stop};

/// `weir snapshots …`.
pub(crate) async fn run(global: &Global, command: SnapshotsCommand) -> Result<()> {
    match command {
        SnapshotsCommand::List(args) => list::list(global, args).await,
        SnapshotsCommand::Slots(scope) => inputs::slots(global, &scope).await,
        SnapshotsCommand::Cancel(snapshot) => take::cancel(global, named(global, snapshot)?).await,
        SnapshotsCommand::Explain(snapshot) => explain::explain(global, named(global, snapshot)?).await,
        SnapshotsCommand::Show { snapshot, query } => list::show(global, named(global, snapshot)?, query).await,
        SnapshotsCommand::Label { snapshot, changes } => {
            annotate::label(global, named(global, snapshot)?, changes).await
        }
        SnapshotsCommand::Note { snapshot, text } => annotate::note(global, named(global, snapshot)?, text).await,
        SnapshotsCommand::Rename { snapshot, name } => annotate::rename(global, named(global, snapshot)?, name).await,
        SnapshotsCommand::Pin(snapshot) => annotate::pin(global, named(global, snapshot)?, true).await,
        SnapshotsCommand::Unpin(snapshot) => annotate::pin(global, named(global, snapshot)?, false).await,
        SnapshotsCommand::Import(args) => import::import(global, args).await,
        SnapshotsCommand::Delete(args) => delete::delete(global, args).await,
        SnapshotsCommand::Gc { dry_run, older_than } => gc::gc(global, dry_run, older_than).await,
        SnapshotsCommand::Inspect(args) => inside::inspect(global, args).await,
        SnapshotsCommand::Query(args) => inside::query(global, args).await,
        SnapshotsCommand::Diff { from, to, namespace } => inside::diff(global, from, to, namespace).await,
        SnapshotsCommand::Export(args) => inside::export(global, args).await,
        SnapshotsCommand::Verify(snapshot) => inside::verify(global, named(global, snapshot)?).await,
    }
}

/// Makes a snapshot's directory absolute, so that it is resolved against the client's working directory and not the
/// JobManager's. Returns a snapshot id unchanged.
pub(crate) fn local_path(snapshot: String) -> Result<String> {
    let is_path = snapshot.contains('/') || Path::new(&snapshot).is_dir();
    if is_path { absolute(Path::new(&snapshot)) } else { Ok(snapshot) }
}

/// Resolves the arguments to a snapshot reference and the namespace to search.
fn named(global: &Global, args: SnapshotArgs) -> Result<Named> {
    let namespace = Identity::load(global)?.namespace(&args.namespace)?;
    Ok(Named { text: local_path(args.snapshot)?, namespace })
}

/// Parses `KEY=VALUE` labels.
pub(crate) fn labels(texts: &[String]) -> Result<BTreeMap<String, String>> {
    let label = |text: &String| {
        let (key, value) = text
            .split_once('=')
            .ok_or_else(|| Error::invalid(format!("{text:?} is not a label")).with_hint("Write KEY=VALUE."))?;
        Ok((key.to_owned(), value.to_owned()))
    };
    texts.iter().map(label).collect()
}

/// Converts a path or a `file://` URL to an absolute path, and a bucket's URL to its canonical form.
pub(crate) fn absolute(path: &Path) -> Result<String> {
    let location = path.to_str().map_or_else(|| Ok(path.into()), Location::parse)?;
    let Some(path) = location.as_local() else { return Ok(location.to_string()) };
    let path = std::path::absolute(path)
        .map_err(|error| Error::io(format!("could not resolve the path {}", path.display()), &error))?;
    let path = without_parents(&path);
    path.into_os_string().into_string().map_err(|_| Error::invalid("paths must be valid UTF-8"))
}

/// Resolves the `..` components of an absolute path. The JobManager rejects them, because they would give one directory
/// several names.
fn without_parents(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in path.components() {
        if part != Component::ParentDir {
            resolved.push(part);
            continue;
        }
        // After a symlink, `..` refers to the parent of the link's target.
        resolved = resolved.canonicalize().unwrap_or(resolved);
        resolved.pop();
    }
    resolved
}

#[cfg(test)]
mod tests {
    use weir_types::Code;

    use super::*;

    #[test]
    fn directories_are_sent_as_absolute_paths_and_ids_as_they_are() {
        let here = std::env::current_dir().unwrap();
        for (given, sent) in [
            ("sp-1234", "sp-1234"),
            ("/x/savepoint-1", "/x/savepoint-1"),
            ("file:///x/savepoint-1", "/x/savepoint-1"),
            ("x/savepoint-1", here.join("x/savepoint-1").to_str().unwrap()),
            ("../x", here.parent().unwrap().join("x").to_str().unwrap()),
            ("/nowhere/../x/./savepoint-1/..", "/x"),
            ("/../x", "/x"),
            ("s3a://bucket/savepoint-1/", "s3://bucket/savepoint-1"),
        ] {
            assert_eq!(local_path(given.to_owned()).unwrap(), sent);
        }
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        std::fs::create_dir_all(root.join("a/b")).unwrap();
        std::os::unix::fs::symlink(root.join("a/b"), root.join("link")).unwrap();
        assert_eq!(without_parents(&root.join("link/../x")), root.join("a/x"));
        assert_eq!(local_path("hdfs://x/savepoint-1".to_owned()).unwrap_err().code, Code::Unsupported);
    }
}
