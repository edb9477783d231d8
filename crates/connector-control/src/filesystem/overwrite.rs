//! Deletes the files that an `INSERT OVERWRITE` replaces.
//!
//! Invariant: no file is deleted before all output of the finished job is visible. The files to delete follow from the
//! directory alone, so an interrupted deletion can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use arrow_schema::DataType;
use chrono::NaiveDate;
use weir_connector_kinds::filesystem::{KIND, is_visible_file, static_partition_option};
use weir_coordination::metadata::JobRecord;
use weir_storage::Location;
use weir_types::graph::{ConnectorSpec, OperatorSpec};
use weir_types::output::{CommittedSink, END_OF_INPUT, Settlement};
use weir_types::{Code, Error, Result, partition};

use super::directory::Directory;
use super::listing::TableFiles;
use super::overwrite_lock::OverwriteLock;
use super::partition_names::{DEFAULT_NAME, is_null_partition, unescape};

/// The deletion that follows the last commit of a sink.
pub(super) struct Replacement {
    /// The common prefix of the job's files. Several of its sinks may write to the same table.
    new_prefix: String,
    /// The types of the partition columns, in the order of the directory levels.
    types: Vec<DataType>,
    /// The value in a directory name that stands for NULL.
    default_name: String,
    /// The partition that the statement names in full. It is replaced even if it receives no rows.
    named_partition: Option<PartitionKey>,
}

/// The normalized name and value of each partition column. An unpartitioned table has one partition, with an empty key.
type PartitionKey = Vec<(String, Option<String>)>;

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

/// Returns the spelling in which Weir writes a partition value, if the type has several.
fn normalized(value: &str, data_type: &DataType) -> Option<String> {
    match data_type {
        DataType::Boolean => Some(value.to_lowercase()),
        DataType::Date32 => Some(NaiveDate::parse_from_str(value, "%Y-%m-%d").ok()?.to_string()),
        _ if data_type.is_integer() => Some(value.parse::<i64>().ok()?.to_string()),
        _ => None,
    }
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

impl Replacement {
    /// Returns the deletion that is due after `settlement`, if any.
    pub(super) fn after(job: &JobRecord, sink: &CommittedSink, settlement: &Settlement) -> Option<Self> {
        if !sink.overwrites() || settlement.commit.as_ref()?.barrier != END_OF_INPUT {
            return None;
        }
        let operator = job.graph.operators.iter().find(|operator| operator.uid.as_ref() == Some(&sink.uid))?;
        let OperatorSpec::Sink(spec) = &operator.spec else { return None };
        let mut levels = BTreeMap::new();
        for (column, key) in &spec.metadata {
            if let Some((level, name)) = partition::parse_key(key) {
                let field = operator.schema.fields().get(*column);
                levels.insert(level, (name, field.map_or(DataType::Utf8, |field| field.data_type().clone())));
            }
        }
        let default_name = sink.table.text("partition.default-name").unwrap_or(DEFAULT_NAME);
        let named_value = |(name, _): &(&str, DataType)| {
            let value = sink.table.options.get(&static_partition_option(name))?;
            let is_null = value.is_empty() || is_null_partition(value, default_name);
            Some((name.to_lowercase(), (!is_null).then(|| value.clone())))
        };
        Some(Self {
            new_prefix: format!("part-{}-", job.id),
            types: levels.values().map(|(_, data_type)| data_type.clone()).collect(),
            default_name: default_name.to_owned(),
            named_partition: levels.values().map(named_value).collect(),
        })
    }

    /// Makes the job's files visible with `publish`, and deletes those that they replace. This is idempotent.
    pub(super) fn commit(&self, lock: &OverwriteLock<'_>, publish: impl FnOnce() -> Result<()>) -> Result<()> {
        let unsettled = |error| super::unsettled(lock.table, error);
        lock.acquire().and_then(|()| lock.begin()).map_err(unsettled)?;
        publish()?;
        self.delete_old_files(lock).and_then(|()| lock.complete()).map_err(unsettled)
    }

    /// Returns the partition that contains a directory. Other writers may spell it differently, as in `m=01` for `m=1`.
    fn partition_of(&self, relative: &str) -> Option<PartitionKey> {
        let mut directories = relative.split('/');
        let mut key = PartitionKey::new();
        for data_type in &self.types {
            let (name, value) = directories.next()?.split_once('=')?;
            let value = unescape(value)?;
            let is_null = is_null_partition(&value, &self.default_name);
            let value = (!is_null).then(|| normalized(&value, data_type).unwrap_or(value));
            key.push((unescape(name)?.to_lowercase(), value));
        }
        Some(key)
    }

    /// Deletes the visible files of other writers: all of them, or those in the partitions that the job has written.
    fn delete_old_files(&self, lock: &OverwriteLock<'_>) -> Result<()> {
        let table = lock.table;
        let tree = table.storage.tree(&table.location)?;
        // Check after listing, because a concurrent try of this commit may have passed the lock on to another job.
        if lock.is_complete()? {
            return Ok(());
        }
        let is_new = |name: &str| name.starts_with(&self.new_prefix);
        let written: BTreeSet<PartitionKey> = tree
            .iter()
            .filter(|(_, files)| files.iter().any(|file| is_new(&file.name)))
            .filter_map(|(relative, _)| self.partition_of(relative))
            .chain(self.named_partition.clone())
            .collect();
        for (relative, files) in tree {
            if !self.partition_of(&relative).is_some_and(|key| key.is_empty() || written.contains(&key)) {
                continue;
            }
            let paths = files.iter().filter(|file| !is_new(&file.name)).map(|file| format!("{relative}{}", file.name));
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

    fn lock<'a>(table: &'a Directory, family: &'a str) -> OverwriteLock<'a> {
        let unrestricted = ConnectorSpec { kind: KIND, options: BTreeMap::new() };
        OverwriteLock::new(table, family, &crate::bounds::Bounds::of(&unrestricted))
    }

    #[test]
    fn a_partition_shares_the_lock_of_its_table() {
        let directory = tempfile::tempdir().unwrap();
        let table = Directory::local(directory.path());
        let partition = table.child("d=1/h=2");
        lock(&table, "a").acquire().unwrap();
        assert_eq!(lock(&partition, "b").acquire().unwrap_err().code, Code::Unavailable);
        assert_eq!(lock(&table, "a").has_begun(), Ok(false), "a lock that was granted late obliges a job to nothing");
        lock(&table, "a").begin().unwrap();
        assert_eq!([lock(&table, "a").has_begun(), lock(&partition, "b").has_begun()], [Ok(true), Ok(false)]);
    }

    /// Returns the files that remain after job `j` has overwritten a table.
    fn remaining(names: &[&str], types: Vec<DataType>) -> Vec<String> {
        let directory = tempfile::tempdir().unwrap();
        let table = Directory::local(directory.path());
        for name in names {
            table.storage.put(&table.file(name), b"").unwrap();
        }
        replacement("j", types).commit(&lock(&table, "j-u"), || Ok(())).unwrap();
        lock(&table, "j-u").clean_up().unwrap();
        all_files(&table)
    }

    fn replacement(job: &str, types: Vec<DataType>) -> Replacement {
        Replacement {
            new_prefix: format!("part-{job}-"),
            types,
            default_name: DEFAULT_NAME.to_owned(),
            named_partition: None,
        }
    }

    fn all_files(table: &Directory) -> Vec<String> {
        table.storage.list_recursive(&table.location).unwrap().into_iter().map(|file| file.name).collect()
    }

    #[test]
    fn overlapping_and_repeated_commits_leave_the_files_of_the_later_job() {
        let directory = tempfile::tempdir().unwrap();
        let table = Directory::local(directory.path());
        let lock = |family| lock(&table, family);
        let commit = |job, publish: &dyn Fn() -> Result<()>| replacement(job, Vec::new()).commit(&lock(job), publish);
        let put = |name| table.storage.put(&table.file(name), b"");

        commit("a", &|| put("part-a-0").and(Err(Error::unavailable("interrupted")))).unwrap_err();
        assert_eq!(commit("b", &|| put("part-b-0")).unwrap_err().code, Code::Unavailable);
        lock("cancelled").clean_up().unwrap();
        assert_eq!(all_files(&table), [".overwrite-lock", ".overwriting-a", "part-a-0"]);

        commit("a", &|| put("part-a-1")).unwrap();
        commit("b", &|| put("part-b-0")).unwrap();
        commit("a", &|| Ok(())).unwrap();
        lock("a").clean_up().unwrap();
        lock("b").clean_up().unwrap();
        assert_eq!(all_files(&table), ["part-b-0"]);
    }

    #[test]
    fn the_written_partitions_or_the_whole_table_are_replaced() {
        let names = ["d=1/_SUCCESS", "d=1/old", "d=1/part-j-u", "d=1/x/old", "d=10/old"];
        assert_eq!(remaining(&names, vec![DataType::Int32]), ["d=1/_SUCCESS", "d=1/part-j-u", "d=10/old"]);
        assert_eq!(remaining(&names, Vec::new()), ["d=1/_SUCCESS", "d=1/part-j-u"]);
    }

    #[test]
    fn other_spellings_of_a_written_partition_are_replaced() {
        for (old, new) in [
            ("City=New%20York/old", "city=New York/part-j-u"),
            ("d=__HIVE_DEFAULT_PARTITION__/old", "d=__DEFAULT_PARTITION__/part-j-u"),
        ] {
            assert_eq!(remaining(&[old, new], vec![DataType::Utf8]), [new]);
        }
        let months = ["m=01/old", "m=1/part-j-u"];
        assert_eq!(remaining(&months, vec![DataType::Int32]), ["m=1/part-j-u"]);
        assert_eq!(remaining(&months, vec![DataType::Utf8]), months);
    }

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
