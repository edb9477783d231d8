//! Serialises the writes of writable tables, and waits until materialized tables show a position of a stream.
//!
//! The query server of the client's session computes the records of a write while it holds the table's lock.
//!
//! Invariant: the lock is granted only once the table's newest snapshot has all earlier writes.

use std::collections::VecDeque;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use tokio::time::timeout;
use tonic::{Status, Streaming};
use weir_access::CallContext;
use weir_coordination::metadata::{JobRecord, State};
use weir_proto::from_status;
use weir_proto::pb::client::v1 as pb;
use weir_raft_log::Node;
use weir_types::ids::JobId;
use weir_types::quota::or_default;
use weir_types::stream::StreamName;
use weir_types::writable::{StreamPosition, WRITE_BYTES_MAX};
use weir_types::{Code, Error, Result};

use super::statements::Statements;
use super::{ask, status};
use crate::changelogs::{Changelogs, TableWrite};
use crate::cluster::metadata::Machine;
use crate::event::{Event, Request};
use crate::handle::LeaderHandle;

/// How long a statement waits for the checkpoints that have a position.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest time between two requests for a checkpoint.
const HASTEN_INTERVAL: Duration = Duration::from_millis(200);

/// The replies to a `WriteTable` call.
pub(super) type WriteReplies = BoxStream<'static, Result<pb::WriteTableReply, Status>>;

/// Brings the materialized tables of one namespace up to date.
struct Refresher {
    namespace: String,
    node: Node<Machine>,
    leader: LeaderHandle,
    changelogs: Changelogs,
}

impl Statements {
    /// Locks the table that the first request names, and commits the records of the later ones.
    pub(super) async fn write_table(
        &self,
        context: CallContext,
        mut requests: Streaming<pb::WriteTableRequest>,
    ) -> Result<WriteReplies> {
        let mut first = next(&mut requests).await?;
        self.authorizer.admit(&context, &mut first).await?;
        let refresher = self.refresher(first.namespace).await?;
        let log = self.node.read(|Machine(state)| state.write_log(&refresher.namespace, &first.table))?;
        let write = refresher.changelogs.begin_write(log, &first.request_id).await?;
        within_timeout(refresher.refresh_readers(&write.committed())).await.map_err(|error| Error {
            message: format!("table {} cannot be written: {}", first.table, error.message),
            ..error
        })?;
        let granted =
            pb::WriteTableReply { earlier_row_count: write.earlier_row_count(), ..refresher.reply(Vec::new()) };
        // A task of its own, so that a client that disconnects does not interrupt the commit.
        let committing = tokio::spawn(refresher.commit(write, requests));
        let committed = async { committing.await.unwrap_or_else(|error| Err(Error::internal(error.to_string()))) };
        Ok(stream::iter([Ok(granted)]).chain(stream::once(committed)).map(|reply| reply.map_err(status)).boxed())
    }

    /// Executes `WAIT FOR 'position'`.
    pub(super) async fn wait_for(&self, namespace: String, position: StreamPosition) -> Result<()> {
        within_timeout(self.refresher(namespace).await?.refresh_dependants(position)).await
    }

    async fn refresher(&self, namespace: String) -> Result<Refresher> {
        let changelogs = ask(&self.leader, |answer| Event::Request(Request::Changelogs(answer))).await?;
        Ok(Refresher {
            namespace: or_default(namespace),
            node: self.node.clone(),
            leader: self.leader.clone(),
            changelogs,
        })
    }
}

impl Refresher {
    fn reply(&self, warnings: Vec<String>) -> pb::WriteTableReply {
        pb::WriteTableReply { log_index: *self.node.applied().borrow(), warnings, earlier_row_count: None }
    }

    async fn commit(
        self,
        write: TableWrite,
        mut requests: Streaming<pb::WriteTableRequest>,
    ) -> Result<pb::WriteTableReply> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let row_count = loop {
            let pb::WriteTableRequest { keys, values, commits, row_count, .. } = next(&mut requests).await?;
            bytes += keys.iter().chain(&values).map(|part| part.len()).sum::<usize>();
            // The key of a row is longer than that of a status record.
            if bytes > WRITE_BYTES_MAX || keys.len() != values.len() || keys.iter().any(|key| key.len() < 2) {
                return Err(Error::invalid("the records of a write are malformed or too large"));
            }
            records.extend(keys.into_iter().zip(values));
            if commits {
                break row_count;
            }
        };
        if !self.node.read(|Machine(state)| state.used_write_logs().contains(&write.committed().stream)) {
            return Err(Error::not_found("the table has been dropped"));
        }
        let position = write.commit(records, row_count).await.map_err(|error| {
            error.with_hint("The write may or may not have been committed. Read the table before you repeat it.")
        })?;
        let delay = within_timeout(self.refresh_dependants(position)).await.err();
        let warning =
            delay.map(|error| format!("the write is durable, but not all tables show it yet: {}", error.message));
        Ok(self.reply(warning.into_iter().collect()))
    }

    /// Waits until all tables that are computed from a stream show `position`, also through the changelogs of other jobs.
    async fn refresh_dependants(&self, position: StreamPosition) -> Result<()> {
        let mut pending = VecDeque::from([position]);
        while let Some(position) = pending.pop_front() {
            let jobs = self.refresh_readers(&position).await?;
            let changelogs: Vec<_> = self.node.read(|Machine(state)| {
                jobs.iter().filter_map(|job| state.jobs.get(job)).flat_map(|job| state.changelogs_after(job)).collect()
            });
            for changelog in changelogs {
                pending.push_back(self.changelogs.current_end(&changelog).await?);
            }
        }
        Ok(())
    }

    /// Has the jobs that read a stream take checkpoints until their tables show `position`, and returns these jobs.
    async fn refresh_readers(&self, position: &StreamPosition) -> Result<Vec<JobId>> {
        let mut applied = self.node.applied();
        let mut hastened = Vec::new();
        loop {
            applied.mark_unchanged();
            let mut jobs = Vec::new();
            let mut behind = Vec::new();
            self.node.read(|Machine(state)| {
                for job in running_readers(state, &self.namespace, &position.stream)? {
                    jobs.push(job.id.clone());
                    if !state.shows_position(job, position) {
                        let newest = state.newest_readable_snapshot(job).map(|snapshot| snapshot.id.clone());
                        behind.push((job.id.clone(), newest));
                    }
                }
                Ok::<_, Error>(())
            })?;
            if behind.is_empty() {
                return Ok(jobs);
            }
            // One request for each snapshot suffices, and more would cause a needless last checkpoint.
            for (job, _) in behind.iter().filter(|job| !hastened.contains(*job)) {
                ask(&self.leader, |answer| Event::Request(Request::HastenCheckpoint(job.clone(), answer))).await?;
            }
            let is_quiet = timeout(HASTEN_INTERVAL, applied.changed()).await.is_err();
            hastened = if is_quiet { Vec::new() } else { behind };
        }
    }
}

/// Returns the jobs that compute tables from a stream, of which at least one must run. The tables of the others are stale.
fn running_readers<'a>(state: &'a State, namespace: &str, stream: &StreamName) -> Result<Vec<&'a JobRecord>> {
    let (ended, running): (Vec<_>, Vec<_>) =
        state.table_jobs_reading(namespace, stream).partition(|job| job.state.is_terminal());
    match ended.first() {
        _ if !running.is_empty() => Ok(running),
        Some(JobRecord { id, name, state, .. }) => {
            Err(Error::new(Code::FailedPrecondition, format!("job {id} ({name}) is {state}"))
                .with_hint("Continue it with ALTER MATERIALIZED TABLE … RESUME."))
        }
        None => Err(Error::not_found(format!("no materialized table reads stream {stream}"))),
    }
}

async fn next(requests: &mut Streaming<pb::WriteTableRequest>) -> Result<pb::WriteTableRequest> {
    let request = requests.message().await.map_err(|status| from_status(&status))?;
    request.ok_or_else(|| Error::new(Code::Cancelled, "the write was abandoned"))
}

async fn within_timeout<T>(refresh: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(REFRESH_TIMEOUT, refresh).await.unwrap_or_else(|_| {
        let message = format!("a job has not caught up within {} seconds", REFRESH_TIMEOUT.as_secs());
        Err(Error::new(Code::Timeout, message)
            .with_hint("SHOW MATERIALIZED TABLES names the job, and `weir job show` tells why it waits."))
    })
}
