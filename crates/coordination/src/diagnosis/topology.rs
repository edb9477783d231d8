//! Reduces a job graph to the properties that a diagnosis needs.

use weir_types::event_time::EventClock;
use weir_types::graph::{Edge, Exchange, JobGraph, Operator, OperatorSpec, Output};
use weir_types::ids::{ChainId, OperatorId};

/// An operator and its position in the job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorNode {
    /// The operator's id.
    pub id: OperatorId,
    /// The chain that contains the operator.
    pub chain: ChainId,
    /// The display name.
    pub name: String,
    /// The kind of operator.
    pub kind: OperatorKind,
    /// The number of subtasks.
    pub parallelism: u32,
    /// Whether a rescale can give the operator more subtasks.
    pub can_scale: bool,
    /// Whether the operator waits for the watermark to emit results or to evict state.
    pub uses_event_time: bool,
    /// The clock with which the watermarks of a source are compared.
    pub clock: EventClock,
    /// The operators whose results it receives. Inputs of late rows and of dead letters are omitted.
    pub inputs: Vec<OperatorId>,
    /// The names of the columns by which the input of the operator's chain is partitioned.
    pub partition_key: Vec<String>,
}

/// The kind of an operator, without its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are those of OperatorSpec")]
pub enum OperatorKind {
    Source,
    Calc,
    WindowAggregate,
    LocalAggregate,
    GroupAggregate,
    Rank,
    Over,
    Pattern,
    TemporalFilter,
    Join,
    LookupJoin,
    Unnest,
    /// Calls of user-defined functions.
    Call,
    Sink,
}

impl OperatorNode {
    /// Returns the operators of `graph` in topological order.
    pub fn all(graph: &JobGraph) -> Vec<Self> {
        let inputs = graph.inputs_of_each();
        let mut nodes = Vec::with_capacity(graph.operators.len());
        for chain in graph.chains() {
            let can_scale = graph.parallelism_max(&chain.operators).is_none_or(|max| max > chain.parallelism);
            let head_inputs = inputs.get(&OperatorId(chain.id.0));
            let partition_key = head_inputs.and_then(|edges| key_names(graph, edges.first()?)).unwrap_or_default();
            for operator @ Operator { id, name, spec, .. } in
                chain.operators.iter().filter_map(|id| graph.operator(*id))
            {
                let edges = inputs.get(id).into_iter().flatten().filter(|edge| edge.output == Output::Main);
                nodes.push(Self {
                    id: *id,
                    chain: chain.id,
                    name: name.clone(),
                    kind: OperatorKind::of(spec),
                    parallelism: chain.parallelism.get(),
                    can_scale,
                    uses_event_time: spec.uses_event_time(),
                    clock: EventClock::of(graph, operator).unwrap_or(EventClock::UTC),
                    inputs: edges.map(|edge| edge.from).collect(),
                    partition_key: partition_key.clone(),
                });
            }
        }
        nodes.sort_by_key(|node| node.id);
        nodes
    }
}

fn key_names(graph: &JobGraph, edge: &Edge) -> Option<Vec<String>> {
    let Exchange::Hash { keys } = &edge.exchange else { return None };
    let fields = graph.edge_schema(edge)?.fields();
    keys.iter().map(|key| Some(fields.get(*key)?.name().clone())).collect()
}

impl OperatorKind {
    fn of(spec: &OperatorSpec) -> Self {
        match spec {
            OperatorSpec::Source(_) => Self::Source,
            OperatorSpec::Calc(_) | OperatorSpec::Conversion(_) => Self::Calc,
            OperatorSpec::WindowAggregate(_) => Self::WindowAggregate,
            OperatorSpec::LocalAggregate(_) => Self::LocalAggregate,
            OperatorSpec::GroupAggregate(_) => Self::GroupAggregate,
            OperatorSpec::Rank(_) => Self::Rank,
            OperatorSpec::Over(_) => Self::Over,
            OperatorSpec::Pattern(_) => Self::Pattern,
            OperatorSpec::TemporalFilter(_) => Self::TemporalFilter,
            OperatorSpec::Join(_) => Self::Join,
            OperatorSpec::LookupJoin(_) => Self::LookupJoin,
            OperatorSpec::Unnest(_) => Self::Unnest,
            OperatorSpec::Call(_) => Self::Call,
            OperatorSpec::Sink(_) => Self::Sink,
        }
    }

    /// Returns the name that clients see.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Source => "Source",
            Self::Calc => "Calc",
            Self::WindowAggregate => "WindowAggregate",
            Self::LocalAggregate => "LocalAggregate",
            Self::GroupAggregate => "GroupAggregate",
            Self::Rank => "Rank",
            Self::Over => "Over",
            Self::Pattern => "Pattern",
            Self::TemporalFilter => "TemporalFilter",
            Self::Join => "Join",
            Self::LookupJoin => "LookupJoin",
            Self::Unnest => "Unnest",
            Self::Call => "Call",
            Self::Sink => "Sink",
        }
    }
}
