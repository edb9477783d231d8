//! Sliding-frame aggregation for any function whose partial results can be combined in row order.
//!
//! The queue consists of two stacks. For each value, the front stack stores the aggregate of that value and the later
//! values in the stack. When the front stack is empty, the back stack is reversed into it. Each value is therefore
//! combined only a few times, regardless of the length of the frame.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

use hashbrown::HashMap;

use crate::aggregate::accumulator::Mean;
use crate::aggregate::variance::{Moments, Sums};
use crate::encoding::Encoded;

/// The minimum frame length for which a key's frame state is cached. Shorter frames are as cheap to recompute, and
/// there may be very many such keys.
pub(super) const LONG: usize = 32;

/// The maximum size of a frame state that is kept for reuse by the next key.
const SPARE_BYTES_MAX: usize = 1 << 20;

/// The aggregate of a run of consecutive rows.
pub(super) trait PartialAggregate: Clone + Debug + Encoded + 'static {
    /// Returns the size of the heap allocation in bytes, or 0 if it is shared with the neighbour.
    fn heap_bytes(&self, _neighbour: Option<&Self>) -> usize {
        0
    }
}

impl PartialAggregate for i64 {}
impl PartialAggregate for f64 {}
impl PartialAggregate for i128 {}
impl PartialAggregate for Mean<i64> {}
impl PartialAggregate for Mean<f64> {}
impl PartialAggregate for Mean<i128> {}
impl PartialAggregate for Sums {}
impl PartialAggregate for Moments {}

impl PartialAggregate for Arc<[u8]> {
    fn heap_bytes(&self, neighbour: Option<&Self>) -> usize {
        if neighbour.is_some_and(|neighbour| Arc::ptr_eq(self, neighbour)) { 0 } else { self.len() }
    }
}

/// The incremental state of one call over one key's frame.
pub(super) trait FrameState: Debug + Default + 'static {
    /// Removes all rows.
    fn clear(&mut self);

    /// Returns the number of rows in the frame. Rows without a value are included, so the number is the same for all
    /// calls.
    fn len(&self) -> usize;

    /// Returns the memory usage in bytes.
    fn bytes(&self) -> usize;
}

/// A two-stack queue that maintains the aggregate of its values.
#[derive(Debug)]
pub(super) struct Queue<T> {
    /// The suffix aggregates of the older values, with that of the oldest value last.
    front: Vec<Option<T>>,
    back: Vec<Option<T>>,
    /// The aggregate of all values in `back`.
    behind: Option<T>,
    heap_bytes: usize,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { front: Vec::new(), back: Vec::new(), behind: None, heap_bytes: 0 }
    }
}

pub(super) fn join<T>(a: Option<T>, b: Option<T>, combine: impl Fn(T, T) -> T) -> Option<T> {
    match (a, b) {
        (Some(a), Some(b)) => Some(combine(a, b)),
        (a, b) => a.or(b),
    }
}

fn heap_bytes<T: PartialAggregate>(value: Option<&T>, neighbour: Option<&Option<T>>) -> usize {
    value.map_or(0, |value| value.heap_bytes(neighbour.and_then(Option::as_ref)))
}

impl<T: PartialAggregate> FrameState for Queue<T> {
    fn clear(&mut self) {
        self.front.clear();
        self.back.clear();
        (self.behind, self.heap_bytes) = (None, 0);
    }

    fn len(&self) -> usize {
        self.front.len() + self.back.len()
    }

    fn bytes(&self) -> usize {
        (self.front.capacity() + self.back.capacity()) * size_of::<Option<T>>() + self.heap_bytes
    }
}

impl<T: PartialAggregate> Queue<T> {
    /// Appends a row's value, which is `None` if the row contributes none.
    pub(super) fn push(&mut self, value: Option<T>, combine: impl Fn(T, T) -> T) {
        self.heap_bytes += heap_bytes(value.as_ref(), None);
        self.behind = join(self.behind.take(), value.clone(), combine);
        self.back.push(value);
    }

    /// Removes the oldest row.
    pub(super) fn pop(&mut self, combine: impl Fn(T, T) -> T) {
        if self.front.is_empty() {
            (self.behind, self.heap_bytes) = (None, 0);
            let mut tail = None;
            while let Some(value) = self.back.pop() {
                tail = join(value, tail, &combine);
                self.heap_bytes += heap_bytes(tail.as_ref(), self.front.last());
                self.front.push(tail.clone());
            }
        }
        if let Some(first) = self.front.pop() {
            self.heap_bytes -= heap_bytes(first.as_ref(), self.front.last());
        }
    }

    /// Returns the aggregate of all values.
    pub(super) fn total(&self, combine: impl Fn(T, T) -> T) -> Option<T> {
        join(self.front.last().cloned().flatten(), self.behind.clone(), combine)
    }
}

/// The cached frame states of one call, by key.
#[derive(Debug, Default)]
pub(super) struct ByKey<S> {
    long: HashMap<u32, S>,
    /// The memory usage of the states in `long`, in bytes.
    bytes: usize,
    /// A reusable state for keys that have no cached one.
    spare: S,
}

impl<S: FrameState> ByKey<S> {
    /// Calls `move_on` with a key's frame state, which is cleared first if `rebuilds_state` is true. Caches the state afterwards
    /// if the frame is long.
    pub(super) fn with(&mut self, key: u32, rebuilds_state: bool, move_on: impl FnOnce(&mut S)) {
        let mut frame = match self.long.remove(&key) {
            Some(frame) => {
                self.bytes -= frame.bytes();
                frame
            }
            None => std::mem::take(&mut self.spare),
        };
        if rebuilds_state {
            frame.clear();
        }
        move_on(&mut frame);
        if frame.len() >= LONG {
            self.bytes += frame.bytes();
            self.long.insert(key, frame);
        } else if frame.bytes() <= SPARE_BYTES_MAX {
            self.spare = frame;
        }
    }

    /// Changes a key's frame state if it is cached.
    pub(super) fn change_cached(&mut self, key: u32, change: impl FnOnce(&mut S)) {
        let Some(frame) = self.long.get_mut(&key) else { return };
        self.bytes -= frame.bytes();
        change(frame);
        self.bytes += frame.bytes();
    }
}

/// A [`ByKey`] whose state type is erased.
pub(super) trait AnyFrames: Any + Debug {
    /// Returns whether a key's frame state is cached.
    fn know(&self, key: u32) -> bool;

    /// Evicts the states of removed keys.
    fn forget(&mut self, keys: &[u32]);

    /// Returns the memory usage in bytes.
    fn bytes(&self) -> usize;
}

impl<S: FrameState> AnyFrames for ByKey<S> {
    fn know(&self, key: u32) -> bool {
        self.long.contains_key(&key)
    }

    fn forget(&mut self, keys: &[u32]) {
        for key in keys {
            self.bytes -= self.long.remove(key).map_or(0, |frame| frame.bytes());
        }
    }

    fn bytes(&self) -> usize {
        self.bytes + self.long.capacity() * size_of::<(u32, S)>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_bytes_are_counted_once_and_released() {
        let longest = |a: Arc<[u8]>, b: Arc<[u8]>| if b.len() > a.len() { b } else { a };
        let mut queue = Queue::<Arc<[u8]>>::default();
        for length in [3_usize, 100, 1, 2, 50] {
            queue.push(Some(vec![0; length].into()), longest);
        }
        assert_eq!(queue.heap_bytes, 156);
        queue.pop(longest);
        // The suffix aggregates of the remaining rows have 100, 50, 50 and 50 bytes, and share two strings.
        assert_eq!((queue.heap_bytes, queue.total(longest).unwrap().len()), (150, 100));
        queue.pop(longest);
        queue.push(None, longest);
        assert_eq!((queue.heap_bytes, queue.total(longest).unwrap().len()), (50, 50));
        (0..4).for_each(|_| queue.pop(longest));
        assert_eq!((queue.heap_bytes, queue.len(), queue.total(longest)), (0, 0, None));
    }
}
