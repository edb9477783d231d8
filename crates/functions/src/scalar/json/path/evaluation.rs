//! Limits the work and the matches of one evaluation of a JSON path, including the paths in its filters.
//!
//! The limits grow with the document, so they stop only paths that visit the same values many times.

use std::cell::Cell;

use crate::budget;

/// The bytes that an evaluation may read, in addition to [`PASSES_MAX`] times the document.
const READ_BYTES_MAX: usize = 1 << 30;
const PASSES_MAX: usize = 64;
/// The fixed cost of visiting a value.
const VISIT_BYTES: usize = 32;
/// The values that a step may select, in addition to one for each byte of the document.
const MATCHES_MAX: usize = 1 << 20;
/// The total length of a path's matches, in addition to the length of the document.
const MATCH_BYTES_MAX: usize = 64 << 20;

/// The document of an evaluation, and the work that may still be done. After one check has failed, all checks fail.
pub(super) struct Evaluation<'a> {
    pub(super) document: &'a str,
    /// The bytes that may still be read, or `None` if a limit was exceeded.
    remaining: Cell<Option<usize>>,
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(document: &'a str) -> Self {
        Self { document, remaining: Cell::new(Some(READ_BYTES_MAX + PASSES_MAX * document.len())) }
    }

    /// Charges for reading `bytes`, and returns whether the evaluation may continue.
    pub(super) fn visit(&self, bytes: usize) -> bool {
        budget::check();
        self.remaining.set(self.remaining.get().and_then(|remaining| remaining.checked_sub(bytes + VISIT_BYTES)));
        self.is_within_limits()
    }

    /// Returns whether the evaluation may continue after a step has selected `count` values.
    pub(super) fn allows_matches(&self, count: usize) -> bool {
        self.require(count <= MATCHES_MAX + self.document.len())
    }

    /// Returns whether a path may have matches of this total length.
    pub(super) fn allows_length(&self, bytes: usize) -> bool {
        self.require(bytes <= MATCH_BYTES_MAX + self.document.len())
    }

    pub(super) fn is_within_limits(&self) -> bool {
        self.remaining.get().is_some()
    }

    fn require(&self, condition: bool) -> bool {
        if !condition {
            self.remaining.set(None);
        }
        self.is_within_limits()
    }
}
