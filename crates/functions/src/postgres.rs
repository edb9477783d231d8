//! Evaluates expressions of PostgreSQL's dialect with the binder and the evaluator of queries.
//!
//! A plan stores such an expression as SQL text, which later releases can read however the binder has changed:
//!
//! ```text
//! $postgres(text over $1 … $n, time zone, NULL of the result's type, operand 1, … operand n)
//! ```

pub mod foreign;
pub mod library;
pub mod numerics;
mod offsets;

use std::cell::RefCell;
use std::collections::HashMap;

use arrow::datatypes::DataType;
use datafusion::common::{DataFusionError, Result, ScalarValue, exec_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{ColumnarValue, Expr, lit};
use weir_pg_sql::bind::{Environment, ForeignCall, bind_expression};
use weir_pg_sql::execute::ScalarProgram;
use weir_pg_sql::plan;
use weir_pg_types::arrow::{append_rows, type_of, write_column};
use weir_pg_types::time::{TimeZone, Timestamp};
use weir_pg_types::{Context, Datum, SqlState, Type};

use crate::definition::{Arguments, Definition, Eval, Fails, Nulls, Param, Returns, Signature};
use crate::{bound, registry};

const STRICT: &str = "$postgres";
/// The variant that gives NULL for a division by zero.
const LENIENT: &str = "$postgres_or_null";

const FIRST_OPERAND: usize = 3;

/// The number of compiled expressions that a thread keeps.
const PROGRAMS_MAX: usize = 1024;

pub(crate) const FUNCTIONS: &[Definition] = &[
    definition(STRICT, |arguments| evaluate(arguments, None)),
    definition(LENIENT, |arguments| evaluate(arguments, Some(SqlState::DIVISION_BY_ZERO))),
];

const fn definition(name: &'static str, eval: Eval) -> Definition {
    let params = &[Param::Text, Param::Text, Param::Any];
    let signature = Signature { params, required: FIRST_OPERAND, variadic: true, returns: Returns::Argument(2) };
    Definition { name, aliases: &[], signature, nulls: Nulls::Maybe, volatile: false, fails: Fails::Maybe, eval }
}

/// An expression of PostgreSQL's dialect over the operands `$1` to `$n`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PostgresExpression {
    /// The SQL text.
    pub text: String,
    /// The IANA name of the session's time zone.
    pub time_zone: String,
    /// The types of the operands.
    pub operand_types: Vec<DataType>,
    /// Whether the text can call the immutable functions of the [`library`]. A text without such calls means the same either way.
    pub has_library: bool,
}

impl PostgresExpression {
    /// Returns the plan of the expression.
    ///
    /// # Errors
    /// Those of the same expression in a query.
    pub fn bind(&self) -> weir_pg_types::Result<plan::Expr> {
        self.bind_at(Timestamp::default())
    }

    /// Like [`PostgresExpression::bind`], with the time that literals such as `'today'` refer to.
    ///
    /// # Errors
    /// Those of the same expression in a query.
    pub fn bind_at(&self, now: Timestamp) -> weir_pg_types::Result<plan::Expr> {
        let parameters: Vec<_> = self.operand_types.iter().map(type_of).collect();
        let context = Context { transaction_time: now, statement_time: now, ..self.context()? };
        let environment: &dyn Environment = if self.has_library { &WithLibrary(&context) } else { &context };
        Ok(bind_expression(&self.text, &parameters, environment)?.expr)
    }

    /// Returns the value of an expression without operands.
    ///
    /// # Errors
    /// Those of the same expression in a query.
    pub fn constant(&self) -> weir_pg_types::Result<Datum> {
        ScalarProgram::new(&self.bind()?)?.evaluator(self.context()?).evaluate(&[])
    }

    /// Returns the call that evaluates the expression in a job.
    ///
    /// # Errors
    /// If `result` is not the type of a column.
    pub fn call(self, result: &DataType, operands: impl IntoIterator<Item = Expr>) -> Result<Expr> {
        let leading = [lit(self.text), lit(self.time_zone), lit(ScalarValue::try_from(result)?)];
        Ok(registry().function(STRICT)?.call(leading.into_iter().chain(operands).collect()))
    }

    fn context(&self) -> weir_pg_types::Result<Context> {
        Ok(Context { time_zone: TimeZone::parse(&self.time_zone)?, ..Context::default() })
    }
}

/// An environment in which a call that PostgreSQL does not define goes to the [`library`], as it does in a query.
struct WithLibrary<'a>(&'a Context);

impl Environment for WithLibrary<'_> {
    fn context(&self) -> &Context {
        self.0
    }

    fn foreign_function(&self, name: &str, arguments: &[plan::Expr]) -> weir_pg_types::Result<Option<ForeignCall>> {
        let resolved = library::has_immutable(name).then(|| library::resolve(name, arguments, self.0)?.ok());
        Ok(resolved.flatten().map(|implementation| implementation.into_call(name, arguments)))
    }
}

/// Returns the text, the time zone and the operands of a [`PostgresExpression::call`].
pub fn call_parts(call: &ScalarFunction) -> Option<(&str, &str, &[Expr])> {
    let [Expr::Literal(text, _), Expr::Literal(time_zone, _), _, operands @ ..] = call.args.as_slice() else {
        return None;
    };
    let parts = (text.try_as_str()??, time_zone.try_as_str()??, operands);
    [STRICT, LENIENT].contains(&call.func.name()).then_some(parts)
}

/// Lets a [`PostgresExpression::call`] give NULL where it would divide by zero.
pub fn tolerate_division_by_zero(call: &mut ScalarFunction) {
    if let Ok(lenient) = registry().function(LENIENT) {
        call.func = lenient;
    }
}

/// A compiled expression.
#[derive(Clone)]
struct Program {
    program: ScalarProgram,
    result_type: Type,
    context: Context,
}

impl Program {
    fn of(expression: PostgresExpression) -> weir_pg_types::Result<Self> {
        thread_local! {
            static PROGRAMS: RefCell<HashMap<PostgresExpression, Program>> = RefCell::default();
        }
        PROGRAMS.with_borrow_mut(|programs| {
            if let Some(known) = programs.get(&expression) {
                return Ok(known.clone());
            }
            let plan = expression.bind()?;
            let program = ScalarProgram::new(&plan)?;
            let compiled = Self { program, result_type: plan.data_type, context: expression.context()? };
            if programs.len() >= PROGRAMS_MAX {
                programs.clear();
            }
            programs.insert(expression, compiled.clone());
            Ok(compiled)
        })
    }
}

/// Evaluates a call. A row whose error is `tolerated` gives NULL.
fn evaluate(arguments: &Arguments<'_>, tolerated: Option<SqlState>) -> Result<ColumnarValue> {
    let (Some(text), Some(time_zone)) = (arguments.text(0)?.get(0), arguments.text(1)?.get(0)) else {
        return exec_err!("an expression has no text");
    };
    let arguments = Arguments { rows: arguments.rows_to_compute(), ..*arguments };
    let columns = (FIRST_OPERAND..arguments.values.len()).map(|index| arguments.array(index));
    let columns = columns.collect::<Result<Vec<_>>>()?;
    let operand_types = columns.iter().map(|column| column.data_type().clone()).collect();
    let expression =
        PostgresExpression { text: text.to_owned(), time_zone: time_zone.to_owned(), operand_types, has_library: true };
    let Program { program, result_type, context } = Program::of(expression).map_err(failure)?;
    let mut operands = Vec::new();
    append_rows(&columns, &mut operands).map_err(failure)?;
    let mut evaluator = program.evaluator(context.clone());
    let mut results = Vec::with_capacity(arguments.rows);
    let mut result_bytes = 0;
    let bytes_max = bound::evaluation_bytes_max();
    for row in 0..arguments.rows {
        let result = match evaluator.evaluate(&operands[row * columns.len()..][..columns.len()]) {
            Err(error) if Some(error.state()) == tolerated => Datum::Null,
            result => result.map_err(failure)?,
        };
        result_bytes += result.size_bytes();
        if result_bytes > bytes_max {
            bound::check(result_bytes)?;
        }
        results.push(result);
    }
    arguments.finish(write_column(&results, &result_type, arguments.result, &context).map_err(failure)?)
}

fn failure(error: weir_pg_types::Error) -> DataFusionError {
    DataFusionError::Execution(error.into_report().message)
}
