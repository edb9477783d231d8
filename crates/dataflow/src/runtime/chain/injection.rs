//! Delivers rows that do not enter a chain as the input of its head.

use tokio::time::Instant;
use weir_operators::element::{Batch, Watermark};
use weir_operators::operator::{Collector, Progress};
use weir_types::Result;
use weir_types::graph::Output;

use super::{Arrival, Emitter, Flow, Link, Node, OperatorChain};
use crate::runtime::handover::{Injection, NewerKeys};

/// The input on which a sink receives corrections.
pub(super) const CORRECTIONS: usize = 1;

impl Node {
    /// Makes a sink drop the corrections that the results of new input have made obsolete.
    pub(crate) fn record_newer_keys_in(&mut self, keys: NewerKeys) {
        self.newer_keys = Some(keys);
    }

    fn for_newer_keys(&mut self, action: &mut impl FnMut(&mut Option<NewerKeys>)) {
        action(&mut self.newer_keys);
        for (_, link) in &mut self.links {
            if let Link::Node(node) = link {
                node.for_newer_keys(action);
            }
        }
    }

    fn correct(&mut self, corrections: &Batch, flow: &mut Flow<'_>) -> Result<()> {
        // A sink never queues rows, so it has written the corrections by the time it records keys again.
        let keys = self.newer_keys.take();
        let needed = keys.as_ref().map_or_else(|| Ok(Some(corrections.clone())), |keys| keys.still_needed(corrections));
        if let Some(batch) = needed? {
            self.process(Arrival { input: CORRECTIONS, batch, passed: Watermark::MIN }, flow)?;
        }
        self.newer_keys = keys;
        Ok(())
    }

    fn inject(&mut self, injection: &Injection, flow: &mut Flow<'_>) -> Result<()> {
        let is_target = self.counters.operator == Some(injection.operator);
        if is_target && injection.links.is_empty() {
            return self.correct(&injection.batch, flow);
        }
        for (index, link) in self.links.iter_mut().enumerate() {
            if is_target && injection.links.contains(&index) {
                Emitter::in_time(std::slice::from_mut(link), flow).emit(Output::Main, injection.batch.clone())?;
            } else if let (_, Link::Node(node)) = link {
                node.inject(injection, flow)?;
            }
        }
        Ok(())
    }
}

impl OperatorChain {
    /// Sends the dead letters of the source at the head of the chain to their exchange.
    pub(crate) fn emit_dead_letters(&mut self, letters: Batch, now: Instant) -> Result<Progress> {
        self.step(now, |root, flow| {
            Emitter::in_time(&mut root.links, flow).emit(Output::DeadLetters, letters).map(|()| Progress::Done)
        })
    }

    /// Returns whether every sink can record the keys of more results.
    pub(crate) fn can_record_newer_keys(&mut self) -> bool {
        let mut is_full = false;
        self.root.for_newer_keys(&mut |keys| is_full |= keys.as_ref().is_some_and(NewerKeys::is_full));
        !is_full
    }

    /// Frees the recorded keys after the last correction.
    pub(crate) fn end_corrections(&mut self) {
        self.root.for_newer_keys(&mut |keys| *keys = None);
    }

    /// Like [`OperatorChain::process`], for the rows of a handover.
    pub(crate) fn inject(&mut self, injection: &Injection, now: Instant) -> Result<Progress> {
        self.step(now, |root, flow| root.inject(injection, flow).map(|()| Progress::Done))
    }
}
