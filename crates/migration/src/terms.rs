//! Symbolic values. Two expressions get the same term only if they have the same value for every row.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use arrow_schema::{DataType, Field, Schema};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, DFSchema, ScalarValue, plan_datafusion_err};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::{ExprSchemable, Operator};
use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_functions::codec::decode_logical;
use weir_types::graph::ScalarExpr;
use weir_types::ids::truncated;
use weir_types::{Error, Result};

/// The maximum length of the SQL that a message quotes for one expression.
const SQL_BYTES_MAX: usize = 160;

/// The identity of a value, or of a set of rows, within one comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TermId(usize);

#[derive(PartialEq, Eq, Hash)]
enum Operation {
    Named(String),
    /// An expression whose operands are literals or numbered columns, with the operand types that affect its value.
    Scalar(Box<Expr>, Vec<DataType>),
}

/// A column or an expression.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) id: TermId,
    pub(crate) data_type: DataType,
    /// The value in terms of the columns of tables, for messages.
    pub(crate) sql: String,
    /// Whether the value is a literal other than NULL.
    pub(crate) is_constant: bool,
    /// Whether the value is NULL in all rows from before an edit from now on, and so in their retractions.
    pub(crate) is_null_in_past_rows: bool,
}

impl Value {
    pub(crate) fn new(id: TermId, data_type: &DataType, sql: &str) -> Self {
        let sql = truncated(sql, SQL_BYTES_MAX).to_owned();
        Self { id, data_type: data_type.clone(), sql, is_constant: false, is_null_in_past_rows: false }
    }
}

/// How often each volatile call, such as `RAND()`, has been evaluated for a row. Each evaluation has its own term.
pub(crate) type VolatileCalls = BTreeMap<TermId, usize>;

/// The terms of both versions of a job.
#[derive(Default)]
pub(crate) struct Terms {
    ids: HashMap<(Operation, Vec<TermId>), TermId>,
    /// The number of terms of the old version, once it has been described completely.
    old_terms: usize,
    /// Whether a column keeps its term when it passes through a stateful operator.
    traces_lineage: bool,
    /// Whether the current operator skips the rows on which it fails, as the old version has done.
    pub(crate) skips_failed_rows: bool,
    /// Whether the old version has skipped the rows on which it failed.
    pub(crate) has_skipped_rows: bool,
    /// Whether the old version has counted these rows in state instead. See [`crate::failed_rows`].
    pub(crate) counts_failed_rows: bool,
}

impl Terms {
    /// Creates terms that tell only how a column is computed, and not for which rows.
    pub(crate) fn for_lineage() -> Self {
        Self { traces_lineage: true, ..Self::default() }
    }

    /// Marks the existing terms as those of the old version.
    pub(crate) fn begin_new_version(&mut self) {
        self.old_terms = self.ids.len();
    }

    /// Returns the term of a column of a stateful operator's input, given its term in each operand of the union.
    pub(crate) fn input_column(&mut self, input: TermId, operands: impl Iterator<Item = TermId>) -> TermId {
        if !self.traces_lineage {
            return self.named("input column", operands.chain([input]));
        }
        let operands: BTreeSet<TermId> = operands.collect();
        match operands.first() {
            Some(only) if operands.len() == 1 => *only,
            _ => self.named("union", operands),
        }
    }

    /// Returns the terms from which a term is directly computed.
    pub(crate) fn operands(&self, term: TermId) -> &[TermId] {
        self.ids.iter().find(|(_, id)| **id == term).map_or(&[], |((_, operands), _)| operands)
    }

    /// Returns the old version's `CAST` that a `TRY_CAST` replaces. They differ only for rows on which the cast fails.
    /// No snapshot covers such a row, unless it was skipped.
    fn replaced_cast(&self, expr: &Expr, types: &[DataType], operands: &[TermId]) -> Option<TermId> {
        let Expr::ScalarFunction(call) = expr else { return None };
        let find = |expr: Expr| self.ids.get(&(Operation::Scalar(Box::new(expr), types.to_vec()), operands.to_vec()));
        if call.func.name() != "$try_cast" || self.has_skipped_rows || find(expr.clone()).is_some() {
            return None;
        }
        let cast = weir_functions::registry().function("$cast").ok()?.call(call.args.clone());
        find(cast).copied().filter(|id| id.0 < self.old_terms)
    }

    fn intern(&mut self, operation: Operation, operands: Vec<TermId>) -> TermId {
        budget::check();
        let next = TermId(self.ids.len());
        *self.ids.entry((operation, operands)).or_insert(next)
    }

    /// Returns the term of the operation that `name` describes completely.
    pub(crate) fn named(&mut self, name: impl Into<String>, operands: impl IntoIterator<Item = TermId>) -> TermId {
        self.intern(Operation::Named(name.into()), operands.into_iter().collect())
    }

    /// Returns the term of the next evaluation of a volatile call.
    pub(crate) fn evaluation(&mut self, call: TermId, calls: &mut VolatileCalls) -> TermId {
        let count = calls.entry(call).or_default();
        *count += 1;
        self.named(format!("evaluation {count}"), [call])
    }

    /// Evaluates an expression over numbered columns.
    pub(crate) fn value(&mut self, expr: &Expr, columns: &[Value], calls: &mut VolatileCalls) -> Result<Value> {
        if let Some(column) = column_index(expr).and_then(|index| columns.get(index)) {
            return Ok(column.clone());
        }
        let (id, data_type) = self.typed(expr.clone(), columns, calls).map_err(internal)?;
        let name = |index: usize| columns.get(index).map(|column| column.sql.clone()).unwrap_or_default();
        let is_constant = matches!(expr, Expr::Literal(value, _) if !value.is_null());
        Ok(Value { is_constant, ..Value::new(id, &data_type, &weir_sql::expression_text(expr, &name)) })
    }

    /// Returns the term and the type of an expression over numbered columns.
    pub(crate) fn typed(
        &mut self,
        expr: Expr,
        columns: &[Value],
        calls: &mut VolatileCalls,
    ) -> Result<(TermId, DataType), DataFusionError> {
        budget::check();
        if let Some(index) = column_index(&expr) {
            let column = columns.get(index).ok_or_else(|| plan_datafusion_err!("column {index} does not exist"))?;
            return Ok((column.id, column.data_type.clone()));
        }
        let mut operands = Vec::new();
        let mut types = Vec::new();
        let ignores_width = ignores_width(&expr);
        let shallow = expr.map_children(|child| match child {
            Expr::Literal(value, _) if ignores_width => Ok(Transformed::yes(Expr::Literal(widest(&value), None))),
            Expr::Literal(..) => Ok(Transformed::no(child)),
            _ => {
                let (id, data_type) = self.typed(child, columns, calls)?;
                operands.push(id);
                types.push(data_type);
                Ok(Transformed::yes(column(operands.len() - 1)))
            }
        });
        let shallow = shallow.data()?;
        let field = |(index, data_type): (usize, &DataType)| Field::new(format!("#{index}"), data_type.clone(), true);
        let schema = DFSchema::try_from(Schema::new(types.iter().enumerate().map(field).collect::<Vec<_>>()))?;
        let data_type = if is_comparison(&shallow) { DataType::Boolean } else { shallow.get_type(&schema)? };
        if let ([operand], [from]) = (operands.as_slice(), types.as_slice())
            && (matches!(shallow, Expr::Cast(_) | Expr::Alias(_)) || calls_any(&shallow, &["$cast", "$not_null"]))
            && widens(from, &data_type)
        {
            return Ok((*operand, data_type));
        }
        // The result of a cast to a number depends only on the value of its operand.
        if ignores_width || (calls_any(&shallow, &["$cast", "$try_cast"]) && data_type.is_numeric()) {
            types.clear();
        }
        if let Some(cast) = self.replaced_cast(&shallow, &types, &operands) {
            return Ok((cast, data_type));
        }
        let is_volatile = shallow.is_volatile_node();
        let id = self.intern(Operation::Scalar(Box::new(shallow), types), operands);
        Ok((if is_volatile { self.evaluation(id, calls) } else { id }, data_type))
    }
}

/// Returns whether an operation has the same result after its operands have been widened. Arithmetic does not, because
/// it overflows at the width of its type.
fn ignores_width(expr: &Expr) -> bool {
    is_comparison(expr) || calls_any(expr, &["$field"])
}

fn is_comparison(expr: &Expr) -> bool {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    match expr {
        Expr::BinaryExpr(binary) => matches!(binary.op, Eq | NotEq | Lt | LtEq | Gt | GtEq),
        expr => matches!(expr, Expr::IsNull(_) | Expr::IsNotNull(_) | Expr::InList(_) | Expr::Between(_)),
    }
}

fn calls_any(expr: &Expr, names: &[&str]) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if names.contains(&call.func.name()))
}

/// Returns whether every value of `from` is a value of `to` with the same key hash.
pub(crate) fn widens(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::Decimal128(digits, scale), DataType::Decimal128(wider, same)) => digits <= wider && scale == same,
        _ if from.is_signed_integer() && to.is_signed_integer() => from.primitive_width() <= to.primitive_width(),
        _ => from == to,
    }
}

/// Converts a literal to the widest type that its type [`widens`] to.
pub(crate) fn widest(value: &ScalarValue) -> ScalarValue {
    match value {
        ScalarValue::Int8(value) => ScalarValue::Int64(value.map(i64::from)),
        ScalarValue::Int16(value) => ScalarValue::Int64(value.map(i64::from)),
        ScalarValue::Int32(value) => ScalarValue::Int64(value.map(i64::from)),
        ScalarValue::Decimal128(value, _, scale) => ScalarValue::Decimal128(*value, 38, *scale),
        value => value.clone(),
    }
}

/// Decodes an expression, and numbers its columns by their positions in `input`.
pub(crate) fn decode(expr: &ScalarExpr, input: &Schema) -> Result<Expr> {
    let numbered = decode_logical(expr)?.transform_up(|expr| match &expr {
        Expr::Column(named) => Ok(Transformed::yes(column(input.index_of(&named.name)?))),
        _ => Ok(Transformed::no(expr)),
    });
    numbered.data().map_err(internal)
}

/// Returns a reference to a numbered column, in the planner's notation.
pub(crate) fn column(index: usize) -> Expr {
    named_column(&format!("#{index}"))
}

pub(crate) fn named_column(name: &str) -> Expr {
    Expr::Column(Column::new_unqualified(name))
}

pub(crate) fn column_index(expr: &Expr) -> Option<usize> {
    let Expr::Column(column) = expr else { return None };
    column.name.strip_prefix('#')?.parse().ok()
}

pub(crate) fn internal(error: impl ToString) -> Error {
    Error::internal("the plans could not be compared").with_detail(error.to_string())
}
