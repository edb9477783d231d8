//! Reads one split of a scan, and resumes it without losing or repeating rows.
//!
//! A table with a primary key is read in key order and resumes after the last key; only the database compares keys. Any
//! other table is read again from its start. The rows that were already delivered are skipped, and a checksum verifies
//! that they are the same.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use weir_connector_control::jdbc::parked_changes::ParkedChanges;
use weir_connector_control::jdbc::{parking, split_range};
use weir_connector_kinds::jdbc::{FETCH_SIZE, PARTITION_COLUMN, signed};
use weir_database_client::{
    ColumnDescription, Dialect, Row, RowDecoder, Session, TableDescription, ValueType, bytes_literal, timestamp_literal,
};
use weir_dataflow::source::SourceContext;
use weir_types::split_state::SplitState;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::link::Request;
use super::{internal, select};
use crate::misfits::{self, DecodedRows};

const BATCH_BYTES_MAX: usize = 4 << 20;

/// The size at which a batch ends even if its last key is too long for a snapshot.
const OVERLONG_BATCH_BYTES: usize = 16 * BATCH_BYTES_MAX;

pub(super) enum Chunk {
    Rows { split: usize, decoded: DecodedRows, nulled: u64, cursor: SplitState },
    End { split: usize },
}

/// The position after the delivered rows of a split, as snapshots store it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Cursor {
    /// The name and the last value of each key column. A binary value has one character for each byte.
    key: Vec<(String, String)>,
    /// The sum of the checksums of the rows, if there is no key.
    checksum: u64,
}

pub(super) struct PartitionScan<'a> {
    context: &'a SourceContext,
    split: usize,
    table: &'a TableDescription,
    key: Vec<&'a ColumnDescription>,
    delivered: u64,
    cursor: Cursor,
    sender: &'a mpsc::Sender<Result<Chunk>>,
}

impl<'a> PartitionScan<'a> {
    pub(super) fn new(
        context: &'a SourceContext,
        split: usize,
        table: &'a TableDescription,
        sender: &'a mpsc::Sender<Result<Chunk>>,
    ) -> Result<Self> {
        let position = &context.splits[split];
        let mut key = table.primary_key.iter().map(|name| table.column(name)).collect::<Result<Vec<_>>>()?;
        // MySQL does not compare these types with constants in the order in which it sorts them.
        let is_unordered = |column: &&ColumnDescription| {
            column.dialect == Dialect::MySql
                && matches!(
                    column.value_type,
                    ValueType::Float | ValueType::Double | ValueType::Bit(_) | ValueType::Other
                )
        };
        if key.iter().any(is_unordered) {
            key.clear();
        }
        let mut cursor = Cursor::default();
        if position.offset > 0 {
            cursor = serde_json::from_slice(position.context.state.as_bytes())
                .map_err(|_| Error::new(Code::Corrupt, "the position of the scan is damaged"))?;
            if !cursor.key.iter().map(|(name, _)| name).eq(key.iter().map(|column| &column.name)) {
                return Err(not_resumable("its primary key has changed"));
            }
        }
        Ok(Self { context, split, table, key, delivered: position.offset, cursor, sender })
    }

    fn query(&self, dialect: Dialect, rows: Option<&str>) -> Result<String> {
        let mut sql = select(dialect, &self.context.spec, self.table, &self.key, rows)?;
        if let Some(range) = split_range(&self.context.splits[self.split].split) {
            let column = self.table.column(self.context.spec.connector.required(PARTITION_COLUMN)?)?;
            // The upper bound is exclusive, so that no fractional value lies between two partitions.
            let first = bound(column, i128::from(*range.start()))?;
            let end = bound(column, i128::from(*range.end()) + 1)?;
            sql += &format!(" AND {0} >= {first} AND {0} < {end}", dialect.quote(&column.name));
        }
        if self.key.is_empty() {
            return Ok(sql);
        }
        let names: Vec<String> = self.key.iter().map(|column| dialect.quote(&column.name)).collect();
        let values: Vec<String> =
            self.key.iter().zip(&self.cursor.key).map(|(column, (_, value))| literal(column, value)).collect();
        if let Some(first) = values.first() {
            // MySQL uses the index only for the first of these conditions.
            sql += &format!(" AND {} >= {first} AND ({}) > ({})", names[0], names.join(", "), values.join(", "));
        }
        Ok(format!("{sql} ORDER BY {}", names.join(", ")))
    }

    fn cursor_after(&self, row: &Row, checksum: u64) -> Cursor {
        let values = row.fields().into_iter().skip(self.context.spec.scan_schema.fields().len()).flatten();
        let key = self.key.iter().zip(values).map(|(column, value)| {
            let text = if is_binary(column) {
                value.into_iter().map(char::from).collect()
            } else {
                String::from_utf8_lossy(&value).into_owned()
            };
            (column.name.clone(), text)
        });
        Cursor { key: key.collect(), checksum }
    }

    /// Returns the decoded rows, and the number of them in which a value has become NULL.
    fn decode(&self, rows: &[Row]) -> Result<(DecodedRows, u64)> {
        let spec = &self.context.spec;
        let nulled = Cell::new(0);
        let decode_range = |range: Range<usize>| {
            let mut decoder = RowDecoder::new(Arc::clone(&spec.scan_schema), self.table)?;
            rows[range].iter().try_for_each(|row| decoder.append(row))?;
            let more = decoder.nulled_rows();
            decoder.finish().inspect(|_| nulled.set(nulled.get() + more))
        };
        let position = format!("split {}", self.context.splits[self.split].split);
        let decoded = misfits::decode(spec, rows.len(), &position, decode_range, |row| rows[row].fields())?;
        Ok((decoded, nulled.get()))
    }

    async fn deliver(&mut self, rows: Vec<Row>, cursor: Cursor) -> Result<()> {
        let state = encode(&cursor)?;
        let (decoded, nulled) = self.decode(&rows)?;
        self.delivered += rows.len() as u64;
        self.cursor = cursor;
        self.sender.send(Ok(Chunk::Rows { split: self.split, decoded, nulled, cursor: state })).await.map_err(internal)
    }
}

#[async_trait]
impl Request for PartitionScan<'_> {
    type Response = ();

    async fn send(&mut self, session: &mut Session) -> Result<()> {
        let context = self.context;
        // A resync corrects the rows that its job has committed, and its changes follow the parked ones.
        let mut committed = None;
        if parking::is_enabled(&context.spec.connector) {
            committed = ParkedChanges::committed_rows(session, self.table).await?;
        }
        let query = self.query(session.dialect(), committed.as_deref())?;
        if self.key.is_empty() {
            session.stabilize_row_order();
        }
        let mut rows = session.query(&query).await?;
        let mut checksum = 0_u64;
        if self.key.is_empty() {
            for _ in 0..self.delivered {
                let Some(row) = rows.try_next().await? else { break };
                checksum = checksum.wrapping_add(row.checksum(xxh3_64_with_seed));
            }
            if checksum != self.cursor.checksum {
                return Err(not_resumable(
                    "it has no usable primary key, and the rows that were already read have changed",
                ));
            }
        }
        let fetch_size = usize::try_from(signed(&context.spec.connector, FETCH_SIZE)?).unwrap_or(0);
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut next = rows.try_next().await?;
        while let Some(row) = next {
            bytes += row.bytes();
            if self.key.is_empty() {
                checksum = checksum.wrapping_add(row.checksum(xxh3_64_with_seed));
            }
            next = rows.try_next().await?;
            let count = batch.len() + 1;
            let is_full = count >= context.batch_size.rows() || count == fetch_size || bytes >= BATCH_BYTES_MAX;
            let cursor = (is_full || next.is_none()).then(|| self.cursor_after(&row, checksum));
            batch.push(row);
            if let Some(cursor) = cursor
                && (next.is_none() || bytes >= OVERLONG_BATCH_BYTES || encode(&cursor).is_ok())
            {
                self.deliver(std::mem::take(&mut batch), cursor).await?;
                bytes = 0;
            }
        }
        self.sender.send(Ok(Chunk::End { split: self.split })).await.map_err(internal)
    }

    fn progress(&self) -> u64 {
        self.delivered
    }
}

fn encode(cursor: &Cursor) -> Result<SplitState> {
    SplitState::new(&serde_json::to_vec(cursor).map_err(internal)?).map_err(|_| {
        Error::new(Code::Unsupported, "a primary key value is too long to serve as the position of a scan")
            .with_hint("Read the table through a view.")
    })
}

fn is_binary(column: &ColumnDescription) -> bool {
    column.dialect == Dialect::MySql && column.value_type == ValueType::Bytes
}

fn literal(column: &ColumnDescription, value: &str) -> String {
    let is_plain_number =
        value.strip_prefix('-').unwrap_or(value).bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if is_binary(column) {
        bytes_literal(column.dialect, &value.chars().map(|byte| byte as u8).collect::<Vec<_>>())
    } else if column.dialect == Dialect::MySql && column.value_type.is_number() && is_plain_number {
        value.to_owned()
    } else {
        column.dialect.literal(value)
    }
}

/// Returns the constant for the bound of a partition, which counts milliseconds since the epoch for dates and timestamps.
fn bound(column: &ColumnDescription, value: i128) -> Result<String> {
    if !column.value_type.has_date() {
        return Ok(value.to_string());
    }
    let literal = i64::try_from(value * 1000).ok().and_then(timestamp_literal);
    literal.map(|literal| format!("TIMESTAMP {literal}")).ok_or_else(|| {
        Error::invalid(format!("{value} is not a valid bound for column {}", column.name))
            .with_hint("Write milliseconds since 1970.")
    })
}

fn not_resumable(reason: &str) -> Error {
    Error::new(Code::FailedPrecondition, format!("the scan cannot resume: {reason}"))
        .with_hint("Start the job without a snapshot. Only a table with a primary key may change during a scan.")
}
