//! When keys of a run have to be looked at again, the earliest first: so time finds its keys without a search.
//!
//! A timer may be of an entry that a newer one has replaced. The entry itself says whether its time has come.

use std::ops::Range;
use std::sync::Arc;

use weir_types::Result;

use super::run::{Blocks, RunFile};
use crate::tables::varint::{Reader, put_signed};

/// Read at once: every run holds as much.
const AHEAD_BYTES: usize = 8 << 10;

/// A time at which something is to be done about the keys of a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timer {
    /// Event time or the clock's, as the operator has it.
    pub due_ms: i64,
    /// Of the key.
    pub hash: u64,
}

impl Timer {
    pub(super) fn write(self, into: &mut Vec<u8>) {
        put_signed(into, self.due_ms);
        into.extend_from_slice(&self.hash.to_le_bytes());
    }
}

/// The timers of a run that have not gone off.
#[derive(Debug)]
pub(super) struct Timers {
    /// Those of one block, the earliest last; none only if none is left.
    next: Vec<Timer>,
    blocks: Blocks,
}

impl Timers {
    pub(super) fn open(file: &Arc<RunFile>, span: Range<u64>) -> Result<Self> {
        let mut timers = Self { next: Vec::new(), blocks: Blocks::new(file, span, AHEAD_BYTES) };
        timers.read()?;
        Ok(timers)
    }

    /// The same timers, to be taken apart from these.
    pub(super) fn copy(&self) -> Self {
        let (file, rest) = self.blocks.rest();
        Self { next: self.next.clone(), blocks: Blocks::new(file, rest, AHEAD_BYTES) }
    }

    pub(super) fn peek(&self) -> Option<Timer> {
        self.next.last().copied()
    }

    /// The earliest one, unless it is later than this.
    pub(super) fn take_until(&mut self, until_ms: i64) -> Result<Option<Timer>> {
        let timer = self.next.pop_if(|timer| timer.due_ms <= until_ms);
        if self.next.is_empty() {
            self.read()?;
        }
        Ok(timer)
    }

    fn read(&mut self) -> Result<()> {
        let Some(block) = self.blocks.next()? else { return Ok(()) };
        let mut bytes = Reader(self.blocks.bytes(block));
        while !bytes.0.is_empty() {
            let (due_ms, hash) = bytes.signed().zip(bytes.word()).ok_or_else(|| self.blocks.damaged())?;
            self.next.push(Timer { due_ms, hash });
        }
        self.next.reverse();
        Ok(())
    }
}
