//! The splits of a source, and the meaning of their offsets. This file does no I/O.
//!
//! A split is read in *steps*, each of which is a list of files. The low bits of an offset count the rows of these files,
//! including those that are deleted or filtered out, and the high bits identify the step. A name and an offset therefore
//! suffice to resume, even with other filters.

use weir_connector_kinds::iceberg::{
    AS_OF_TIMESTAMP, CURRENT_ROWS, ChangelogMode, END, SNAPSHOT_ID, START, START_TIMESTAMP, STARTING_STRATEGY, TAG,
};
use weir_types::snapshot::SplitPosition;
use weir_types::{Code, Error, Result};

use crate::Table;
use crate::metadata::{MAIN, Snapshot, TableMetadata};

/// The number of splits among which the files of a snapshot are divided.
pub(super) const PARTS: usize = 16;
pub(super) const ROW_BITS: u32 = 36;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Split {
    /// One of the [`PARTS`] of the snapshot with this id.
    Part(i64, usize),
    /// The rows of the snapshot that is current when the split is first read.
    Current,
    /// The rows of the snapshot with this id, and then all later changes.
    RowsThenChanges(i64),
    /// The changes after the snapshot with this sequence number.
    ChangesAfter(i64),
    /// The rows of a table without snapshots.
    Empty,
}

/// Returns the offset at which the changes after a sequence number begin.
pub(super) fn offset_after(sequence_number: i64) -> Result<u64> {
    let step = u64::try_from(sequence_number).ok().filter(|number| *number < (1 << (63 - ROW_BITS)) - 1);
    step.map(|number| (number + 1) << ROW_BITS)
        .ok_or_else(|| crate::unsupported(format!("the sequence number {sequence_number}"), "Copy the table."))
}

/// Returns the sequence number that precedes the changes at an offset, or `None` within the first rows.
pub(super) fn sequence_before(offset: u64) -> Option<i64> {
    (offset >> ROW_BITS).checked_sub(1).map(|number| number as i64)
}

impl Split {
    pub(super) fn parse(name: &str) -> Result<Self> {
        let parsed = match Vec::from_iter(name.split(':'))[..] {
            [CURRENT_ROWS] => Some(Self::Current),
            ["empty"] => Some(Self::Empty),
            ["snapshot", id, part] => id.parse().ok().zip(part.parse().ok()).map(|(id, part)| Self::Part(id, part)),
            ["from-snapshot", id] => id.parse().ok().map(Self::RowsThenChanges),
            ["after-sequence", number] => number.parse().ok().map(Self::ChangesAfter),
            _ => None,
        };
        parsed.ok_or_else(|| Error::invalid(format!("{name:?} is not a split of an Iceberg table")))
    }

    pub(super) fn has_changes(self) -> bool {
        matches!(self, Self::RowsThenChanges(_) | Self::ChangesAfter(_))
    }

    fn start(self, table: &TableMetadata, end: Option<u64>) -> Result<SplitPosition> {
        let (name, offset) = match self {
            Self::Part(id, part) => (format!("snapshot:{id}:{part:02}"), 0),
            Self::Current => (CURRENT_ROWS.to_owned(), 0),
            Self::RowsThenChanges(id) => (format!("from-snapshot:{id}"), 0),
            Self::ChangesAfter(number) => (format!("after-sequence:{number}"), offset_after(number)?),
            Self::Empty => ("empty".to_owned(), 0),
        };
        let mut position = SplitPosition::new(name, offset, end.map(|end| end.max(offset)));
        position.context.log_id = Some(table.table_uuid.clone());
        Ok(position)
    }
}

/// Returns the splits of a source at their beginnings. A source that is restored keeps those that it has.
///
/// # Errors
/// `NOT_FOUND` if the options name a snapshot that does not exist, and `FAILED_PRECONDITION` if the `restored` splits are those
/// of another table or another kind of read.
pub fn splits(table: &Table, restored: &[SplitPosition]) -> Result<Vec<SplitPosition>> {
    let options = &table.handle.options;
    let metadata = &table.metadata;
    let reads_changes = ChangelogMode::of(options).is_some();
    if reads_changes && metadata.format_version == 1 {
        return Err(crate::unsupported(
            "reading the changes of a table of format version 1",
            crate::metadata::UPGRADE_HINT,
        ));
    }
    if !restored.is_empty() {
        let start_of = |position: &SplitPosition| {
            check_same_table(table, position)?;
            let split = Split::parse(&position.split)?;
            if split.has_changes() != reads_changes {
                return Err(Error::new(
                    Code::FailedPrecondition,
                    "the snapshot reads the Iceberg table in another way",
                )
                .with_hint("Restore the original options, or start without the snapshot."));
            }
            split.start(metadata, position.end)
        };
        return restored.iter().map(start_of).collect();
    }
    let head = match table.handle.branch() {
        MAIN => metadata.head(MAIN),
        branch => Some(named(table, branch)?),
    };
    if !reads_changes {
        let parts = match chosen_snapshot(table)?.or(head) {
            Some(snapshot) => (0..PARTS).map(|part| Split::Part(snapshot.snapshot_id, part)).collect(),
            None => vec![Split::Empty],
        };
        return parts.into_iter().map(|split| split.start(metadata, None)).collect();
    }
    let last = by_id_or_tag(table, END)?.or(head);
    let history = metadata.history(table.handle.branch());
    if let Some(last) = last.filter(|last| history.iter().all(|snapshot| snapshot.snapshot_id != last.snapshot_id)) {
        let message =
            format!("snapshot {} is not in the history of branch {}", last.snapshot_id, table.handle.branch());
        return Err(
            Error::invalid(message).with_hint("Set 'branch' to one that has it, or read its rows with 'snapshot-id'.")
        );
    }
    let last = last.map_or(0, |snapshot| snapshot.sequence_number);
    let end = options.kind.is_bounded(options).then(|| offset_after(last)).transpose()?;
    Ok(vec![first_changes(table, head)?.start(metadata, end)?])
}

fn first_changes(table: &Table, head: Option<&Snapshot>) -> Result<Split> {
    let options = &table.handle.options;
    let history = table.metadata.history(table.handle.branch());
    let start = by_id_or_tag(table, START)?;
    let strategy = options.text(STARTING_STRATEGY).unwrap_or_default().trim_start_matches("INCREMENTAL_FROM_");
    let (snapshot, is_included) = match (strategy, options.text(START_TIMESTAMP)) {
        ("SNAPSHOT_ID", _) if start.is_none() => return options.required(START[0]).map(|_| Split::Empty),
        ("SNAPSHOT_ID", _) => (start, true),
        ("SNAPSHOT_TIMESTAMP", _) | ("", Some(_)) => {
            let time_ms = options.required(START_TIMESTAMP).and(options.integer(START_TIMESTAMP, 0))?;
            let first = history.iter().copied().rfind(|snapshot| snapshot.timestamp_ms.unsigned_abs() >= time_ms);
            (first.or(head), first.is_some())
        }
        ("LATEST_SNAPSHOT", _) => (head, true),
        ("LATEST_SNAPSHOT_EXCLUSIVE", _) => (head, false),
        ("EARLIEST_SNAPSHOT", _) => (history.last().copied(), true),
        ("", _) if start.is_some() => (start, false),
        _ => return Ok(head.map_or(Split::ChangesAfter(0), |head| Split::RowsThenChanges(head.snapshot_id))),
    };
    let Some(snapshot) = snapshot else { return Ok(Split::ChangesAfter(0)) };
    if snapshot.sequence_number == 0 {
        return Err(crate::unsupported(
            "starting at a snapshot of format version 1",
            "Start with all rows, or at a later one.",
        ));
    }
    let parent = snapshot.parent_snapshot_id.map(|id| table.metadata.snapshot(id));
    // The rows of the oldest snapshot are the sum of the changes that have expired.
    let needs_rows = match ChangelogMode::of(options) {
        Some(ChangelogMode::All) => true,
        Some(ChangelogMode::InsertOnly) => snapshot.operation() != "append",
        _ => false,
    };
    if needs_rows
        && is_included
        && matches!(parent, Some(None))
        && !["SNAPSHOT_ID", "LATEST_SNAPSHOT"].contains(&strategy)
    {
        return Ok(Split::RowsThenChanges(snapshot.snapshot_id));
    }
    Ok(Split::ChangesAfter(match parent {
        _ if !is_included => snapshot.sequence_number,
        Some(Some(parent)) => parent.sequence_number,
        Some(None) => snapshot.sequence_number - 1,
        None => 0,
    }))
}

pub(super) fn chosen_snapshot(table: &Table) -> Result<Option<&Snapshot>> {
    let options = &table.handle.options;
    if options.text(AS_OF_TIMESTAMP).is_none() {
        return by_id_or_tag(table, [SNAPSHOT_ID, TAG]);
    }
    let time_ms = options.integer(AS_OF_TIMESTAMP, 0)?;
    let is_earlier = |timestamp_ms: i64| timestamp_ms.unsigned_abs() <= time_ms;
    let id = match table.handle.branch() {
        MAIN => {
            table.metadata.snapshot_log.iter().rfind(|entry| is_earlier(entry.timestamp_ms)).map(|it| it.snapshot_id)
        }
        branch => table.metadata.history(branch).iter().find(|it| is_earlier(it.timestamp_ms)).map(|it| it.snapshot_id),
    };
    id.and_then(|id| table.metadata.snapshot(id))
        .map(Some)
        .ok_or_else(|| missing(table, &format!("snapshot as of {time_ms}")))
}

fn by_id_or_tag<'t>(table: &'t Table, [id_key, tag_key]: [&str; 2]) -> Result<Option<&'t Snapshot>> {
    let options = &table.handle.options;
    match options.text(id_key) {
        Some(id) => {
            let snapshot = id.trim().parse().ok().and_then(|id| table.metadata.snapshot(id));
            snapshot.map(Some).ok_or_else(|| missing(table, &format!("snapshot {id}")))
        }
        None => options.text(tag_key).map(|tag| named(table, tag)).transpose(),
    }
}

fn named<'t>(table: &'t Table, name: &str) -> Result<&'t Snapshot> {
    table.metadata.head(name).ok_or_else(|| {
        let names = Vec::from_iter(table.metadata.refs.keys().take(20).map(String::as_str)).join(", ");
        missing(table, &format!("branch or tag {name}")).with_hint(format!("It has these: {names}."))
    })
}

fn missing(table: &Table, what: &str) -> Error {
    Error::not_found(format!("Iceberg table {} has no {what}", table.handle.name))
        .with_hint("The property 'history.expire.max-snapshot-age-ms' says how long snapshots are kept.")
}

pub(super) fn check_same_table(table: &Table, position: &SplitPosition) -> Result<()> {
    if position.context.log_id.as_ref().is_none_or(|uuid| uuid == table.uuid()) {
        return Ok(());
    }
    let message = format!("Iceberg table {} is not the one that the job has read", table.handle.name);
    Err(Error::new(Code::FailedPrecondition, message)
        .with_hint("It has been dropped and created again, or is in another catalog. Start without a snapshot."))
}

/// Returns the oldest snapshot that a reader needs from a position on.
pub(crate) fn oldest_needed<'t>(table: &'t TableMetadata, position: &SplitPosition) -> Option<&'t Snapshot> {
    match (Split::parse(&position.split).ok()?, sequence_before(position.offset)) {
        (_, Some(number)) => {
            table.snapshots.iter().filter(|it| it.sequence_number >= number).min_by_key(|it| it.sequence_number)
        }
        (Split::Part(id, _) | Split::RowsThenChanges(id), None) => table.snapshot(id),
        _ => None,
    }
}
