//! Computes PostgreSQL's aggregates and window functions from those that the operators have.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use sqlparser::ast::{
    self, DuplicateTreatment, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Ident,
};
use weir_functions::postgres::numerics::{OF_DISTINCT, PART, PART_EXPONENTS};
use weir_functions::types;
use weir_pg_types::arrow::{is_numeric_type, numeric_type};
use weir_pg_types::{Body, Scalar, Type, registry};
use weir_types::Result;

use super::lossy::{check_restorable, has_lost_days};
use super::numerics::{computed, converted, key};
use super::term::{Term, placeholder};
use crate::bind::aggregates::Aggregate;
use crate::bind::{Context, Value};
use crate::error::unsupported;
use crate::syntax::clauses::arguments;
use crate::syntax::dialect::Rules;
use crate::syntax::postgres_clauses::JSON_ELEMENT;
use crate::syntax::script::parse_expression;

/// The variances of exact numbers, from their count, their sum and the sum of their squares.
const SAMPLE_VARIANCE: &str = "($1 * $3 - $2::numeric * $2) / nullif($1::numeric * ($1 - 1), 0)";
const POPULATION_VARIANCE: &str = "($1 * $3 - $2::numeric * $2) / nullif($1::numeric * $1, 0)";

/// PostgreSQL gives a standard deviation the scale of its variance, and drops the scale of a variance of zero.
const EXACT_VARIANCE: &str = "CASE WHEN $1 = 0 THEN 0 ELSE $1 END";
const EXACT_DEVIATION: &str = "CASE WHEN $1 = 0 THEN 0 ELSE round(sqrt(round($1, scale($1) + 30)), scale($1)) END";

/// The greatest precision of numbers whose squares a decimal can add for any practical number of rows.
const SQUARED_DIGITS_MAX: u8 = 14;

/// The greatest scale of numbers whose squares a column holds exactly.
const SQUARED_SCALE_MAX: i8 = 10;

/// A call of an aggregate or a window function with one argument.
#[derive(Clone, Copy)]
struct Aggregation<'a> {
    call: &'a ast::Function,
    /// The context of the result.
    groups: Context<'a>,
    /// The context of the argument.
    rows: Context<'a>,
}

impl Context<'_> {
    /// Binds an aggregate or a window function. Returns `None` for any other call.
    pub(super) fn aggregate_term(self, call: &ast::Function) -> Result<Option<Term>> {
        let name = call.name.to_string().to_lowercase();
        if let (JSON_ELEMENT, [element]) = (name.as_str(), arguments(call).as_slice()) {
            let element = self.term(element)?.parenthesized();
            // `json_agg` begins a new line before a row or an array.
            let is_scalar = element.data_type().scalar().is_some();
            let text = if is_scalar { "to_json($1)::text" } else { "chr(10) || ' ' || to_json($1)::text" };
            self.check_days_are_known(&ast::Expr::Function(call.clone()), std::slice::from_ref(&element), &Type::TEXT)?;
            return self.formula_of_terms(text, &[element]).map(Some);
        }
        if let ("$json_arrayagg" | "$json_objectagg", [aggregate, value]) = (name.as_str(), arguments(call).as_slice())
        {
            let is_binary = self.of_rows(call).term(value)?.data_type() == Type::JSONB;
            let text = if is_binary { "$1::jsonb" } else { "$1" };
            return self.formula_of_terms(text, &[self.term(aggregate)?.parenthesized()]).map(Some);
        }
        if call.over.is_none() && Aggregate::named(&name.to_uppercase()).is_none() && name != "grouping" {
            if registry().overloads(&name).iter().any(|it| matches!(it.body, Body::Aggregate(_) | Body::OrderedSet(_)))
            {
                let hint = "Keep its arguments in the view, and aggregate them in a query of the view.";
                return Err(unsupported(self.at, format!("the aggregate {name} in a materialized view"), hint));
            }
            return Ok(None);
        }
        let rows = self.of_rows(call);
        let aggregation = Aggregation { call, groups: self, rows };
        let term = match (name.as_str(), arguments(call).as_slice()) {
            ("ntile" | "grouping", _) => self.formula("$1::int4", [self.function(call)?])?,
            ("sum" | "avg" | "min" | "max", [argument]) => aggregation.summary(&name, &rows.term(argument)?)?,
            ("stddev" | "stddev_pop" | "stddev_samp" | "var_pop" | "var_samp" | "variance", [argument]) => {
                aggregation.dispersion(&name, rows.bind(argument)?)?
            }
            ("string_agg", [argument, _]) if rows.bind(argument)?.lossy_type == Some(Scalar::Bpchar) => {
                let unpadded = rows.converted(&rows.term(argument)?, &Type::TEXT)?;
                Term::Native(aggregation.native(&name, rows.stored_fragment(&unpadded)?)?)
            }
            ("array_agg", [argument]) => aggregation.array(&rows.term(argument)?)?,
            ("first_value" | "last_value", [argument]) if call.over.is_some() && call.null_treatment.is_none() => {
                // The operators skip NULL, but not a row that contains it.
                let value = rows.bind(argument)?;
                let lossy_type = value.lossy_type;
                let row = aggregation.native(&name, rows.row_of(vec![value])?)?;
                Term::Native(Value { lossy_type, ..self.field(row, "EXPR$0")? })
            }
            ("lag" | "lead", [argument, _, default])
                if matches!(rows.term(default)?, Term::Literal(ast::Value::SingleQuotedString(_))) =>
            {
                aggregation.with_typed_default(&rows.term(argument)?, &rows.term(default)?)?
            }
            ("any_value" | "first_value" | "lag" | "last_value" | "lead" | "nth_value", [argument, rest @ ..]) => {
                let default = rest.get(1).map(|default| rows.bind(default)).transpose()?;
                let lossy_type = rows.bind(argument)?.lossy_type.or(default.and_then(|default| default.lossy_type));
                Term::Native(Value { lossy_type, ..self.function(call)? })
            }
            ("collect", _) => Term::Native(Self { is_flink_argument: true, ..self }.function(call)?),
            _ => Term::Native(self.function(call)?),
        };
        Ok(Some(term))
    }

    /// Returns the context of the arguments of an aggregate or a window function.
    fn of_rows(self, call: &ast::Function) -> Self {
        match call.over {
            Some(_) => Self { overs: None, scalars: None, ..self },
            None => Self { calls: None, scalars: self.scalars.and_then(|scalars| scalars.of_rows()), ..self },
        }
    }

    /// Binds an expression over `$1` to `$n` by PostgreSQL's rules.
    fn formula(self, text: &str, operands: impl IntoIterator<Item = Value>) -> Result<Term> {
        self.formula_of_terms(text, &operands.into_iter().map(Term::Native).collect::<Vec<_>>())
    }

    fn formula_of_terms(self, text: &str, terms: &[Term]) -> Result<Term> {
        Ok(Term::Text(Box::new(self.fused(&parse_expression(text)?, terms)?)).parenthesized())
    }
}

impl Aggregation<'_> {
    /// Binds one of the operators' aggregates, with the clauses and the further arguments of the call.
    fn native(self, name: &str, argument: Value) -> Result<Value> {
        let mut call = ast::Function { name: vec![Ident::new(name)].into(), ..self.call.clone() };
        if let FunctionArguments::List(list) = &mut call.args
            && let Some(first) = list.args.first_mut()
        {
            *first = FunctionArg::Unnamed(FunctionArgExpr::Expr(placeholder(0)));
        }
        Context { operands: &[argument], ..self.groups }.function(&call)
    }

    /// Binds `lag` or `lead` with a literal as its default, which takes the type of the argument.
    fn with_typed_default(self, argument: &Term, default: &Term) -> Result<Term> {
        let Value { data_type, lossy_type, .. } = self.rows.stored(argument)?;
        let default = self.rows.converted(default, &argument.data_type())?;
        let data_type = if data_type.is_numeric() { self.rows.column_type(&default)? } else { data_type };
        let default = self.rows.stored_as(&default, data_type)?;
        let mut call = self.call.clone();
        if let FunctionArguments::List(list) = &mut call.args {
            list.args[2] = FunctionArg::Unnamed(FunctionArgExpr::Expr(placeholder(0)));
        }
        Ok(Term::Native(Value { lossy_type, ..Context { operands: &[default], ..self.groups }.function(&call)? }))
    }

    fn is_distinct(self) -> bool {
        matches!(&self.call.args, FunctionArguments::List(list) if list.duplicate_treatment == Some(DuplicateTreatment::Distinct))
    }

    /// The sum of integers has a wider type than they have.
    fn sum(self, value: Value) -> Result<Value> {
        if is_numeric_type(&value.data_type) {
            return self.exact_sum(value);
        }
        let widened = match value.data_type {
            DataType::Int8 | DataType::Int16 | DataType::Int32 => DataType::Int64,
            DataType::Int64 => DataType::Decimal128(types::DECIMAL_PRECISION_MAX, 0),
            _ => value.data_type.clone(),
        };
        self.native("sum", self.rows.cast(value, &widened)?)
    }

    /// Adds numbers of varying scale. Their sum has the greatest of their scales.
    fn exact_sum(self, value: Value) -> Result<Value> {
        let mut operands = Vec::new();
        let mut terms = Vec::new();
        for (index, exponent) in (0_i32..).zip(PART_EXPONENTS) {
            let part = self.rows.call(PART, vec![value.clone(), Value::literal(index.into())])?;
            operands.push(self.native("sum", part)?);
            terms.push(format!("${} * 1e{exponent}", operands.len()));
        }
        operands.push(self.native("max", computed("scale($1)", vec![value], &DataType::Int32)?)?);
        computed(&format!("round({}, ${})", terms.join(" + "), operands.len()), operands, &numeric_type())
    }

    /// Computes an aggregate with DISTINCT from the array of its exact numbers.
    fn of_distinct(self, name: &str, value: Value) -> Result<Term> {
        let texts = self.native("array_agg", converted(value, &DataType::Utf8)?)?;
        self.groups.call(OF_DISTINCT, vec![Value::literal(ScalarValue::from(name)), texts]).map(Term::Native)
    }

    /// Binds `min` or `max` of numbers of varying scale. The text of each number follows its key.
    fn extreme(self, name: &str, value: Value) -> Result<Term> {
        let keyed = computed("$1 || ' ' || $2::text", vec![key(value.clone())?, value], &DataType::Utf8)?;
        computed("split_part($1, ' ', 2)::numeric", vec![self.native(name, keyed)?], &numeric_type()).map(Term::Native)
    }

    /// Binds `sum`, `avg`, `min` or `max`.
    fn summary(self, name: &str, argument: &Term) -> Result<Term> {
        let value = self.rows.stored(argument)?;
        let is_numeric = is_numeric_type(&value.data_type);
        match name {
            "min" | "max" if is_numeric => self.extreme(name, value),
            _ if is_numeric && self.is_distinct() => self.of_distinct(name, value),
            _ if matches!(value.data_type, DataType::Duration(_)) => self.interval_summary(name, argument, value),
            "sum" => self.sum(value).map(Term::Native),
            "avg" if is_numeric || types::is_exact(&value.data_type) => {
                self.groups.formula("$1::numeric / $2", [self.sum(value.clone())?, self.native("count", value)?])
            }
            "avg" => self.native(name, self.in_double_precision(value)?).map(Term::Native),
            _ => Ok(Term::Native(Value { lossy_type: value.lossy_type, ..self.native(name, value)? })),
        }
    }

    /// Binds `sum`, `avg`, `min` or `max` of an interval without months, which is `stored` as a duration.
    fn interval_summary(self, name: &str, argument: &Term, stored: Value) -> Result<Term> {
        let part =
            |text: &str| self.rows.stored(&self.rows.formula_of_terms(text, &[argument.clone().parenthesized()])?);
        let is_extreme = matches!(name, "min" | "max");
        // Distinct intervals can have equal parts.
        if is_extreme || self.is_distinct() || has_lost_days(argument) {
            let length = Term::Native(part("(extract(epoch FROM $1) * 1000000)::int8")?);
            let length = self.groups.stored(&self.summary(name, &length)?)?;
            let result =
                self.groups.stored(&self.groups.formula("$1::float8 * INTERVAL '1 microsecond'", [length])?)?;
            let lossy_type = if is_extreme { stored.lossy_type } else { Some(Scalar::Interval) };
            return Ok(Term::Native(Value { lossy_type, ..result }));
        }
        let days = part("extract(day FROM $1)::int4")?;
        let microseconds = part("((extract(epoch FROM $1) - extract(day FROM $1) * 86400) * 1000000)::int8")?;
        let sums = [self.sum(days.clone())?, self.sum(microseconds)?];
        let sum = self.groups.formula("$1 * INTERVAL '1 day' + $2::float8 * INTERVAL '1 microsecond'", sums)?;
        if name == "sum" {
            return Ok(sum);
        }
        self.groups.formula_of_terms("$1 / $2", &[sum, Term::Native(self.native("count", days)?)])
    }

    fn in_double_precision(self, value: Value) -> Result<Value> {
        if types::is_numeric(&value.data_type) { self.rows.cast(value, &DataType::Float64) } else { Ok(value) }
    }

    /// Binds a variance or a standard deviation.
    fn dispersion(self, name: &str, value: Value) -> Result<Term> {
        if self.rows.rules == Rules::Postgres
            && (is_numeric_type(&value.data_type) || types::is_exact(&value.data_type))
        {
            return self.exact_dispersion(name, value);
        }
        let scale = types::decimal_of(&value.data_type).map(|(_, scale)| scale);
        // Distinct numbers can have equal squares.
        if self.is_distinct() || scale.is_none_or(|scale| scale > SQUARED_SCALE_MAX) {
            let result = self.native(name, self.in_double_precision(value)?)?;
            return if scale.is_some() {
                self.groups.formula("$1::numeric", [result])
            } else {
                Ok(Term::Native(result))
            };
        }
        let square = self.rows.stored(&self.rows.formula("$1::numeric * $1", [value.clone()])?)?;
        let sums = [self.native("count", value.clone())?, self.sum(value)?, self.sum(square)?];
        let variance = if name.ends_with("_pop") { POPULATION_VARIANCE } else { SAMPLE_VARIANCE };
        self.groups
            .formula(&if name.starts_with("stddev") { format!("sqrt({variance})") } else { variance.to_owned() }, sums)
    }

    /// Binds a variance or a standard deviation of exact numbers, with all of PostgreSQL's digits.
    fn exact_dispersion(self, name: &str, value: Value) -> Result<Term> {
        // Distinct numbers can have equal squares.
        if self.is_distinct() {
            return self.of_distinct(name, value);
        }
        let square = match types::decimal_of(&value.data_type) {
            Some((..=SQUARED_DIGITS_MAX, _)) => {
                self.rows.stored(&self.rows.formula("$1::numeric * $1", [value.clone()])?)
            }
            _ => computed("$1::numeric * $1", vec![value.clone()], &numeric_type()),
        };
        let sums = vec![self.native("count", value.clone())?, self.sum(value)?, self.sum(square?)?];
        let variance = if name.ends_with("_pop") { POPULATION_VARIANCE } else { SAMPLE_VARIANCE };
        let result = if name.starts_with("stddev") { EXACT_DEVIATION } else { EXACT_VARIANCE };
        self.groups.formula(result, [computed(variance, sums, &numeric_type())?])
    }

    /// Binds `array_agg`. With DISTINCT, PostgreSQL keeps one NULL, whereas the operators drop it.
    fn array(self, argument: &Term) -> Result<Term> {
        let value = self.rows.stored(argument)?;
        check_restorable(&Type::Array(argument.data_type().into()), self.rows.at)?;
        let lossy_type = value.lossy_type;
        let is_null = Value::bool(value.expr.clone().is_null(), false);
        let mut array = self.native("array_agg", value)?;
        let mut unordered = self.call.clone();
        if let (FunctionArguments::List(list), true) = (&mut unordered.args, self.is_distinct()) {
            let has_nulls_first = list.clauses.drain(..).any(|clause| match clause {
                FunctionArgumentClause::OrderBy(keys) => {
                    keys.first().is_some_and(|it| it.options.nulls_first == Some(true))
                }
                _ => false,
            });
            let with_null = if has_nulls_first { "array_prepend(NULL, $1)" } else { "array_append($1, NULL)" };
            let has_null = Aggregation { call: &unordered, ..self }.native("max", is_null)?;
            let text = format!("CASE WHEN $2 THEN {with_null} ELSE $1 END");
            array = self.groups.stored(&self.groups.formula(&text, [array, has_null])?)?;
        }
        Ok(Term::Native(Value { lossy_type, ..array }))
    }
}
