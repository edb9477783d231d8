//! The job graph: what a job does, as planned once by the JobManager, replicated, and deployed in every attempt.
//!
//! Operators form a directed acyclic graph. Edges whose exchange is [`Exchange::Chained`] join operators into an operator
//! chain, which runs in one subtask where passing a batch on is a function call; every other edge crosses subtasks.
//! Invariant (checked by [`JobGraph::validate`]): operator ids are unique and in topological order, a chain is a tree
//! whose head is its operator of the lowest id, and only the head has inputs from other chains. So an operator with several
//! inputs is the head of its chain.

mod aggregate;
mod calc;
mod chain;
mod each;
mod join;
mod options;
mod over;
mod pattern;
mod phases;
mod rank;
mod sink;
mod source;
mod validate;
mod window;

use std::collections::BTreeMap;

use arrow_schema::SchemaRef;
use serde::{Deserialize, Serialize};

use crate::changelog::Changelog;
use crate::ids::{OperatorId, OperatorUid, Parallelism};

pub use aggregate::{AggregateFunction, AggregateSpec, GroupAggregateSpec, LocalAggregateSpec, Positional, Slices};
pub use calc::{CalcSpec, ScalarExpr};
pub use chain::Chain;
pub use each::{LookupJoinSpec, UnnestSpec};
pub use join::{JoinInput, JoinKind, JoinSpec, TimeBounds};
pub use options::{CHECKPOINTS_RETAINED_MAX, CheckpointRetention, JobOptions, TableRows, join_side};
pub use over::{Frame, OverMode, OverSpec};
pub use pattern::{PatternCondition, PatternSpec, PatternValue, PatternVariable, SkipTo, ValueOf};
pub use phases::Phases;
pub use rank::{RankFunction, RankSpec, RowChanges, SortColumn};
pub use sink::SinkSpec;
pub use source::{ConnectorSpec, PushedFilter, SourceSpec, WatermarkSpec};
pub use window::{WindowAggregateSpec, WindowColumn, WindowSpec};

/// A planned job.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct JobGraph {
    /// Name for people.
    pub name: String,
    /// What `SET` statements and flags asked for.
    pub options: JobOptions,
    /// In topological order.
    pub operators: Vec<Operator>,
    /// Data flows along these.
    pub edges: Vec<Edge>,
    /// The version of the scalar expressions' encoding, for example `datafusion-proto 55`.
    pub expression_version: String,
}

/// One operator.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Operator {
    /// Unique within the graph.
    pub id: OperatorId,
    /// Names the operator's state across plans. Sources, sinks and stateful operators have one.
    pub uid: Option<OperatorUid>,
    /// For people: `TumbleWindow(ts, 10 s) by auction`.
    pub name: String,
    /// What it does.
    pub spec: OperatorSpec,
    /// The schema of its main output; for a sink, that of its input.
    pub schema: SchemaRef,
    /// At most this many subtasks, whatever the job's parallelism: 1 for an aggregate without keys.
    pub parallelism_max: Option<Parallelism>,
}

/// What an operator does.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub enum OperatorSpec {
    /// Reads a table. Always the head of its chain.
    Source(SourceSpec),
    /// Filters and projects.
    Calc(CalcSpec),
    /// Aggregates per key and event-time window; emits once per window, when the watermark passes its end.
    WindowAggregate(WindowAggregateSpec),
    /// Combines rows of equal keys before they go to a group aggregate.
    LocalAggregate(LocalAggregateSpec),
    /// Aggregates per key; emits how results change with every batch.
    GroupAggregate(GroupAggregateSpec),
    /// Ranks rows per key, and passes on those of some ranks.
    Rank(RankSpec),
    /// Aggregates the rows before each row.
    Over(OverSpec),
    /// Finds rows that match a pattern.
    Pattern(Box<PatternSpec>),
    /// Joins two inputs.
    Join(JoinSpec),
    /// Joins every row with what a table holds when it comes.
    LookupJoin(Box<LookupJoinSpec>),
    /// Makes a row of every element of an array.
    Unnest(UnnestSpec),
    /// Writes a table.
    Sink(SinkSpec),
}

impl OperatorSpec {
    /// How many inputs the operator has.
    pub fn inputs(&self) -> usize {
        match self {
            OperatorSpec::Source(_) => 0,
            OperatorSpec::Calc(_)
            | OperatorSpec::WindowAggregate(_)
            | OperatorSpec::LocalAggregate(_)
            | OperatorSpec::GroupAggregate(_)
            | OperatorSpec::Rank(_)
            | OperatorSpec::Over(_)
            | OperatorSpec::Pattern(_)
            | OperatorSpec::LookupJoin(_)
            | OperatorSpec::Unnest(_)
            | OperatorSpec::Sink(_) => 1,
            OperatorSpec::Join(_) => 2,
        }
    }
}

/// Which of an operator's outputs an edge leaves from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Output {
    /// Its results.
    Main,
    /// Rows that came behind the watermark, as they were (the operator's input schema).
    Late,
}

/// A flow of data between two operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edge {
    /// From this operator …
    pub from: OperatorId,
    /// … and this of its outputs …
    pub output: Output,
    /// … to this operator …
    pub to: OperatorId,
    /// … and this of its inputs: 0, and 1 for the right side of a join. Several edges into one input are a UNION ALL of
    /// equal schemas.
    #[serde(default)]
    pub input: usize,
    /// How rows are routed.
    pub exchange: Exchange,
}

/// How rows are routed along an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exchange {
    /// Within the operator chain: a function call.
    Chained,
    /// Subtask i to subtask i; both sides have the same parallelism.
    Forward,
    /// By the hash of these columns, to the subtask that owns it. No columns: all rows to subtask 0.
    Hash {
        /// Columns of the `from` operator's output.
        keys: Vec<usize>,
    },
    /// Batches round robin.
    Rebalance,
}

impl JobGraph {
    /// The operator with this id.
    pub fn operator(&self, id: OperatorId) -> Option<&Operator> {
        // As planned, an operator's id is its place.
        let placed = self.operators.get(id.0 as usize).filter(|operator| operator.id == id);
        placed.or_else(|| self.operators.iter().find(|operator| operator.id == id))
    }

    /// Whether it brings rows to a client, and writes no table that a script can name.
    pub fn is_query(&self) -> bool {
        let is_client = |operator: &Operator| match &operator.spec {
            OperatorSpec::Sink(sink) => sink.connector.kind.descriptor().is_internal,
            _ => false,
        };
        self.operators.iter().any(is_client)
    }

    /// Whether it reads or writes streams of the store.
    pub fn has_streams(&self) -> bool {
        self.operators.iter().any(|operator| {
            let connector = match &operator.spec {
                OperatorSpec::Source(source) => &source.connector,
                OperatorSpec::LookupJoin(join) => &join.table.connector,
                OperatorSpec::Sink(sink) => &sink.connector,
                _ => return false,
            };
            connector.kind.descriptor().in_store
        })
    }

    /// Edges into an operator, chained ones included.
    pub fn inputs(&self, id: OperatorId) -> impl Iterator<Item = &Edge> {
        self.edges.iter().filter(move |edge| edge.to == id)
    }

    /// The same of all operators that have any, for whoever would ask about each.
    pub fn inputs_of_each(&self) -> BTreeMap<OperatorId, Vec<&Edge>> {
        let mut inputs: BTreeMap<OperatorId, Vec<&Edge>> = BTreeMap::new();
        self.edges.iter().for_each(|edge| inputs.entry(edge.to).or_default().push(edge));
        inputs
    }

    /// Edges out of an operator, chained ones included.
    pub fn outputs(&self, id: OperatorId) -> impl Iterator<Item = &Edge> {
        self.edges.iter().filter(move |edge| edge.from == id)
    }

    /// The schema of what flows along an edge.
    pub fn edge_schema(&self, edge: &Edge) -> Option<&SchemaRef> {
        match edge.output {
            Output::Main => self.operator(edge.from).map(|operator| &operator.schema),
            Output::Late => self.input_schema(edge.from, 0),
        }
    }

    /// The schema of one of an operator's inputs; none for a source.
    pub fn input_schema(&self, id: OperatorId, input: usize) -> Option<&SchemaRef> {
        // Depth is bounded: every step goes to an operator further up.
        self.inputs(id).find(|edge| edge.input == input).and_then(|edge| self.edge_schema(edge))
    }

    /// The changes that flow out of an operator; for a sink, into it.
    pub fn changelog(&self, id: OperatorId) -> Changelog {
        // Depth is bounded: every step goes to an operator further up.
        self.changelog_behind(id, self.inputs(id), |from| self.changelog(from))
    }

    /// The same of all operators.
    pub fn changelog_of_each(&self) -> BTreeMap<OperatorId, Changelog> {
        let inputs = self.inputs_of_each();
        let mut all = BTreeMap::new();
        for Operator { id, .. } in &self.operators {
            let of = |from| all.get(&from).copied().unwrap_or(Changelog::INSERTS);
            let changelog = self.changelog_behind(*id, inputs.get(id).into_iter().flatten().copied(), of);
            all.insert(*id, changelog);
        }
        all
    }

    fn changelog_behind<'g>(
        &self,
        id: OperatorId,
        inputs: impl Iterator<Item = &'g Edge>,
        of: impl Fn(OperatorId) -> Changelog,
    ) -> Changelog {
        let input = || {
            let inputs = inputs.filter(|edge| edge.output == Output::Main);
            inputs.map(|edge| of(edge.from)).fold(Changelog::INSERTS, Changelog::or)
        };
        match self.operator(id).map(|operator| &operator.spec) {
            None
            | Some(OperatorSpec::WindowAggregate(_) | OperatorSpec::LocalAggregate(_) | OperatorSpec::Pattern(_)) => {
                Changelog::INSERTS
            }
            Some(OperatorSpec::Source(source)) => source.connector.brings(),
            Some(
                OperatorSpec::Calc(_) | OperatorSpec::LookupJoin(_) | OperatorSpec::Unnest(_) | OperatorSpec::Sink(_),
            ) => input(),
            Some(OperatorSpec::GroupAggregate(group)) => group.changelog(),
            Some(OperatorSpec::Rank(rank)) => rank.changelog(),
            Some(OperatorSpec::Over(over)) => over.changelog(),
            Some(OperatorSpec::Join(join)) => join.changelog(),
        }
    }
}
