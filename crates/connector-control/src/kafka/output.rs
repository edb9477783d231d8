//! Commits and aborts the transactions in which sinks write to Kafka.
//!
//! Transactions are committed by the handles that the subtasks have reported, and each commit is confirmed by the transaction's
//! coordinator. Transactions that were never reported, because their subtask failed, are found by the prefix of their ids.
//!
//! Invariant: after a settlement, only the running attempt of the job has open transactions.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use weir_connector_kinds::kafka::transactions::{Transaction, family};
use weir_connector_kinds::kafka::{TRANSACTION_TIMEOUT as TIMEOUT, TRANSACTION_TIMEOUT_DEFAULT};
use weir_coordination::metadata::JobRecord;
use weir_kafka_client::{Client, Outcome, Prepared, Stage};
use weir_types::output::{CommittedSink, Decision, Settlement};
use weir_types::transaction::PreparedTransaction;
use weir_types::{Code, Error, Result};

/// The number of transactions that are ended at the same time. Each takes a connection, and the client keeps this many per broker.
const CONCURRENT_ENDS: usize = 8;

/// How long an ordinary commit may spend looking for the transactions of replaced subtasks.
const ZOMBIE_SEARCH: Duration = Duration::from_secs(2);

/// See [`crate::OutputCommitter::resolve_output`].
pub(super) async fn resolve_output(
    client: &Client,
    job: &JobRecord,
    sink: &CommittedSink,
    settlement: &Settlement,
    transactions: &[PreparedTransaction],
) -> Result<()> {
    let reported = transactions.iter().map(handle).collect::<Result<Vec<_>>>()?;
    let mut outcomes = commit(client, reported.clone()).await?;
    let listed = resolve_listed(client, job, sink, settlement, &reported);
    // A settlement or a TaskManager of an earlier release reports no handles.
    if settlement.below.is_some() || job.output.unconfirmed.is_empty() {
        outcomes.extend(listed.await?);
    } else if job.attempt.0 > 1
        && let Ok(Ok(more)) = tokio::time::timeout(ZOMBIE_SEARCH, listed).await
    {
        outcomes.extend(more);
    }
    check_outcomes(sink, &outcomes)?;
    check_topics(client, sink, &reported).await
}

/// See [`crate::OutputCommitter::commit_restored`].
pub(super) async fn commit_restored(
    client: &Client,
    sink: &CommittedSink,
    transactions: &[PreparedTransaction],
) -> Result<()> {
    let mut handles = Vec::new();
    for restored in transactions {
        match handle(restored) {
            Ok(prepared) => handles.push(prepared),
            // A sink that was renamed is offered the transactions of other connectors too.
            Err(_) => tracing::info!(
                sink = sink.uid,
                handle = restored.handle,
                "skipped a restored transaction that is not Kafka's"
            ),
        }
    }
    let mut outcomes = commit(client, handles).await?;
    outcomes.retain(|(_, outcome)| *outcome != Outcome::Forgotten);
    check_outcomes(sink, &outcomes)?;
    // Deleting a topic after the commit is no loss.
    outcomes.retain(|(_, outcome)| *outcome == Outcome::Committed);
    check_topics(client, sink, &Vec::from_iter(outcomes.into_iter().map(|(prepared, _)| prepared))).await
}

/// See [`crate::OutputCommitter::restore_warning`].
pub(super) async fn restore_warning(
    client: &Client,
    sink: &CommittedSink,
    transactions: &[PreparedTransaction],
) -> Option<String> {
    let handles: Vec<Prepared> = transactions.iter().filter_map(|restored| handle(restored).ok()).collect();
    let is_replaced = !client.deleted_topics(&handles).await.ok()?.is_empty();
    is_replaced.then(|| crate::replaced_destination_warning(sink))
}

/// See [`crate::OutputCommitter::has_traces`].
pub(super) async fn has_traces(client: &Client, job: &JobRecord, sink: &CommittedSink) -> Result<bool> {
    client.knows_transactions(&family(&sink.table, &job.id, &sink.uid)).await
}

/// Returns `OUTPUT_LOST` if a topic to which these transactions have written no longer exists.
async fn check_topics(client: &Client, sink: &CommittedSink, transactions: &[Prepared]) -> Result<()> {
    let deleted = client.deleted_topics(transactions).await?;
    let describe = |topic: &String| format!("topic '{topic}' was deleted after the rows were written to it");
    crate::check_lost(sink, deleted.iter().map(describe).collect())
}

fn handle(transaction: &PreparedTransaction) -> Result<Prepared> {
    Prepared::from_bytes(transaction.handle.as_bytes())
}

/// Commits transactions. All of them are tried even if one coordinator is unavailable, because each has its own timeout.
async fn commit(client: &Client, transactions: Vec<Prepared>) -> Result<Vec<(Prepared, Outcome)>> {
    let commits = stream::iter(transactions).map(|prepared| async move {
        let outcome = client.commit_unique(&prepared).await?;
        tracing::debug!(id = prepared.transactional_id, ?outcome, "transaction ended");
        Ok((prepared, outcome))
    });
    commits.buffer_unordered(CONCURRENT_ENDS).collect::<Vec<_>>().await.into_iter().collect()
}

/// Commits or aborts the transactions that the brokers list for a sink, without committing the `reported` ones again.
/// Returns the outcomes of the commits.
async fn resolve_listed(
    client: &Client,
    job: &JobRecord,
    sink: &CommittedSink,
    settlement: &Settlement,
    reported: &[Prepared],
) -> Result<Vec<(Prepared, Outcome)>> {
    let family = family(&sink.table, &job.id, &sink.uid);
    let mut to_commit = Vec::new();
    let mut to_abort = Vec::new();
    for listed in client.unsettled_transactions(&family).await.map_err(name_old_broker)? {
        let id = &listed.prepared.transactional_id;
        let Some(transaction) = Transaction::parse(&family, id) else { continue };
        match transaction.decision(sink, settlement) {
            Decision::Committed if listed.stage == Stage::Initialized => {}
            Decision::Committed if reported.iter().all(|known| known.transactional_id != *id) => {
                to_commit.push(listed.prepared)
            }
            // An aborted transaction is left as it is: its state tells a later restore that the rows are lost.
            Decision::Aborted if listed.stage != Stage::Aborted => to_abort.push(listed.prepared.transactional_id),
            _ => {}
        }
    }
    let outcomes = commit(client, to_commit).await?;
    abort(client, to_abort).await?;
    Ok(outcomes)
}

/// Aborts transactions, and fences the producers that still write to them.
async fn abort(client: &Client, ids: Vec<String>) -> Result<()> {
    let fences = stream::iter(ids).map(|id| async move { client.fence(&id).await });
    fences.buffer_unordered(CONCURRENT_ENDS).try_collect().await
}

fn name_old_broker(error: Error) -> Error {
    if error.code != Code::Unsupported {
        return error;
    }
    Error::new(Code::Unsupported, "exactly-once output needs Kafka 3.0 or later")
        .with_detail(error.to_string())
        .with_hint("Upgrade the brokers, or write with 'sink.delivery-guarantee' = 'at-least-once'.")
}

/// Returns `OUTPUT_LOST` unless every transaction is committed.
fn check_outcomes(sink: &CommittedSink, outcomes: &[(Prepared, Outcome)]) -> Result<()> {
    let describe = |(prepared, outcome): &(Prepared, Outcome)| {
        let problem = match outcome {
            Outcome::Committed | Outcome::WasCommitted => return None,
            Outcome::Aborted | Outcome::Lost => "was aborted by the broker",
            Outcome::Forgotten => "has expired, and its commit was never confirmed",
        };
        let first = prepared
            .first
            .as_ref()
            .map(|(partition, offset)| format!(", which begins at offset {offset} of {partition},"));
        Some(format!("transaction {}{} {problem}", prepared.transactional_id, first.unwrap_or_default()))
    };
    crate::check_lost(sink, outcomes.iter().filter_map(describe).collect()).map_err(|error| {
        error.with_hint(format!(
            "To prevent this, raise 'properties.{TIMEOUT}' and the brokers' transaction.max.timeout.ms above the longest outage."
        ))
    })
}

/// Validates the transaction timeout before an attempt writes. Rejects a timeout that would expire between commits, or
/// that exceeds the broker's maximum. A bounded job needs no checkpoints, because it commits when it finishes.
pub(super) async fn check(client: &Client, job: &JobRecord, sink: &CommittedSink) -> Result<()> {
    let timeout = sink.table.integer(&format!("properties.{TIMEOUT}"), TRANSACTION_TIMEOUT_DEFAULT)?;
    let options = &job.graph.options;
    let interval = options.checkpoint_interval_ms;
    if let (None, Some(table)) = (interval, crate::endless_table(job)) {
        return Err(Error::invalid(format!("without checkpoints nothing would be committed to {}", sink.place))
            .with_detail(format!("table {table} is unbounded, and the broker aborts a transaction after {timeout} ms"))
            .with_hint(
                "SET 'execution.checkpointing.interval' = '10 s', or write with 'sink.delivery-guarantee' = 'at-least-once'.",
            ));
    }
    if interval.is_some_and(|interval| interval >= timeout) {
        let what = format!("transactions to {} would time out between two checkpoints", sink.place);
        return Err(Error::invalid(what)
            .with_detail(format!(
                "'properties.{TIMEOUT}' is {timeout}, and the checkpoint interval is {} ms",
                interval.unwrap_or(0)
            ))
            .with_hint(format!("Take checkpoints more often, or raise 'properties.{TIMEOUT}'.")));
    }
    let allowed = match client.broker_setting("transaction.max.timeout.ms").await {
        Ok(allowed) => allowed.and_then(|allowed| allowed.parse::<u64>().ok()),
        Err(error) if error.code.is_retryable() => return Err(error),
        // The user may not be authorized to read broker settings. An excessive timeout then fails the first
        // transaction.
        Err(_) => None,
    };
    match allowed {
        Some(allowed) if allowed < timeout => {
            Err(Error::invalid(format!("the timeout of transactions to {} exceeds the broker's maximum", sink.place))
                .with_detail(format!(
                    "'properties.{TIMEOUT}' is {timeout}, and the broker's transaction.max.timeout.ms is \
                     {allowed}"
                ))
                .with_hint("Lower the table's timeout, or raise the broker's maximum."))
        }
        _ => Ok(()),
    }
}

/// Aborts transactions that a cancelled subtask has opened after the job's last settlement.
pub(super) async fn close(job: &JobRecord, sink: &CommittedSink) {
    let abort_all = Settlement { commit: None, below: Some(job.attempt.next().into()) };
    let closed = async { resolve_listed(&super::clients::get(&sink.table)?, job, sink, &abort_all, &[]).await };
    if let Err(error) = closed.await {
        tracing::warn!(job = %job.id, %error, "could not look for remaining transactions; the broker aborts them at their timeout");
    }
}
