//! The job graph, which describes a job's operators and the edges between them. The JobManager plans it once,
//! replicates it, and deploys it in every attempt.
//!
//! Operators form a directed acyclic graph. Edges with [`Exchange::Chained`] connect operators into a chain, which runs
//! in one subtask and passes batches by function calls. All other edges connect different subtasks.
//!
//! Invariant (checked by [`JobGraph::validate`]): operator ids are unique and in topological order. A chain is a tree
//! whose head is the operator with the lowest id, and only the head has inputs from other chains. An operator with
//! several inputs is therefore always the head of its chain.

mod aggregate;
mod calc;
mod call;
mod chain;
mod conversion;
mod dependencies;
mod each;
mod edges;
mod error_handling;
mod expiry_rules;
mod former_steps;
mod join;
mod options;
mod over;
mod pattern;
mod phases;
mod rank;
mod sink;
mod source;
mod temporal_filter;
mod undo_logging;
mod validate;
mod window;

use std::collections::BTreeMap;

use arrow_schema::SchemaRef;
use serde::{Deserialize, Serialize};

use crate::changelog::Changelog;
use crate::ids::{OperatorId, OperatorUid, Parallelism};

pub use aggregate::{AggregateFunction, AggregateSpec, GroupAggregateSpec, LocalAggregateSpec, Positional, Slices};
pub use calc::{CalcSpec, ScalarExpr};
pub use call::{CallRound, CallSpec, FunctionCall};
pub use chain::Chain;
pub use conversion::{CHANGE_KINDS, ChangeConversion};
pub use each::{LookupJoinSpec, UnnestSpec};
pub use edges::Edges;
pub use error_handling::ErrorTable;
pub use expiry_rules::{ExpiryRules, InputRules, KeyBound};
pub use former_steps::FormerStep;
pub use join::{JoinInput, JoinKind, JoinSpec, TimeBounds};
pub use options::{CHECKPOINTS_RETAINED_MAX, CheckpointRetention, JobOptions, MiniBatching, TableRows, join_side};
pub use over::{Frame, OverMode, OverSpec};
pub use pattern::{PatternCondition, PatternSpec, PatternValue, PatternVariable, SkipTo, ValueOf};
pub use phases::{Phases, SUMMED_DIGITS_MAX};
pub use rank::{RankFunction, RankSpec, RowChanges, SortColumn};
pub use sink::SinkSpec;
pub use source::{ConnectorSpec, PushedFilter, SourceSpec, WatermarkSpec};
pub use temporal_filter::TemporalFilterSpec;
pub use undo_logging::UndoLogging;
pub use window::{AggregateWindows, AssignedWindows, FormerWindow, WindowAggregateSpec, WindowColumn, WindowSpec};

/// A planned job.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct JobGraph {
    /// The job's display name.
    pub name: String,
    /// The options from `SET` statements and command-line flags.
    pub options: JobOptions,
    /// The operators, in topological order.
    pub operators: Vec<Operator>,
    /// The edges along which rows flow.
    pub edges: Edges,
    /// The version of the scalar expressions' encoding, for example `datafusion-proto 55`.
    pub expression_version: String,
}

/// One operator.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Operator {
    /// The operator's id, which is unique within the graph.
    pub id: OperatorId,
    /// The stable id that identifies the operator's state across plans. Sources, sinks and stateful operators have one.
    pub uid: Option<OperatorUid>,
    /// The display name, such as `TumbleWindow(ts, 10 s) by auction`.
    pub name: String,
    /// The operator's kind and parameters.
    pub spec: OperatorSpec,
    /// The schema of the main output, or of the input for a sink.
    pub schema: SchemaRef,
    /// An upper limit that overrides the job's parallelism, for example 1 for an aggregation without keys.
    pub parallelism_max: Option<Parallelism>,
}

/// The kind and parameters of an operator.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub enum OperatorSpec {
    /// Reads a table. Always the head of its chain.
    Source(SourceSpec),
    /// Filters and projects.
    Calc(CalcSpec),
    /// Aggregates per key and event-time window; emits once per window, when the watermark passes its end.
    WindowAggregate(WindowAggregateSpec),
    /// Pre-aggregates rows with equal keys before they are sent to the final aggregation.
    LocalAggregate(LocalAggregateSpec),
    /// Aggregates per key, and emits the changed results after every batch.
    GroupAggregate(GroupAggregateSpec),
    /// Ranks rows per key, and emits those within a range of ranks.
    Rank(RankSpec),
    /// Aggregates over a window frame for each row (`OVER`).
    Over(OverSpec),
    /// Finds rows that match a pattern.
    Pattern(Box<PatternSpec>),
    /// Keeps comparisons with the clock up to date.
    TemporalFilter(TemporalFilterSpec),
    /// Joins two inputs.
    Join(JoinSpec),
    /// Joins each row with the current contents of a lookup table.
    LookupJoin(Box<LookupJoinSpec>),
    /// Emits one row for each element of an array or map.
    Unnest(UnnestSpec),
    /// Converts between changes and rows that describe them.
    Conversion(ChangeConversion),
    /// Calls user-defined functions.
    Call(CallSpec),
    /// Writes a table.
    Sink(SinkSpec),
}

impl OperatorSpec {
    /// Returns whether the operator's results depend on the processing time at which it receives a row.
    pub fn uses_clock(&self) -> bool {
        match self {
            Self::WindowAggregate(window) => window.time_column.is_none(),
            Self::Pattern(pattern) => pattern.time.is_none() && pattern.within_ms.is_some(),
            Self::Over(over) => {
                matches!((&over.mode, &over.frame), (OverMode::ProcessingTime, Frame::Range { preceding: Some(_) }))
            }
            _ => false,
        }
    }

    /// Returns the operator's number of inputs.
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
            | OperatorSpec::TemporalFilter(_)
            | OperatorSpec::LookupJoin(_)
            | OperatorSpec::Unnest(_)
            | OperatorSpec::Conversion(_)
            | OperatorSpec::Call(_)
            | OperatorSpec::Sink(_) => 1,
            OperatorSpec::Join(_) => 2,
        }
    }
}

/// The operator output at which an edge starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Output {
    /// The operator's results.
    Main,
    /// Late input rows, unchanged and with the operator's input schema.
    Late,
    /// The rows that the operator could not decode or evaluate, with the [schema](crate::dead_letters::schema) of dead
    /// letters.
    DeadLetters,
}

/// A flow of data between two operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edge {
    /// The upstream operator.
    pub from: OperatorId,
    /// The output of the upstream operator.
    pub output: Output,
    /// The downstream operator.
    pub to: OperatorId,
    /// The input of the downstream operator: 1 for the right side of a join, and 0 otherwise. Several edges into one
    /// input form a `UNION ALL` and have equal schemas.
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
    /// To the subtask that owns the hash of the key columns. Without key columns, all rows go to subtask 0.
    Hash {
        /// Columns of the `from` operator's output.
        keys: Vec<usize>,
    },
    /// Whole batches are distributed round-robin.
    Rebalance,
}

impl JobGraph {
    /// The operator with this id.
    pub fn operator(&self, id: OperatorId) -> Option<&Operator> {
        self.position(id).map(|position| &self.operators[position])
    }

    fn position(&self, id: OperatorId) -> Option<usize> {
        // Fast path: the planner numbers operators by their index.
        let index = id.0 as usize;
        if self.operators.get(index).is_some_and(|operator| operator.id == id) {
            return Some(index);
        }
        self.operators.iter().position(|operator| operator.id == id)
    }

    /// Returns whether the job sends its results to a client instead of writing to a declared table.
    pub fn is_query(&self) -> bool {
        let is_client = |operator: &Operator| match &operator.spec {
            OperatorSpec::Sink(sink) => {
                let descriptor = sink.connector.kind.descriptor();
                descriptor.is_internal && !descriptor.is_materialized
            }
            _ => false,
        };
        self.operators.iter().any(is_client)
    }

    /// Returns whether the job reads or writes streams in the stream store.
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

    /// Returns an operator's incoming edges, including chained ones.
    pub fn inputs(&self, id: OperatorId) -> impl Iterator<Item = &Edge> {
        self.edges.incoming(id)
    }

    /// Returns the incoming edges of every operator that has any, in one pass.
    pub fn inputs_of_each(&self) -> BTreeMap<OperatorId, Vec<&Edge>> {
        let mut inputs: BTreeMap<OperatorId, Vec<&Edge>> = BTreeMap::new();
        self.edges.iter().for_each(|edge| inputs.entry(edge.to).or_default().push(edge));
        inputs
    }

    /// Returns an operator's outgoing edges, including chained ones.
    pub fn outputs(&self, id: OperatorId) -> impl Iterator<Item = &Edge> {
        self.edges.outgoing(id)
    }

    /// Returns the schema of the rows on `edge`.
    pub fn edge_schema(&self, edge: &Edge) -> Option<&SchemaRef> {
        match edge.output {
            Output::Main => self.operator(edge.from).map(|operator| &operator.schema),
            Output::Late => self.input_schema(edge.from, 0),
            Output::DeadLetters => Some(crate::dead_letters::schema()),
        }
    }

    /// Returns the schema of one of an operator's inputs, or `None` for a source.
    pub fn input_schema(&self, id: OperatorId, input: usize) -> Option<&SchemaRef> {
        // The recursion terminates, because every step moves upstream.
        self.inputs(id).find(|edge| edge.input == input).and_then(|edge| self.edge_schema(edge))
    }

    /// Returns the changelog mode of an operator's output, or of the input for a sink.
    pub fn changelog(&self, id: OperatorId) -> Changelog {
        // The recursion terminates, because every step moves upstream.
        self.changelog_behind(id, self.inputs(id), |from| self.changelog(from))
    }

    /// Returns the changelog mode of every operator, in one pass.
    pub fn changelog_of_each(&self) -> BTreeMap<OperatorId, Changelog> {
        self.changelogs_of(&self.operators)
    }

    /// Returns the changelog modes of operators that are in the order of the graph, and include all of their inputs.
    pub fn changelogs_of<'g>(
        &self,
        operators: impl IntoIterator<Item = &'g Operator>,
    ) -> BTreeMap<OperatorId, Changelog> {
        let mut all = BTreeMap::new();
        for Operator { id, .. } in operators {
            let of = |from| all.get(&from).copied().unwrap_or(Changelog::INSERTS);
            let changelog = self.changelog_behind(*id, self.inputs(*id), of);
            all.insert(*id, changelog);
        }
        all
    }

    /// Returns whether the operator with this uid reads the log of a database.
    pub fn captures_changes(&self, uid: &str) -> bool {
        let operator = self.operators.iter().find(|operator| operator.uid.as_deref() == Some(uid));
        operator.and_then(|it| it.spec.table()).is_some_and(|(_, table)| table.kind.descriptor().captures_changes)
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
                OperatorSpec::Calc(_)
                | OperatorSpec::LookupJoin(_)
                | OperatorSpec::Unnest(_)
                | OperatorSpec::Call(_)
                | OperatorSpec::Sink(_),
            ) => input(),
            Some(OperatorSpec::GroupAggregate(group)) => group.changelog(),
            Some(OperatorSpec::Conversion(conversion)) => conversion.changelog(),
            Some(OperatorSpec::Rank(rank)) => rank.changelog(),
            Some(OperatorSpec::Over(over)) => over.changelog(),
            Some(OperatorSpec::TemporalFilter(_)) => Changelog { delete: true, ..Changelog::INSERTS },
            Some(OperatorSpec::Join(join)) => join.changelog(),
        }
    }
}
