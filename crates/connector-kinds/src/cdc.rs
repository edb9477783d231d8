//! The split and the position that all change data capture (CDC) connectors use.
//!
//! A table has one split. Its position describes the rows that the source has emitted: applied in order, they give the
//! [copied](CopyProgress) rows of the table as they were at one point of the database's log.

use std::sync::Arc;

use regex::RegexBuilder;
use weir_types::connector::KEY_FIELDS;
use weir_types::connector::settings::SOURCE_KEY;
use weir_types::error::Facts;
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::snapshot::{OffsetContext, SplitPosition};
use weir_types::split_state::SplitState;
use weir_types::{Code, Error, Result};

use crate::unlogged::TableAudit;

/// The name of a table's only split.
pub const SPLIT: &str = "changes";

// The first byte of an encoded position has these flags besides the kind of its `CopyProgress`.
const HAS_SCHEMA: u8 = 0x80;
const HAS_COLUMNS: u8 = 0x40;
const IS_REPEATED: u8 = 0x20;
const IS_DETACHED: u8 = 0x10;

/// The hint for errors after which only a new copy of the table can bring a job up to date.
pub const RESYNC_HINT: &str = "`weir resync JOB` copies the job's tables again and corrects its results.";

/// Marks an error that a new copy of the table is likely to repair, so that Weir makes one by itself if the table's
/// options [allow](crate::unlogged::resyncs_automatically) it.
pub fn out_of_sync(error: Error) -> Error {
    error.with_facts(Facts::OutOfSync)
}

/// Returns the names of a scanned table's declared `PRIMARY KEY` columns.
pub fn declared_key(table: &ConnectorSpec) -> Vec<&str> {
    let names = table.text_setting(&SOURCE_KEY).or(table.text(KEY_FIELDS));
    names.map(|names| names.split(';').collect()).unwrap_or_default()
}

/// The option that decides whether a table's old rows come from its log or from state.
const CHANGELOG_MODE: &str = "changelog-mode";

/// Returns whether a source needs no more than the key of an old row.
pub fn needs_only_old_keys(table: &ConnectorSpec) -> bool {
    table.is_upsert() || table.retracts_by_key()
}

/// Returns a scanned table's options without those that differ between its changelog modes.
pub fn without_changelog_mode(table: &ConnectorSpec) -> ConnectorSpec {
    let mut common = table.clone();
    common.options.retain(|key, _| ![CHANGELOG_MODE, KEY_FIELDS].contains(&key.as_str()));
    common.set(&SOURCE_KEY, &declared_key(table).join(";"));
    common
}

/// Gives a table the changelog mode `upsert` if its connector has that mode and its options leave the choice open.
pub fn prefer_upserts(table: &mut ConnectorSpec) {
    let descriptor = table.kind.descriptor();
    if descriptor.captures_changes && descriptor.option(CHANGELOG_MODE).is_some() && !table.brings().is_inserts() {
        table.options.entry(CHANGELOG_MODE.to_owned()).or_insert_with(|| "upsert".to_owned());
    }
}

/// Implements [`Connector::may_overlap`](weir_types::connector::Connector::may_overlap). Two patterns are assumed to
/// have a common match, because a table that is created later could be one.
pub(crate) fn may_overlap(table: &ConnectorSpec, other: &ConnectorSpec) -> bool {
    let descriptor = table.kind.descriptor();
    let is_pattern = |name: &str| name.contains(['.', '*', '+', '?', '|', '[', '(', '{', '\\']);
    let matches = |pattern: &str, name: &str| {
        let regex = RegexBuilder::new(&format!("^(?:{pattern})$")).case_insensitive(true).build();
        // The database may know a syntax that this library lacks.
        regex.ok().is_none_or(|regex| regex.is_match(name))
    };
    descriptor.identity.iter().all(|key| {
        let default = descriptor.option(key).and_then(|option| option.default);
        let [own, other] = [table, other].map(|table| table.text(key).or(default).unwrap_or_default());
        own == other || (is_pattern(own) && is_pattern(other)) || matches(own, other) || matches(other, own)
    })
}

/// The metadata columns that describe a change instead of its row.
const CHANGE_METADATA: [&str; 2] = ["op_ts", "row_kind"];

/// Implements [`Connector::copy_start`](weir_types::connector::Connector::copy_start). `has_initial_snapshot` says whether
/// the table's startup mode reads the existing rows.
pub(crate) fn copy_start(
    scan: &SourceSpec,
    split: &SplitPosition,
    has_initial_snapshot: bool,
) -> Result<SplitPosition> {
    let table = &scan.connector;
    let obstacle = if !has_initial_snapshot {
        Some("its startup mode reads only changes".to_owned())
    } else if table.kind.is_bounded(table) {
        None
    } else if table.brings().is_inserts() && !table.is_upsert() {
        Some("it reads every change as an insert".to_owned())
    } else {
        let key = scan.metadata.values().find(|key| CHANGE_METADATA.contains(&key.as_str()));
        key.map(|key| format!("the metadata column {key} describes past changes"))
    };
    if let Some(obstacle) = obstacle {
        return Err(Error::new(Code::FailedPrecondition, obstacle));
    }
    let position = TablePosition {
        changes_read: 0,
        copy: CopyProgress::NotStarted,
        scope: CopyScope::default(),
        ..TablePosition::from_split(split)?
    };
    Ok(position.to_split()?.until(split.end))
}

/// Implements [`Connector::is_copied`](weir_types::connector::Connector::is_copied).
pub(crate) fn is_copied(split: &SplitPosition) -> bool {
    TablePosition::from_split(split).is_ok_and(|position| position.is_ready())
}

/// A point between two transactions of a database's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// A number that grows with every transaction, such as an LSN.
    pub offset: u64,
    /// Anything else that the connector needs to resume here, such as a GTID set.
    pub detail: Vec<u8>,
}

/// The progress of a table's initial snapshot, which is copied in key order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyProgress {
    /// No row has been copied.
    NotStarted,
    /// The rows up to and including this key have been copied. The connector defines the encoding, but the empty key
    /// precedes all rows.
    Through(Vec<u8>),
    /// All rows have been copied, or the startup mode takes no snapshot.
    Complete,
}

/// The properties of a table's latest copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyScope {
    /// The hashes of the names of the copied columns. It is empty if they are unknown, or if the table was never copied.
    pub columns: Vec<u32>,
    /// Whether the copy overwrites the rows of an earlier one. The changes of all keys are then emitted meanwhile.
    pub is_repeated: bool,
    /// Whether the other tables of the log have advanced during the copy, and this one has not caught up with them yet.
    pub is_detached: bool,
}

/// The position of a CDC table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TablePosition {
    /// Identifies the server's log.
    pub log_id: Option<String>,
    /// The ids of the database tables that were captured when the job was created, if the database has such ids.
    pub table_ids: Vec<u32>,
    /// All transactions before this point have been read.
    pub log: LogPosition,
    /// The number of this table's changes that have been read from the transaction after `log`.
    pub changes_read: u64,
    /// The progress of the initial snapshot.
    pub copy: CopyProgress,
    /// The properties of that snapshot.
    pub scope: CopyScope,
    /// The state of the checks for changes that the log does not contain.
    pub audit: TableAudit,
    /// The connector's description of the table at `log`, if it needs one to decode the log.
    pub schema: Arc<[u8]>,
}

impl TablePosition {
    /// Returns whether all rows are copied, and the table advances together with the others.
    pub fn is_ready(&self) -> bool {
        self.copy == CopyProgress::Complete && !self.scope.is_detached
    }

    /// Returns the table's split at this position.
    ///
    /// # Errors
    /// As for [`TablePosition::context`].
    pub fn to_split(&self) -> Result<SplitPosition> {
        Ok(SplitPosition { context: self.context()?, ..SplitPosition::new(SPLIT.to_owned(), self.log.offset, None) })
    }

    /// Encodes everything but the offset.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` if the key and the log's detail do not fit into the state of a split.
    pub fn context(&self) -> Result<OffsetContext> {
        let (tag, key) = match &self.copy {
            CopyProgress::NotStarted => (0, &[][..]),
            CopyProgress::Through(key) => (1, key.as_slice()),
            CopyProgress::Complete => (2, &[][..]),
        };
        let key_bytes = u16::try_from(key.len()).unwrap_or(u16::MAX).to_be_bytes();
        let mut bytes = [&[tag][..], &self.changes_read.to_be_bytes(), &key_bytes, key].concat();
        push_numbers(&self.table_ids, &mut bytes);
        push_numbers(&self.audit.definition, &mut bytes);
        bytes.extend(self.audit.suspected.to_be_bytes());
        if !self.scope.columns.is_empty() {
            bytes[0] |= HAS_COLUMNS;
            push_numbers(&self.scope.columns, &mut bytes);
        }
        if self.scope.is_repeated {
            bytes[0] |= IS_REPEATED;
        }
        if self.scope.is_detached {
            bytes[0] |= IS_DETACHED;
        }
        if !self.schema.is_empty() {
            bytes[0] |= HAS_SCHEMA;
            bytes.extend(u16::try_from(self.schema.len()).unwrap_or(u16::MAX).to_be_bytes());
            bytes.extend_from_slice(&self.schema);
        }
        bytes.extend(&self.log.detail);
        let state = SplitState::of_only_split(&bytes).map_err(|error| {
            error.with_detail("The state holds the log position and the last primary key of the initial snapshot.")
        })?;
        Ok(OffsetContext { log_id: self.log_id.clone(), state, ..OffsetContext::default() })
    }

    /// Decodes the position of a split.
    ///
    /// # Errors
    /// `CORRUPT` if a CDC connector did not write it.
    pub fn from_split(split: &SplitPosition) -> Result<Self> {
        let decode = || {
            let (tag, rest) = split.context.state.as_bytes().split_first()?;
            let (changes_read, rest) = rest.split_first_chunk()?;
            let (key, rest) = split_bytes(rest)?;
            let (table_ids, rest) = split_numbers(rest)?;
            let (definition, rest) = split_numbers(rest)?;
            let (suspected, rest) = rest.split_first_chunk()?;
            let (columns, rest) = if tag & HAS_COLUMNS == 0 { (Vec::new(), rest) } else { split_numbers(rest)? };
            let (schema, detail) = if tag & HAS_SCHEMA == 0 { (&[][..], rest) } else { split_bytes(rest)? };
            let copy = match tag & !(HAS_SCHEMA | HAS_COLUMNS | IS_REPEATED | IS_DETACHED) {
                0 => CopyProgress::NotStarted,
                1 => CopyProgress::Through(key.to_vec()),
                2 => CopyProgress::Complete,
                _ => return None,
            };
            Some(Self {
                log_id: split.context.log_id.clone(),
                table_ids,
                log: LogPosition { offset: split.offset, detail: detail.to_vec() },
                changes_read: u64::from_be_bytes(*changes_read),
                copy,
                audit: TableAudit { definition, suspected: u32::from_be_bytes(*suspected) },
                schema: schema.into(),
                scope: CopyScope { columns, is_repeated: tag & IS_REPEATED != 0, is_detached: tag & IS_DETACHED != 0 },
            })
        };
        decode().ok_or_else(|| Error::new(Code::Corrupt, "the stored position of a CDC table is malformed"))
    }
}

fn push_numbers(numbers: &[u32], bytes: &mut Vec<u8>) {
    bytes.extend(u16::try_from(numbers.len()).unwrap_or(u16::MAX).to_be_bytes());
    bytes.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
}

/// Reads bytes that follow their count, and returns them with the remaining bytes.
fn split_bytes(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (count, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*count)))
}

/// Reads numbers that follow their count, and returns them with the remaining bytes.
fn split_numbers(bytes: &[u8]) -> Option<(Vec<u32>, &[u8])> {
    let (count, rest) = bytes.split_first_chunk()?;
    let (numbers, rest) = rest.split_at_checked(4 * usize::from(u16::from_be_bytes(*count)))?;
    Some((numbers.as_chunks().0.iter().copied().map(u32::from_be_bytes).collect(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_without_a_schema_has_its_original_encoding() {
        let mut split = SplitPosition::new(SPLIT.to_owned(), 40, None);
        split.context.state = SplitState::from_wire(&[&[2][..], &[0; 18], &[0, 1, 9]].concat());
        let position = TablePosition::from_split(&split).unwrap();
        assert_eq!((&*position.schema, position.log.detail.as_slice()), (&[][..], &[0, 1, 9][..]));
        assert_eq!(position.to_split().unwrap(), split);
    }

    #[test]
    fn positions_round_trip_and_truncated_ones_are_rejected() {
        for copy in [CopyProgress::NotStarted, CopyProgress::Through(vec![0, 7]), CopyProgress::Complete] {
            let log = LogPosition { offset: 40, detail: vec![9] };
            let position = TablePosition {
                log_id: Some("1".to_owned()),
                table_ids: vec![5, 6],
                log,
                changes_read: 3,
                copy,
                audit: TableAudit { definition: vec![8], suspected: 2 },
                schema: [4, 4].into(),
                scope: CopyScope { columns: vec![7], is_repeated: true, is_detached: true },
            };
            let mut split = position.to_split().unwrap();
            assert_eq!(TablePosition::from_split(&split).unwrap(), position);
            let bytes = split.context.state.as_bytes().to_vec();
            for length in 0..bytes.len() - 1 {
                split.context.state = SplitState::from_wire(&bytes[..length]);
                assert_eq!(TablePosition::from_split(&split).unwrap_err().code, Code::Corrupt);
            }
        }
    }
}
