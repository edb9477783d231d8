//! Writable tables, whose rows come from statements instead of a query.
//!
//! Such a table is a materialized table that stores its write log. The write log is a compacted stream with the records of
//! a [changelog](TableChangelog), in which each version is one transaction. Unlike a changelog, it cannot be rebuilt.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::graph::{JobGraph, OperatorSpec};
use crate::ids::PartitionId;
use crate::materialized::TableChangelog;
use crate::stream::{Offset, StreamCut, StreamName};
use crate::{Error, Result};

/// The beginning of the name of every write log, after its scope.
pub const WRITE_LOG_PREFIX: &str = "writable-";

/// The maximum size of the records that one transaction writes.
pub const WRITE_BYTES_MAX: usize = 32 << 20;

/// Returns whether the stream of a [`TableChangelog`] is a write log.
pub fn is_write_log(stream: &StreamName) -> bool {
    stream.stream().starts_with(WRITE_LOG_PREFIX)
}

/// Returns the writable tables of a job by name, each with its write log.
pub fn write_logs(graph: &JobGraph) -> impl Iterator<Item = (&str, TableChangelog)> {
    graph.operators.iter().filter_map(|operator| {
        let OperatorSpec::Source(scan) = &operator.spec else { return None };
        Some((scan.table.as_str(), TableChangelog::of(scan).filter(|log| is_write_log(&log.stream))?))
    })
}

/// The place in a stream that follows an append. Its text is `scope/stream:partition=offset,…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamPosition {
    /// The stream.
    pub stream: StreamName,
    /// The offset after the last record, in each partition that received any.
    pub cut: StreamCut,
}

impl fmt::Display for StreamPosition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offsets: Vec<_> = self.cut.0.iter().map(|(partition, offset)| format!("{partition}={offset}")).collect();
        write!(formatter, "{}:{}", self.stream, offsets.join(","))
    }
}

impl FromStr for StreamPosition {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let offset = |pair: &str| {
            let (partition, offset) = pair.split_once('=')?;
            Some((PartitionId(partition.parse().ok()?), Offset(offset.parse().ok()?)))
        };
        let position = text.split_once(':').and_then(|(stream, offsets)| {
            let cut = offsets.split_terminator(',').map(offset).collect::<Option<BTreeMap<_, _>>>()?;
            Some(Self { stream: stream.parse().ok()?, cut: StreamCut(cut) })
        });
        position.ok_or_else(|| {
            Error::invalid(format!("{text:.100} is not a position in a stream"))
                .with_hint("Use the position that an append has returned, such as 'shop/sales:0=17'.")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_round_trips_through_its_text() {
        for text in ["shop/sales:0=17,3=4", "shop/sales:"] {
            assert_eq!(text.parse::<StreamPosition>().unwrap().to_string(), text);
        }
        for text in ["shop/sales", "shop/sales:0", "shop/sales:0=-1", "a/b/c:0=1"] {
            assert!(text.parse::<StreamPosition>().is_err(), "{text}");
        }
    }
}
