//! Binds expressions: literals, tests, conditionals and subqueries here, and the other kinds in their own modules.

use std::slice;

use sqlparser::ast::{self, BinaryOperator, CaseWhen, Expr as Syntax, UnaryOperator, Value};
use weir_pg_types::{Category, Error, Result, Scalar, SqlState, Type, arrays, greatest, io, least};

use super::build::{self, Variables};
use super::coerce::{check_comparable, common_modifier, is_unknown};
use super::column_name::foreign_text;
use super::query::Rows;
use super::scope::{Role, identifiers};
use super::type_name::TypeName;
use super::{Binder, ForeignCall, intrinsics};
use crate::plan::{Expr, ExprKind, Relation, Subquery, SubqueryKind};
use crate::syntax::{Form, JsonClause, VARIADIC, parameter_index};

pub(super) fn subquery(input: Relation, kind: SubqueryKind, data_type: Type) -> Expr {
    build::typed(ExprKind::Subquery(Box::new(Subquery { input, kind })), data_type)
}

impl Binder<'_> {
    pub(super) fn expr(&mut self, expr: &Syntax) -> Result<Expr> {
        self.count_expressions(1)?;
        let collations = self.counts.collations;
        let bound = self.node(expr)?;
        self.counts.collations.check(collations, expr).map(|()| bound)
    }

    fn node(&mut self, expr: &Syntax) -> Result<Expr> {
        match expr {
            Syntax::Value(value) => self.literal(&value.value),
            Syntax::Identifier(name) => self.name(slice::from_ref(name)),
            Syntax::CompoundIdentifier(parts) => self.name(parts),
            Syntax::QualifiedWildcard(name, _) => self.whole_row(&identifiers(name)),
            Syntax::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain),
            Syntax::Tuple(fields) => self.row(fields),
            Syntax::Array(array) => self.array(&array.elem, None),
            Syntax::Cast { kind, expr, data_type, format: None } => self.written_cast(kind, expr, data_type),
            Syntax::Collate { expr, collation } => self.collate(expr, collation),
            Syntax::Function(function) => self.function(function),
            Syntax::Prefixed { prefix, value } if prefix.value != VARIADIC => {
                self.prefix_operation(&prefix.value, value)
            }
            Syntax::BinaryOp { left, op: BinaryOperator::Custom(symbol), right } => self.operation(left, symbol, right),
            Syntax::BinaryOp { left, op: operator @ (BinaryOperator::And | BinaryOperator::Or), right } => {
                self.connective(left, *operator == BinaryOperator::And, right)
            }
            Syntax::UnaryOp { op: UnaryOperator::Not, expr } => self.condition(expr, "NOT").map(build::not),
            Syntax::AnyOp { left, compare_op: BinaryOperator::Custom(symbol), right, .. } => {
                self.quantified(left, symbol, right, false)
            }
            Syntax::AllOp { left, compare_op: BinaryOperator::Custom(symbol), right } => {
                self.quantified(left, symbol, right, true)
            }
            Syntax::InList { expr, list, negated: false } => self.in_list(expr, list),
            Syntax::Between { expr, negated: false, low, high } => self.between(expr, low, high, false),
            Syntax::IsNotDistinctFrom(left, right) => self.not_distinct(left, right),
            Syntax::IsNull(operand) => self.null_test(operand, true),
            Syntax::IsNotNull(operand) => self.null_test(operand, false),
            Syntax::IsTrue(operand) => self.truth_test(operand, true),
            Syntax::IsFalse(operand) => self.truth_test(operand, false),
            Syntax::IsUnknown(operand) => self.condition(operand, "IS UNKNOWN").map(build::is_null),
            Syntax::IsJson { expr, kind, unique_keys: None, negated: false } => self.json_test(expr, kind.as_ref()),
            Syntax::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            Syntax::Exists { subquery: query, negated: false } => {
                self.query(query).map(|rows| subquery(rows.relation, SubqueryKind::Exists, Type::BOOL))
            }
            Syntax::Subquery(query) => self.scalar_subquery(query),
            // The parser takes a string in the bound of a window frame for an interval.
            Syntax::Interval(ast::Interval { value, leading_field: None, .. }) => self.expr(value),
            other => Err(Error::unsupported(format!("the expression {other}"))),
        }
    }

    pub(super) fn exprs<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Syntax>) -> Result<Vec<Expr>> {
        exprs.into_iter().map(|expr| self.expr(expr)).collect()
    }

    fn literal(&mut self, value: &Value) -> Result<Expr> {
        match value {
            Value::Null => Ok(build::null(Type::UNKNOWN)),
            Value::Boolean(value) => Ok(build::boolean(*value)),
            Value::SingleQuotedString(text) => Ok(build::literal(text)),
            Value::NationalStringLiteral(text) => self.coerce(build::literal(text), &Scalar::Bpchar.into()),
            Value::Number(digits, _) => self.number(digits),
            Value::HexStringLiteral(_) | Value::SingleQuotedByteStringLiteral(_) => {
                Err(Error::unsupported("a bit string").with_hint("Write bytes as '\\x1f'::bytea."))
            }
            Value::Placeholder(name) => self.parameter(name),
            other => Err(Error::unsupported(format!("the literal {other}"))),
        }
    }

    /// As an extension, `X'1F'` is a `bytea` where PostgreSQL's bit string would be converted or compared to one.
    pub(super) fn expr_or_bytes(&mut self, expr: &Syntax) -> Result<Expr> {
        match expr {
            Syntax::Value(value) if let Value::HexStringLiteral(digits) = &value.value => {
                self.coerce(build::literal(&format!("\\x{digits}")), &Type::BYTEA)
            }
            other => self.expr(other),
        }
    }

    /// Gives a number the first type that can hold it.
    fn number(&self, digits: &str) -> Result<Expr> {
        let parse = |data_type: Type| {
            io::input(digits, &data_type, self.environment.context()).map(|value| build::constant(value, data_type))
        };
        match parse(Type::INT4).or_else(|_| parse(Type::INT8)).or_else(|_| parse(Type::NUMERIC)) {
            Err(error) if error.state() == SqlState::INVALID_TEXT_REPRESENTATION => {
                Err(SqlState::SYNTAX_ERROR
                    .error(format!("trailing junk after numeric literal at or near \"{digits}\"")))
            }
            result => result,
        }
    }

    fn parameter(&mut self, name: &str) -> Result<Expr> {
        let Some(index) = parameter_index(name).filter(|index| *index < self.parameters.len()) else {
            return Err(SqlState::UNDEFINED_PARAMETER.error(format!("there is no parameter {name}")));
        };
        let parameter = &mut self.parameters[index];
        parameter.is_used = true;
        Ok(Expr {
            kind: ExprKind::Parameter(index),
            data_type: parameter.data_type.clone(),
            modifier: parameter.modifier,
        })
    }

    fn connective(&mut self, left: &Syntax, is_conjunction: bool, right: &Syntax) -> Result<Expr> {
        let name = if is_conjunction { "AND" } else { "OR" };
        let operands = vec![self.condition(left, name)?, self.condition(right, name)?];
        Ok(if is_conjunction { build::and(operands) } else { build::or(operands) })
    }

    /// Binds `IS NULL` or `IS NOT NULL`, which a row satisfies if all of its fields do.
    fn null_test(&mut self, operand: &Syntax, wants_null: bool) -> Result<Expr> {
        let test = |value| if wants_null { build::is_null(value) } else { build::not(build::is_null(value)) };
        let operand = self.expr(operand)?;
        if !matches!(operand.data_type, Type::Record(_)) {
            return Ok(test(operand));
        }
        let mut variables = Variables::default();
        let row = variables.share(self, operand);
        let fields = self.fields(row)?;
        Ok(variables.around(build::and(fields.into_iter().map(|field| test(field.value)).collect())))
    }

    fn truth_test(&mut self, operand: &Syntax, value: bool) -> Result<Expr> {
        let operand = self.condition(operand, if value { "IS TRUE" } else { "IS FALSE" })?;
        Ok(build::typed(ExprKind::NotDistinct(Box::new(operand), Box::new(build::boolean(value))), Type::BOOL))
    }

    fn case(&mut self, operand: Option<&Syntax>, branches: &[CaseWhen], otherwise: Option<&Syntax>) -> Result<Expr> {
        let mut variables = Variables::default();
        let operand =
            operand.map(|operand| self.expr(operand).and_then(|bound| self.resolve_unknown(bound))).transpose()?;
        let operand = operand.map(|operand| variables.define(self, operand));
        let mut conditions = Vec::new();
        let mut results = Vec::new();
        for branch in branches {
            let mut condition = self.expr(&branch.condition)?;
            if let Some(operand) = &operand {
                condition = self.operator("=", operand.clone(), condition)?;
            }
            conditions.push(self.require(condition, &Type::BOOL, "CASE/WHEN")?);
            results.push(self.expr(&branch.result)?);
        }
        // The type of ELSE has priority.
        results.insert(0, otherwise.map_or(Ok(build::null(Type::UNKNOWN)), |otherwise| self.expr(otherwise))?);
        let (mut results, data_type) = self.unify("CASE", results)?;
        let modifier = common_modifier(&results);
        let otherwise = Box::new(results.remove(0));
        let kind = ExprKind::Case { branches: conditions.into_iter().zip(results).collect(), otherwise };
        self.without_sets(variables.around(Expr { kind, data_type, modifier }), "CASE")
    }

    /// Rejects set-returning functions in a construct that evaluates only some of its operands.
    fn without_sets(&self, expr: Expr, construct: &str) -> Result<Expr> {
        if !self.level.set_calls.is_empty() && self.uses(&expr, self.depth(), |role| *role == Role::Set) {
            let error = SqlState::FEATURE_NOT_SUPPORTED
                .error(format!("set-returning functions are not allowed in {construct}"));
            return Err(error.with_hint("Move the function into a LATERAL item of FROM."));
        }
        Ok(expr)
    }

    /// Binds a subquery with one column, and returns its rows and that column.
    fn single_column(&mut self, query: &ast::Query) -> Result<(Relation, Expr)> {
        let rows = self.query(query)?;
        let Rows { relation, mut columns } = self.resolve_unknown_columns(rows)?;
        let Some(column) = columns.pop().filter(|_| columns.is_empty()) else {
            return Err(SqlState::SYNTAX_ERROR.error("subquery must return only one column"));
        };
        self.subquery_name = column.name;
        Ok((relation, column.value))
    }

    fn scalar_subquery(&mut self, query: &ast::Query) -> Result<Expr> {
        let (input, value) = self.single_column(query)?;
        let data_type = value.data_type.clone();
        Ok(Expr { modifier: value.modifier, ..subquery(input, SubqueryKind::Scalar(value), data_type) })
    }

    pub(super) fn array_subquery(&mut self, query: &ast::Query) -> Result<Expr> {
        let (input, value) = self.single_column(query)?;
        let element = value.data_type.clone();
        let modifier = value.modifier;
        let array = subquery(input, SubqueryKind::Array(value), Type::array(element.clone()));
        if !matches!(element, Type::Array(_)) {
            return Ok(Expr { modifier, ..array });
        }
        Ok(Expr { modifier, ..build::call(intrinsics::spread(arrays::stack()), vec![array], element) })
    }

    /// Binds a construct that the syntax tree holds as a call.
    pub(super) fn form(&mut self, form: Form, operands: &[&Syntax]) -> Result<Expr> {
        match (form, operands) {
            (Form::BetweenSymmetric, [value, low, high]) => self.between(value, low, high, true),
            (Form::Coalesce | Form::Greatest | Form::Least, [_, ..]) => self.choice(form, operands),
            (Form::NullIf, [value, excluded]) => self.null_if(value, excluded),
            (Form::JsonArray | Form::JsonObject, _) => self.json_constructor(form, operands),
            (Form::JsonArrayAggregate | Form::JsonObjectAggregate, [aggregate, clauses @ ..]) => {
                self.json_aggregate(aggregate, clauses)
            }
            (Form::JsonExists | Form::JsonQuery | Form::JsonValue, [document, path, clauses @ ..]) => {
                self.json_query(form, document, path, clauses)
            }
            (Form::JsonFormat, [operand]) => self.json_format(operand),
            (Form::JsonSerialize, [operand, clause @ ..])
                if clause.iter().all(|clause| JsonClause::is_clause(clause)) =>
            {
                self.json_serialize(operand, clause)
            }
            (Form::Grouping, [_, ..]) => self.grouping_call(operands),
            (Form::CurrentDate, []) => self.current_time(Scalar::Date, operands),
            (Form::CurrentTime, [] | [_]) => self.current_time(Scalar::TimeTz, operands),
            (Form::CurrentTimestamp, [] | [_]) => self.current_time(Scalar::TimestampTz, operands),
            (Form::LocalTime, [] | [_]) => self.current_time(Scalar::Time, operands),
            (Form::LocalTimestamp, [] | [_]) => self.current_time(Scalar::Timestamp, operands),
            (Form::Foreign, [_, arguments @ ..]) => self.foreign(foreign_text(operands).unwrap_or_default(), arguments),
            _ => Err(SqlState::SYNTAX_ERROR.error(format!("syntax error at or near \"{}\"", form.name()))),
        }
    }

    /// Binds `COALESCE`, `GREATEST` or `LEAST`.
    fn choice(&mut self, form: Form, operands: &[&Syntax]) -> Result<Expr> {
        let construct = form.name().to_uppercase();
        let operands = self.exprs(operands.iter().copied())?;
        let (operands, data_type) = self.unify(&construct, operands)?;
        let modifier = common_modifier(&operands);
        if form == Form::Coalesce {
            return self.without_sets(Expr { kind: ExprKind::Coalesce(operands), data_type, modifier }, &construct);
        }
        check_comparable(&data_type, "ordering")?;
        let function = if form == Form::Greatest { greatest() } else { least() };
        Ok(Expr { modifier, ..build::call(function, operands, data_type) })
    }

    /// The result has the type to which `=` casts the first operand.
    fn null_if(&mut self, value: &Syntax, excluded: &Syntax) -> Result<Expr> {
        let mut variables = Variables::default();
        let value = self.expr(value)?;
        let value = variables.define(self, value);
        let excluded = self.expr(excluded)?;
        let is_equal = self.operator("=", value.clone(), excluded)?;
        // PostgreSQL compares a date with a timestamp without a cast.
        let operand =
            is_equal.operands().into_iter().next().filter(|_| value.data_type.category() != Category::DateTime);
        let value = operand.cloned().unwrap_or(value);
        Ok(variables.around(build::null_if(is_equal, value)))
    }

    fn current_time(&mut self, scalar: Scalar, precision: &[&Syntax]) -> Result<Expr> {
        let digits = precision.iter().map(ToString::to_string).collect();
        let name = ast::DataType::Custom(ast::Ident::new(scalar.entry().name).into(), digits);
        let modifier = TypeName::resolve(&name)?.modifier;
        let now = self.builtin("now", Vec::new())?;
        self.cast(now, &scalar.into(), modifier)
    }

    fn foreign(&mut self, text: &str, operands: &[&Syntax]) -> Result<Expr> {
        let operands = self.exprs(operands.iter().copied())?;
        let Some(foreign) = self.environment.foreign_syntax(text, &operands)? else {
            return Err(Error::unsupported(format!("the expression {text}")));
        };
        let foreign = self.adopt(foreign)?;
        Ok(build::typed(ExprKind::Call(foreign.call), foreign.result_type))
    }

    /// Casts each literal and parameter among the arguments of a foreign call.
    pub(super) fn adopt(&mut self, mut foreign: ForeignCall) -> Result<ForeignCall> {
        for argument in &mut foreign.call.arguments {
            *argument = match &argument.kind {
                ExprKind::Cast(operand) if is_unknown(operand) => {
                    self.cast(Expr::clone(operand), &argument.data_type, argument.modifier)?
                }
                _ => self.resolve_unknown(argument.clone())?,
            };
        }
        Ok(foreign)
    }
}
