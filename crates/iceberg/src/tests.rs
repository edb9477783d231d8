//! Tests of whole tables in a directory. The integration tests add other catalogs, and other engines as readers and writers.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{AsArray, BooleanArray, Int64Array, RecordBatch};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use weir_connector_kinds::catalog::{CatalogChange, IfExists, TableDefinition};
use weir_connector_kinds::iceberg::KIND;
use weir_connector_kinds::row_group_filter::{self, Bound, ColumnRange};
use weir_types::Code;
use weir_types::connector::settings::REPLAY_ENDS;
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::ids::{BarrierId, JobId};
use weir_types::snapshot::SplitPosition;

use crate::columns::arrow_schema;
use crate::commit::snapshot::NewSnapshot;
use crate::commit::{self, Prepared};
use crate::data::FileBuilder;
use crate::maintenance::{compaction, maintain};
use crate::manifest::{Content, Entry};
use crate::metadata::{MAIN, SnapshotRef, Update};
use crate::read::{Progress, Scan, splits};
use crate::table::Change;
use crate::tags::{self, Holder};
use crate::{Author, Table, TableHandle, TableWriter, WriterId};

const NO_HISTORY: [(&str, &str); 2] =
    [("history.expire.max-snapshot-age-ms", "-1"), ("history.expire.min-snapshots-to-keep", "3")];
const CHANGES: [(&str, &str); 2] = [("streaming", "true"), ("changelog-mode", "all")];

/// How often each pair of a key and a value occurs.
type Counts = BTreeMap<(i64, i64), i64>;

/// A table with the key `id`, and the rows that it should have.
struct Fixture {
    directory: TempDir,
    options: ConnectorSpec,
    handle: TableHandle,
    random: StdRng,
    expected: BTreeMap<i64, i64>,
    barriers: u64,
}

fn schema() -> SchemaRef {
    Arc::new(Schema::new(vec![Field::new("id", DataType::Int64, false), Field::new("value", DataType::Int64, true)]))
}

fn with(table: &ConnectorSpec, options: &[(&str, &str)]) -> ConnectorSpec {
    let mut table = table.clone();
    table.options.extend(options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    table
}

fn writer_id() -> WriterId {
    WriterId::new(&JobId::new("job").unwrap(), "sink")
}

impl Fixture {
    fn new(options: &[(&str, &str)]) -> Self {
        let directory = TempDir::new().unwrap();
        let place =
            [("warehouse", directory.path().to_str().unwrap()), ("catalog-database", "db"), ("catalog-table", "t")];
        let options = with(&ConnectorSpec { kind: KIND, options: BTreeMap::new() }, &[&place, options].concat());
        let handle = TableHandle::new(&options).unwrap();
        let definition = TableDefinition { columns: schema().fields().clone(), primary_key: vec!["id".to_owned()] };
        handle.apply(&CatalogChange::CreateTable(definition, IfExists::Fail)).unwrap();
        Self { directory, options, handle, random: StdRng::seed_from_u64(7), expected: BTreeMap::new(), barriers: 0 }
    }

    /// Prepares a transaction with random changes.
    fn stage(&mut self, count: usize) -> Prepared {
        let author = Author { writer: writer_id(), attempt: 1, subtask: 0 };
        let mut writer = TableWriter::new(self.handle.load().unwrap(), author, &schema(), &[0]).unwrap();
        let change =
            |_| (self.random.random_range(-50..250), self.random.random_range(0..40), self.random.random_bool(0.2));
        let changes: Vec<(i64, i64, bool)> = (0..count).map(change).collect();
        for (id, value, is_deleted) in &changes {
            _ = if *is_deleted { self.expected.remove(id) } else { self.expected.insert(*id, *value) };
        }
        for changes in changes.chunks(16) {
            let ids = Int64Array::from_iter_values(changes.iter().map(|change| change.0));
            let values = Int64Array::from_iter(changes.iter().map(|change| (!change.2).then_some(change.1)));
            let is_deleted = BooleanArray::from(Vec::from_iter(changes.iter().map(|change| change.2)));
            writer
                .write(RecordBatch::try_new(schema(), vec![Arc::new(ids), Arc::new(values)]).unwrap(), Some(is_deleted))
                .unwrap();
        }
        self.barriers += 1;
        (BarrierId(self.barriers), writer.prepare(None, false).unwrap().unwrap())
    }

    fn commit(&self, transactions: &[Prepared]) -> Vec<String> {
        commit::commit(&[(self.handle.clone(), transactions.to_vec())]).unwrap()
    }

    fn change(&mut self, count: usize) {
        let staged = self.stage(count);
        assert_eq!(self.commit(&[staged]), [""; 0]);
    }

    fn head(&self) -> i64 {
        self.handle.load().unwrap().metadata.refs[MAIN].snapshot_id
    }

    /// Makes a snapshot the current one, as a rollback does.
    fn move_head(&self, snapshot_id: i64) {
        let update = |table: &Table| {
            let target = SnapshotRef { snapshot_id, ..table.metadata.refs[MAIN].clone() };
            Ok(vec![Update::SetSnapshotRef { ref_name: MAIN.to_owned(), target }].into())
        };
        self.handle.change(update).unwrap();
    }

    fn splits(&self, options: &ConnectorSpec) -> Vec<SplitPosition> {
        splits(&TableHandle::new(options).unwrap().load().unwrap(), &[]).unwrap()
    }

    /// Adds the changes from a position on to `counts`. The scan is opened again after every chunk.
    fn read(
        &self,
        options: &ConnectorSpec,
        position: &mut SplitPosition,
        counts: &mut Counts,
    ) -> weir_types::Result<()> {
        self.read_chunks(options, position, counts, usize::MAX)
    }

    /// Returns the sum of the changes that an update reads from `start` to `end`.
    fn replay(&self, options: &ConnectorSpec, start: &SplitPosition, end: &SplitPosition) -> Counts {
        let mut options = options.clone();
        options.set(&REPLAY_ENDS, &BTreeMap::from([(end.split.clone(), end.context.state.clone())]));
        let mut position = SplitPosition { end: Some(end.offset), ..start.clone() };
        let mut counts = Counts::new();
        self.read(&options, &mut position, &mut counts).unwrap();
        assert_eq!((position.offset, &position.context), (end.offset, &end.context));
        counts
    }

    fn read_chunks(
        &self,
        options: &ConnectorSpec,
        position: &mut SplitPosition,
        counts: &mut Counts,
        chunks_max: usize,
    ) -> weir_types::Result<()> {
        let table = TableHandle::new(options)?.load()?;
        let spec = SourceSpec {
            table: "t".to_owned(),
            connector: options.clone(),
            scan_schema: schema(),
            metadata: BTreeMap::new(),
            pushed_filters: Vec::new(),
            split_filter: None,
            calls: Vec::new(),
            calc: None,
            watermark: None,
        };
        let mut scan = Scan::open(table.clone(), &spec, position)?;
        for _ in 0..chunks_max {
            let Progress::Rows(chunk) = scan.advance(37)? else { break };
            let [ids, values] =
                [0, 1].map(|index| chunk.rows.column(index).as_primitive::<Int64Type>().values().to_vec());
            for row in ids.into_iter().zip(values) {
                *counts.entry(row).or_default() += if chunk.is_retraction { -1 } else { 1 };
                assert!(matches!(counts[&row], 0 | 1), "{row:?}");
            }
            position.offset = chunk.next_offset;
            position.context.state = chunk.state;
            if chunk.rows.num_rows() > 0 {
                scan = Scan::open(table.clone(), &spec, position)?;
            }
        }
        counts.retain(|_, count| *count != 0);
        Ok(())
    }

    fn rows(&self, options: &ConnectorSpec) -> Counts {
        let mut counts = Counts::new();
        self.splits(options).iter_mut().for_each(|split| self.read(options, split, &mut counts).unwrap());
        counts
    }

    fn expected(&self) -> Counts {
        self.expected.iter().map(|(id, value)| ((*id, *value), 1)).collect()
    }

    fn files(&self) -> Vec<std::path::PathBuf> {
        let entries =
            ["data", "metadata"].map(|kind| std::fs::read_dir(self.directory.path().join("db/t").join(kind)).unwrap());
        entries.into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
    }
}

#[test]
fn upserts_and_their_changelog_stay_exact_during_compactions() {
    for (version, partitions) in [("2", ""), ("3", ""), ("2", "truncate(20, value)"), ("3", "bucket(2, id)")] {
        let mut table = Fixture::new(&[("format-version", version), ("partitioned-by", partitions)]);
        table.change(300);
        let streaming = with(&table.options, &CHANGES);
        let mut position = table.splits(&streaming).remove(0);
        let mut followed = Counts::new();
        let mut compactions = 0;
        for round in 0..12 {
            let base = table.handle.load().unwrap();
            let rewrites = compaction::rewrite(&base).unwrap();
            let staged = [table.stage(30), table.stage(if round == 9 { 1500 } else { 5 })];
            table.commit(&staged);
            compactions += u32::from(!rewrites.is_empty() && compaction::commit(&base, &rewrites).unwrap());
            table.read(&streaming, &mut position, &mut followed).unwrap();
            assert_eq!(followed, table.expected(), "{version} {partitions} {round}");
        }
        assert_eq!(table.rows(&table.options), table.expected());
        assert!(compactions > 0);
    }
}

#[test]
fn a_transaction_is_committed_once_and_a_missing_one_is_reported() {
    let mut table = Fixture::new(&[]);
    let first = table.stage(50);
    let manifest = std::fs::read(&first.1.manifest).unwrap();
    table.commit(std::slice::from_ref(&first));
    table.change(500);
    // The process has ended between the commit and the deletion.
    std::fs::write(&first.1.manifest, manifest).unwrap();
    assert_eq!(table.commit(&[first]), [""; 0]);
    let committed = table.expected();
    let lost = table.stage(50);
    std::fs::remove_file(&lost.1.manifest).unwrap();
    assert_eq!(table.commit(&[lost]).len(), 1);
    assert_eq!(table.rows(&table.options), committed);
}

#[test]
fn files_stay_few_and_those_of_a_staged_transaction_survive() {
    let mut table = Fixture::new(&NO_HISTORY);
    let mut most_files = 0;
    for _ in 0..60 {
        let staged = table.stage(20);
        while maintain(&table.handle, true).unwrap() {}
        table.commit(&[staged]);
        most_files = most_files.max(table.files().len());
    }
    assert_eq!(table.rows(&table.options), table.expected());
    assert!(most_files < 90, "{most_files}");
    let committed = table.expected();
    let (_, aborted) = table.stage(20);
    commit::close(&table.handle, &writer_id(), 1).unwrap();
    let prefix = aborted.manifest.rsplit_once('-').unwrap().0;
    assert!(table.files().iter().all(|file| !file.to_str().unwrap().starts_with(prefix)));
    assert!(!commit::has_traces(&table.handle.load().unwrap(), &writer_id()).unwrap());
    assert_eq!(table.rows(&table.options), committed);
}

#[test]
fn a_tag_keeps_unread_snapshots_and_a_replay_needs_none() {
    let mut table = Fixture::new(&NO_HISTORY);
    table.change(100);
    let streaming = with(&table.options, &CHANGES);
    let start = table.splits(&streaming).remove(0);
    tags::keep_input(&table.handle, Holder::Savepoint("sp-1"), "source", &start).unwrap();
    (0..6).for_each(|_| table.change(20));
    maintain(&table.handle, false).unwrap();
    let mut position = start.clone();
    let mut counts = Counts::new();
    table.read(&streaming, &mut position, &mut counts).unwrap();
    assert_eq!(counts, table.expected());

    tags::release(&table.handle, "sp-1").unwrap();
    maintain(&table.handle, false).unwrap();
    assert_eq!(table.read(&streaming, &mut start.clone(), &mut Counts::new()).unwrap_err().code, Code::OffsetTruncated);
    assert_eq!(table.replay(&streaming, &start, &position), counts);
}

#[test]
fn a_reader_and_its_replay_follow_a_branch_to_any_snapshot() {
    let mut table = Fixture::new(&[]);
    table.change(100);
    let streaming = with(&table.options, &CHANGES);
    let start = table.splits(&streaming).remove(0);
    let mut position = start.clone();
    let mut counts = Counts::new();
    let mut versions = Vec::new();
    for round in 0..30 {
        versions.push((table.head(), table.expected.clone()));
        if round % 3 == 0 {
            table.change(100);
        } else {
            let (snapshot_id, rows) = &versions[table.random.random_range(0..versions.len())];
            table.move_head(*snapshot_id);
            table.expected = rows.clone();
        }
        // The branch often moves while the reader is within a step.
        let chunks = if round % 4 == 3 { usize::MAX } else { table.random.random_range(1..5) };
        table.read_chunks(&streaming, &mut position, &mut counts, chunks).unwrap();
        assert!(chunks < usize::MAX || counts == table.expected(), "{round}");
        // The update of a restored job rewinds only the offset.
        let rewound = SplitPosition { offset: 0, ..position.clone() };
        assert_eq!(
            table.replay(&streaming, if round % 2 == 0 { &start } else { &rewound }, &position),
            counts,
            "{round}"
        );
    }
}

#[test]
fn a_rollback_fails_a_read_of_inserts_and_is_skipped_on_request() {
    let mut table = Fixture::new(&[]);
    table.change(100);
    let first = table.head();
    table.change(100);
    let second = table.head();
    for (mode, expected) in [("insert-only", Some(Code::FailedPrecondition)), ("skip-overwrites", None)] {
        let streaming = with(&table.options, &[("streaming", "true"), ("changelog-mode", mode)]);
        let mut position = table.splits(&streaming).remove(0);
        let mut counts = Counts::new();
        table.read(&streaming, &mut position, &mut counts).unwrap();
        table.move_head(first);
        assert_eq!(table.read(&streaming, &mut position, &mut counts).err().map(|error| error.code), expected);
        table.move_head(second);
        table.read(&streaming, &mut position, &mut counts).unwrap();
        assert_eq!(counts, table.expected());
    }
}

#[test]
fn the_tag_of_a_job_is_renewed_on_an_idle_table_and_follows_a_rollback() {
    let mut table = Fixture::new(&[]);
    table.change(100);
    let first = table.head();
    table.change(100);
    let streaming = with(&table.options, &CHANGES);
    let mut position = table.splits(&streaming).remove(0);
    let mut counts = Counts::new();
    let mut follow = |table: &Fixture| {
        table.read(&streaming, &mut position, &mut counts).unwrap();
        tags::keep_input(&table.handle, Holder::Job("job", None), "source", &position).unwrap();
        let refs = table.handle.load().unwrap().metadata.refs.clone();
        refs.into_iter().find(|(name, _)| name.starts_with(tags::INPUT_PREFIX)).unwrap()
    };
    let (ref_name, tag) = follow(&table);
    let old = Update::SetSnapshotRef { ref_name, target: SnapshotRef { max_ref_age_ms: Some(3_600_000), ..tag } };
    table.handle.change(|_| Ok(vec![old.clone()].into())).unwrap();
    assert!(follow(&table).1.max_ref_age_ms >= Some(86_400_000));
    table.move_head(first);
    assert_eq!(follow(&table).1.snapshot_id, first);
}

#[test]
fn a_read_from_the_beginning_starts_with_the_rows_of_the_oldest_snapshot() {
    let mut table = Fixture::new(&NO_HISTORY);
    let streaming = with(&table.options, &CHANGES);
    let mut of_empty_table = table.splits(&streaming).remove(0);
    (0..7).for_each(|_| table.change(60));
    maintain(&table.handle, false).unwrap();
    let mut counts = Counts::new();
    table.read(&streaming, &mut of_empty_table, &mut counts).unwrap();
    assert_eq!(counts, table.expected());
    for start in [("starting-strategy", "INCREMENTAL_FROM_EARLIEST_SNAPSHOT"), ("start-snapshot-timestamp", "1")] {
        assert_eq!(table.rows(&with(&streaming, &[start])), table.expected());
    }
}

#[test]
fn a_compaction_keeps_an_equality_delete_that_is_committed_while_it_runs() {
    let mut table = Fixture::new(&[]);
    (0..12).for_each(|_| table.change(20));
    let base = table.handle.load().unwrap();
    let rewrites = compaction::rewrite(&base).unwrap();
    let (id, _) = table.expected.pop_first().unwrap();
    let key = &base.metadata.schema().fields[..1];
    let path = base.metadata.new_path("data", ".parquet");
    let entry = Entry { path, content: Content::EqualityDeletes, equality_ids: vec![key[0].id], ..Entry::default() };
    let mut file = FileBuilder::new(&base, entry, key).unwrap();
    file.add(&RecordBatch::try_new(arrow_schema(key), vec![Arc::new(Int64Array::from(vec![id]))]).unwrap()).unwrap();
    let added = vec![Arc::new(file.finish().unwrap())];
    let delete = |current: &Table| {
        let mut change = Change::default();
        let added = added.clone();
        NewSnapshot { branch: "main", operation: "delete", added, removed: Vec::new(), summary: BTreeMap::new() }
            .write(current, &mut change)
            .map(|_| change)
    };
    table.handle.change(delete).unwrap();
    assert!(compaction::commit(&base, &rewrites).unwrap());
    assert_eq!(table.rows(&table.options), table.expected());
}

#[test]
fn a_new_branch_starts_from_main_and_its_snapshots_cannot_end_a_read_of_main() {
    let mut table = Fixture::new(&[]);
    table.change(100);
    let of_main = table.expected();
    let branch = with(&table.options, &[("branch", "audit")]);
    table.handle = TableHandle::new(&branch).unwrap();
    table.change(100);
    assert_eq!([table.rows(&table.options), table.rows(&branch)], [of_main, table.expected()]);
    let range = with(&table.options, &[("start-snapshot-timestamp", "1"), ("end-tag", "audit")]);
    assert_eq!(
        splits(&TableHandle::new(&range).unwrap().load().unwrap(), &[]).unwrap_err().code,
        Code::InvalidArgument
    );
}

#[test]
fn a_compressed_metadata_file_has_the_name_that_other_engines_compete_for() {
    let mut table = Fixture::new(&[("write.metadata.compression-codec", "gzip")]);
    table.change(10);
    assert_eq!(table.rows(&table.options), table.expected());
    let newest = table.directory.path().join("db/t/metadata/v2.gz.metadata.json");
    assert_eq!(std::fs::read(newest).unwrap()[..2], [0x1f, 0x8b]);
}

#[test]
fn a_dropped_field_is_found_at_any_depth() {
    use crate::metadata::{Field, Schema, Type};
    let with_parts = |ids: &[i32]| {
        let parts = ids.iter().map(|id| Field::new(*id, "part", false, Type::Int)).collect();
        Schema { fields: vec![Field::new(1, "row", false, Type::Struct(parts))], ..Schema::default() }
    };
    let read = with_parts(&[2, 3]).fields;
    let missing = [with_parts(&[2, 3, 4]), with_parts(&[2, 4]), Schema::default()];
    assert_eq!(missing.map(|schema| schema.first_missing(&read).map(|field| field.id)), [None, Some(3), Some(1)]);
}

#[test]
fn no_data_file_is_deleted_without_garbage_collection() {
    let mut table = Fixture::new(&[("gc.enabled", "false")]);
    table.stage(20);
    commit::close(&table.handle, &writer_id(), 1).unwrap();
    assert!(table.files().iter().any(|file| file.extension().is_some_and(|it| it == "parquet")));
}

#[test]
fn a_range_skips_partitions_and_no_wanted_row() {
    for partitions in ["truncate(25, id)", "bucket(8, id)", "id"] {
        let mut table = Fixture::new(&[("partitioned-by", partitions)]);
        table.change(if partitions == "id" { 40 } else { 400 });
        for id in table.expected.keys().copied().step_by(table.expected.len() / 3) {
            let mut options = table.options.clone();
            let bound = Some(Bound::Number(id.into()));
            row_group_filter::store(&[ColumnRange { column: 0, lower: bound.clone(), upper: bound }], &mut options);
            let rows = table.rows(&options);
            assert!(
                rows.contains_key(&(id, table.expected[&id])) && rows.len() < table.expected.len() / 3,
                "{partitions}"
            );
        }
    }
}

#[test]
fn a_damaged_file_gives_an_error_and_the_table_stays_unchanged() {
    let mut table = Fixture::new(&[("format-version", "3")]);
    table.change(200);
    table.change(20);
    let head = table.handle.load().unwrap();
    let snapshot = head.metadata.head("main");
    let files = head.files(snapshot).unwrap();
    let manifest = &head.manifests(snapshot).unwrap()[0].path;
    let staged = [table.stage(200)];
    let damaged = [
        &head.metadata_location,
        &snapshot.unwrap().manifest_list,
        manifest,
        &files.data[0].path,
        &files.deletes[0].path,
    ];
    for (number, path) in damaged.into_iter().enumerate() {
        let intact = std::fs::read(path).unwrap();
        std::fs::write(path, &intact[..intact.len().min(400) / 20]).unwrap();
        // Other credentials do not share the caches.
        let handle = TableHandle::new(&with(&table.options, &[("token", &number.to_string())])).unwrap();
        assert_eq!(commit::commit(&[(handle, staged.to_vec())]).unwrap_err().code, Code::MalformedRecord, "{path}");
        std::fs::write(path, intact).unwrap();
        assert_eq!(table.handle.load().unwrap().metadata_location, head.metadata_location);
    }
    let list = &snapshot.unwrap().manifest_list;
    let intact = std::fs::read(list).unwrap();
    // The header of an Avro file ends with the marker that also ends each block.
    let marker = &intact[intact.len() - 16..];
    std::fs::write(list, &intact[..intact.windows(16).position(|bytes| bytes == marker).unwrap() + 16]).unwrap();
    let handle = TableHandle::new(&with(&table.options, &[("token", "header")])).unwrap();
    assert_eq!(commit::commit(&[(handle, staged.to_vec())]).unwrap_err().code, Code::MalformedRecord);
    std::fs::write(list, intact).unwrap();
    table.commit(&staged);
    assert_eq!(table.rows(&table.options), table.expected());
}
