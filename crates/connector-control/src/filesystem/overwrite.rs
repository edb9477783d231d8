//! Deletes the files that an `INSERT OVERWRITE` replaces.
//!
//! When the commit begins, the sink lists the files that it may replace in its *start file*. It empties the list once
//! they are deleted, and the file is removed when the job has ended.
//!
//! Invariants:
//!
//! - No file is deleted before all output of the sink is visible.
//! - Only listed files are deleted, so a commit that is delayed or repeated leaves the files of later jobs alone.

use std::collections::{BTreeMap, BTreeSet};

use arrow_schema::DataType;
use chrono::NaiveDate;
use weir_connector_kinds::filesystem::{is_visible_file, static_partition_option, success_file};
use weir_coordination::metadata::JobRecord;
use weir_storage::FileInfo;
use weir_types::graph::OperatorSpec;
use weir_types::ids::{Attempt, JobId};
use weir_types::output::{CommittedSink, END_OF_INPUT, Settlement};
use weir_types::{Code, Error, Result, partition};

use super::directory::Directory;
use super::insert_notice::InsertNotices;
use super::overwrite_lock::OverwriteLock;
use super::partition_names::{DEFAULT_NAME, is_null_partition, push_directory, unescape};
use super::parts::family_of;
use super::staged::{self, STAGED};
use super::{check_in_sight, unsettled};
use crate::bounds::Bounds;
use crate::overwrites::Overwrite;

/// Keeps the path of a table without files in existence, because a bucket has no empty directories.
const EMPTY_FILE: &str = ".empty";

/// The deletion that accompanies the last commit of a sink.
pub(super) struct Replacement {
    table: Directory,
    bounds: Bounds,
    job: JobId,
    /// See [`super::parts::file_family`].
    family: String,
    /// The attempt whose marker file identifies the directory.
    writer: Option<Attempt>,
    partitioning: Partitioning,
}

/// The partition columns of a table.
#[derive(Default)]
struct Partitioning {
    /// The types of the columns, in the order of the directory levels.
    types: Vec<DataType>,
    /// The value in a directory name that stands for NULL.
    default_name: String,
    /// The directory of the partition that the statement names in full. It is replaced even if it receives no rows.
    named: Option<String>,
    /// The name of the file that marks a partition as complete.
    success_file: Option<String>,
}

/// The normalized name and value of each partition column. An unpartitioned table has one partition, with an empty key.
type PartitionKey = Vec<(String, Option<String>)>;

type Tree = BTreeMap<String, Vec<FileInfo>>;

/// Returns the spelling in which Weir writes a partition value, if the type has several.
fn normalized(value: &str, data_type: &DataType) -> Option<String> {
    match data_type {
        DataType::Boolean => Some(value.to_lowercase()),
        DataType::Date32 => Some(NaiveDate::parse_from_str(value, "%Y-%m-%d").ok()?.to_string()),
        _ if data_type.is_integer() => Some(value.parse::<i64>().ok()?.to_string()),
        _ => None,
    }
}

impl Partitioning {
    fn of(job: &JobRecord, sink: &CommittedSink) -> Option<Self> {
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
        let named_level = |(name, _): &(&str, DataType)| {
            let value = sink.table.options.get(&static_partition_option(name))?;
            let mut directory = String::new();
            push_directory(name, if value.is_empty() { default_name } else { value }, &mut directory);
            Some(directory + "/")
        };
        Some(Self {
            types: levels.values().map(|(_, data_type)| data_type.clone()).collect(),
            default_name: default_name.to_owned(),
            named: levels.values().map(named_level).collect(),
            success_file: success_file(&sink.table).filter(|_| !levels.is_empty()).map(str::to_owned),
        })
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

    /// Returns the visible files in the named partition and in those that have a file of the job, whose own files begin
    /// with `prefix`. The job's files are excluded.
    fn files_replaced_by(&self, prefix: &str, tree: &Tree) -> Vec<String> {
        let is_new = |file: &FileInfo| file.name.trim_start_matches('.').starts_with(prefix);
        let staged = format!("{STAGED}/");
        let written = tree.iter().filter(|(_, files)| files.iter().any(is_new)).map(|(relative, _)| relative);
        let written: BTreeSet<PartitionKey> = written
            .chain(&self.named)
            .filter_map(|relative| self.partition_of(relative.strip_prefix(&staged).unwrap_or(relative)))
            .collect();
        let is_replaced =
            |relative: &str| self.partition_of(relative).is_some_and(|key| key.is_empty() || written.contains(&key));
        let mut replaced = Vec::new();
        for (relative, files) in tree.iter().filter(|(relative, _)| is_replaced(relative)) {
            let paths = files.iter().filter(|file| !is_new(file)).map(|file| format!("{relative}{}", file.name));
            replaced.extend(paths.filter(|path| is_visible_file(path)));
        }
        replaced
    }
}

impl Replacement {
    /// Returns the deletion that is due with `settlement`, if any.
    pub(super) fn of(job: &JobRecord, sink: &CommittedSink, settlement: &Settlement) -> Result<Option<Self>> {
        let is_last = settlement.commit.as_ref().is_some_and(|commit| commit.barrier == END_OF_INPUT);
        let Some(partitioning) = (sink.overwrites() && is_last).then(|| Partitioning::of(job, sink)).flatten() else {
            return Ok(None);
        };
        let (table, family) = super::directory(job, sink)?;
        let writer = super::marked_writer(job, settlement);
        Ok(Some(Self { table, bounds: Bounds::of(&sink.table), job: job.id.clone(), family, writer, partitioning }))
    }

    /// Deletes the replaced files. The sink's own files must be visible.
    pub(super) fn delete_old_files(&self) -> Result<()> {
        let table = &self.table;
        let start_file = table.file(&start_file(&self.family));
        let listed: BTreeSet<String> = serde_json::from_slice(&table.storage.read(&start_file)?).map_err(|error| {
            Error::new(Code::Corrupt, format!("{start_file} is damaged")).with_detail(error.to_string())
        })?;
        // A failed attempt can have left hidden files in a partition for which the result has no rows.
        let mut tree = table.storage.tree(&table.location)?;
        tree.retain(|relative, _| !relative.starts_with(STAGED));
        let mut old = self.partitioning.files_replaced_by(&self.prefix(), &tree);
        old.retain(|path| listed.contains(path));
        let visible =
            tree.iter().flat_map(|(relative, files)| files.iter().map(move |file| format!("{relative}{}", file.name)));
        if !table.location.is_local() && visible.filter(|path| is_visible_file(path)).count() == old.len() {
            table.storage.put(&table.file(EMPTY_FILE), &[])?;
        }
        table.storage.delete_many(&old.iter().map(|path| table.file(path)).collect::<Vec<_>>())?;
        let directories: BTreeSet<&str> =
            old.iter().map(|path| path.rsplit_once('/').map_or("", |split| split.0)).collect();
        directories.into_iter().try_for_each(|relative| table.child(relative).sync())?;
        if let (Some(named), Some(success_file)) = (&self.partitioning.named, &self.partitioning.success_file) {
            table.storage.put(&table.file(&format!("{named}{success_file}")), &[])?;
        }
        // Another writer may reuse the name of a deleted file before this commit is repeated.
        table.storage.put(&start_file, b"[]")
    }

    /// Lists the files to replace. They include all files of another job's last commit, or none.
    ///
    /// A family with a file in the first listing had announced its commit by then. If the notice is gone, the second
    /// listing has all of its files. Any other family counts as written after the overwrite.
    fn replaced_files(&self) -> Result<Vec<String>> {
        let table = &self.table;
        let first = table.storage.tree(&table.location)?;
        let families: BTreeSet<&str> = first.values().flatten().filter_map(|file| family_of(&file.name)).collect();
        InsertNotices::new(table, &self.bounds).check_none()?;
        let mut replaced = self.partitioning.files_replaced_by(&self.prefix(), &table.storage.tree(&table.location)?);
        replaced
            .retain(|path| path.rsplit('/').next().and_then(family_of).is_none_or(|family| families.contains(family)));
        Ok(replaced)
    }

    /// Returns the common prefix of the job's files. Several of its sinks may write to the same table.
    fn prefix(&self) -> String {
        format!("part-{}-", self.job)
    }

    fn table_lock(&self) -> OverwriteLock {
        OverwriteLock::new(&self.table, &self.job, &self.bounds)
    }

    fn checked<T>(&self, step: impl FnOnce() -> Result<T>) -> Result<T> {
        staged::check_within(&self.bounds, &self.table, &self.family)?;
        step().map_err(|error| unsettled(&self.table, error))
    }
}

impl Overwrite for Replacement {
    fn lock(&self) -> Result<()> {
        check_in_sight(&self.table, &self.family, self.writer)?;
        self.checked(|| self.table_lock().acquire())
    }

    fn begin(&self) -> Result<()> {
        self.checked(|| {
            let name = start_file(&self.family);
            if self.table.has_file(&name)? {
                return Ok(());
            }
            let replaced = serde_json::json!(self.replaced_files()?).to_string();
            let file = self.table.file(&name);
            // The list of a try that has overtaken this one must remain.
            match self.table.storage.put_if_absent(&file, replaced.as_bytes()) {
                Err(error) if error.code == Code::Unsupported => self.table.storage.put(&file, replaced.as_bytes()),
                created => created.map(drop),
            }
        })
    }

    fn has_begun(&self) -> Result<bool> {
        if self.checked(|| self.table.has_file(&start_file(&self.family)))? {
            return Ok(true);
        }
        // The absence of the file proves nothing in a directory that is not mounted.
        if !self.checked(|| self.table_lock().is_held())? {
            check_in_sight(&self.table, &self.family, self.writer)?;
        }
        Ok(false)
    }

    fn withdraw(&self) -> Result<()> {
        self.checked(|| self.table.delete_file(&start_file(&self.family)))
    }

    fn unlock(&self) -> Result<()> {
        self.checked(|| self.table_lock().release())
    }
}

/// Removes the start file and the lock of a job that has ended.
pub(super) fn clean_up(table: &Directory, job: &JobId, family: &str, bounds: &Bounds) -> Result<()> {
    OverwriteLock::new(table, job, bounds).release()?;
    table.delete_file(&start_file(family))
}

fn start_file(family: &str) -> String {
    format!(".overwriting-{family}")
}

#[cfg(test)]
mod tests {
    use weir_connector_kinds::filesystem::KIND;
    use weir_types::graph::ConnectorSpec;

    use super::*;
    use crate::overwrites::JobOverwrites;

    fn replacement(table: &Directory, job: &str) -> Replacement {
        Replacement {
            table: table.clone(),
            bounds: Bounds::of(&ConnectorSpec { kind: KIND, options: BTreeMap::new() }),
            job: JobId::new(job).unwrap(),
            family: format!("{job}-u"),
            writer: None,
            partitioning: Partitioning { default_name: DEFAULT_NAME.to_owned(), ..Partitioning::default() },
        }
    }

    fn overwrites(tables: &[&Directory], job: &str) -> JobOverwrites {
        tables.iter().map(|table| Box::new(replacement(table, job)) as Box<dyn Overwrite>).collect()
    }

    async fn begin(tables: &[&Directory], job: &str) -> Result<(), Code> {
        overwrites(tables, job).begin(async { Ok(()) }).await.map_err(|error| error.code)
    }

    fn all_files(table: &Directory) -> Vec<String> {
        table.storage.list_recursive(&table.location).unwrap().into_iter().map(|file| file.name).collect()
    }

    /// Returns the files that remain after job `j` has overwritten a table.
    fn remaining(names: &[&str], types: Vec<DataType>) -> Vec<String> {
        let directory = tempfile::tempdir().unwrap();
        let table = Directory::local(directory.path());
        for name in names {
            table.storage.put(&table.file(name), b"").unwrap();
        }
        let mut replacement = replacement(&table, "j");
        replacement.partitioning.types = types;
        replacement.begin().and_then(|()| replacement.delete_old_files()).unwrap();
        clean_up(&table, &replacement.job, &replacement.family, &replacement.bounds).unwrap();
        all_files(&table)
    }

    #[tokio::test]
    async fn the_partitions_of_a_table_share_its_lock_within_one_job() {
        let directory = tempfile::tempdir().unwrap();
        let table = Directory::local(directory.path());
        let partitions = [&table.child("d=1/h=2"), &table.child("d=2")];
        assert_eq!(begin(&partitions, "a").await, Ok(()));
        assert_eq!(begin(&[&table], "b").await, Err(Code::Unavailable));
        overwrites(&partitions, "a").unlock().await.unwrap();
        assert_eq!(begin(&[&table], "b").await, Ok(()));
    }

    #[tokio::test]
    async fn a_job_that_waits_or_has_ended_holds_no_lock() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| Directory::local(directory.path()).child(name));
        assert_eq!(begin(&[&second], "a").await, Ok(()));
        assert_eq!(begin(&[&first, &second], "b").await, Err(Code::Unavailable));
        assert_eq!(all_files(&first), [""; 0]);
        overwrites(&[&first], "c").begin(async { Err(Error::unavailable("ended")) }).await.unwrap_err();
        assert_eq!(all_files(&first), [""; 0]);
    }

    #[tokio::test]
    async fn an_ended_job_completes_all_of_its_overwrites_or_none() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| Directory::local(directory.path()).child(name));
        for (begun, expected) in [(vec![&first], Ok(false)), (vec![&first, &second], Ok(true))] {
            assert_eq!(begin(&begun, "a").await, Ok(()));
            overwrites(&[&first, &second], "a").withdraw_unless_begun().await.unwrap();
            assert_eq!(replacement(&first, "a").has_begun(), expected);
        }
    }

    #[tokio::test]
    async fn an_overwrite_waits_for_an_insert_into_its_table_or_into_a_partition() {
        for (inserted, overwritten) in [("t", "t"), ("t/d=1", "t"), ("t", "t/d=1")] {
            let directory = tempfile::tempdir().unwrap();
            let root = Directory::local(directory.path());
            root.child("t/d=1").create().unwrap();
            let notices = InsertNotices::new(&root.child(inserted), &Bounds::default());
            notices.put("a-u").unwrap();
            assert_eq!(begin(&[&root.child(overwritten)], "b").await, Err(Code::Unavailable));
            notices.remove("a-u").unwrap();
            assert_eq!(all_files(&root), [""; 0]);
            assert_eq!(begin(&[&root.child(overwritten)], "b").await, Ok(()));
        }
    }

    #[test]
    fn a_delayed_or_repeated_commit_leaves_later_files() {
        let directory = tempfile::tempdir().unwrap();
        let table = Directory::local(directory.path());
        let put = |name| table.storage.put(&table.file(name), b"").unwrap();
        let replacement = replacement(&table, "a");
        put("old");
        for added in [["part-a-0", "part-b-0"], ["old", "part-c-0"]] {
            replacement.begin().unwrap();
            added.into_iter().for_each(put);
            replacement.begin().and_then(|()| replacement.delete_old_files()).unwrap();
            assert_eq!(table.has_file("old"), Ok(added.contains(&"old")));
        }
        assert_eq!(all_files(&table), [".overwriting-a-u", "old", "part-a-0", "part-b-0", "part-c-0"]);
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
}
