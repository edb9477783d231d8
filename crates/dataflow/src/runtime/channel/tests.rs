//! Tests of channels: credits, order, merging, and both ways to break.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake};

use futures::FutureExt;
use futures::task::noop_waker;
use weir_operators::element::{Batch, RowOp, Watermark};
use weir_state::memory::SnapshotMemory;
use weir_types::{Code, Error};

use super::*;
use crate::fixtures::{barrier, batch, values};
use crate::runtime::memory::SnapshotAccount;

fn is_ready<T>(poll: &Poll<T>) -> bool {
    poll.is_ready()
}

fn has_room(sender: &mut ChannelSender) -> bool {
    is_ready(&sender.poll_room(&mut Context::from_waker(&noop_waker())))
}

fn received(receiver: &mut ChannelReceiver) -> Option<Result<Element>> {
    receiver.recv().now_or_never()
}

fn large() -> Batch {
    batch(&vec![(1, 1); 1000])
}

#[test]
fn an_element_larger_than_the_bound_fits_and_the_next_waits() {
    let memory = MemoryBudget::unlimited();
    let (mut sender, mut receiver) = channel(100, Arc::clone(&memory));
    assert!(has_room(&mut sender));
    sender.push(Element::Batch(large())).unwrap();
    assert!(!has_room(&mut sender));
    assert_eq!(memory.used(), 16_000);
    assert!(sender.send(Element::Batch(large())).now_or_never().is_none(), "nothing is queued by a cancelled send");
    assert!(matches!(received(&mut receiver), Some(Ok(Element::Batch(_)))));
    assert!(has_room(&mut sender));
    assert_eq!(memory.used(), 0);
    assert!(received(&mut receiver).is_none());
}

/// A waker that polls the channel for an element as soon as it is woken.
struct Eager {
    receiver: Mutex<ChannelReceiver>,
    found: AtomicBool,
}

impl Wake for Eager {
    fn wake(self: Arc<Self>) {
        let found = received(&mut self.receiver.lock().unwrap()).is_some();
        self.found.store(found, Ordering::Relaxed);
    }
}

#[test]
fn an_element_is_not_received_before_its_bytes_are_counted() {
    let memory = MemoryBudget::new(1);
    let snapshots = SnapshotAccount::new(Arc::clone(&memory), "any");
    snapshots.add(1);
    let (mut sender, receiver) = channel(1 << 20, memory);
    let eager = Arc::new(Eager { receiver: Mutex::new(receiver), found: AtomicBool::new(false) });
    // Waiters for memory pressure are woken while the bytes are being accounted.
    let mut crowded = pin!(snapshots.crowded());
    assert!(crowded.as_mut().poll(&mut Context::from_waker(&Arc::clone(&eager).into())).is_pending());
    sender.push(Element::Batch(large())).unwrap();
    assert!(!eager.found.load(Ordering::Relaxed));
    assert!(received(&mut eager.receiver.lock().unwrap()).is_some());
}

#[tokio::test]
async fn a_blocked_sender_resumes_when_the_receiver_frees_capacity() {
    let (mut sender, mut receiver) = channel(1, MemoryBudget::unlimited());
    let sending = tokio::spawn(async move {
        for key in 0..100 {
            sender.send(Element::Batch(batch(&[(key, 0)]))).await.unwrap();
        }
        sender.send(Element::EndOfInput).await.unwrap();
    });
    for key in 0..100 {
        let Element::Batch(batch) = receiver.recv().await.unwrap() else { panic!("a batch was sent") };
        assert_eq!(values(&batch.rows), [(key, 0)]);
        assert!(receiver.bytes() <= 256, "one element may wait, not more");
    }
    assert!(matches!(receiver.recv().await.unwrap(), Element::EndOfInput));
    sending.await.unwrap();
}

#[test]
fn neighbouring_watermarks_are_merged_but_never_across_rows_or_barriers() {
    let (mut sender, mut receiver) = channel(1 << 20, MemoryBudget::unlimited());
    let elements = [
        Element::Watermark(Watermark(1)),
        Element::Watermark(Watermark(2)),
        Element::Batch(batch(&[(1, 1)])),
        Element::Watermark(Watermark(3)),
        Element::Idle,
        Element::Idle,
        Element::Watermark(Watermark(4)),
        Element::Barrier(barrier(1)),
        Element::Watermark(Watermark(5)),
    ];
    for element in elements {
        sender.push(element).unwrap();
    }
    let mut got = Vec::new();
    while let Some(element) = received(&mut receiver) {
        got.push(match element.unwrap() {
            Element::Watermark(watermark) => format!("watermark {}", watermark.0),
            Element::Batch(_) => "rows".to_owned(),
            Element::Barrier(barrier) => format!("barrier {}", barrier.id),
            element => format!("{element:?}"),
        });
    }
    assert_eq!(got, ["watermark 2", "rows", "watermark 3", "watermark 4", "barrier 1", "watermark 5"]);
}

#[test]
fn control_elements_are_bounded_too() {
    let (mut sender, _receiver) = channel(1 << 20, MemoryBudget::unlimited());
    for id in 0..CONTROLS_MAX {
        assert!(has_room(&mut sender));
        sender.push(Element::Barrier(barrier(id as u64))).unwrap();
    }
    assert!(!has_room(&mut sender));
}

#[test]
fn a_sender_dropped_before_end_of_input_yields_an_error_after_its_rows() {
    let (mut sender, mut receiver) = channel(1 << 20, MemoryBudget::unlimited());
    sender.push(Element::Batch(batch(&[(1, 1)]))).unwrap();
    drop(sender);
    assert!(matches!(received(&mut receiver), Some(Ok(Element::Batch(_)))));
    assert_eq!(received(&mut receiver).unwrap().unwrap_err().code, Code::Unavailable);
}

#[test]
fn the_receiver_sees_why_a_channel_was_broken() {
    let (sender, mut receiver) = channel(1 << 20, MemoryBudget::unlimited());
    let reason = Error::unavailable("connection to TaskManager tm-2 lost");
    sender.fail(reason.clone());
    assert_eq!(received(&mut receiver).unwrap().unwrap_err(), reason);
}

#[test]
fn an_ended_channel_is_no_broken_one() {
    let (mut sender, mut receiver) = channel(1 << 20, MemoryBudget::unlimited());
    sender.push(Element::EndOfInput).unwrap();
    assert_eq!(sender.push(Element::Idle).unwrap_err().code, Code::Internal);
    drop(sender);
    assert!(matches!(received(&mut receiver), Some(Ok(Element::EndOfInput))));
}

#[test]
fn a_receiver_that_goes_away_fails_the_sender_and_frees_the_memory() {
    let memory = MemoryBudget::unlimited();
    let (mut sender, receiver) = channel(1, Arc::clone(&memory));
    sender.push(Element::Batch(large())).unwrap();
    drop(receiver);
    assert_eq!(memory.used(), 0);
    assert_eq!(sender.push(Element::Idle).unwrap_err().code, Code::Unavailable);
    assert_eq!(sender.room().now_or_never().unwrap().unwrap_err().code, Code::Unavailable);
}

#[test]
fn the_sender_sees_why_a_channel_was_broken() {
    let (mut sender, receiver) = channel(1 << 20, MemoryBudget::unlimited());
    let reason = Error::unavailable("lost the exchange with TaskManager tm-2");
    receiver.fail(reason.clone());
    assert_eq!(sender.push(Element::Idle).unwrap_err(), reason);
    assert_eq!(sender.room().now_or_never().unwrap().unwrap_err(), reason);
}

fn debloated(memory: &Arc<MemoryBudget>) -> (ChannelSender, ChannelReceiver) {
    debloated_channel(1 << 20, DebloatTarget::new(std::time::Duration::from_secs(1)), Arc::clone(memory))
}

#[test]
fn a_debloated_channel_holds_few_rows_until_its_receiver_has_taken_some() {
    let (mut sender, mut receiver) = debloated(&MemoryBudget::unlimited());
    sender.push(Element::Batch(batch(&[(1, 1); 31]))).unwrap();
    assert!(has_room(&mut sender));
    sender.push(Element::Batch(batch(&[(1, 1)]))).unwrap();
    assert!(!has_room(&mut sender));
    received(&mut receiver).unwrap().unwrap();
    assert!(has_room(&mut sender));
}

#[test]
fn a_debloated_channel_delivers_a_large_batch_in_slices_before_the_next_barrier() {
    let memory = MemoryBudget::unlimited();
    let (mut sender, mut receiver) = debloated(&memory);
    let rows: Vec<_> = (0..1000).map(|row| (row, -row)).collect();
    sender.push(Element::Late { batch: batch(&rows), passed: Watermark(7) }).unwrap();
    sender.push(Element::Barrier(barrier(1))).unwrap();
    let mut slices = Vec::new();
    loop {
        match received(&mut receiver).unwrap().unwrap() {
            Element::Late { batch, passed: Watermark(7) } => slices.push(values(&batch.rows)),
            Element::Barrier(_) => break,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(slices[0].len(), 32);
    assert_eq!(slices.concat(), rows);
    assert_eq!((receiver.bytes(), memory.used()), (0, 0));
}

#[test]
fn a_batch_is_sliced_only_if_it_exceeds_the_limit_by_more_than_half() {
    for (rows, expected) in [(48, 48), (49, 32)] {
        let (mut sender, mut receiver) = debloated(&MemoryBudget::unlimited());
        sender.push(Element::Batch(batch(&vec![(1, 1); rows]))).unwrap();
        assert_eq!(received(&mut receiver).unwrap().unwrap().batch().map(Batch::len), Some(expected));
    }
}

#[test]
fn a_slice_never_separates_the_two_halves_of_an_update() {
    let (mut sender, mut receiver) = debloated(&MemoryBudget::unlimited());
    let updates = [RowOp::UpdateBefore as u8, RowOp::UpdateAfter as u8].repeat(50);
    let ops = [&[RowOp::Insert as u8][..], &updates].concat();
    sender.push(Element::Batch(Batch { ops: Some(ops.into()), ..batch(&[(1, 1); 101]) })).unwrap();
    let first = received(&mut receiver).unwrap().unwrap();
    assert_eq!(first.batch().map(Batch::len), Some(31));
}

#[test]
fn a_debloated_channel_coalesces_small_batches_but_not_across_barriers_or_degrees_of_lateness() {
    let memory = MemoryBudget::unlimited();
    let (mut sender, mut receiver) = debloated(&memory);
    let on_time = |key| Element::Batch(batch(&[(key, 0)]));
    let late = |key, passed| Element::Late { batch: batch(&[(key, 0)]), passed: Watermark(passed) };
    for element in
        [on_time(1), on_time(2), Element::Barrier(barrier(1)), on_time(3), late(4, 7), late(5, 7), late(6, 8)]
    {
        sender.push(element).unwrap();
    }
    let keys =
        |element: Element| element.batch().map(|batch| values(&batch.rows).iter().map(|row| row.0).collect::<Vec<_>>());
    let delivered: Vec<_> =
        std::iter::from_fn(|| received(&mut receiver)).map(|element| keys(element.unwrap())).collect();
    assert_eq!(delivered, [Some(vec![1, 2]), None, Some(vec![3]), Some(vec![4, 5]), Some(vec![6])]);
    assert_eq!((receiver.bytes(), memory.used()), (0, 0));
}
