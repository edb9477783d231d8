//! Delivers watermarks and clock ticks to the operator of a node.

use std::sync::Arc;

use weir_operators::element::Watermark;
use weir_operators::operator::{Collector, Operator, Progress};
use weir_types::Result;

use super::rejections::emit_letters;
use super::time_order::TimeOrder;
use super::{Emitter, Flow, Node, guarded, named};
use crate::runtime::memory::MemoryBudget;

/// The time up to which an operator's timers fire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tick {
    Event(Watermark),
    Clock(i64),
}

impl Node {
    /// Makes the node emit the results of different keys in the order of their times.
    #[must_use]
    pub(crate) fn with_time_order(self, memory: &Arc<MemoryBudget>) -> Self {
        Self { time_order: Some(TimeOrder::new(memory)), ..self }
    }

    /// Performs one step of firing the operator's timers. A node that orders its results first finishes the tick that
    /// it has begun.
    pub(super) fn fire(&mut self, wanted: Tick, flow: &mut Flow<'_>) -> Result<Progress> {
        let Some(operator) = self.stage.operator_mut() else { return Ok(Progress::Done) };
        let tick = self.unfinished_tick.unwrap_or(wanted);
        let call = |operator: &mut dyn Operator, out: &mut dyn Collector| match tick {
            Tick::Event(watermark) => operator.advance(watermark, out),
            Tick::Clock(now_ms) => operator.on_clock(now_ms, out),
        };
        let mut out = Emitter::in_time(&mut self.links, flow);
        let result = guarded(|| match &mut self.time_order {
            Some(order) => order.step(operator, &mut out, call),
            None => call(operator, &mut out),
        });
        let result = result.and_then(|progress| emit_letters(self.rejecting.as_ref(), &mut out).map(|()| progress));
        let failed_below = out.failed_below;
        let progress = result.map_err(|error| if failed_below { error } else { named(&self.name, error) })?;
        self.unfinished_tick = (self.time_order.is_some() && progress == Progress::More).then_some(tick);
        self.account_state()?;
        // The next timer of a clock tick is due by itself, whereas a watermark is delivered only once.
        Ok(if tick != wanted && matches!(wanted, Tick::Event(_)) { Progress::More } else { progress })
    }

    /// [`Node::fire`], with its time charged to the node.
    pub(super) fn fire_counted(&mut self, tick: Tick, flow: &mut Flow<'_>) -> Result<Progress> {
        let span = flow.call.enter();
        let result = self.fire(tick, flow);
        flow.call.leave(span, &mut self.counters);
        result
    }

    /// Returns the time of the node's next processing-time timer.
    pub(super) fn own_timer_ms(&self) -> Option<i64> {
        match self.unfinished_tick {
            Some(Tick::Clock(_)) => Some(i64::MIN),
            _ => self.stage.operator().and_then(Operator::timer_ms),
        }
    }
}
