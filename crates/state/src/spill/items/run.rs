//! The runs of items: one record per row, in the order of key hash, item and identity.
//!
//! ```text
//! key     hash: 8 bytes, item: 8 bytes, identity
//! value   stamp · 8 + is first · 4 + kind, values
//! ```
//!
//! The identity has the columns that identify a row in snapshots, so that a deleted row can get a tombstone there.

use std::cmp::Ordering;
use std::sync::Arc;

use weir_sorted_runs::{Entry, KeyHash, Merge};
use weir_types::Result;

use super::Item;
use crate::spill::disk::SpillDisk;
use crate::spill::run::{Expected, SpillRun, SpillRunWriter, Stamp, malformed, merge_from, spill_error};
use crate::tables::varint::{Reader, put};

const ADDRESS_BYTES: usize = 16;
/// The approximate size of a record without its identity and its values.
const RECORD_BYTES: usize = 23;
/// The multiplier that mixes the bits of an item.
const MIX: u64 = 0x9e37_79b9_7f4a_7c15;

/// One item of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::spill) struct Address {
    pub(in crate::spill) hash: u64,
    pub(in crate::spill) item: Item,
}

impl Address {
    #[inline]
    pub(super) fn filter_hash(self) -> KeyHash {
        // The eager item and the item of a table without lookup columns differ in one bit.
        KeyHash(self.hash.rotate_left(32) ^ self.item.0.wrapping_mul(MIX))
    }

    #[inline]
    fn to_bytes(self) -> [u8; ADDRESS_BYTES] {
        (u128::from(self.hash) << u64::BITS | u128::from(self.item.0)).to_be_bytes()
    }

    #[inline]
    fn from_bytes(bytes: [u8; ADDRESS_BYTES]) -> Self {
        let both = u128::from_be_bytes(bytes);
        Self { hash: (both >> u64::BITS) as u64, item: Item(both as u64) }
    }
}

/// The effect of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::spill) enum Change<'a> {
    /// The row has these values in the columns after its identity.
    Row(&'a [u8]),
    /// The row has been deleted, or has moved to another item.
    Delete,
    /// All records of the key with an earlier stamp are obsolete. This record precedes the others of its key.
    Clear,
    /// The record is not a row, but an [index entry](super::index) with this value. Its identity is the entry's key.
    Entry(&'a [u8]),
}

/// A row as of one eviction.
#[derive(Clone, Copy, Debug)]
pub(in crate::spill) struct Record<'a> {
    pub(in crate::spill) address: Address,
    pub(in crate::spill) stamp: Stamp,
    pub(in crate::spill) identity: &'a [u8],
    pub(in crate::spill) change: Change<'a>,
    /// Whether the item is known to lack the row in the older runs. A tombstone then hides nothing there.
    pub(super) is_first: bool,
}

impl<'a> Record<'a> {
    pub(super) fn new(address: Address, stamp: Stamp, identity: &'a [u8], change: Change<'a>) -> Self {
        Self { address, stamp, identity, change, is_first: false }
    }

    pub(super) fn clearing(hash: u64, stamp: Stamp) -> Self {
        Self::new(Address { hash, item: Item::EAGER }, stamp, &[], Change::Clear)
    }

    #[inline]
    fn decode(stored: Entry<'a>) -> Option<Self> {
        let (address, identity) = stored.key.split_first_chunk()?;
        let address = Address::from_bytes(*address);
        let mut value = Reader(stored.value);
        let flags = value.number()?;
        let values = value.0;
        let change = match flags & 3 {
            0 => Change::Row(values),
            1 => Change::Delete,
            2 => Change::Clear,
            _ => Change::Entry(values),
        };
        Some(Self { address, stamp: Stamp(flags >> 3), identity, change, is_first: flags & 4 != 0 })
    }

    fn encode_key(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(&self.address.to_bytes());
        key.extend_from_slice(self.identity);
    }

    fn encode_value(&self, value: &mut Vec<u8>) {
        let kind = match self.change {
            Change::Row(_) => 0,
            Change::Delete => 1,
            Change::Clear => 2,
            Change::Entry(_) => 3,
        };
        put(value, self.stamp.0 << 3 | u64::from(self.is_first) << 2 | kind);
        value.extend_from_slice(self.values());
    }

    /// Returns the encoded columns after the identity, or the value of an index entry. Other records have neither.
    pub(in crate::spill) fn values(&self) -> &'a [u8] {
        if let Change::Row(values) | Change::Entry(values) = self.change { values } else { &[] }
    }

    /// Returns the approximate size of the record in a run.
    pub(in crate::spill) fn bytes(&self) -> u64 {
        (RECORD_BYTES + self.identity.len() + self.values().len()) as u64
    }

    /// Compares the positions of two records in a run.
    #[inline]
    pub(super) fn cmp_position(&self, other: &Record<'_>) -> Ordering {
        self.address.cmp(&other.address).then_with(|| self.identity.cmp(other.identity))
    }
}

/// Calls `show` for the records of `run` at the ascending `addresses` until it returns false. Returns the number of bytes read.
pub(super) fn find_records(
    run: &SpillRun,
    addresses: impl Iterator<Item = Address>,
    show: &mut dyn FnMut(Record<'_>) -> bool,
) -> Result<u64> {
    run.find(&Vec::from_iter(addresses.map(Address::to_bytes)), |stored| Record::decode(stored).map(&mut *show))
}

/// Writes records, which must be in order.
pub(super) struct ItemRunWriter {
    run: SpillRunWriter,
    last: Option<Address>,
}

impl ItemRunWriter {
    pub(super) fn new(disk: &Arc<SpillDisk>, expected: Expected) -> Result<Self> {
        Ok(Self { run: SpillRunWriter::new(disk, ADDRESS_BYTES, expected)?, last: None })
    }

    pub(super) fn push(&mut self, record: Record<'_>) -> Result<()> {
        if self.last.replace(record.address) != Some(record.address) {
            self.run.add_to_filter(record.address.filter_hash());
        }
        if matches!(record.change, Change::Row(_)) {
            self.run.add_expiring(record.stamp);
        }
        self.run.push(record.stamp, |key| record.encode_key(key), |value| record.encode_value(value))
    }

    /// Returns the run, or `None` if it has no records. The size of the largest key includes its records in other runs.
    pub(super) fn finish(self, level: u32, largest_key_bytes: u64) -> Result<Option<SpillRun>> {
        self.run.finish(level, largest_key_bytes)
    }
}

/// Reads several runs as one sequence, without the records that a newer one replaces or clears.
#[derive(Debug)]
pub(in crate::spill) struct ItemReader {
    merge: Merge,
    /// The last key that was cleared, and the stamp of that.
    cleared: Option<(u64, Stamp)>,
}

impl ItemReader {
    /// Opens runs, which must be oldest first, at the first record of `first_hash` or a greater hash. Blocks.
    pub(in crate::spill) fn new<'a>(
        runs: impl DoubleEndedIterator<Item = &'a SpillRun>,
        first_hash: u64,
    ) -> Result<Self> {
        Ok(Self { merge: merge_from(runs, &first_hash.to_be_bytes())?, cleared: None })
    }

    /// Calls `show` with the next records up to the last one of `last_hash`. Returns true if `show` has stopped the
    /// reading by returning false. Blocks.
    pub(in crate::spill) fn read_through(
        &mut self,
        last_hash: u64,
        mut show: impl FnMut(Record<'_>) -> Result<bool>,
    ) -> Result<bool> {
        while let Some((_, newest)) = self.merge.entry() {
            let mut record = Record::decode(newest).ok_or_else(malformed)?;
            if record.address.hash > last_hash {
                break;
            }
            if let Some(oldest) = self.merge.last_duplicate() {
                record.is_first = Record::decode(oldest).ok_or_else(malformed)?.is_first;
            }
            if record.change == Change::Clear {
                self.cleared = Some((record.address.hash, record.stamp));
            }
            let is_cleared =
                self.cleared.is_some_and(|(hash, stamp)| hash == record.address.hash && record.stamp < stamp);
            let continues = is_cleared || show(record)?;
            self.merge.step_key().map_err(spill_error)?;
            if !continues {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
