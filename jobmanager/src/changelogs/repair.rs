//! Rebuilds the changelogs that no longer have the positions of an attempt, as after the loss of the stream store.
//!
//! The changelog receives a version with all rows of the table, and with deletes for the other keys that the reader holds.
//! The reader starts at that version, so it keeps its state and emits only the difference.

use tokio::sync::oneshot;
use weir_connector_kinds::stream_store::{check_history, offset_context};
use weir_coordination::leader::Prepared;
use weir_store_client::StoreClient;
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::materialized::TableChangelog;
use weir_types::store::StreamInfo;
use weir_types::{Code, Error, Result};

use super::held_keys::HeldKeys;
use super::publisher::CopyRequest;
use super::{COPY_TIMEOUT, Changelogs};

impl Changelogs {
    /// Moves the lost positions of an attempt to new copies of their tables, and returns whether there were any. `store`
    /// must be the job's own.
    ///
    /// # Errors
    /// `UNAVAILABLE` while a table cannot be copied, or the error of [`HeldKeys::find`].
    pub(crate) async fn repair(&self, store: &StoreClient, graph: &JobGraph, prepared: &mut Prepared) -> Result<bool> {
        let mut has_moved = false;
        for operator in &graph.operators {
            match &operator.spec {
                OperatorSpec::Source(scan) if TableChangelog::is_followed(&scan.connector) => {
                    let split = prepared.splits.iter_mut().find(|split| Some(&split.uid) == operator.uid.as_ref());
                    let Some((changelog, split)) = TableChangelog::of(scan).zip(split) else { continue };
                    let position = &mut split.position;
                    let has_position = |stream: StreamInfo| {
                        check_history(&scan.connector, &stream, position).is_ok()
                            && stream.partitions.iter().all(|it| (it.head.0..=it.end.0).contains(&position.offset))
                    };
                    if !describe(store, &changelog).await?.is_some_and(has_position) {
                        tracing::warn!(stream = %changelog.stream, table = changelog.table, "rebuilding a lost changelog");
                        let held = HeldKeys::find(graph, operator, prepared.restore.as_ref())?;
                        position.offset = self.copy(&changelog, held).await?;
                        position.context =
                            offset_context(&scan.connector, &store.describe_stream(&changelog.stream).await?);
                        has_moved = true;
                    }
                }
                OperatorSpec::LookupJoin(join) => {
                    let Some(changelog) = TableChangelog::of(&join.table) else { continue };
                    let exists = describe(store, &changelog).await?.is_some();
                    let has_rows = self.want(&changelog).is_some_and(|handle| handle.progress.borrow().has_rows());
                    if !exists || !has_rows {
                        self.copy(&changelog, HeldKeys::default()).await?;
                    }
                }
                _ => {}
            }
        }
        Ok(has_moved)
    }

    /// Appends all rows of a table to its changelog, and returns the offset at which they begin.
    async fn copy(&self, changelog: &TableChangelog, held: HeldKeys) -> Result<u64> {
        let publisher = self.want(changelog).ok_or_else(|| Error::unavailable("the leader has changed"))?;
        let (reply, offset) = oneshot::channel();
        let copied = async {
            publisher.copies.send(CopyRequest { held, reply }).await.ok()?;
            offset.await.ok()
        };
        tokio::time::timeout(COPY_TIMEOUT, copied).await.ok().flatten().ok_or_else(|| {
            let error = Error::unavailable(format!(
                "the changelog of materialized table {} cannot be rebuilt yet",
                changelog.table
            ));
            Error { detail: publisher.progress.borrow().error.as_ref().map(|(cause, _)| cause.to_string()), ..error }
        })
    }
}

pub(super) async fn describe(store: &StoreClient, changelog: &TableChangelog) -> Result<Option<StreamInfo>> {
    match store.describe_stream(&changelog.stream).await {
        Err(error) if error.code == Code::NotFound => Ok(None),
        described => described.map(Some),
    }
}
