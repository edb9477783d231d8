//! Freezes the state of a chain's operators for a snapshot, and restores it before the chain processes any input.

use std::future::poll_fn;
use std::sync::Arc;

use weir_state::memory::Memory;
use weir_state::{Horizon, RestoredRows, Since};
use weir_types::ids::OperatorUid;
use weir_types::snapshot::{Barrier, Released, SplitPosition};
use weir_types::{Error, Result};

use super::{Link, Node, OperatorChain, Stage, Visited, named};
use crate::element::Watermark;
use crate::operator::{Frozen, Progress, Settled};
use crate::runtime::memory::SnapshotAccount;
use crate::sink::Prepared;

/// What one operator hands over in the synchronous part of a snapshot.
pub struct FrozenOperator {
    /// The operator.
    pub uid: OperatorUid,
    /// Its event time, or of one that goes by the clock how far that had come.
    pub watermark: Watermark,
    /// Up to where the results of its keys were released, if they wait for a time.
    pub released: Vec<Released>,
    /// Its state.
    pub state: Frozen,
    /// A sink's part that is still under way.
    pub prepared: Option<Prepared>,
    /// A source's positions.
    pub splits: Vec<SplitPosition>,
    /// Counts what the snapshot holds of it in memory; none for what nobody counts.
    pub memory: Option<Arc<SnapshotAccount>>,
}

impl Node {
    /// Gives the operator rows of its state back, before anything else.
    ///
    /// # Errors
    /// The operator's, with its name; `RESOURCE_EXHAUSTED` if what it holds by now does not fit into memory.
    pub async fn restore(&mut self, state: RestoredRows) -> Result<()> {
        let Stage::Operator(operator) = &mut self.stage else { return Ok(()) };
        operator.restore(state).map_err(|error| named(&self.name, error))?;
        self.make_room().await
    }

    /// Waits until the operator has spilled as much as it has to.
    ///
    /// # Errors
    /// As [`Node::restore`].
    pub async fn make_room(&mut self) -> Result<()> {
        let Stage::Operator(operator) = &mut self.stage else { return Ok(()) };
        while operator.make_room().map_err(|error| named(&self.name, error))? == Progress::More {
            poll_fn(|cx| operator.poll_ready(cx)).await;
        }
        self.account_state()
    }

    fn defers_watermarks(&self) -> bool {
        matches!(&self.stage, Stage::Operator(operator) if operator.defers_watermarks())
            || self.links.iter().any(|(_, link)| matches!(link, Link::Node(node) if node.defers_watermarks()))
    }

    /// One step of getting ready for a barrier, here and behind.
    fn prepare_freeze(&mut self) -> Result<Progress> {
        let mut progress = Progress::Done;
        if let Stage::Operator(operator) = &mut self.stage {
            progress = match operator.forget_old() {
                Ok(Progress::Done) => operator.prepare_freeze(),
                other => other,
            }
            .map_err(|error| named(&self.name, error))?;
            self.account_state()?;
        }
        for (_, link) in &mut self.links {
            if let Link::Node(node) = link
                && node.prepare_freeze()? == Progress::More
            {
                progress = Progress::More;
            }
        }
        Ok(progress)
    }

    /// All rows are back, and so is the event time that the operator had reached: what it released must not be opened
    /// again by a snapshot that is taken before event time is here anew.
    ///
    /// # Errors
    /// As [`Node::restore`].
    pub fn finish_restore(&mut self, horizon: Horizon, watermark: Watermark) -> Result<()> {
        if let Stage::Operator(operator) = &mut self.stage {
            operator.finish_restore(horizon).map_err(|error| named(&self.name, error))?;
        }
        self.watermark = watermark;
        self.account_state()
    }

    /// Counts what snapshots hold in memory beside the state, those that it is restored from included.
    pub fn memory(&self) -> Memory {
        Arc::clone(&self.snapshots) as Memory
    }
}

impl OperatorChain {
    /// See [`crate::operator::Operator::defers_watermarks`].
    pub fn defers_watermarks(&self) -> bool {
        self.root.defers_watermarks()
    }

    /// Forgets some of the state whose time to live is over, and spills what has to be; a barrier has to wait, and there has to be
    /// room again, while it answers [`Progress::More`].
    ///
    /// # Errors
    /// Any operator's, with its name.
    pub fn prepare_freeze(&mut self) -> Result<Progress> {
        self.root.prepare_freeze()
    }

    /// The synchronous part of a snapshot: every operator freezes its state and tells what has changed `since`, every sink
    /// begins to prepare.
    ///
    /// # Errors
    /// The first operator's that cannot; the snapshot is to be declined.
    pub fn freeze(&mut self, barrier: &Barrier, since: Since) -> Result<Vec<FrozenOperator>> {
        let mut frozen = Vec::new();
        self.root.visit(&mut |Visited { uid, mut watermark, stage, snapshots, .. }| {
            let memory: Memory = Arc::clone(snapshots) as Memory;
            let mut released = Vec::new();
            let (state, prepared) = match stage {
                Stage::Head => (Frozen::default(), None),
                Stage::Operator(operator) => {
                    if let Some(horizon) = operator.horizon() {
                        (watermark, released) = (Watermark(horizon.least_ms()), horizon.released());
                    }
                    let state = operator.freeze(since, &memory)?;
                    let tables = state.tables.into_iter().map(|table| table.with_memory(&memory)).collect();
                    (Frozen { tables, ..state }, None)
                }
                Stage::Sink(sink) => (Frozen::default(), Some(sink.prepare(barrier)?)),
            };
            match uid {
                Some(uid) => {
                    let uid = uid.clone();
                    let memory = Some(Arc::clone(snapshots));
                    let splits = Vec::new();
                    frozen.push(FrozenOperator { uid, watermark, released, state, prepared, splits, memory });
                }
                None if state.is_empty() && prepared.is_none() => {}
                None => return Err(Error::internal("the operator has state but no uid")),
            }
            Ok(())
        })?;
        Ok(frozen)
    }

    /// What a snapshot that is frozen now has to wait for.
    ///
    /// # Errors
    /// None of its own.
    pub fn settling(&mut self) -> Result<Vec<Settled>> {
        let mut open = Vec::new();
        self.root.visit(&mut |Visited { stage, .. }| {
            if let Stage::Operator(operator) = stage {
                open.extend(operator.settling());
            }
            Ok(())
        })?;
        Ok(open)
    }
}
