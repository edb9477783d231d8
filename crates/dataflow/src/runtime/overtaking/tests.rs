//! Tests of the order in which an overtaking gate delivers rows, watermarks and barriers.

use std::sync::Arc;

use futures::FutureExt;
use weir_operators::element::Element;
use weir_types::debloat::DebloatTarget;
use weir_types::snapshot::SnapshotKind;

use super::*;
use crate::fixtures::{barrier, batch, values};
use crate::runtime::channel::{ChannelSender, channel};
use crate::runtime::memory::{MemoryBudget, SnapshotAccount};

fn gate<const N: usize>(timeout: Duration, memory: &Arc<MemoryBudget>) -> (OvertakingGate, [ChannelSender; N]) {
    let mut receivers = Vec::new();
    let senders = std::array::from_fn(|_| {
        let (sender, receiver) = channel(1, MemoryBudget::unlimited());
        receivers.push(receiver);
        sender
    });
    let sizer = BatchSizer::new(DebloatTarget::OFF, 2, 1);
    let account = SnapshotAccount::new(Arc::clone(memory), "test");
    (OvertakingGate::new(InputGate::new(receivers), Some(timeout), sizer, account), senders)
}

fn checkpoint(id: u64) -> Barrier {
    Barrier { kind: SnapshotKind::Checkpoint, ..barrier(id) }
}

fn rows(keys: &[i64]) -> Element {
    Element::Batch(batch(&keys.iter().map(|key| (*key, 0)).collect::<Vec<_>>()))
}

fn send(sender: &mut ChannelSender, elements: impl IntoIterator<Item = Element>) {
    elements.into_iter().for_each(|element| sender.push(element).unwrap());
}

fn describe(event: &GateEvent) -> String {
    match event {
        GateEvent::Rows { batch, .. } => values(&batch.rows).iter().map(|row| row.0.to_string()).collect(),
        GateEvent::Barrier(aligned) => format!("barrier {}", aligned.barrier().id),
        GateEvent::Watermark(_) => "watermark".to_owned(),
        other => format!("{other:?}"),
    }
}

fn delivered(gate: &mut OvertakingGate) -> Vec<String> {
    std::iter::from_fn(|| gate.next().now_or_never()).map(|event| describe(&event.unwrap())).collect()
}

#[test]
fn a_barrier_overtakes_the_rows_before_it_on_all_channels() {
    let memory = MemoryBudget::unlimited();
    let (mut gate, [mut fast, mut slow]) = gate(Duration::ZERO, &memory);
    send(&mut fast, [rows(&[1, 2, 3]), Element::Barrier(checkpoint(1)), rows(&[6])]);
    send(&mut slow, [rows(&[4])]);
    gate.on_trigger(&checkpoint(1));
    assert!(gate.read_ahead().now_or_never().is_none());
    assert!(slow.room().now_or_never().is_some(), "the sender can finish its work");
    send(&mut slow, [rows(&[5]), Element::Barrier(checkpoint(1))]);
    gate.read_ahead().now_or_never().unwrap().unwrap();

    assert!(gate.take_barrier().is_some());
    assert_eq!(gate.backlog().map(describe).collect::<Vec<_>>(), ["123", "4", "5"]);
    assert!(fast.pause().is_set() && slow.pause().is_set());
    assert_eq!(delivered(&mut gate), ["12", "34", "5", "6"]);
    assert!(!fast.pause().is_set() && !slow.pause().is_set());
    assert_eq!(memory.used_by_snapshots(), 0);
}

#[test]
fn the_batches_of_successive_backlogs_grow_for_a_subtask_with_a_cost_per_batch() {
    let (mut gate, [mut sender]) = gate(Duration::ZERO, &MemoryBudget::unlimited());
    gate.sizer.sizer = BatchSizer::new(DebloatTarget::new(Duration::from_secs(1)), 8192, 1);
    let mut batches = 0;
    for id in 1..=20 {
        send(&mut sender, std::iter::repeat_n(rows(&[1; 32]), 32).chain([Element::Barrier(checkpoint(id))]));
        gate.on_trigger(&checkpoint(id));
        let mut delivered_rows = 0;
        while let Some(event) = gate.next().now_or_never() {
            let GateEvent::Rows { batch, .. } = event.unwrap() else { continue };
            delivered_rows += batch.len();
            batches += usize::from(id > 10);
            gate.aligned.add_load(Duration::from_millis(200));
        }
        assert_eq!(delivered_rows, 1024);
        // The subtask reads its channels until the next checkpoint.
        gate.aligned.add_load(Duration::from_secs(5));
    }
    assert!(batches <= 20, "the last ten backlogs took {batches} batches");
}

#[test]
fn a_savepoint_waits_for_the_backlog_of_an_aborted_checkpoint() {
    let (mut gate, [mut sender]) = gate(Duration::ZERO, &MemoryBudget::unlimited());
    let savepoint = Barrier { kind: SnapshotKind::Savepoint, ..barrier(2) };
    send(&mut sender, [rows(&[1]), Element::Barrier(savepoint.clone())]);
    gate.on_trigger(&checkpoint(1));
    gate.read_ahead().now_or_never().unwrap().unwrap();
    gate.on_trigger(&savepoint);
    assert_eq!(delivered(&mut gate), ["1", "barrier 2"]);
}

#[test]
fn a_trigger_that_arrives_after_its_barrier_is_ignored() {
    let (mut gate, [mut sender]) = gate(Duration::ZERO, &MemoryBudget::unlimited());
    send(&mut sender, [Element::Barrier(checkpoint(1))]);
    assert_eq!(delivered(&mut gate), ["barrier 1"]);
    send(&mut sender, [rows(&[1])]);
    gate.on_trigger(&checkpoint(1));
    assert!(gate.read_ahead().now_or_never().is_none());
    assert_eq!(gate.backlog().count(), 0);
}

#[test]
fn a_barrier_stays_aligned_before_the_timeout_and_at_the_end_of_event_time() {
    for (timeout, watermark, expected) in [
        (Duration::ZERO, Watermark(7), ["barrier 1", "1", "watermark"]),
        (Duration::from_secs(9_999), Watermark(7), ["1", "watermark", "barrier 1"]),
        (Duration::ZERO, Watermark::MAX, ["1", "watermark", "barrier 1"]),
    ] {
        let (mut gate, [mut sender]) = gate(timeout, &MemoryBudget::unlimited());
        send(&mut sender, [rows(&[1]), Element::Watermark(watermark), Element::Barrier(checkpoint(1))]);
        gate.on_trigger(&checkpoint(1));
        assert_eq!(delivered(&mut gate), expected);
    }
}

#[test]
fn reading_ahead_stops_at_its_memory_limit() {
    let memory = MemoryBudget::new(1 << 20);
    let (mut gate, [mut sender]) = gate(Duration::ZERO, &memory);
    send(&mut sender, std::iter::repeat_n(rows(&[1; 1000]), 5000).chain([Element::Barrier(checkpoint(1))]));
    gate.on_trigger(&checkpoint(1));
    assert!(gate.read_ahead().now_or_never().is_none());
    assert!(memory.used_by_snapshots() > 0 && gate.memory.check().is_ok());
    drop(gate);
    assert_eq!(memory.used_by_snapshots(), 0);
}
