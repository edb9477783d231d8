//! Splits each calc that calls Python or Java functions into rounds, followed by a calc without calls.
//!
//! A round has a calc that filters the rows and computes the arguments, and a call node that appends the results. On
//! updating input, a rank node follows, which stores each row with its results and retracts exactly the stored row.

mod conditions;
mod extraction;
mod lookups;
mod outer_joins;

use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use weir_functions::shape::ExprType;
use weir_types::graph::{CallSpec, FunctionCall, RankFunction, RankSpec, RowChanges};
use weir_types::{Code, Error, Result};

use super::changelog::{RowIdentity, versioned_nodes};
use super::node::{Input, Node, NodeKind};
use super::piece::is_cheap;
use super::uid::Uids;
use crate::bind::over::resolve;
use crate::relations::simplify::{can_fail, conjunction, conjuncts, simplify};
use crate::relations::user_call::{UserCall, has_user_calls, only_if};
use crate::relations::{Column, column, column_index, columns_of, internal, numbered_schema};
use crate::settings::FunctionSettings;
pub(super) use conditions::JoinCondition;
pub(crate) use conditions::{source_column, table_columns, watermark_columns};
use extraction::{ExtractedValue, Extraction};
pub(super) use outer_joins::with_inner_calls;

/// The maximum number of rounds for one calc. Each adds operators to a chain, which runs recursively.
const ROUNDS_MAX: usize = 32;

/// Returns the dataflow with all calls in nodes of their own.
pub(super) fn with_call_nodes(nodes: Vec<Node>, uids: &mut Uids, settings: &FunctionSettings) -> Result<Vec<Node>> {
    let has_versions = versioned_nodes(&nodes);
    let mut splitter = CalcSplitter { nodes: Vec::new(), uids, settings };
    let mut outputs: Vec<usize> = Vec::with_capacity(nodes.len());
    for (mut node, has_versions) in nodes.into_iter().zip(has_versions) {
        node.inputs.iter_mut().for_each(|input| input.from = outputs[input.from]);
        if let (NodeKind::Calc { predicate, exprs }, [input]) = (&mut node.kind, node.inputs.as_mut_slice())
            && predicate.iter().chain(exprs.iter()).any(has_user_calls)
        {
            let simplified = |expr: &Expr| simplify(expr.clone(), &splitter.nodes[input.from].columns);
            let mut calc = RemainingCalc {
                input: input.from,
                filters: predicate.as_ref().map(simplified).transpose()?.iter().flat_map(conjuncts).collect(),
                exprs: exprs.iter().map(simplified).collect::<Result<_>>()?,
                has_versions,
            };
            splitter.split(&mut calc)?;
            input.from = calc.input;
            *predicate = conjunction(calc.filters);
            *exprs = calc.exprs;
        }
        splitter.store_lookup(&mut node, has_versions)?;
        outputs.push(splitter.nodes.len());
        splitter.nodes.push(node);
    }
    Ok(splitter.nodes)
}

/// Calls that are independent of each other, with the projection that computes their arguments.
#[derive(Debug)]
pub(crate) struct Round {
    /// The projection that precedes the calls, and its output.
    pub(crate) exprs: Vec<Expr>,
    pub(crate) columns: Vec<Column>,
    pub(crate) call: CallSpec,
    /// The output of the calls.
    pub(crate) output: Vec<Column>,
}

/// Moves the calls in a source's `exprs` into rounds, the first of which reads the `scanned` columns. The expressions then
/// read the output of the last round.
pub(crate) fn source_rounds(scanned: &[Column], exprs: &mut Vec<Expr>) -> Result<Vec<Round>> {
    let mut calc = RemainingCalc { input: 0, filters: Vec::new(), exprs: std::mem::take(exprs), has_versions: false };
    let mut rounds: Vec<Round> = Vec::new();
    while calc.has_calls(rounds.len())? {
        let values = calc.extract()?;
        let round = calc.round(rounds.last().map_or(scanned, |round| &round.output), &values, &[], false)?;
        rounds.push(round);
    }
    *exprs = calc.exprs;
    Ok(rounds)
}

/// The part of a calc that the rounds so far have not evaluated.
struct RemainingCalc {
    input: usize,
    filters: Vec<Expr>,
    exprs: Vec<Expr>,
    /// Whether the rows are versions for a temporal join, which replaces them by key and must see each of them.
    has_versions: bool,
}

impl RemainingCalc {
    /// Removes and returns the filters that can precede the next call.
    fn take_early_filters(&mut self) -> Option<Expr> {
        let mut early = Vec::new();
        for filter in std::mem::take(&mut self.filters) {
            if can_fail(&filter) && (has_user_calls(&filter) || !self.filters.is_empty()) {
                self.filters.push(filter);
            } else {
                early.push(filter);
            }
        }
        conjunction(early)
    }

    /// Extracts the next calls of the first filter or, after all filters, of the projection.
    fn extract(&mut self) -> Result<Vec<ExtractedValue>> {
        let mut extraction = Extraction::default();
        for expr in self.filters.get_mut(..1).unwrap_or(self.exprs.as_mut_slice()) {
            extraction.extract(expr, None).map_err(internal)?;
        }
        self.all().for_each(|expr| extraction.reuse(expr));
        Ok(extraction.values)
    }

    /// Returns whether another round is needed after this many.
    fn has_calls(&mut self, rounds: usize) -> Result<bool> {
        let has_calls = self.all().any(|expr| has_user_calls(expr));
        if has_calls && rounds == ROUNDS_MAX {
            return Err(Error::new(
                Code::InvalidSql,
                format!("more than {ROUNDS_MAX} function calls depend on each other"),
            )
            .with_hint("Combine the user-defined functions, or compute a repeated call once in a subquery."));
        }
        Ok(has_calls)
    }

    /// Builds the round that computes the extracted `values`, and rewrites the calc to read its output. That output also has
    /// the input columns `key` and, with `passes_arguments`, the arguments of the calls.
    fn round(
        &mut self,
        input: &[Column],
        values: &[ExtractedValue],
        key: &[usize],
        passes_arguments: bool,
    ) -> Result<Round> {
        let mut projection = Projection::new(input)?;
        key.iter().try_for_each(|key| projection.add(column(*key)).map(drop))?;
        self.all().try_for_each(|expr| projection.pass_on(expr))?;
        let mut positions = vec![0; values.len()];
        for (value, position) in values.iter().zip(&mut positions) {
            if UserCall::of(&value.expr).is_none() {
                *position = projection.add(only_if(value.guard.as_ref(), value.expr.clone()))?;
            }
        }
        let needed = projection.exprs.len();
        let calls = projection.add_calls(values)?;
        let Projection { exprs, columns, .. } = projection;

        let passed = if passes_arguments { columns.len() } else { needed };
        let mut output = columns[..passed].to_vec();
        for (value, position) in values.iter().zip(&mut positions) {
            if let Some((call, _)) = UserCall::of(&value.expr) {
                *position = output.len();
                output.push(Column::plain(call.sql_name(), call.result.clone(), true));
            }
        }
        for expr in self.all() {
            *expr = resolve(expr, &positions)?;
        }
        let call = CallSpec { input_columns: (0..passed).collect(), calls, skips_retractions: false };
        Ok(Round { exprs, columns, call, output })
    }

    fn all(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.filters.iter_mut().chain(&mut self.exprs)
    }
}

/// The nodes so far, in topological order.
struct CalcSplitter<'a> {
    nodes: Vec<Node>,
    uids: &'a mut Uids,
    settings: &'a FunctionSettings,
}

impl CalcSplitter<'_> {
    fn split(&mut self, calc: &mut RemainingCalc) -> Result<()> {
        let mut rounds = 0;
        while calc.has_calls(rounds)? {
            self.add_round(calc)?;
            rounds += 1;
        }
        Ok(())
    }

    fn add_round(&mut self, calc: &mut RemainingCalc) -> Result<()> {
        let predicate = calc.take_early_filters();
        let values = calc.extract()?;
        let identity = RowIdentity::of(&self.nodes, calc.input);
        let is_trusted = self.settings.trusts_determinism && !values.iter().any(|value| value.expr.is_volatile());
        let stores_results = identity.is_updating && !is_trusted && !calc.has_versions;

        let key = identity.key.as_deref().filter(|_| identity.is_updating).unwrap_or_default();
        // Without a key, only its arguments distinguish a row from one with other results.
        let passes_arguments = stores_results && identity.key.is_none();
        let Round { exprs, columns, call, output } =
            calc.round(&self.nodes[calc.input].columns, &values, key, passes_arguments)?;
        calc.input = self.push(NodeKind::Calc { predicate, exprs }, columns, calc.input);
        if !call.calls.is_empty() {
            let passed = call.input_columns.len();
            let spec = CallSpec { skips_retractions: stores_results, ..call };
            calc.input = self.push(NodeKind::Call(spec), output, calc.input);
            if stores_results {
                calc.input = self.store_results(calc.input, passed);
            }
        }
        Ok(())
    }

    fn store_results(&mut self, producer: usize, passed: usize) -> usize {
        self.nodes.push(result_store(&self.nodes, producer, passed, self.uids));
        self.nodes.len() - 1
    }

    fn push(&mut self, kind: NodeKind, columns: Vec<Column>, input: usize) -> usize {
        self.nodes.push(Node { kind, columns, inputs: vec![Input::only(input)], uid: None });
        self.nodes.len() - 1
    }
}

/// Returns the rank that stores the output of `producer` for its retractions. The results follow `passed` other columns.
pub(super) fn result_store(nodes: &[Node], producer: usize, passed: usize, uids: &mut Uids) -> Node {
    let RowIdentity { key, is_in_order, volatile, .. } = RowIdentity::of(nodes, producer);
    let columns = nodes[producer].columns.clone();
    // Keys are normalised in state, which would change a value such as -0.0.
    let can_be_key = |index: &usize| {
        let data_type = &columns[*index].data_type;
        !volatile.contains(index) && !data_type.is_floating() && !data_type.is_nested()
    };
    let rank = RankSpec {
        function: RankFunction::RowNumber,
        to: (key.is_some() && is_in_order).then_some(1),
        keys: key.unwrap_or_else(|| (0..passed).filter(can_be_key).collect()),
        order: Vec::new(),
        newest_first: false,
        from: 1,
        rank_column: false,
        window_end: None,
        input: RowChanges::Retracts,
        update_before: false,
        at_end: false,
    };
    let owner = std::iter::successors(Some(&nodes[producer]), |node| Some(&nodes[node.inputs.first()?.from]))
        .find_map(|node| node.uid.as_deref());
    let names: Vec<&str> = columns[passed..].iter().map(|result| result.name.as_str()).collect();
    let uid = uids.of_results(owner.unwrap_or_default(), &names);
    Node { kind: NodeKind::Rank(rank), columns, inputs: vec![Input::only(producer)], uid: Some(uid) }
}

/// The projection that precedes a call node. Equal deterministic expressions share a column.
struct Projection<'a> {
    input: &'a [Column],
    schema: DFSchema,
    exprs: Vec<Expr>,
    columns: Vec<Column>,
}

impl<'a> Projection<'a> {
    fn new(input: &'a [Column]) -> Result<Self> {
        Ok(Self { input, schema: numbered_schema(input)?, exprs: Vec::new(), columns: Vec::new() })
    }

    fn add(&mut self, expr: Expr) -> Result<usize> {
        self.position(expr).map_err(internal)
    }

    fn position(&mut self, expr: Expr) -> datafusion::common::Result<usize> {
        if !expr.is_volatile()
            && let Some(index) = self.exprs.iter().position(|known| *known == expr)
        {
            return Ok(index);
        }
        self.columns.push(match column_index(&expr) {
            Some(index) => self.input[index].clone(),
            None => Column::plain(format!("$f{}", self.exprs.len()), expr.get_type(&self.schema)?, true),
        });
        self.exprs.push(expr);
        Ok(self.exprs.len() - 1)
    }

    /// Adds the columns and the nested fields that `expr` reads, and rewrites it to read the projection.
    fn pass_on(&mut self, expr: &mut Expr) -> Result<()> {
        let rewritten = std::mem::take(expr).transform_down(|node| {
            let mut is_input = false;
            if is_cheap(&node) {
                columns_of(&node, &mut |_| is_input = true);
            }
            if !is_input {
                return Ok(Transformed::no(node));
            }
            Ok(Transformed::new(column(self.position(node)?), true, TreeNodeRecursion::Jump))
        });
        *expr = rewritten.data().map_err(internal)?;
        Ok(())
    }

    /// Adds the arguments and the guards of the calls among `values`.
    fn add_calls(&mut self, values: &[ExtractedValue]) -> Result<Vec<FunctionCall>> {
        let mut calls = Vec::new();
        for ExtractedValue { expr, guard } in values {
            let Some((call, arguments)) = UserCall::of(expr) else { continue };
            let add = |argument: &Expr| {
                self.add(if can_fail(argument) { only_if(guard.as_ref(), argument.clone()) } else { argument.clone() })
            };
            let arguments = arguments.iter().map(add).collect::<Result<_>>()?;
            let guard = guard.clone().map(|guard| self.add(guard)).transpose()?;
            calls.push(FunctionCall { function: call.id, arguments, guard });
        }
        if self.exprs.is_empty() {
            // Add one column so that batches still carry their row count.
            self.add(lit(true))?;
        }
        Ok(calls)
    }
}
