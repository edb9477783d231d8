//! The transaction index of a partition: where the undecided transactions begin, and which transactions were aborted.
//!
//! Like the producer table, it is derived only from the log's frames and is saved in the segment indexes. A
//! transactional record becomes visible to read-committed readers once the log has its commit marker, and never if the
//! log has an abort marker.

use std::collections::BTreeMap;

use weir_types::ids::TransactionNumber;
use weir_types::stream::Offset;

use weir_store_client::frame::{FrameHeader, Marker};

/// The offset range of a transaction in one partition. `end` is exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) first: Offset,
    pub(crate) end: Offset,
}

/// The transactions of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decisions {
    pub(crate) undecided: BTreeMap<TransactionNumber, Extent>,
    /// The aborted transactions, in the order of their markers.
    pub(crate) aborted: Vec<(TransactionNumber, Extent)>,
    /// Whether damage prevented some frames from being scanned, so that a written marker may have been missed.
    pub(crate) has_gaps: bool,
}

impl Decisions {
    /// Updates the index with the next frame of the log.
    pub(crate) fn note(&mut self, header: &FrameHeader) {
        if let Some(Marker { transaction, committed }) = header.marker {
            let extent = self.undecided.remove(&transaction);
            self.aborted.extend(extent.filter(|_| !committed).map(|extent| (transaction, extent)));
        } else if let Some(transaction) = header.transaction() {
            let first = Extent { first: header.base_offset, end: header.end_offset() };
            self.undecided.entry(transaction).or_insert(first).end = header.end_offset();
        }
    }

    /// Returns the offset up to which read-committed readers may read, given the log's `end`.
    pub(crate) fn stable_end(&self, end: Offset) -> Offset {
        self.undecided.values().map(|extent| extent.first).min().unwrap_or(end)
    }

    /// Returns the aborted transactions that may have records in `from..to`.
    pub(crate) fn aborted_between(&self, from: Offset, to: Offset) -> Vec<TransactionNumber> {
        let overlaps = |extent: &Extent| extent.first < to && extent.end > from;
        self.aborted.iter().filter(|(_, extent)| overlaps(extent)).map(|(number, _)| *number).collect()
    }

    /// Discards the information about offsets before `head`.
    pub(crate) fn forget_before(&mut self, head: Offset) {
        self.aborted.retain(|(_, extent)| extent.end > head);
        self.undecided.retain(|_, extent| extent.end > head);
        self.undecided.values_mut().for_each(|extent| extent.first = extent.first.max(head));
    }
}
