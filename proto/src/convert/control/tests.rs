//! Tests that all messages between the JobManager and TaskManagers round-trip, and that incomplete ones are rejected.

use weir_types::control::{SplitProgress, SubtaskProgress};
use weir_types::ids::OperatorId;
use weir_types::load::{OperatorProgress, SubtaskLoad};

use super::*;

fn subtask() -> SubtaskId {
    SubtaskId { job: JobId::new("j").unwrap(), chain: ChainId(3), index: SubtaskIndex(1), attempt: Attempt(2) }
}

fn acknowledgement() -> SubtaskSnapshot {
    let block = StateBlock { offset: 8, bytes: 9, rows: 10, hashes: KeyRange::new(1, u64::MAX).unwrap(), crc32c: 11 };
    let file = StateFile {
        path: "a/b".into(),
        table: "t".into(),
        bytes: 20,
        rows: 10,
        crc32c: 7,
        deletes: true,
        erases: true,
        level: Some(2),
        pack: Some(PackSlice { path: "a/p".into(), bytes: 90, offset: 30 }),
        segments: Some(Segments { first: -5, last: 6 }),
        live_from: Some(-4),
        blocks: vec![block],
    };
    let state = weir_types::split_state::SplitState::new(&[0, 255]).unwrap();
    let context = OffsetContext { log_id: Some("id".into()), epoch: Some(0), is_epoch_inferred: true, state };
    let split = SplitPosition { finished: true, context, ..SplitPosition::new("p-0".into(), 5, Some(9)) };
    let operator = OperatorSnapshot {
        uid: "u".into(),
        watermark_ms: -5,
        released: vec![Released { hashes: KeyRange::new(1, u64::MAX).unwrap(), until_ms: -4 }],
        files: vec![file],
        splits: vec![split],
        prepared: Some(vec![1, 2]),
        written_keys: vec![3],
        output_position: Some("end".to_owned()),
        failed_rows: vec![weir_types::failed_rows::FailedRows {
            operator: Some("sum".to_owned()),
            input: Some(1),
            count: -2,
            error: Error::invalid("division by zero"),
            is_mixed: true,
        }],
        latest_window_end_ms: Some(-7),
        expired_before_ms: Some(8),
        ttl: Some(TtlProgress { time_ms: 9, expired_before_ms: [("left".to_owned(), 3)].into() }),
    };
    SubtaskSnapshot {
        subtask: subtask(),
        barrier: BarrierId(4),
        snapshot: SnapshotId::new("chk-1").unwrap(),
        operators: vec![operator],
        timings: SnapshotTimings { start_delay_us: 1, alignment_us: 2, sync_us: 3, async_us: 4 },
    }
}

#[test]
fn task_manager_messages_round_trip() {
    let error = Error::internal("x").with_hint("y");
    let transactions =
        weir_types::transaction::SinkTransaction::decode_all(&"sink".to_owned(), br#"[{"barrier":3,"handle":"h"}]"#)
            .collect();
    let status = SubtaskStatus { subtask: subtask(), state: SubtaskState::Failed(error.clone()), transactions };
    let messages = [
        FromTaskManager::Register(Registration {
            cluster: Some(ClusterId::new("c").unwrap()),
            task_manager: TaskManagerId::new("tm").unwrap(),
            data_address: "h:1".into(),
            http_address: "h:2".into(),
            slots: 2,
            process_id: 99,
            running: vec![status.clone()],
            release: "1.2.3".into(),
        }),
        FromTaskManager::Heartbeat(vec![SubtaskProgress {
            subtask: subtask(),
            rows_in: 1,
            rows_out: 2,
            late_rows: 3,
            watermark_ms: -4,
            state_bytes: 5,
            spill: weir_types::control::SpillProgress { disk_bytes: 6, lookups: 7, misses: 8, read_bytes: 9 },
            lag: Some(6),
            splits: vec![SplitProgress { split: "t-0".into(), lag: Some(6), watermark_ms: -7, silent_ms: Some(8) }],
            warnings: vec![Error::unavailable("no broker answers")],
            load: Some(SubtaskLoad {
                started_in: Attempt(1),
                elapsed_us: 2,
                busy_us: 3,
                output_wait_us: 4,
                state_wait_us: 5,
                sink_wait_us: 6,
                frequent_key: Some("{}".to_owned()),
                may_have_backlog: true,
                awaits_barrier: true,
                operators: vec![OperatorProgress {
                    id: OperatorId(7),
                    expiry: weir_types::load::ExpiryCounts { expired_rows: 21, unmatched_changes: 22 },
                    rows_in: 8,
                    rows_out: 9,
                    late_rows: 10,
                    bad_rows: weir_types::load::BadRows { skipped: 21, nulled: 22, dead_letters: 23 },
                    busy_us: 11,
                    state_bytes: 12,
                    disk_bytes: 13,
                    pending_rows: Some(14),
                }],
            }),
        }]),
        FromTaskManager::Status(status),
        FromTaskManager::SnapshotAcked(acknowledgement()),
        FromTaskManager::SnapshotDeclined(SnapshotDeclined {
            subtask: subtask(),
            barrier: BarrierId(4),
            snapshot: SnapshotId::new("sp-1").unwrap(),
            error,
        }),
    ];
    for message in messages {
        assert_eq!(FromTaskManager::try_from(pb::TaskManagerMessage::from(&message)).unwrap(), message);
    }
}

#[test]
fn barriers_and_outcomes_survive_the_wire() {
    let barrier = Barrier {
        id: BarrierId(4),
        snapshot: SnapshotId::new("sp-1").unwrap(),
        kind: SnapshotKind::Savepoint,
        triggered_at_ms: 17,
        stop: StopMode::Drain,
        directory: "d".into(),
        base: Some(SnapshotId::new("chk-1").unwrap()),
        is_catching_up: true,
    };
    let trigger = TriggerBarrier { term: Term(1), job: JobId::new("j").unwrap(), attempt: Attempt(1), barrier };
    assert_eq!(TriggerBarrier::try_from(pb::TriggerBarrier::from(&trigger)).unwrap(), trigger);
    let outcome = SnapshotOutcome {
        term: Term(1),
        job: JobId::new("j").unwrap(),
        attempt: Attempt(1),
        barrier: BarrierId(4),
        snapshot: SnapshotId::new("sp-1").unwrap(),
        failure: Some(Error::internal("x")),
    };
    assert_eq!(SnapshotOutcome::try_from(pb::SnapshotOutcome::from(&outcome)).unwrap(), outcome);
}

#[test]
fn a_message_without_a_required_part_is_refused() {
    let status = pb::SubtaskStatus { subtask: None, state: 2, ..Default::default() };
    assert_eq!(SubtaskStatus::try_from(status).unwrap_err().code, weir_types::Code::InvalidArgument);
    let failed = pb::SubtaskStatus { subtask: Some((&subtask()).into()), state: 4, ..Default::default() };
    assert!(SubtaskStatus::try_from(failed).is_err());
    assert!(FromTaskManager::try_from(pb::TaskManagerMessage { message: None }).is_err());
}
