//! Tests of grants: when writers wait, which events wake them, and when a snapshot is reported as stopped.

use std::thread;

use weir_types::ids::{ChainId, SubtaskIndex};

use super::*;
use crate::fixtures::barrier;

fn job() -> JobId {
    JobId::new("job").unwrap()
}

fn subtask() -> SubtaskId {
    SubtaskId { job: job(), chain: ChainId(1), index: SubtaskIndex(0), attempt: Attempt(1) }
}

fn grant(grants: &SnapshotGrants, number: u64, total: u64) {
    grants.grant(&subtask(), &barrier(number).snapshot, total);
}

fn end(grants: &SnapshotGrants, number: u64, failure: Option<Error>) {
    grants.end(&job(), Attempt(1), BarrierId(number), &barrier(number).snapshot, failure);
}

/// An empty list of requests.
const NONE: [u64; 0] = [];

/// Returns the requested byte totals.
fn requests(grants: &SnapshotGrants, anew: bool) -> Vec<u64> {
    let requests = grants.messages(anew).into_iter().map(|message| match message {
        FromTaskManager::GrantWanted(request) => request.bytes,
        other => panic!("expected a request, not {other:?}"),
    });
    requests.collect()
}

fn stopped(grants: &SnapshotGrants) -> usize {
    grants.messages(false).iter().filter(|message| matches!(message, FromTaskManager::WritersStopped(_))).count()
}

/// Calls `draw` on a new thread, and returns once that thread is blocked.
fn draw_and_wait(writer: &Arc<Writer>, bytes: u64) -> thread::JoinHandle<Result<()>> {
    let before = waiting(&writer.grants);
    let theirs = Arc::clone(writer);
    let drawing = thread::spawn(move || theirs.draw(bytes));
    while waiting(&writer.grants) == before {
        thread::yield_now();
    }
    drawing
}

fn waiting(grants: &SnapshotGrants) -> u64 {
    grants.lock().open.values().flat_map(|account| account.shares.values()).map(|share| share.waiting).sum()
}

#[test]
fn a_writer_requests_a_chunk_and_blocks_until_it_is_granted() {
    let grants = SnapshotGrants::new();
    let writer = grants.begin(&subtask(), &barrier(1)).unwrap();
    let one = draw_and_wait(&writer, 7);
    assert_eq!(requests(&grants, false), [CHUNK_BYTES_MIN]);
    assert_eq!(requests(&grants, false), NONE, "it is said once");
    assert_eq!(requests(&grants, true), [CHUNK_BYTES_MIN], "and again in a new session");
    // This draw exceeds the first grant, so it cannot take that grant from the earlier draw.
    let other = draw_and_wait(&writer, CHUNK_BYTES_MIN + 1);
    assert_eq!(requests(&grants, false), [CHUNK_BYTES_MIN + 8], "another's comes on top");
    grant(&grants, 1, CHUNK_BYTES_MIN);
    one.join().unwrap().unwrap();
    // The grant is too small for the second draw, so the shortfall is requested again with a larger chunk.
    assert_eq!(requests(&grants, false), [2 * CHUNK_BYTES_MIN]);
    grant(&grants, 1, 2 * CHUNK_BYTES_MIN);
    other.join().unwrap().unwrap();
    // A stale response does not reduce the grant, and the remainder is drawn without a request.
    grant(&grants, 1, CHUNK_BYTES_MIN);
    writer.draw(CHUNK_BYTES_MIN - 8).unwrap();
    assert_eq!(requests(&grants, true), NONE);
    let far = draw_and_wait(&writer, 64 << 20);
    assert_eq!(requests(&grants, false), [(64 << 20) + 2 * CHUNK_BYTES_MIN]);
    end(&grants, 1, None);
    assert_eq!(far.join().unwrap().unwrap_err().code, Code::Cancelled);
}

#[test]
fn ending_a_snapshot_wakes_its_writers_and_is_confirmed_when_all_have_stopped() {
    let grants = SnapshotGrants::new();
    let writer = grants.begin(&subtask(), &barrier(2)).unwrap();
    let drawing = draw_and_wait(&writer, 7);
    end(&grants, 2, Some(Error::new(Code::QuotaExceeded, "no more")));
    assert_eq!(drawing.join().unwrap().unwrap_err().message, "no more");
    assert_eq!(writer.draw(1).unwrap_err().code, Code::QuotaExceeded);
    assert_eq!(grants.begin(&subtask(), &barrier(2)).unwrap_err().message, "no more");
    assert_eq!(stopped(&grants), 0, "it may still delete what it wrote");
    drop(writer);
    assert_eq!((stopped(&grants), stopped(&grants)), (1, 0));
    // A late barrier is rejected for the ended snapshot and for any earlier one.
    assert_eq!(grants.begin(&subtask(), &barrier(2)).unwrap_err().code, Code::Cancelled);
    assert_eq!(grants.begin(&subtask(), &barrier(1)).unwrap_err().code, Code::Cancelled);
    grants.begin(&subtask(), &barrier(3)).unwrap();
    // A repeated request is confirmed again.
    end(&grants, 2, Some(Error::new(Code::QuotaExceeded, "no more")));
    assert_eq!(stopped(&grants), 1);
}

#[test]
fn an_aborted_writer_stops_waiting_and_other_writers_continue() {
    let grants = SnapshotGrants::new();
    let one = grants.begin(&subtask(), &barrier(1)).unwrap();
    let other = grants.begin(&subtask(), &barrier(1)).unwrap();
    let drawing = draw_and_wait(&one, 7);
    one.give_up();
    assert_eq!(drawing.join().unwrap().unwrap_err().code, Code::Cancelled);
    assert_eq!(requests(&grants, true), NONE, "nobody needs it any more");
    let waiting = draw_and_wait(&other, 3);
    grant(&grants, 1, 3);
    waiting.join().unwrap().unwrap();
}

#[test]
fn grants_are_dropped_for_completed_snapshots_and_removed_jobs() {
    let grants = SnapshotGrants::new();
    drop(grants.begin(&subtask(), &barrier(1)).unwrap());
    end(&grants, 1, None);
    assert_eq!(stopped(&grants), 0);
    assert!(grants.lock().open.is_empty());
    let held = grants.begin(&subtask(), &barrier(2)).unwrap();
    grants.retain_jobs(|_| false);
    assert_eq!(grants.lock().open.len(), 1, "somebody writes");
    drop(held);
    grants.retain_jobs(|_| false);
    let accounts = grants.lock();
    assert!(accounts.open.is_empty() && accounts.ended.is_empty());
}
