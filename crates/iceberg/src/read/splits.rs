//! The splits of a source, and the snapshots at which they begin and end. This file does no I/O.

use weir_connector_kinds::iceberg::{
    AS_OF_TIMESTAMP, CURRENT_ROWS, ChangelogMode, END, SNAPSHOT_ID, START, START_TIMESTAMP, STARTING_STRATEGY, TAG,
};
use weir_types::snapshot::SplitPosition;
use weir_types::{Code, Error, Result};

use super::cursor::{Cursor, Version};
use crate::Table;
use crate::metadata::{MAIN, Snapshot, TableMetadata};

/// The number of splits among which the files of a snapshot are divided.
pub(super) const PARTS: usize = 16;
const UNTIL: &str = ":until:";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Split {
    /// One of the [`PARTS`] of the snapshot with this id.
    Part(i64, usize),
    /// The rows of the snapshot that is current when the split is first read.
    Current,
    /// The changes from a start on, up to the snapshot with this id if there is one.
    Changes(Start, Option<i64>),
    /// No rows.
    Empty,
}

/// The beginning of a read of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// The rows of the oldest snapshot that has not expired when the split is first read.
    Oldest,
    /// The rows of the snapshot with this id.
    RowsOf(i64),
    /// The changes after this snapshot.
    After(Version),
}

impl Split {
    pub(super) fn parse(name: &str) -> Result<Self> {
        let parse = || {
            let (start, last) = match name.split_once(UNTIL) {
                Some((start, last)) => (start, Some(last.parse().ok()?)),
                None => (name, None),
            };
            Some(match Vec::from_iter(start.split(':'))[..] {
                [CURRENT_ROWS] => Self::Current,
                ["empty"] => Self::Empty,
                ["snapshot", id, part] => Self::Part(id.parse().ok()?, part.parse().ok()?),
                ["from-oldest"] => Self::Changes(Start::Oldest, last),
                ["from-snapshot", id] => Self::Changes(Start::RowsOf(id.parse().ok()?), last),
                ["after-snapshot", id, number] => {
                    let version = Version { id: id.parse().ok()?, sequence_number: number.parse().ok()? };
                    Self::Changes(Start::After(version), last)
                }
                _ => return None,
            })
        };
        parse().ok_or_else(|| Error::invalid(format!("{name:?} is not a split of an Iceberg table")))
    }

    fn name(self) -> String {
        match self {
            Self::Part(id, part) => format!("snapshot:{id}:{part:02}"),
            Self::Current => CURRENT_ROWS.to_owned(),
            Self::Changes(start, Some(last)) => format!("{}{UNTIL}{last}", Self::Changes(start, None).name()),
            Self::Changes(Start::Oldest, None) => "from-oldest".to_owned(),
            Self::Changes(Start::RowsOf(id), None) => format!("from-snapshot:{id}"),
            Self::Changes(Start::After(it), None) => format!("after-snapshot:{}:{}", it.id, it.sequence_number),
            Self::Empty => "empty".to_owned(),
        }
    }

    pub(super) fn is_bounded(self) -> bool {
        !matches!(self, Self::Changes(_, None))
    }

    /// Returns the cursor of a position in this split.
    pub(super) fn cursor(self, position: &SplitPosition) -> Result<Cursor> {
        let stored = Cursor::decode(&position.context.state, position.offset);
        Ok(match self {
            _ if stored.is_ok() || position.offset > 0 => stored?,
            Self::Part(id, _) | Self::Changes(Start::RowsOf(id), _) => Cursor::before_rows_of(id),
            Self::Changes(Start::After(version), _) => Cursor::at(version),
            Self::Current | Self::Changes(Start::Oldest, _) | Self::Empty => Cursor::default(),
        })
    }

    fn start(self, table: &TableMetadata) -> SplitPosition {
        let mut position = SplitPosition::new(self.name(), 0, None);
        position.context.log_id = Some(table.table_uuid.clone());
        position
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
    let is_bounded = options.kind.is_bounded(options);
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
            let has_same_kind = split == Split::Empty || matches!(split, Split::Changes(..)) == reads_changes;
            if !has_same_kind || split.is_bounded() != is_bounded {
                return Err(Error::new(
                    Code::FailedPrecondition,
                    "the snapshot reads the Iceberg table in another way",
                )
                .with_hint("Restore the original options, or start without the snapshot."));
            }
            Ok(split.start(metadata))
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
        return Ok(parts.into_iter().map(|split| split.start(metadata)).collect());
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
    let start = first_changes(table, if is_bounded { last } else { head })?;
    let first_number = match start {
        Start::Oldest => 0,
        Start::RowsOf(id) => metadata.snapshot(id).map_or(0, |first| first.sequence_number),
        Start::After(version) => version.sequence_number.saturating_add(1),
    };
    let split = match last.filter(|last| last.sequence_number >= first_number) {
        _ if !is_bounded => Split::Changes(start, None),
        Some(last) => Split::Changes(start, Some(last.snapshot_id)),
        None => Split::Empty,
    };
    Ok(vec![split.start(metadata)])
}

fn first_changes(table: &Table, head: Option<&Snapshot>) -> Result<Start> {
    let options = &table.handle.options;
    let history = table.metadata.history(table.handle.branch());
    let start = by_id_or_tag(table, START)?;
    let strategy = options.text(STARTING_STRATEGY).unwrap_or_default().trim_start_matches("INCREMENTAL_FROM_");
    let (snapshot, is_included) = match (strategy, options.text(START_TIMESTAMP)) {
        ("SNAPSHOT_ID", _) if start.is_none() => return options.required(START[0]).map(|_| Start::Oldest),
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
        _ => return Ok(head.map_or(Start::Oldest, |head| Start::RowsOf(head.snapshot_id))),
    };
    let Some(snapshot) = snapshot else { return Ok(Start::Oldest) };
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
        return Ok(Start::RowsOf(snapshot.snapshot_id));
    }
    Ok(match (snapshot.parent_snapshot_id, parent.flatten()) {
        _ if !is_included => Start::After(Version::of(snapshot)),
        (_, Some(parent)) => Start::After(Version::of(parent)),
        (Some(id), None) => Start::After(Version { id, sequence_number: snapshot.sequence_number - 1 }),
        (None, None) => Start::RowsOf(snapshot.snapshot_id),
    })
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
    match Split::parse(&position.split).ok()? {
        Split::Part(id, _) => table.snapshot(id),
        split @ Split::Changes(..) => split.cursor(position).ok()?.oldest_needed(table),
        Split::Current | Split::Empty => None,
    }
}
