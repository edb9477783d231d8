//! The sparse index of a run, which stays in memory.
//!
//! It divides the pages into *spans*, and has the beginning of each span's last key. A span starts as one page. Adjacent spans
//! are joined to save memory, after which a search reads the pages of its span in sequence.

use std::io;
use std::ops::Range;

use bytes::{Buf, BufMut};

/// The beginning of a key, as far as the index has it. Its order never contradicts that of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct IndexedKey<'a> {
    /// The first eight bytes, padded with zeros.
    head: u64,
    tail: &'a [u8],
}

#[derive(Clone, Copy, Debug)]
struct Span {
    end: Boundary,
    /// The [`IndexedKey::head`] of the last key.
    head: u64,
    /// The end of its [`IndexedKey::tail`] in [`Index::tails`].
    tail_end: u32,
    /// Whether the next span begins with the same indexed key.
    continues: bool,
}

/// A position between two pages.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Boundary {
    pub(crate) offset: u64,
    /// The number of entries before it.
    pub(crate) rank: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Index {
    spans: Vec<Span>,
    tails: Vec<u8>,
    /// The length at which keys are truncated.
    key_bytes: u8,
}

impl Index {
    pub(crate) fn new(key_bytes: u8) -> Self {
        Self { spans: Vec::new(), tails: Vec::new(), key_bytes }
    }

    pub(crate) fn key_bytes(&self) -> usize {
        self.key_bytes.into()
    }

    pub(crate) fn span_count(&self) -> usize {
        self.spans.len()
    }

    pub(crate) fn size_bytes(&self) -> usize {
        size_of_val(&self.spans[..]) + self.tails.len()
    }

    /// Returns the beginning of a span, or the end of the run if `span` is the number of spans.
    pub(crate) fn start_of(&self, span: usize) -> Boundary {
        span.checked_sub(1).map_or(Boundary::default(), |previous| self.spans[previous].end)
    }

    pub(crate) fn end(&self) -> Boundary {
        self.start_of(self.spans.len())
    }

    pub(crate) fn bytes_of(&self, span: usize) -> Range<u64> {
        self.start_of(span).offset..self.spans[span].end.offset
    }

    /// Returns the span that has the entry with this rank, or the number of spans.
    pub(crate) fn span_of_rank(&self, rank: u64) -> usize {
        self.spans.partition_point(|span| span.end.rank <= rank)
    }

    /// Returns the span at which the search for `key` begins, because all earlier entries are less. Where truncated keys do not
    /// decide that, `begins_below` must tell whether the first key of a span is less than `key`.
    pub(crate) fn span_of_key(
        &self,
        key: &[u8],
        mut begins_below: impl FnMut(usize) -> io::Result<bool>,
    ) -> io::Result<usize> {
        let indexed = self.truncate(key);
        let mut first = self.count_spans(0, |last| last < indexed);
        if key.len() > self.key_bytes() && self.continues_with(first, indexed) {
            let mut last = self.count_spans(first, |last| last <= indexed).min(self.spans.len() - 1);
            while first < last {
                let middle = (first + last).div_ceil(2);
                if begins_below(middle)? {
                    first = middle;
                } else {
                    last = middle - 1;
                }
            }
        }
        Ok(first)
    }

    /// Returns the spans that can have keys with a prefix of [`Index::key_bytes`]. None of them precedes the span `from`.
    pub(crate) fn spans_of_prefix(&self, prefix: &[u8], from: usize) -> Range<usize> {
        let indexed = self.truncate(prefix);
        let first = self.count_spans(from, |last| last < indexed);
        let continued = (first..).take_while(|span| self.continues_with(*span, indexed)).count();
        first..self.spans.len().min(first + continued + 1)
    }

    fn continues_with(&self, span: usize, key: IndexedKey<'_>) -> bool {
        self.spans.get(span).is_some_and(|span| span.continues) && self.last_key(span) == key
    }

    /// Returns the number of spans whose last keys satisfy `is_before`, which is known to be at least `from`.
    #[inline]
    fn count_spans(&self, from: usize, is_before: impl Fn(IndexedKey<'_>) -> bool) -> usize {
        let mut candidates = from..self.spans.len();
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            if is_before(self.last_key(middle)) {
                candidates.start = middle + 1;
            } else {
                candidates.end = middle;
            }
        }
        candidates.start
    }

    #[inline]
    fn last_key(&self, span: usize) -> IndexedKey<'_> {
        let Span { head, tail_end, .. } = self.spans[span];
        IndexedKey { head, tail: &self.tails[self.tail_start(span)..tail_end as usize] }
    }

    #[inline]
    fn tail_start(&self, span: usize) -> usize {
        span.checked_sub(1).map_or(0, |previous| self.spans[previous].tail_end as usize)
    }

    fn truncate<'a>(&self, key: &'a [u8]) -> IndexedKey<'a> {
        let key = &key[..key.len().min(self.key_bytes())];
        let (start, tail) = key.split_at(key.len().min(size_of::<u64>()));
        let mut head = [0; size_of::<u64>()];
        head[..start.len()].copy_from_slice(start);
        IndexedKey { head: u64::from_be_bytes(head), tail }
    }

    /// Records a page with its last key and the key after that. The page joins the last span if that has fewer than
    /// `span_bytes_min` bytes.
    pub(crate) fn add_page(&mut self, end: Boundary, last_key: &[u8], next_key: Option<&[u8]>, span_bytes_min: u64) {
        if let Some(last) = self.spans.len().checked_sub(1)
            && self.end().offset - self.start_of(last).offset < span_bytes_min
        {
            self.tails.truncate(self.tail_start(last));
            self.spans.pop();
        }
        let key = self.truncate(last_key);
        self.push(end, key, next_key.is_some_and(|next| self.truncate(next) == key));
    }

    /// Appends a span. The tails must stay below 4 GiB.
    fn push(&mut self, end: Boundary, key: IndexedKey<'_>, continues: bool) {
        self.tails.extend_from_slice(key.tail);
        self.spans.push(Span { end, head: key.head, tail_end: self.tails.len() as u32, continues });
    }

    /// Returns an index in which up to `count` adjacent spans have become one.
    pub(crate) fn joined(&self, count: usize) -> Self {
        let mut joined = Self::new(self.key_bytes);
        for last in (0..self.spans.len()).rev().step_by(count).rev() {
            joined.push(self.spans[last].end, self.last_key(last), self.spans[last].continues);
        }
        joined.shrink_to_fit();
        joined
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.spans.shrink_to_fit();
        self.tails.shrink_to_fit();
    }

    /// Appends the form that the module `file` describes.
    pub(crate) fn encode(&self, output: &mut Vec<u8>) {
        for (number, span) in self.spans.iter().enumerate() {
            let tail = self.last_key(number).tail;
            output.put_u64_le(span.end.offset);
            output.put_u64_le(span.end.rank);
            output.put_u64_le(span.head);
            output.put_u8(span.continues.into());
            output.put_u8(tail.len() as u8);
            output.put_slice(tail);
        }
    }

    /// Reads the result of [`Index::encode`]. Returns `None` if it is malformed.
    pub(crate) fn decode(mut input: &[u8], key_bytes: u8) -> Option<Self> {
        let mut index = Self::new(key_bytes);
        while !input.is_empty() {
            let end = Boundary { offset: input.try_get_u64_le().ok()?, rank: input.try_get_u64_le().ok()? };
            let head = input.try_get_u64_le().ok()?;
            let continues = input.try_get_u8().ok()? != 0;
            let tail_bytes = usize::from(input.try_get_u8().ok()?);
            let start = index.end();
            if end.offset <= start.offset || end.rank <= start.rank {
                return None;
            }
            index.push(end, IndexedKey { head, tail: input.split_off(..tail_bytes)? }, continues);
        }
        Some(index)
    }
}
