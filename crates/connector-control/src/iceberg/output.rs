//! Commits the transactions of Iceberg sinks.
//!
//! Staged files do not expire. A running job therefore does not wait for a slow catalog: its commit continues in the
//! background, and the job's other sinks commit further checkpoints meanwhile.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use weir_connector_kinds::iceberg::is_catalog_option;
use weir_coordination::metadata::JobRecord;
use weir_iceberg::commit::{self, Prepared};
use weir_iceberg::{Author, StagedTransaction, WriterId, maintenance};
use weir_types::error::Facts;
use weir_types::graph::ConnectorSpec;
use weir_types::ids::{Attempt, SubtaskIndex};
use weir_types::output::{CommittedSink, END_OF_INPUT, Settlement};
use weir_types::transaction::PreparedTransaction;
use weir_types::{Error, Result};

use super::{Iceberg, open, with_handle};
use crate::{Handle, OutputCommitter, check_lost, on_own_thread, replaced_destination_warning};

/// How long the other sinks of a job wait for a commit.
const PATIENCE: Duration = Duration::from_secs(5);
/// The time after which the result of a commit that nobody has asked for is discarded.
const RESULT_RETENTION: Duration = Duration::from_hours(1);

type Batch = Vec<(ConnectorSpec, Vec<Prepared>)>;

/// The commits whose results have not been returned, by the first of their sinks.
static COMMITS: LazyLock<Mutex<HashMap<WriterId, BackgroundCommit>>> = LazyLock::new(Mutex::default);

#[derive(Clone)]
struct BackgroundCommit {
    batch: Batch,
    started: Instant,
    /// The descriptions of the lost transactions.
    result: Shared<BoxFuture<'static, Result<Vec<String>>>>,
}

fn decode(transactions: &[PreparedTransaction]) -> Vec<Prepared> {
    transactions.iter().filter_map(|it| Some((it.barrier, StagedTransaction::decode(it)?))).collect()
}

async fn commit_now(batch: Batch, is_restored: bool) -> Result<Vec<String>> {
    on_own_thread(move || {
        let sinks = batch.into_iter().map(|(table, transactions)| Ok((open(&table)?, transactions)));
        let mut sinks = sinks.collect::<Result<Vec<_>>>()?;
        // Any sink is offered the transactions of one that has been renamed.
        let all: Vec<_> = sinks.iter_mut().filter(|_| is_restored).flat_map(|(_, own)| std::mem::take(own)).collect();
        for (handle, own) in sinks.iter_mut().filter(|_| !all.is_empty()) {
            let table = handle.find()?;
            let is_own =
                |(_, staged): &&Prepared| table.as_ref().is_some_and(|table| table.uuid() == staged.table_uuid);
            own.extend(all.iter().filter(is_own).cloned());
        }
        commit::commit(&sinks).map(|lost| if is_restored { Vec::new() } else { lost })
    })
    .await
}

/// Commits a batch, or continues the commit that an earlier call has started. Fails if that takes too long.
async fn commit_patiently(batch: Batch, writer: WriterId) -> Result<Vec<String>> {
    loop {
        let commit = {
            let mut commits = COMMITS.lock();
            commits.retain(|_, commit| commit.started.elapsed() < RESULT_RETENTION);
            let start = || {
                let result = commit_now(batch.clone(), false).boxed().shared();
                tokio::spawn(result.clone());
                BackgroundCommit { batch: batch.clone(), started: Instant::now(), result }
            };
            commits.entry(writer.clone()).or_insert_with(start).clone()
        };
        let result = timeout_at(commit.started + PATIENCE, commit.result).await;
        let result =
            result.map_err(|_| Error::unavailable("the commit to the Iceberg catalog is still in progress"))?;
        COMMITS.lock().remove(&writer);
        if commit.batch == batch || result.is_err() {
            return result;
        }
    }
}

async fn commit_sinks(
    sinks: &[(&CommittedSink, Vec<PreparedTransaction>)],
    may_defer: bool,
    is_restored: bool,
) -> Result<()> {
    let batch: Batch = sinks.iter().map(|(sink, transactions)| (sink.table.clone(), decode(transactions))).collect();
    let transactions = || batch.iter().flat_map(|(_, transactions)| transactions);
    let Some(writer) = transactions().next().map(|(_, staged)| staged.author.writer.clone()) else { return Ok(()) };
    let lost = if may_defer && transactions().all(|(barrier, _)| *barrier != END_OF_INPUT) {
        let deferred =
            |error: Error| if error.code.is_retryable() { error.with_facts(Facts::CommitDeferred) } else { error };
        commit_patiently(batch, writer).await.map_err(deferred)?
    } else {
        commit_now(batch, is_restored).await?
    };
    check_lost(sinks[0].0, lost)
}

#[async_trait]
impl OutputCommitter for Iceberg {
    async fn resolve_output(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        settlement: &Settlement,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        commit_sinks(&[(sink, transactions.to_vec())], settlement.below.is_none(), false).await?;
        if let Some(writers) =
            settlement.below.clone().filter(|writers| writers.attempt > Attempt(1) && !job.state.is_terminal())
        {
            let writer = WriterId::new(&job.id, &sink.uid);
            let CommittedSink { table, chain, .. } = sink.clone();
            let is_replaced =
                move |author: &Author| Attempt(author.attempt) < writers.started((chain, SubtaskIndex(author.subtask)));
            // No reader sees these files, so the next attempt need not wait for their deletion.
            tokio::spawn(async move {
                let deleted = with_handle(&table, move |handle| {
                    maintenance::delete_aborted(&handle.load()?, &writer, is_replaced)
                });
                if let Err(error) = deleted.await {
                    tracing::info!(%error, "could not delete the files of a failed attempt");
                }
            });
        }
        Ok(())
    }

    async fn commit_restored(
        &self,
        _job: &JobRecord,
        sink: &CommittedSink,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        commit_sinks(&[(sink, transactions.to_vec())], false, true).await
    }

    async fn has_traces(&self, job: &JobRecord, sink: &CommittedSink) -> Result<bool> {
        let writer = WriterId::new(&job.id, &sink.uid);
        with_handle(&sink.table, move |handle| handle.find()?.map_or(Ok(false), |it| commit::has_traces(&it, &writer)))
            .await
    }

    fn commit_group(&self, sink: &CommittedSink) -> Option<String> {
        Some(format!("{:?}", Vec::from_iter(sink.table.options.iter().filter(|(key, _)| is_catalog_option(key)))))
    }

    async fn commit_together(
        &self,
        sinks: &[(&CommittedSink, Vec<PreparedTransaction>)],
        is_restored: bool,
    ) -> Result<()> {
        commit_sinks(sinks, !is_restored, is_restored).await
    }

    async fn restore_warning(&self, sink: &CommittedSink, transactions: &[PreparedTransaction]) -> Option<String> {
        let (_, staged) = decode(transactions).pop()?;
        let table = with_handle(&sink.table, |handle| handle.find()).await.ok()?;
        table.is_none_or(|table| table.uuid() != staged.table_uuid).then(|| replaced_destination_warning(sink))
    }

    async fn close(&self, job: &JobRecord, sink: &CommittedSink, _is_abandoned: bool) {
        let writer = WriterId::new(&job.id, &sink.uid);
        let attempt = job.attempt.0;
        if let Err(error) = with_handle(&sink.table, move |handle| commit::close(&handle, &writer, attempt)).await {
            tracing::info!(job = %job.id, %error, "could not remove the traces of a job from an Iceberg table");
        }
    }
}
