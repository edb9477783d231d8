//! Decides when a mini-batch continues on disk.
//!
//! Each mini-batch can load all large keys of an operator. If it had to fit in memory, the load per row would grow with the
//! state. During a backlog, the rows are therefore *postponed*: they are sorted by key on disk, until they are as large as the
//! state that the previous mini-batch has loaded. Their keys stay on disk meanwhile.

use weir_operators::element::{Batch, Watermark};

use super::Work;
use crate::runtime::input_gate::have_same_types;
use crate::runtime::spill::Reloads;

/// Sorting rows on disk is worth its cost if a mini-batch in memory loads this many times its size.
const LOAD_FACTOR_MIN: u64 = 3;

/// The part of a mini-batch that is on disk.
#[derive(Default)]
pub(super) struct Postponement {
    /// The value of [`Reloads::loaded_bytes`] when a mini-batch was last full.
    loaded_bytes: u64,
    rows: Option<PostponedRows>,
}

struct PostponedRows {
    /// A batch with the types of all others.
    first: Batch,
    passed: Watermark,
    bytes_left: u64,
}

impl Postponement {
    /// Returns whether a full mini-batch, which starts with `first`, continues on disk. The caller then adds all its batches.
    pub(super) fn begin(&mut self, reloads: Reloads, first: &Batch, passed: Watermark) -> bool {
        let before = std::mem::replace(&mut self.loaded_bytes, reloads.loaded_bytes);
        let bytes = reloads.loaded_bytes.saturating_sub(before).min(reloads.postponed_bytes_max);
        let begins = bytes > LOAD_FACTOR_MIN * reloads.batch_bytes as u64;
        self.rows = begins.then(|| PostponedRows { first: first.clone(), passed, bytes_left: bytes });
        begins
    }

    pub(super) fn is_active(&self) -> bool {
        self.rows.is_some()
    }

    /// Returns whether a batch can join the postponed rows.
    pub(super) fn accepts(&self, batch: &Batch, passed: Watermark) -> bool {
        self.rows.as_ref().is_some_and(|rows| rows.passed == passed && have_same_types(&rows.first, batch))
    }

    /// Returns the work that postpones a batch.
    pub(super) fn add(&mut self, batch: Batch) -> Work {
        self.rows.iter_mut().for_each(|rows| rows.bytes_left = rows.bytes_left.saturating_sub(batch.bytes() as u64));
        Work::Postpone(batch)
    }

    pub(super) fn is_full(&self) -> bool {
        self.rows.as_ref().is_some_and(|rows| rows.bytes_left == 0)
    }

    /// Returns the work that processes the postponed rows, if there are any.
    pub(super) fn end(&mut self) -> Option<Work> {
        self.rows.take().map(|rows| Work::Postponed(rows.passed))
    }
}
