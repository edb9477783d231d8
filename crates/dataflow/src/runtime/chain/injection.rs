//! Delivers rows that do not enter a chain as the input of its head.

use tokio::time::Instant;
use weir_types::Result;
use weir_types::graph::Output;

use super::{Arrival, Emitter, Flow, Link, Node, OperatorChain};
use crate::element::{Batch, Watermark};
use crate::operator::{Collector, Progress};
use crate::runtime::handover::Injection;

impl Node {
    fn inject(&mut self, injection: &Injection, flow: &mut Flow<'_>) -> Result<()> {
        let is_target = self.uid.as_ref() == Some(&injection.operator);
        if is_target && injection.links.is_empty() {
            return self.process(Arrival { input: 0, batch: injection.batch.clone(), passed: Watermark::MIN }, flow);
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

    /// Like [`OperatorChain::process`], for the rows of a handover.
    pub(crate) fn inject(&mut self, injection: &Injection, now: Instant) -> Result<Progress> {
        self.step(now, |root, flow| root.inject(injection, flow).map(|()| Progress::Done))
    }
}
