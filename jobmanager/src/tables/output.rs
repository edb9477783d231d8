//! Executes commit and abort decisions for the output of jobs, through the sinks' connectors
//! ([`weir_connector_control`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use weir_connector_control::jdbc::parking;
use weir_connector_control::overwrites::JobOverwrites;
use weir_connector_control::{OutputCommitter, of};
use weir_coordination::metadata::{JobRecord, Output, UpdateState};
use weir_store_client::StoreClient;
use weir_types::error::Facts;
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::ids::{Attempt, JobId, OperatorUid};
use weir_types::output::{CommittedSink, OutputTarget, Settlement};
use weir_types::transaction::{IGNORE_LOST_OUTPUT, PreparedTransaction, SinkTransaction};
use weir_types::{Code, Error, Result};

/// How long the submission of a job waits for a sink. A sink that is unreachable does not prevent the submission.
const LOOKUP_WITHIN: Duration = Duration::from_secs(12);

/// Executes the commits and aborts of `settlement` in all sinks of a job. An unavailable sink does not delay the
/// others.
///
/// # Errors
/// `OUTPUT_LOST` if everything was executed except for lost transactions. After any other error, the caller must retry.
pub(crate) async fn resolve_output(store: &StoreClient, record: &JobRecord, settlement: &Settlement) -> Result<()> {
    let sinks = record.committed_sinks();
    let settled =
        commit_groups(store, &sinks)?.into_iter().map(|group| resolve_group(store, record, settlement, group));
    combine(futures::future::join_all(settled).await)
}

/// Returns the replacements of earlier rows among the commits of `settlement`.
pub(crate) fn overwrites(store: &StoreClient, record: &JobRecord, settlement: &Settlement) -> Result<JobOverwrites> {
    let mut sinks = record.committed_sinks();
    // Jobs that lock their tables in the same order rarely have to release a lock again.
    sinks.sort_by(|a, b| a.place.name.cmp(&b.place.name));
    let overwrite = |sink| connector(store, sink)?.overwrite(record, sink, settlement);
    sinks.iter().map(overwrite).filter_map(Result::transpose).collect()
}

/// Checks that the sinks of a job would accept the transactions of a snapshot that is not complete yet.
pub(crate) async fn try_commit(store: &StoreClient, record: &JobRecord, prepared: &[SinkTransaction]) -> Result<()> {
    let sinks = record.committed_sinks();
    for group in commit_groups(store, &sinks)? {
        let members: Vec<_> = group.iter().map(|sink| (*sink, transactions_of(&sink.uid, prepared))).collect();
        connector(store, group[0])?.try_commit(&members).await.map_err(|error| naming(record, group[0], error))?;
    }
    Ok(())
}

/// Divides sinks into groups whose output becomes visible at once.
fn commit_groups<'a>(store: &StoreClient, sinks: &'a [CommittedSink]) -> Result<Vec<Vec<&'a CommittedSink>>> {
    let mut groups = Vec::new();
    let mut named = BTreeMap::<_, Vec<_>>::new();
    for sink in sinks {
        match connector(store, sink)?.commit_group(sink) {
            Some(name) => named.entry((sink.table.kind.as_str(), name)).or_default().push(sink),
            None => groups.push(vec![sink]),
        }
    }
    groups.extend(named.into_values());
    Ok(groups)
}

async fn resolve_group(
    store: &StoreClient,
    record: &JobRecord,
    settlement: &Settlement,
    group: Vec<&CommittedSink>,
) -> Result<()> {
    let committer = connector(store, group[0])?;
    let mut members: Vec<_> =
        group.iter().map(|sink| (*sink, transactions_of(&sink.uid, &record.output.unconfirmed))).collect();
    // A commit that parks changes also tries them again, even if it has no new ones.
    if members.len() > 1 || parking::is_enabled(&group[0].table) {
        match committer.commit_together(&members, false).await {
            Ok(()) => members.iter_mut().for_each(|(_, transactions)| transactions.clear()),
            // Each sink reports its own losses below.
            Err(error) if error.code == Code::OutputLost => {}
            Err(error) => return Err(naming(record, group[0], error)),
        }
    }
    let mut results = Vec::new();
    for (sink, transactions) in members {
        match committer.resolve_output(record, sink, settlement, &transactions).await {
            Err(error) if error.code != Code::OutputLost => return Err(naming(record, sink, error)),
            result => results.push(result),
        }
    }
    combine(results)
}

/// Commits the transactions in the snapshot that a job starts from, which the snapshot's own job may not have committed.
///
/// The transactions of a sink that the job does not have are offered to all of its sinks, because the table may only have been
/// renamed. A connector ignores the handles of other connectors and of other destinations.
///
/// # Errors
/// As for [`resolve_output`].
pub(crate) async fn commit_restored(
    store: &StoreClient,
    record: &JobRecord,
    restored: &[SinkTransaction],
) -> Result<()> {
    let sinks = record.committed_sinks();
    for group in commit_groups(store, &sinks)?.into_iter().filter(|group| group.len() > 1) {
        let mut members: Vec<_> = group.iter().map(|sink| (*sink, transactions_of(&sink.uid, restored))).collect();
        let renamed = restored.iter().filter(|restored| sinks.iter().all(|sink| sink.uid != restored.sink));
        members[0].1.extend(renamed.map(|restored| restored.transaction.clone()));
        if let Err(error) = connector(store, group[0])?.commit_together(&members, true).await
            && error.code != Code::OutputLost
            && (error.code.is_retryable() || !record.ignores_lost_output())
        {
            return Err(unconfirmed(naming(record, group[0], error)));
        }
    }
    let writers: BTreeSet<&OperatorUid> = restored.iter().map(|restored| &restored.sink).collect();
    let mut results = Vec::new();
    for writer in writers {
        let transactions = transactions_of(writer, restored);
        let is_renamed = sinks.iter().all(|sink| sink.uid != *writer);
        for sink in sinks.iter().filter(|sink| is_renamed || sink.uid == *writer) {
            let Err(error) = connector(store, sink)?.commit_restored(record, sink, &transactions).await else {
                continue;
            };
            if !error.code.is_retryable() && record.ignores_lost_output() {
                tracing::warn!(job = %record.id, %error, "starting although transactions of the snapshot could not be committed");
            } else {
                results.push(Err(unconfirmed(naming(record, sink, error))));
            }
        }
    }
    combine(results)
}

/// Aborts the transactions that an imported job left open in the sinks of its successor, and fences its subtasks. The
/// transactions of the restored snapshot must be committed first.
///
/// # Errors
/// As for [`resolve_output`].
pub(crate) async fn abort_imported(store: &StoreClient, successor: &JobRecord, imported: JobId) -> Result<()> {
    // The number of the job's last attempt is lost with its cluster.
    let attempt = Attempt(u32::MAX - 1);
    let record = JobRecord { id: imported, attempt, output: Output::default(), update: None, ..successor.clone() };
    resolve_output(store, &record, &Settlement { commit: None, below: Some(attempt.next().into()) }).await?;
    remove_markers(store, record, false).await;
    Ok(())
}

/// Publishes the rows that an ended job has committed but still holds back in the destinations of its successor. The ended
/// job does that itself, unless its login or address no longer works.
///
/// # Errors
/// The error of the first sink whose rows stay hidden.
pub(crate) async fn publish_inherited(store: &StoreClient, successor: &JobRecord, ended: JobId) -> Result<()> {
    let record = JobRecord { id: ended, ..successor.clone() };
    for sink in record.committed_sinks() {
        connector(store, &sink)?.publish_committed(&record, &sink).await?;
    }
    Ok(())
}

/// Publishes the committed rows of the sinks that an update has removed without pausing the job. A failure does not hold
/// up the update, whose purpose may be to remove a broken sink.
pub(crate) async fn release_removed_sinks(store: &StoreClient, record: &JobRecord) {
    let forced = record.update.as_ref().filter(|update| update.history.abandoned_attempt.is_some());
    let Some(plan) = forced.and_then(|update| update.plan.as_ref()) else { return };
    let kept = record.committed_sinks();
    for sink in CommittedSink::of(&plan.old.graph) {
        if kept.iter().all(|new| new.uid != sink.uid || new.place != sink.place)
            && let Some(connector) = of(store, sink.table.kind).output
            && let Ok(Err(error)) = timeout(LOOKUP_WITHIN, connector.publish_committed(record, &sink)).await
        {
            tracing::warn!(job = %record.id, %error, "committed rows of a removed sink remain hidden");
        }
    }
}

/// Adds the remedies to an error that prevents the commit of a restored snapshot's output.
fn unconfirmed(error: Error) -> Error {
    if error.code.is_retryable() || error.code == Code::OutputLost {
        return error;
    }
    // The connector's hint can end with a statement, so it comes last.
    let cause = error.hint.as_deref().map(|hint| format!(" {hint}")).unwrap_or_default();
    error.with_hint(format!(
        "The restored snapshot covers these rows. Correct the cause and run `weir resume`, or start without \
         the rows after SET '{IGNORE_LOST_OUTPUT}' = 'true'.{cause}"
    ))
}

/// Checks the sinks of a job that is being submitted.
///
/// # Errors
/// The first error that a retry would not resolve.
pub(crate) async fn check_new(store: &StoreClient, graph: &JobGraph, is_restored: bool) -> Result<()> {
    let inputs = graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Source(source) => Some(source.connector.clone()),
        OperatorSpec::LookupJoin(join) => Some(join.table.connector.clone()),
        _ => None,
    });
    let inputs: Vec<_> = inputs.collect();
    let checks = CommittedSink::of(graph).into_iter().map(async |sink| {
        let Some(connector) = of(store, sink.table.kind).output else { return Ok(()) };
        match timeout(LOOKUP_WITHIN, connector.check_new(&sink, is_restored)).await {
            Ok(Err(error)) if !error.code.is_retryable() => Err(error),
            _ => connector.check_inputs(&sink, &inputs).await,
        }
    });
    futures::future::join_all(checks).await.into_iter().collect()
}

/// Returns a warning for each sink of a new job that cannot tell whether the restored transactions are committed.
pub(crate) async fn restore_warnings(
    store: &StoreClient,
    graph: &JobGraph,
    restored: &[SinkTransaction],
) -> Vec<String> {
    let mut warnings = Vec::new();
    for sink in CommittedSink::of(graph) {
        if let Some(connector) = of(store, sink.table.kind).output {
            let transactions = transactions_of(&sink.uid, restored);
            let warning = timeout(LOOKUP_WITHIN, connector.restore_warning(&sink, &transactions)).await;
            warnings.extend(warning.ok().flatten());
        }
    }
    warnings
}

/// Describes restored transactions that have left no trace, although their sink keeps one until its job has ended.
pub(crate) async fn unconfirmed_output(
    store: &StoreClient,
    graph: &JobGraph,
    restored: &[SinkTransaction],
) -> Option<String> {
    for sink in CommittedSink::of(graph) {
        if let Some(connector) = of(store, sink.table.kind).output.filter(|connector| connector.records_all_commits()) {
            let transactions = transactions_of(&sink.uid, restored);
            if let Ok(Some(reason)) = timeout(LOOKUP_WITHIN, connector.restore_warning(&sink, &transactions)).await {
                return Some(reason);
            }
        }
    }
    None
}

/// Returns the targets to which a job commits. Each has the addresses of all its servers, not only those that the job
/// names.
pub(crate) async fn places_with_all_servers(store: &StoreClient, graph: &JobGraph) -> Vec<OutputTarget> {
    let places = CommittedSink::of(graph).into_iter().map(async |mut sink| {
        if let Some(connector) = of(store, sink.table.kind).output {
            let addresses = timeout(LOOKUP_WITHIN, connector.server_addresses(&sink)).await;
            sink.place.servers.extend(addresses.unwrap_or_default());
        }
        sink.place
    });
    futures::future::join_all(places).await
}

fn transactions_of(sink: &OperatorUid, all: &[SinkTransaction]) -> Vec<PreparedTransaction> {
    all.iter().filter(|reported| reported.sink == *sink).map(|reported| reported.transaction.clone()).collect()
}

/// Adds the job and the sink to an error, unless the error is final and self-explanatory.
fn naming(record: &JobRecord, sink: &CommittedSink, error: Error) -> Error {
    if matches!(error.code, Code::OutputLost | Code::Unsupported) {
        return error;
    }
    let detail = error.to_string();
    let message = format!("output of job {} to {} could not be committed or aborted", record.id, sink.place);
    Error { message, ..error }.with_detail(detail)
}

/// Combines the results of several sinks. A loss is reported only when all sinks are done, because it ends the retries.
fn combine(results: Vec<Result<()>>) -> Result<()> {
    let (losses, others): (Vec<_>, Vec<_>) =
        results.into_iter().filter_map(Result::err).partition(|error| error.code == Code::OutputLost);
    let merge = |first: Error, next: Error| {
        let detail = format!(
            "{}; {}: {}",
            first.detail.as_deref().unwrap_or_default(),
            next.message,
            next.detail.unwrap_or_default()
        );
        first.with_detail(detail)
    };
    // A deferred commit must not hide a failure, during which checkpoints have to pause.
    let first = others.into_iter().min_by_key(|error| error.facts.as_deref() == Some(&Facts::CommitDeferred));
    first.or_else(|| losses.into_iter().reduce(merge)).map_or(Ok(()), Err)
}

fn connector(store: &StoreClient, sink: &CommittedSink) -> Result<Arc<dyn OutputCommitter>> {
    of(store, sink.table.kind)
        .output
        .ok_or_else(|| Error::internal(format!("there is no committer for output to {}", sink.place)))
}

/// Writes a marker for the job's latest attempt to each output target that needs one to be recognised later.
///
/// # Errors
/// The error of the first target that could not be marked.
pub(crate) async fn put_markers(store: &StoreClient, record: &JobRecord) -> Result<()> {
    for sink in record.committed_sinks() {
        connector(store, &sink)?.mark(record, &sink).await?;
    }
    Ok(())
}

/// Removes everything except the output from the targets of an ended job that has nothing left to commit or abort.
/// `is_abandoned` means that no job will resume from this one.
pub(crate) async fn remove_markers(store: &StoreClient, record: JobRecord, is_abandoned: bool) {
    for sink in record.committed_sinks() {
        if let Some(connector) = of(store, sink.table.kind).output {
            // A version that was abandoned after its switch, or replaced in a restart loop, can have open transactions.
            if matches!(record.update_state(), Some(UpdateState::Saving | UpdateState::Switching)) {
                let abort = Settlement { commit: None, below: Some(record.attempt.next().into()) };
                if let Err(error) = connector.resolve_output(&record, &sink, &abort, &[]).await {
                    tracing::warn!(job = %record.id, %error, "could not abort the output of an abandoned update");
                }
            }
            connector.close(&record, &sink, is_abandoned).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use weir_connector_control::filesystem::directory::Directory;
    use weir_connector_control::filesystem::{marker, parts};
    use weir_coordination::metadata::{Command, NewJob, State};
    use weir_sql::{PlanContext, plan};
    use weir_stream_store::{StoreConfig, server};
    use weir_types::ids::{BarrierId, StoreId};
    use weir_types::output::CommitMark;
    use weir_types::store::StreamOptions;
    use weir_types::time::Millis;

    use super::*;

    /// Returns a job's output directories, each with the prefix of its file names.
    fn directories(record: &JobRecord) -> Vec<(PathBuf, String)> {
        let sinks = record.committed_sinks().into_iter();
        sinks.map(|sink| (PathBuf::from(&sink.place.name), parts::file_family(&record.id, &sink.uid))).collect()
    }

    /// A job that writes a stream and reads none.
    fn job(store: Option<StoreId>) -> JobRecord {
        let options =
            "'connector' = 'stream-store', 'stream' = 'shop/totals', 'sink.delivery-guarantee' = 'exactly-once'";
        job_to(options, store)
    }

    /// A job that writes a table with these options.
    fn job_to(options: &str, store: Option<StoreId>) -> JobRecord {
        job_of(&table("totals", options), store)
    }

    /// Returns a table declaration with these options, and an INSERT into it.
    fn table(name: &str, options: &str) -> String {
        format!(
            "CREATE TABLE {name} (n BIGINT) WITH ('format' = 'json', {options});
             INSERT INTO {name} SELECT CAST(1 AS BIGINT);"
        )
    }

    fn job_of(script: &str, store: Option<StoreId>) -> JobRecord {
        let id = JobId::new("job").unwrap();
        let new = NewJob {
            request: None,
            id: id.clone(),
            name: "job".to_owned(),
            sql: String::new(),
            owner: String::new(),
            namespace: String::new(),
            graph: plan(script, &PlanContext::default()).unwrap().graph.unwrap(),
            plan: String::new(),
            sources: Vec::new(),
            store,
            restore: None,
            allow_duplicates: false,
        };
        let mut state = State::default();
        state.apply(Millis(0), Command::CreateJob(Box::new(new))).unwrap();
        state.jobs.remove(&id).unwrap()
    }

    #[tokio::test]
    async fn output_is_not_settled_by_another_store_whether_that_has_the_stream_or_not() {
        let dir = tempfile::tempdir().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let store = StoreClient::connect(&listener.local_addr().unwrap().to_string()).unwrap();
        let served = tokio::spawn(server::run(listener, StoreConfig::at(dir.path()), std::future::pending()));
        store.wait_ready(Duration::from_secs(10)).await.unwrap();
        let commit = Some(CommitMark { writers: Attempt(1).into(), barrier: BarrierId(1) });
        let settlement = Settlement { commit, below: None };
        let settled = async |known: Option<StoreId>| {
            resolve_output(&store, &job(known), &settlement).await.map_err(|error| error.code)
        };
        let here = store.identity().await.unwrap();
        assert!(here.is_some());
        for has_stream in [false, true] {
            if has_stream {
                let stream = "shop/totals".parse().unwrap();
                store.create_stream(&stream, &StreamOptions::new(1), false).await.unwrap();
            }
            assert_eq!(settled(here.clone()).await, Ok(()));
            assert_eq!(settled(None).await, Ok(()));
            assert_eq!(settled(Some(StoreId::new("another").unwrap())).await, Err(Code::Unavailable));
        }
        served.abort();
    }

    #[tokio::test]
    async fn output_is_not_settled_in_a_directory_that_its_writers_do_not_see() {
        let store = StoreClient::connect("127.0.0.1:1").unwrap();
        let base = tempfile::tempdir().unwrap();
        let out = base.path().join("out");
        let mut record = job_to(&format!("'connector' = 'filesystem', 'path' = '{}'", out.display()), None);
        let commit = |attempt: u32| {
            let commit = Some(CommitMark { writers: Attempt(attempt).into(), barrier: BarrierId(1) });
            Settlement { commit, below: None }
        };
        let code = |settled: Result<()>| settled.map_err(|error| error.code);
        assert_eq!(code(resolve_output(&store, &record, &commit(1)).await), Ok(()), "an older build has started it");

        (record.attempt, record.output.markers_since) = (Attempt(2), Some(Attempt(2)));
        put_markers(&store, &record).await.unwrap();
        assert_eq!(code(resolve_output(&store, &record, &commit(2)).await), Ok(()), "nothing waits there");
        // Simulate an unmounted volume: the mount point exists but is empty.
        std::fs::rename(&out, base.path().join("aside")).unwrap();
        std::fs::create_dir(&out).unwrap();
        assert_eq!(code(resolve_output(&store, &record, &commit(2)).await), Err(Code::Unavailable));
        assert_eq!(code(resolve_output(&store, &record, &commit(1)).await), Ok(()));
        std::fs::remove_dir(&out).unwrap();
        let error = resolve_output(&store, &record, &commit(2)).await.unwrap_err();
        let (path, family) = &directories(&record)[0];
        let marker = marker::path(&Directory::local(path), family, Attempt(2)).to_string();
        assert!(error.detail.unwrap().contains(&marker) && error.hint.is_some());

        std::fs::rename(base.path().join("aside"), &out).unwrap();
        assert_eq!(code(resolve_output(&store, &record, &commit(2)).await), Ok(()));
        remove_markers(&store, record, true).await;
        assert_eq!(std::fs::read_dir(&out).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn unavailable_sink_does_not_block_the_output_of_other_sinks() {
        let store = StoreClient::connect("127.0.0.1:1").unwrap();
        let base = tempfile::tempdir().unwrap();
        let script = ["a", "b"].map(|name| {
            let path = base.path().join(name);
            table(name, &format!("'connector' = 'filesystem', 'path' = '{}'", path.display()))
        });
        let mut record = job_of(&script.concat(), None);
        (record.attempt, record.output.markers_since) = (Attempt(1), Some(Attempt(1)));
        let sinks = directories(&record);
        for (barrier, away) in [(1, 0), (2, 1)] {
            put_markers(&store, &record).await.unwrap();
            let (path, family) = &sinks[1 - away];
            let part = parts::PartName {
                family: family.clone(),
                attempt: record.attempt,
                subtask: 0,
                number: barrier,
                extension: "json".to_owned(),
            };
            std::fs::write(path.join(part.prepared(BarrierId(barrier))), "").unwrap();
            std::fs::remove_dir_all(&sinks[away].0).unwrap();

            let commit = Some(CommitMark { writers: record.attempt.into(), barrier: BarrierId(barrier) });
            let settled = resolve_output(&store, &record, &Settlement { commit, below: None }).await;
            assert_eq!(settled.unwrap_err().code, Code::Unavailable);
            assert!(path.join(part.to_string()).exists(), "{}", path.display());
        }
    }
}
