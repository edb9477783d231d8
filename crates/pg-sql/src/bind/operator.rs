//! Binds operators, the comparisons of rows, and the tests against lists, arrays and subqueries.

use sqlparser::ast::{self, Expr as Syntax};
use weir_pg_types::{Body, CastContext, Category, Comparison, Error, Result, SqlState, Type, cast, registry, resolve};

use super::Binder;
use super::build::{self, Variables};
use super::coerce::{is_unknown, types_of};
use super::expression::subquery;
use super::query::Rows;
use super::scope::Role;
use crate::plan::{Expr, ExprKind, SubqueryKind};

/// The most fields of rows that `<` and its relatives compare, because each adds two levels to the expression.
const ORDERED_FIELDS_MAX: usize = 64;

/// An operand of a comparison. The fields of two row constructors are compared in pairs, unlike those of other rows.
#[derive(Clone)]
enum Operand {
    Value(Expr),
    Row(Vec<Expr>),
}

impl Operand {
    fn into_values(self) -> Vec<Expr> {
        match self {
            Self::Value(value) => vec![value],
            Self::Row(values) => values,
        }
    }
}

fn comparison_named(symbol: &str) -> Option<Comparison> {
    Comparison::ALL.into_iter().find(|comparison| comparison.symbol() == symbol)
}

/// Returns the types of the operands after the casts that are not among the registry's overloads.
fn adjusted_types(symbol: &str, left: &Type, right: &Type) -> [Type; 2] {
    let adjust = |own: &Type, other: &Type| match (own.category(), other.category()) {
        (Category::String | Category::Unknown | Category::Array, _) if symbol == "||" => own.clone(),
        (_, Category::Unknown) if [Type::BYTEA, Type::JSONB].contains(own) => own.clone(),
        // Any value but an array can be concatenated with a string.
        (_, Category::String | Category::Unknown) if symbol == "||" => Type::TEXT,
        // As an extension, a string can be compared with a number or a time.
        (Category::String, Category::Numeric | Category::DateTime) if comparison_named(symbol).is_some() => {
            other.clone()
        }
        _ => own.clone(),
    };
    [adjust(left, right), adjust(right, left)]
}

fn resolve_operator(symbol: &str, left: &Type, right: &Type) -> Result<resolve::Resolution> {
    resolve::overload(symbol, registry().overloads(symbol), &adjusted_types(symbol, left, right))
}

impl Binder<'_> {
    pub(super) fn prefix_operation(&mut self, symbol: &str, operand: &Syntax) -> Result<Expr> {
        let operand = self.expr(operand)?;
        self.builtin(symbol, vec![operand])
    }

    pub(super) fn operator(&mut self, symbol: &str, left: Expr, right: Expr) -> Result<Expr> {
        let resolution = resolve_operator(symbol, &left.data_type, &right.data_type)?;
        let left = self.coerce(left, &resolution.argument_types[0])?;
        let right = self.coerce(right, &resolution.argument_types[1])?;
        Ok(match resolution.function.body {
            Body::Comparison(comparison) => {
                build::typed(ExprKind::Compare(comparison, Box::new(left), Box::new(right)), Type::BOOL)
            }
            _ => build::call(resolution.function, vec![left, right], resolution.result_type),
        })
    }

    pub(super) fn operation(&mut self, left: &Syntax, symbol: &str, right: &Syntax) -> Result<Expr> {
        let left = self.operand(left)?;
        if let (Operand::Row(fields), Syntax::Subquery(query)) = (&left, right) {
            return self.compare_with_subquery(fields.clone(), symbol, query, SubqueryKind::Scalar);
        }
        let right = self.operand(right)?;
        self.compare(symbol, left, right)
    }

    fn operand(&mut self, expr: &Syntax) -> Result<Operand> {
        match expr {
            Syntax::Tuple(fields) => self.row_values(fields).map(Operand::Row),
            other => self.expr_or_bytes(other).map(Operand::Value),
        }
    }

    fn shared_operand(&mut self, expr: &Syntax, variables: &mut Variables) -> Result<Operand> {
        Ok(match self.operand(expr)? {
            Operand::Value(value) => Operand::Value(variables.share(self, value)),
            Operand::Row(values) => {
                Operand::Row(values.into_iter().map(|value| variables.share(self, value)).collect())
            }
        })
    }

    fn value_of(&mut self, operand: Operand) -> Result<Expr> {
        match operand {
            Operand::Value(value) => Ok(value),
            Operand::Row(values) => self.row_of(values),
        }
    }

    fn compare(&mut self, symbol: &str, left: Operand, right: Operand) -> Result<Expr> {
        if let (Operand::Row(_), Operand::Row(_)) = (&left, &right) {
            return self.compare_rows(symbol, left.into_values(), right.into_values());
        }
        let left = self.value_of(left)?;
        let right = self.value_of(right)?;
        self.operator(symbol, left, right)
    }

    fn compare_rows(&mut self, symbol: &str, left: Vec<Expr>, right: Vec<Expr>) -> Result<Expr> {
        let pairs = pair(left, right)?;
        let comparison = comparison_named(symbol);
        if pairs.len() == 1 || matches!(comparison, Some(Comparison::Equal | Comparison::NotEqual)) {
            let tests = pairs.into_iter().map(|(left, right)| self.test(symbol, left, right)).collect::<Result<_>>()?;
            return Ok(if comparison == Some(Comparison::NotEqual) { build::or(tests) } else { build::and(tests) });
        }
        if comparison.is_none() || pairs.is_empty() || pairs.len() > ORDERED_FIELDS_MAX {
            return Err(Error::unsupported(format!("the operator {symbol} on rows of {} fields", pairs.len())));
        }
        let mut variables = Variables::default();
        let mut later = None;
        for (left, right) in pairs.into_iter().rev() {
            let left = variables.share(self, left);
            let right = variables.share(self, right);
            later = Some(match later {
                None => self.operator(symbol, left, right)?,
                Some(later) => {
                    let decides = self.operator(&symbol[..1], left.clone(), right.clone())?;
                    build::or(vec![decides, build::and(vec![self.operator("=", left, right)?, later])])
                }
            });
        }
        Ok(variables.around(build::and(later.into_iter().collect())))
    }

    /// Applies an operator that must return a `boolean`.
    fn test(&mut self, symbol: &str, left: Expr, right: Expr) -> Result<Expr> {
        let test = self.operator(symbol, left, right)?;
        if test.data_type != Type::BOOL {
            let message = format!("operator {symbol} must yield type boolean, not type {}", test.data_type);
            return Err(SqlState::DATATYPE_MISMATCH.error(message));
        }
        Ok(test)
    }

    fn compare_with_subquery(
        &mut self,
        left: Vec<Expr>,
        symbol: &str,
        query: &ast::Query,
        kind: fn(Expr) -> SubqueryKind,
    ) -> Result<Expr> {
        let rows = self.query(query)?;
        let Rows { relation, columns } = self.resolve_unknown_columns(rows)?;
        if columns.len() != left.len() {
            let amount = if columns.len() > left.len() { "many" } else { "few" };
            return Err(SqlState::SYNTAX_ERROR.error(format!("subquery has too {amount} columns")));
        }
        // The test is evaluated for each row, but a volatile function must be called once.
        let mut variables = Variables::default();
        let share = |value: Expr| if value.references().is_volatile { variables.share(self, value) } else { value };
        let left = left.into_iter().map(share).collect();
        let test = self.compare_rows(symbol, left, columns.into_iter().map(|column| column.value).collect())?;
        Ok(variables.around(subquery(relation, kind(test), Type::BOOL)))
    }

    /// Binds `ANY` or `ALL`, over a subquery or an array.
    pub(super) fn quantified(&mut self, left: &Syntax, symbol: &str, right: &Syntax, is_all: bool) -> Result<Expr> {
        let left = self.operand(left)?;
        let any = if let Syntax::Subquery(query) = right {
            let kind = if is_all { |test| SubqueryKind::Any(build::not(test)) } else { SubqueryKind::Any };
            self.compare_with_subquery(left.into_values(), symbol, query, kind)?
        } else {
            let left = self.value_of(left)?;
            let mut array = self.expr(right)?;
            if is_unknown(&array) {
                let resolution = resolve_operator(symbol, &left.data_type, &Type::UNKNOWN)?;
                array = self.coerce(array, &Type::array(resolution.argument_types[1].clone()))?;
            }
            self.any_element(left, symbol, array, is_all)?
        };
        Ok(if is_all { build::not(any) } else { any })
    }

    fn any_element(&mut self, left: Expr, symbol: &str, array: Expr, is_negated: bool) -> Result<Expr> {
        let Some(element_type) = array.data_type.element() else {
            return Err(SqlState::WRONG_OBJECT_TYPE.error("op ANY/ALL (array) requires array on right side"));
        };
        let resolution = resolve_operator(symbol, &left.data_type, element_type)?;
        if resolution.result_type != Type::BOOL {
            return Err(SqlState::WRONG_OBJECT_TYPE.error("op ANY/ALL (array) requires operator to yield boolean"));
        }
        // After a cast of the whole array, the test has a form by which rows can be looked up.
        let element_type = &resolution.argument_types[1];
        let array = Box::new(self.coerce(array, &Type::array(element_type.clone()))?);
        let element = self.new_column(element_type, Role::Internal);
        let mut variables = Variables::default();
        let left = variables.share(self, left);
        let test = self.operator(symbol, left, self.reference(element))?;
        let test = Box::new(if is_negated { build::not(test) } else { test });
        Ok(variables.around(build::typed(ExprKind::AnyElement { array, element, test }, Type::BOOL)))
    }

    /// The items that use no column are cast to one type, and each of the others is compared on its own.
    pub(super) fn in_list(&mut self, left: &Syntax, list: &[Syntax]) -> Result<Expr> {
        let mut variables = Variables::default();
        let left = self.shared_operand(left, &mut variables)?;
        let mut constants = Vec::new();
        let mut others = Vec::new();
        for item in list {
            match self.operand(item)? {
                Operand::Value(value) if value.references().columns.is_empty() => constants.push(value),
                other => others.push(other),
            }
        }
        let mut tests = Vec::new();
        if let (Operand::Value(left), [_, _, ..]) = (&left, constants.as_slice())
            && let Some(common) = list_type(left, &constants)
        {
            let elements = constants.drain(..).map(|item| self.coerce(item, &common)).collect::<Result<_>>()?;
            let array = build::typed(ExprKind::Array(elements), Type::array(common));
            tests.push(self.any_element(left.clone(), "=", array, false)?);
        }
        for item in constants.into_iter().map(Operand::Value).chain(others) {
            tests.push(self.compare("=", left.clone(), item)?);
        }
        Ok(variables.around(build::or(tests)))
    }

    pub(super) fn between(&mut self, value: &Syntax, low: &Syntax, high: &Syntax, is_symmetric: bool) -> Result<Expr> {
        let mut variables = Variables::default();
        let value = self.shared_operand(value, &mut variables)?;
        let mut bound =
            |expr| if is_symmetric { self.shared_operand(expr, &mut variables) } else { self.operand(expr) };
        let mut ranges = vec![(bound(low)?, bound(high)?)];
        if is_symmetric {
            ranges.push((ranges[0].1.clone(), ranges[0].0.clone()));
        }
        let within = |(low, high)| {
            Ok(build::and(vec![self.compare(">=", value.clone(), low)?, self.compare("<=", value.clone(), high)?]))
        };
        Ok(variables.around(build::or(ranges.into_iter().map(within).collect::<Result<_>>()?)))
    }

    pub(super) fn not_distinct(&mut self, left: &Syntax, right: &Syntax) -> Result<Expr> {
        let pairs = match (self.operand(left)?, self.operand(right)?) {
            (Operand::Row(left), Operand::Row(right)) => pair(left, right)?,
            (left, right) => vec![(self.value_of(left)?, self.value_of(right)?)],
        };
        let tests = pairs.into_iter().map(|(left, right)| self.values_not_distinct(left, right));
        tests.collect::<Result<_>>().map(build::and)
    }

    fn values_not_distinct(&mut self, left: Expr, right: Expr) -> Result<Expr> {
        let null = build::null(Type::UNKNOWN);
        if left == null || right == null {
            return Ok(build::is_null(if left == null { right } else { left }));
        }
        if let Body::Comparison(_) = resolve_operator("=", &left.data_type, &right.data_type)?.function.body
            && let ExprKind::Compare(_, left, right) = self.operator("=", left.clone(), right.clone())?.kind
        {
            return Ok(build::typed(ExprKind::NotDistinct(left, right), Type::BOOL));
        }
        let mut variables = Variables::default();
        let left = variables.share(self, left);
        let right = variables.share(self, right);
        let are_null = build::and(vec![build::is_null(left.clone()), build::is_null(right.clone())]);
        let operands = vec![self.operator("=", left, right)?, are_null];
        Ok(variables.around(build::typed(ExprKind::Coalesce(operands), Type::BOOL)))
    }
}

fn pair(left: Vec<Expr>, right: Vec<Expr>) -> Result<Vec<(Expr, Expr)>> {
    if left.len() != right.len() {
        return Err(SqlState::SYNTAX_ERROR.error("unequal number of entries in row expressions"));
    }
    Ok(left.into_iter().zip(right).collect())
}

/// Returns the type of an array that can hold the items of an `IN` list.
fn list_type(left: &Expr, items: &[Expr]) -> Option<Type> {
    let types = types_of([left].into_iter().chain(items));
    let common = resolve::common_type("IN", &types).ok().filter(|common| common.scalar().is_some())?;
    types.iter().all(|own| cast::context(own, &common) == Some(CastContext::Implicit)).then_some(common)
}
