//! Drives the [asynchronous operators](weir_operators::asynchronous) of a chain.
//!
//! The task loop calls these methods only between two units of work, so results never interrupt the steps of another
//! operator.

use std::future::poll_fn;
use std::task::{Context, Poll};

use tokio::time::Instant;
use weir_operators::asynchronous::AsyncOperator;
use weir_operators::element::Watermark;
use weir_operators::operator::InFlightRows;
use weir_operators::operator::Progress;
use weir_types::Result;

use super::{Link, Node, OperatorChain, Stage};
use crate::runtime::in_flight::InputEdges;
use crate::runtime::input_gate::GateEvent;
use crate::runtime::load::Activity;

/// The chain's record of an asynchronous operator.
pub(super) struct AsyncState {
    /// The operator's input, if checkpoints can store its queued rows.
    input: Option<InputEdges>,
    /// The last watermark that was passed downstream.
    forwarded: Watermark,
}

impl Default for AsyncState {
    fn default() -> Self {
        Self { input: None, forwarded: Watermark::MIN }
    }
}

impl Stage {
    fn as_async(&mut self) -> Option<&mut AsyncOperator> {
        if let Self::Operator(operator) = self { operator.as_async() } else { None }
    }
}

impl Node {
    /// Lets checkpoints store the queued rows of an asynchronous operator, and queues those that were restored.
    pub(crate) fn store_queued_rows(&mut self, input: InputEdges, restored: Vec<GateEvent>) -> Result<()> {
        let Some(operator) = self.stage.as_async() else { return Ok(()) };
        self.async_state.input = Some(input);
        for event in restored {
            if let GateEvent::Rows { batch, passed, .. } = event {
                operator.push(batch, passed)?;
            }
        }
        Ok(())
    }

    /// Returns the watermark for the downstream nodes, after this node has processed `watermark`.
    pub(super) fn release_watermark(&mut self, watermark: Watermark) -> Watermark {
        let Some(operator) = self.stage.as_async() else { return watermark.behind(self.delay_ms()) };
        self.async_state.forwarded = operator.output_watermark();
        self.async_state.forwarded
    }

    /// Calls `test` for every asynchronous operator, with its record and its node's `has_more`. Returns whether any call
    /// returned `true`.
    fn any_async(&mut self, test: &mut dyn FnMut(&mut AsyncOperator, &AsyncState, &mut bool) -> bool) -> bool {
        let mut found =
            self.stage.as_async().is_some_and(|operator| test(operator, &self.async_state, &mut self.has_more));
        for (_, link) in &mut self.links {
            if let Link::Node(node) = link {
                found |= node.any_async(test);
            }
        }
        found
    }
}

impl OperatorChain {
    /// Returns whether an operator has rows or a watermark that it has not passed on.
    pub(crate) fn awaits_results(&mut self) -> bool {
        self.root
            .any_async(&mut |operator, state, _| !operator.is_empty() || operator.output_watermark() > state.forwarded)
    }

    /// Returns whether the subtask must wait for results before it reads more input.
    pub(crate) fn is_full(&mut self) -> bool {
        self.root.any_async(&mut |operator, _, _| operator.is_full())
    }

    /// Waits until there are results, after which the caller must call [`OperatorChain::emit_results`]. Cancel safe.
    pub(crate) async fn results(&mut self) {
        // A subtask that is limited by its requests counts as busy, because more subtasks would speed it up.
        let is_saturated = self.root.any_async(&mut |operator, _, _| operator.is_saturated());
        let activity = if is_saturated { Activity::Busy } else { Activity::Idle };
        poll_fn(|cx| {
            let polled = self.poll_results(cx);
            self.meter.wait_if_pending(activity, polled)
        })
        .await;
    }

    fn poll_results(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_ready = self.root.any_async(&mut |operator, state, has_more| {
            *has_more |= operator.poll_results(cx).is_ready();
            *has_more || operator.output_watermark() > state.forwarded
        });
        if is_ready { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Performs one step of emitting results and the watermarks that follow them.
    pub(crate) fn emit_results(&mut self, now: Instant) -> Result<Progress> {
        self.advance(self.input_watermark, now)
    }

    /// Starts to wait for all results. With `may_store`, a stalled operator keeps its rows if a checkpoint can store them.
    ///
    /// After [`Progress::More`], the caller must complete [`OperatorChain::emit_results`] and call this method again.
    pub(crate) fn drain(&mut self, may_store: bool) -> Progress {
        let has_work = self.root.any_async(&mut |operator, state, has_more| {
            *has_more |= operator.drain(may_store && state.input.is_some()) == Progress::More;
            *has_more || operator.output_watermark() > state.forwarded
        });
        if has_work { Progress::More } else { Progress::Done }
    }

    /// Returns the rows that stalled operators have kept.
    pub(crate) fn queued_rows(&mut self) -> Vec<InFlightRows> {
        let mut rows = Vec::new();
        self.root.any_async(&mut |operator, state, _| {
            let events: Vec<_> =
                operator.queued().map(|(batch, passed)| GateEvent::Rows { channel: 0, batch, passed }).collect();
            rows.extend(state.input.iter().flat_map(|input| input.collect(events.iter())));
            false
        });
        rows
    }
}
