//! Decides about the transactions in which sinks write. They are found by their names, so that whoever leads can do so, whoever has died.
//!
//! Invariant: when the output of a job is settled, none of its transactions is open but those of its running attempt: none holds back
//! readers who wait for decisions.

use weir_connector_kinds::kafka::transactions::{Transaction, family};
use weir_connector_kinds::kafka::{TRANSACTION_TIMEOUT as TIMEOUT, TRANSACTION_TIMEOUT_DEFAULT};
use weir_coordination::metadata::JobRecord;
use weir_kafka_client::{Client, OpenTransaction, Outcome, Stage};
use weir_types::ids::JobId;
use weir_types::output::{CommittedSink, Fate, Settlement};
use weir_types::{Code, Error, Result};

/// Carries a decision out.
pub(super) async fn settle(client: &Client, job: &JobId, sink: &CommittedSink, settlement: &Settlement) -> Result<()> {
    let family = family(&sink.table, job, &sink.uid);
    let mut lost = Vec::new();
    for found in client.open_transactions(&family).await? {
        let id = &found.prepared.transactional_id;
        let Some(transaction) = Transaction::parse(&family, id) else { continue };
        match transaction.fate(sink, settlement) {
            Fate::Committed if found.stage == Stage::Aborted => lost.push(found),
            Fate::Committed => {
                // Once more, after the decision: then readers see it, too.
                let outcome = match client.end(&found.prepared, true).await? {
                    Outcome::Committed => client.end(&found.prepared, true).await?,
                    other => other,
                };
                match outcome {
                    Outcome::Committed | Outcome::WasCommitted => tracing::debug!(%job, id, "transaction committed"),
                    Outcome::Aborted | Outcome::Lost | Outcome::Forgotten => lost.push(found),
                }
            }
            Fate::GivenUp => client.fence(id).await?,
            Fate::Undecided => {}
        }
    }
    if lost.is_empty() {
        return Ok(());
    }
    let error = told(sink, &lost);
    tracing::error!(%job, %error, "output is lost");
    // Told once: from then on nothing is left of them.
    for transaction in &lost {
        client.fence(&transaction.prepared.transactional_id).await?;
    }
    Err(error)
}

/// What the broker has aborted although it was to be committed.
fn told(sink: &CommittedSink, lost: &[OpenTransaction]) -> Error {
    let one = |found: &OpenTransaction| {
        format!(
            "{}, begun at {} ms, timed out after {} ms",
            found.prepared.transactional_id, found.started_ms, found.timeout_ms
        )
    };
    let lost: Vec<String> = lost.iter().map(one).collect();
    let what = format!(
        "rows are lost that a snapshot says are written to {}: the broker has aborted their transactions",
        sink.place
    );
    Error::new(Code::FailedPrecondition, what).with_detail(lost.join("; ")).with_hint(format!(
        "Raise 'properties.{TIMEOUT}', and the brokers' transaction.max.timeout.ms, above the longest time that the job may be down. To \
         write the rows again, start the job from an older snapshot with --allow-duplicates."
    ))
}

/// Before an attempt writes: refuses time limits that its transactions could only exceed, or that the broker does not allow. A job that
/// ends by itself needs no checkpoints: its end commits.
pub(super) async fn check(client: &Client, job: &JobRecord, sink: &CommittedSink) -> Result<()> {
    let timeout = sink.table.integer(&format!("properties.{TIMEOUT}"), TRANSACTION_TIMEOUT_DEFAULT)?;
    let options = &job.graph.options;
    let interval = options.checkpoint_interval_ms;
    if let (None, Some(table)) = (interval, crate::endless_table(job)) {
        return Err(Error::invalid(format!("without checkpoints nothing would be committed to {}", sink.place))
            .with_detail(format!("table {table} has no end, and the broker aborts a transaction after {timeout} ms"))
            .with_hint(
                "SET 'execution.checkpointing.interval' = '10 s', or write with 'sink.delivery-guarantee' = 'at-least-once'.",
            ));
    }
    if interval.is_some_and(|interval| interval >= timeout) {
        let what = format!("transactions to {} would time out between two checkpoints", sink.place);
        return Err(Error::invalid(what)
            .with_detail(format!("'properties.{TIMEOUT}' is {timeout}, the interval {} ms", interval.unwrap_or(0)))
            .with_hint(format!("Take checkpoints more often, or raise 'properties.{TIMEOUT}'.")));
    }
    let allowed = match client.broker_setting("transaction.max.timeout.ms").await {
        Ok(allowed) => allowed.and_then(|allowed| allowed.parse::<u64>().ok()),
        Err(error) if error.code.is_retryable() => return Err(error),
        // Not everybody may ask; then the first transaction shows it.
        Err(_) => None,
    };
    match allowed {
        Some(allowed) if allowed < timeout => {
            Err(Error::invalid(format!("the broker does not allow transactions to {} to take so long", sink.place))
                .with_detail(format!("'properties.{TIMEOUT}' is {timeout}, its transaction.max.timeout.ms {allowed}"))
                .with_hint("Lower the one, or raise the other."))
        }
        _ => Ok(()),
    }
}

/// A job has ended: whatever a subtask has begun since that nobody had told yet.
pub(super) async fn close(job: &JobRecord, sink: &CommittedSink) {
    let family = family(&sink.table, &job.id, &sink.uid);
    let closed = async {
        let client = super::client(&sink.table)?;
        for left in client.open_transactions(&family).await? {
            client.fence(&left.prepared.transactional_id).await?;
        }
        Ok::<_, Error>(())
    };
    if let Err(error) = closed.await {
        tracing::warn!(job = %job.id, %error, "could not look for transactions that are left; the broker ends them at their time limit");
    }
}
