//! Confirms that all subtasks downstream of a source know that it is no longer idle.
//!
//! The peers of a source subtask learn of its new rows through the JobManager. Their watermarks could reach a consumer
//! that still considers the subtask idle, and make those rows late. The subtask therefore holds back its peers until its
//! activation has been acknowledged.
//!
//! Invariant: a subtask acknowledges an activation only when its own consumers have acknowledged that it is active.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::time::Instant;
use weir_types::Result;

use super::{Input, Subtask};
use crate::runtime::channel::Acknowledgements;

/// The activations that a subtask has processed and not acknowledged, in order.
#[derive(Default)]
pub(super) struct PendingActivations(VecDeque<PendingActivation>);

struct PendingActivation {
    /// The input channel, or `None` for the subtask's source.
    channel: Option<usize>,
    /// The output channels that may not have reached their count yet.
    awaited: Vec<(Arc<Acknowledgements>, u64)>,
}

impl PendingActivations {
    /// Waits until the consumers have acknowledged the first activation, and returns its channel. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<usize> {
        let Some(first) = self.0.front_mut() else { return std::future::pending().await };
        while let Some((acknowledgements, count)) = first.awaited.last() {
            acknowledgements.until(*count).await;
            first.awaited.pop();
        }
        self.0.pop_front()?.channel
    }
}

impl Subtask {
    /// Passes an activation on to the consumers.
    pub(super) fn forward_activation(&mut self, channel: Option<usize>, now: Instant) -> Result<()> {
        let awaited = self.chain.outputs().activate(now)?;
        self.activations.0.push_back(PendingActivation { channel, awaited });
        Ok(())
    }

    pub(super) fn acknowledge_activation(&mut self, channel: Option<usize>) {
        match &mut self.input {
            Input::Gate(gate) => channel.into_iter().for_each(|channel| gate.aligned.acknowledge(channel)),
            Input::Source(reader) => reader.on_activation_acknowledged(),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::runtime::Handle;
    use tokio::sync::mpsc;
    use tokio::task::LocalSet;
    use weir_operators::element::{Element, Watermark};
    use weir_state::LocalCopies;
    use weir_types::debloat::DebloatTarget;
    use weir_types::graph::{Exchange, GroupAggregateSpec, Operator, OperatorSpec};

    use super::super::{Control, SubtaskContext};
    use super::*;
    use crate::fixtures::{deployment, edge, graph, sink, source};
    use crate::runtime::channel::{ChannelReceiver, ChannelSender, channel};
    use crate::runtime::grants::SnapshotGrants;
    use crate::runtime::memory::MemoryBudget;
    use crate::runtime::plan::{Endpoint, plan_subtasks};
    use crate::testing::TestConnectors;

    /// Starts a subtask between two source subtasks and two sink subtasks, and returns their ends of its channels.
    async fn start_middle_subtask(control: mpsc::Receiver<Control>) -> (Vec<ChannelSender>, Vec<ChannelReceiver>) {
        let spec = OperatorSpec::GroupAggregate(GroupAggregateSpec {
            keys: vec![0, 1],
            aggregates: Vec::new(),
            retracting: false,
            update_before: false,
            window_end: None,
            emits_early: false,
            combined: false,
        });
        let operators = vec![source(0, "in", Some(10)), Operator { spec, ..sink(1, "distinct") }, sink(2, "out")];
        let edges = vec![edge(0, 1, Exchange::Hash { keys: vec![0, 1] }), edge(1, 2, Exchange::Hash { keys: vec![0] })];
        let deployment = deployment(graph(operators, edges, 2), 1, &[]);
        let plans = plan_subtasks(&deployment, &deployment.placements[0].task_manager).unwrap();
        let plan = plans.into_iter().find(|plan| !plan.inputs.is_empty() && !plan.outputs.is_empty()).unwrap();
        let memory = MemoryBudget::unlimited();
        let open = |end: &Endpoint| (end.channel.clone(), channel(1 << 20, Arc::clone(&memory)));
        let (inputs, senders) =
            plan.inputs.iter().map(open).map(|(id, (sender, receiver))| ((id, receiver), sender)).unzip();
        let (outputs, receivers) =
            plan.outputs.iter().map(open).map(|(id, (sender, receiver))| ((id, sender), receiver)).unzip();
        let context = SubtaskContext {
            plan,
            factory: &TestConnectors::default(),
            functions: None,
            inputs,
            outputs,
            control,
            events: mpsc::channel(1).0,
            io: Handle::current(),
            files: Handle::current(),
            grants: SnapshotGrants::unlimited(),
            copies: LocalCopies::none(),
            packer: Arc::default(),
            backlogs: Arc::default(),
            metrics: Arc::default(),
            memory,
            debloat: DebloatTarget::OFF,
        };
        let mut subtask = Subtask::build(context).await.unwrap();
        tokio::task::spawn_local(async move { subtask.run().await });
        (senders, receivers)
    }

    async fn let_subtask_run() {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn an_activation_is_acknowledged_only_after_all_consumers_have_acknowledged_it() {
        let test = async {
            let (_commands, control) = mpsc::channel(1);
            let (mut senders, mut receivers) = start_middle_subtask(control).await;
            let count = |sender: &ChannelSender| sender.acknowledgements().until(0).now_or_never().unwrap();
            for round in 0..2 {
                senders.iter_mut().for_each(|sender| sender.push(Element::Idle).unwrap());
                let_subtask_run().await;
                for sender in &mut senders {
                    sender.push(Element::Watermark(Watermark(5))).unwrap();
                    sender.push(Element::Activation).unwrap();
                }
                for receiver in &mut receivers {
                    while !matches!(receiver.recv().await.unwrap(), Element::Activation) {}
                    let_subtask_run().await;
                    assert_eq!(senders.iter().map(count).collect::<Vec<_>>(), [round; 2]);
                    receiver.acknowledgements().add_one();
                }
                for sender in &senders {
                    assert_eq!(sender.acknowledgements().until(round + 1).await, round + 1);
                }
            }
        };
        LocalSet::new().run_until(Box::pin(test)).await;
    }
}
