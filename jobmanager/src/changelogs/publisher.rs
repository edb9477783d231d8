//! Appends each new version of a materialized table to its changelog, from the query server's copy of the table.

use std::convert::Infallible;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;
use weir_connector_kinds::stream_store::log_id;
use weir_raft_log::Node;
use weir_store_client::StoreClient;
use weir_store_client::table_records::ChangelogStatus;
use weir_types::backoff::Backoff;
use weir_types::materialized::{TableChangelog, TableJob};
use weir_types::store::StreamInfo;
use weir_types::{Error, Result};

use super::held_keys::HeldKeys;
use super::repair::describe;
use super::writer::ChangelogWriter;
use crate::cluster::metadata::Machine;
use crate::query_server::QueryServer;

/// The state of a changelog, for the submissions that wait for it.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    /// Whether the stream exists, and has no version yet.
    pub(super) is_empty: bool,
    /// The log entry up to which the changelog has all snapshots of the table.
    pub(super) log_index: Option<u64>,
    /// The error of the last try, and the log entry that the try has seen.
    pub(super) error: Option<(Error, u64)>,
}

impl Progress {
    /// Returns whether the stream is known to have a version of the table.
    pub(super) fn has_rows(&self) -> bool {
        !self.is_empty && (self.log_index.is_some() || self.error.is_some())
    }
}

/// A request for a version that has all rows of the table, and deletes for the other keys in `held`.
pub(super) struct CopyRequest {
    pub(super) held: HeldKeys,
    /// Receives the offset of the version, and is dropped if the copy fails.
    pub(super) reply: oneshot::Sender<u64>,
}

/// The channels from and to a running publisher.
#[derive(Clone)]
pub(super) struct PublisherHandle {
    pub(super) progress: watch::Receiver<Progress>,
    pub(super) copies: mpsc::Sender<CopyRequest>,
}

pub(super) struct Publisher {
    pub(super) changelog: TableChangelog,
    pub(super) node: Node<Machine>,
    pub(super) store: StoreClient,
    pub(super) query_server: QueryServer,
    pub(super) reports: watch::Sender<Progress>,
    /// The offset after the last version that this publisher has seen.
    pub(super) known_end: u64,
}

impl Publisher {
    pub(super) async fn run(mut self, mut copies: mpsc::Receiver<CopyRequest>) {
        let mut backoff = Backoff::default();
        loop {
            let mut log_index = *self.node.applied().borrow();
            let Err(error) = self.follow(&mut backoff, &mut log_index, &mut copies).await;
            let pause = backoff.failed();
            if backoff.should_log() {
                tracing::warn!(stream = %self.changelog.stream, table = self.changelog.table, %error, "could not update a changelog");
            }
            self.reports.send_modify(|progress| progress.error = Some((error, log_index)));
            sleep(pause).await;
        }
    }

    async fn follow(
        &mut self,
        backoff: &mut Backoff,
        seen_index: &mut u64,
        copies: &mut mpsc::Receiver<CopyRequest>,
    ) -> Result<Infallible> {
        let mut writer = self.open_writer().await?;
        self.reports.send_modify(|progress| progress.is_empty = writer.status().position.is_none());
        let mut applied = self.node.applied();
        let mut published = None;
        let mut copy = copies.try_recv().ok();
        loop {
            let log_index = *applied.borrow_and_update();
            *seen_index = log_index;
            let job = self
                .node
                .read(|Machine(state)| state.table_job_named(self.changelog.stream.scope(), &self.changelog.table));
            if job.is_none() || job != published || copy.is_some() {
                let held = copy.as_ref().map(|copy| &copy.held);
                if let Err(error) = self.publish(&mut writer, job.as_ref(), log_index, held).await {
                    // The readers show the problem, unless the stream itself has it.
                    let mut writer = self.open_writer().await?;
                    let status = ChangelogStatus { problem: Some(error.message.clone()), ..writer.status().clone() };
                    writer.end_version(status).await?;
                    return Err(error);
                }
                published = job;
                self.known_end = writer.version_offset();
            }
            *backoff = Backoff::default();
            self.reports.send_replace(Progress { is_empty: false, log_index: Some(log_index), error: None });
            if let Some(copy) = copy.take() {
                let _abandoned = copy.reply.send(writer.status().copy_offset);
            }
            tokio::select! {
                changed = applied.changed() => changed.map_err(|_| Error::unavailable("the JobManager is stopping"))?,
                Some(request) = copies.recv() => copy = Some(request),
            }
        }
    }

    /// Opens the changelog. If it has lost its newest records, as in a store that was restored from a backup, a new stream
    /// replaces it. Log epochs would not reveal a version that the readers have seen, and whose commit the backup lacks.
    async fn open_writer(&mut self) -> Result<ChangelogWriter> {
        let name = &self.changelog.stream;
        if describe(&self.store, &self.changelog).await?.is_some_and(|stream| self.has_lost_records(&stream)) {
            tracing::warn!(stream = %name, table = self.changelog.table, "replacing a changelog that has lost records");
            self.store.delete_stream(name, true).await?;
        }
        let writer = ChangelogWriter::open(&self.store, name).await?;
        self.known_end = writer.version_offset();
        Ok(writer)
    }

    fn has_lost_records(&self, stream: &StreamInfo) -> bool {
        let id = Some(log_id(stream));
        let read_end = self.node.read(|Machine(state)| {
            let splits = state.snapshots.values().flat_map(|entry| &entry.sources).flat_map(|source| &source.splits);
            splits.filter(|split| split.context.log_id == id).map(|split| split.offset).fold(self.known_end, u64::max)
        });
        stream.partitions.iter().any(|partition| partition.stable_end.0 < read_end)
    }

    async fn publish(
        &self,
        writer: &mut ChangelogWriter,
        job: Option<&TableJob>,
        log_index: u64,
        held: Option<&HeldKeys>,
    ) -> Result<()> {
        let job = job.ok_or_else(|| Error::not_found("the table does not exist"))?;
        let position = writer.position().await?.filter(|_| held.is_none());
        let mut version = self.query_server.read_changelog(&self.changelog, position, log_index).await?;
        while let Some(records) = version.next().await? {
            for (key, value) in records {
                writer.write_row(&self.changelog.layout, &key, &value).await?;
            }
        }
        if version.is_copy {
            writer.delete_unwritten_keys(&self.changelog.layout, held).await?;
        }
        let problem = job.state.is_terminal().then(|| format!("its job {} is {}", job.id, job.state));
        let copy_offset = if version.is_copy { writer.version_offset() } else { writer.status().copy_offset };
        writer
            .end_version(ChangelogStatus {
                position: Some(version.position),
                copy_offset,
                problem,
                ..ChangelogStatus::default()
            })
            .await
    }
}
