//! Tests of the decisions for a whole producer family, which a job makes when a checkpoint completes and when it
//! resumes from an earlier one.

use tempfile::TempDir;
use weir_types::Code;
use weir_types::store::TransactionState;

use crate::transactions::fixture::{Stream, runtime, strings};
use weir_testkit::kill::killed;

/// Writes one record in a new transaction, and prepares it under `mark` if given.
async fn write(stream: &mut Stream, transaction: &str, of: (&str, u64), mark: Option<u64>) {
    let number = stream.begin(transaction, of.0, of.1).await;
    stream.append(of, Some(number), 0, transaction).await.unwrap();
    if let Some(mark) = mark {
        stream.prepare_under(transaction, mark).await.unwrap();
    }
}

#[test]
fn a_commit_covers_what_its_epoch_has_prepared_up_to_its_mark_and_nothing_else() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let mut stream = Stream::open(dir.path()).await;
        write(&mut stream, "a", ("job.u.0", 2), Some(5)).await;
        write(&mut stream, "b", ("job.u.1", 2), Some(6)).await;
        write(&mut stream, "later", ("job.u.0", 2), Some(7)).await;
        write(&mut stream, "open", ("job.u.2", 2), None).await;
        write(&mut stream, "newer", ("job.u.3", 3), Some(1)).await;
        write(&mut stream, "sibling", ("job.u2.0", 2), Some(1)).await;
        assert_eq!(stream.decide("job.u", Some((2, 6)), None).await.unwrap(), (2, 0));
        assert_eq!(stream.committed().await[0], strings(&["a", "b"]));
        assert_eq!((stream.state("a"), stream.state("b")), (None, None), "forgotten");
        for kept in ["later", "newer", "sibling"] {
            assert_eq!(stream.state(kept), Some(TransactionState::Prepared), "{kept}");
        }
        assert_eq!(stream.state("open"), Some(TransactionState::Open));
        assert_eq!(stream.decide("job.u", Some((2, 6)), None).await.unwrap(), (0, 0), "it was decided already");
    });
}

#[test]
fn unfenced_older_epochs_are_committed_with_newer_ones() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let mut stream = Stream::open(dir.path()).await;
        for (transaction, producer, mark) in
            [("replaced", "job.u.0", 5), ("runs-on", "job.u.1", 5), ("open", "job.u.1", 7)]
        {
            write(&mut stream, transaction, (producer, 1), (mark < 7).then_some(mark)).await;
        }
        assert_eq!(stream.decide("job.u.0", None, Some(2)).await.unwrap(), (0, 1));
        write(&mut stream, "new", ("job.u.0", 2), Some(6)).await;
        assert_eq!(stream.decide("job.u", Some((2, 6)), None).await.unwrap(), (2, 0));
        assert_eq!(stream.state("open"), Some(TransactionState::Open));
        assert_eq!(stream.decide("job.u", Some((2, 6)), Some(3)).await.unwrap(), (0, 1));
    });
}

#[test]
fn a_rollback_commits_up_to_its_mark_and_aborts_and_fences_the_rest_of_older_epochs() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let mut stream = Stream::open(dir.path()).await;
        write(&mut stream, "covered", ("job.u.0", 1), Some(5)).await;
        write(&mut stream, "beyond", ("job.u.7", 1), Some(6)).await;
        write(&mut stream, "open", ("job.u.0", 1), None).await;
        write(&mut stream, "other", ("job2.u.0", 1), Some(5)).await;
        assert_eq!(stream.decide("job.u", Some((1, 5)), Some(2)).await.unwrap(), (1, 2));
        let dir = killed(dir.path()).unwrap();
        let mut stream = Stream { sequences: std::mem::take(&mut stream.sequences), ..Stream::open(dir.path()).await };
        assert_eq!(stream.committed().await[0], strings(&["covered"]), "another job's is not decided");
        assert_eq!(stream.state("other"), Some(TransactionState::Prepared));
        let begun = stream
            .store
            .begin_transaction(
                &crate::transactions::fixture::name(),
                crate::transactions::fixture::spec("z", "job.u.9", 1),
            )
            .await;
        assert_eq!(begun.unwrap_err().code, Code::Fenced);
        // A decision from a replaced epoch is fenced.
        let late = stream.decide("job.u", Some((1, 9)), Some(1)).await;
        assert_eq!(late.unwrap_err().code, Code::Fenced);
        write(&mut stream, "next", ("job.u.0", 2), Some(7)).await;
        assert_eq!(stream.decide("job.u", Some((2, 7)), None).await.unwrap(), (1, 0));
        stream.decide("job2.u", Some((1, 5)), None).await.unwrap();
        assert_eq!(stream.committed().await[0], strings(&["covered", "other", "next"]));
    });
}

#[test]
fn family_decision_ignores_transactions_prepared_without_a_mark() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let mut stream = Stream::open(dir.path()).await;
        write(&mut stream, "t", ("job.u.0", 1), None).await;
        stream.prepare("t").await.unwrap();
        assert_eq!(stream.decide("job.u", Some((1, u64::MAX)), None).await.unwrap(), (0, 0));
        assert_eq!(stream.state("t"), Some(TransactionState::Prepared));
    });
}
