//! Emits the dead letters of the rows that a chain's sinks and joins have rejected.
//!
//! Invariant: a barrier follows the dead letters of all rows that precede it. A sink with an error mode is therefore
//! flushed before the barrier, instead of while the snapshot is written.

use std::future::poll_fn;
use std::task::{Context, Poll};

use weir_operators::dead_letters::Rejections;
use weir_operators::operator::{Collector, Progress};
use weir_types::Result;
use weir_types::graph::Output;
use weir_types::ids::BarrierId;

use super::{Link, Node, OperatorChain, Stage, named};

/// The chain's record of a sink or a join with an error mode.
pub(super) struct RejectionState {
    rejections: Rejections,
    /// Whether rows have been written since the last flush.
    pub(super) needs_flush: bool,
}

/// A barrier, or the end of the input, as it concerns the sinks of a chain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SinkBarrier {
    pub(crate) id: BarrierId,
    /// Whether the subtask may end with it.
    pub(crate) is_last: bool,
    /// See [`Sink::end_replay`](crate::sink::Sink::end_replay).
    pub(crate) ends_replay: bool,
}

/// Emits the dead letters that a node has collected.
pub(super) fn emit_letters(state: Option<&RejectionState>, out: &mut dyn Collector) -> Result<()> {
    let letters = state.map(|state| state.rejections.take_letters()).transpose()?.flatten();
    letters.map_or(Ok(()), |letters| out.emit(Output::DeadLetters, letters))
}

impl Node {
    /// Makes the node emit the dead letters that its operator reports to `rejections`.
    pub(crate) fn emit_letters_of(&mut self, rejections: Rejections) {
        self.rejecting = Some(RejectionState { rejections, needs_flush: false });
    }

    fn children(&mut self) -> impl Iterator<Item = &mut Node> {
        self.links.iter_mut().filter_map(|(_, link)| if let Link::Node(node) = link { Some(&mut **node) } else { None })
    }

    /// Returns whether this sink or a downstream one has been flushed, or has dead letters to emit.
    fn drain_sinks(&mut self, barrier: SinkBarrier) -> Result<bool> {
        let mut has_work = match &mut self.stage {
            Stage::Sink(sink) => {
                let replayed = if barrier.ends_replay { sink.end_replay() } else { Ok(()) };
                let has_work = replayed.and_then(|()| sink.before_commit(barrier.id, barrier.is_last));
                has_work.map_err(|error| named(&self.name, error))?
            }
            _ => false,
        };
        if let (Stage::Sink(sink), Some(rejecting)) = (&mut self.stage, &mut self.rejecting) {
            if std::mem::take(&mut rejecting.needs_flush) {
                sink.flush().map_err(|error| named(&self.name, error))?;
                has_work = true;
            }
            self.has_more |= rejecting.rejections.has_letters();
            has_work |= self.has_more;
        }
        self.children().try_fold(has_work, |has_work, node| Ok(node.drain_sinks(barrier)? || has_work))
    }

    fn poll_sinks(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        if let Stage::Sink(sink) = &mut self.stage {
            if let Poll::Ready(error) = sink.poll_broken(cx) {
                return Poll::Ready(Err(named(&self.name, error)));
            }
            if self.rejecting.as_ref().is_some_and(|rejecting| rejecting.rejections.poll_letters(cx).is_ready()) {
                self.has_more = true;
                return Poll::Ready(Ok(()));
            }
        }
        self.children().map(|node| node.poll_sinks(cx)).find(Poll::is_ready).unwrap_or(Poll::Pending)
    }
}

impl OperatorChain {
    /// Starts to wait for the dead letters of all rows that the sinks have received before a barrier.
    ///
    /// After [`Progress::More`], the caller must wait for [`OperatorChain::room`], complete [`OperatorChain::resume`],
    /// and call this method again.
    pub(crate) fn drain_sinks(&mut self, barrier: SinkBarrier) -> Result<Progress> {
        Ok(if self.root.drain_sinks(barrier)? { Progress::More } else { Progress::Done })
    }

    /// Waits until a sink has dead letters, after which the caller must call [`OperatorChain::resume`]. Cancel safe.
    ///
    /// # Errors
    /// If a sink fails in the background, even if no rows are written.
    pub(crate) async fn rejected_rows(&mut self) -> Result<()> {
        poll_fn(|cx| self.root.poll_sinks(cx)).await
    }
}
