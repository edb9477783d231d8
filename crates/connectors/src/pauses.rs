//! Applies watermark alignment to a source that fetches all of its partitions through one queue.
//!
//! The source must keep receiving from that queue, or a paused partition would block the others. It therefore withholds
//! a paused partition from fetching, until the records that it has already received of the partition are consumed.

use std::collections::BTreeSet;

use tokio::sync::watch;

/// Beyond this many queued bytes, paused partitions are read too. Records that were in flight at a pause accumulate.
const QUEUED_BYTES_MAX: usize = 64 << 20;

/// The paused splits of a source whose partitions have ids of type `P`.
pub(crate) struct PartitionPauses<P> {
    paused: BTreeSet<usize>,
    withheld: watch::Sender<BTreeSet<P>>,
}

impl<P: Clone + Ord> PartitionPauses<P> {
    /// Also returns the channel on which the fetching task learns the partitions that it must not fetch.
    pub(crate) fn new() -> (Self, watch::Receiver<BTreeSet<P>>) {
        let (withheld, receiver) = watch::channel(BTreeSet::new());
        (Self { paused: BTreeSet::new(), withheld }, receiver)
    }

    pub(crate) fn set_paused(&mut self, split: usize, is_paused: bool) {
        if is_paused {
            self.paused.insert(split);
        } else {
            self.paused.remove(&split);
        }
    }

    pub(crate) fn may_read(&self, split: usize, queued_bytes: usize) -> bool {
        !self.paused.contains(&split) || queued_bytes > QUEUED_BYTES_MAX
    }

    /// To be called after records of a split have been received or consumed.
    pub(crate) fn on_queue_changed(&self, split: usize, partition: &P, is_empty: bool) {
        self.withheld.send_if_modified(|withheld| {
            if is_empty {
                withheld.remove(partition)
            } else {
                self.paused.contains(&split) && withheld.insert(partition.clone())
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_partition_is_fetched_again_after_its_queue_is_consumed() {
        let (mut pauses, withheld) = PartitionPauses::new();
        pauses.set_paused(0, true);
        pauses.on_queue_changed(0, &"a", false);
        pauses.on_queue_changed(1, &"b", false);
        assert_eq!([0, 1].map(|split| pauses.may_read(split, 0)), [false, true]);
        pauses.set_paused(0, false);
        pauses.on_queue_changed(0, &"a", false);
        assert_eq!(*withheld.borrow(), ["a"].into());
        pauses.on_queue_changed(0, &"a", true);
        assert!(withheld.borrow().is_empty());
    }
}
