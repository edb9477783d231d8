//! Calls DataFusion's scalar and aggregate functions, with its own rules for the types of their arguments.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::config::ConfigOptions;
use datafusion::common::{DFSchema, DataFusionError, ScalarValue};
use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{self as logical, AggregateUDF, ScalarUDF};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use weir_pg_sql::plan::{Expr, ExprKind, FunctionCall};
use weir_pg_types::{Accumulator, Body, Call, Context, Datum, SqlState, Type, Volatility};

use super::foreign::{Implementation, Input, constant, only_value, scalar_body, zone_name};
use super::offsets::with_current_offsets;
use crate::failure;

/// The number of rows that an aggregate receives at once.
const BUFFER_ROWS: usize = 256;

/// The functions that mean something else in DataFusion than in Weir's manual.
const FLINK_NAMES: [&str; 3] = ["date_format", "decode", "encode"];

#[derive(Clone)]
enum Definition {
    Scalar(Arc<ScalarUDF>),
    Aggregate(Arc<AggregateUDF>),
}

static DEFINITIONS: LazyLock<HashMap<String, Definition>> = LazyLock::new(|| {
    let mut definitions = HashMap::new();
    let mut add = |name: &str, aliases: &[String], definition: Definition| {
        let names = aliases.iter().cloned().chain([name.to_owned()]);
        definitions.extend(names.map(|name| (name, definition.clone())));
    };
    for function in SessionStateDefaults::default_aggregate_functions() {
        add(function.name(), function.aliases(), Definition::Aggregate(Arc::clone(&function)));
    }
    for function in SessionStateDefaults::default_scalar_functions() {
        add(function.name(), function.aliases(), Definition::Scalar(Arc::clone(&function)));
    }
    definitions.retain(|name, _| !FLINK_NAMES.contains(&name.as_str()));
    definitions
});

/// Resolves a call, or returns `None` if no function has the name.
pub fn resolve(name: &str, arguments: &[Expr], context: &Context) -> Option<weir_pg_types::Result<Implementation>> {
    let definition = DEFINITIONS.get(name)?;
    let arguments = arguments.to_vec();
    let implement = move |context: &Context| {
        let planner = CallPlanner::new(&arguments, context)?;
        let planned = match definition {
            Definition::Scalar(function) => planner.scalar(function),
            Definition::Aggregate(function) => planner.aggregate(function),
        };
        planned.map_err(failed)
    };
    Some(implement(context).map(|named| {
        let in_zone = move |context: &Context| Ok(implement(context)?.body);
        Implementation { body: with_current_offsets(named.body, context, name == "to_unixtime", in_zone), ..named }
    }))
}

/// Returns whether there is a scalar function of this name whose result depends only on its arguments and the time zone.
pub fn has_immutable(name: &str) -> bool {
    matches!(DEFINITIONS.get(name), Some(Definition::Scalar(function))
        if function.signature().volatility == logical::Volatility::Immutable)
}

/// Returns whether an expression formats or parses a time by a pattern with a field of `strftime`, such as `%Y`.
pub fn has_strftime_pattern(expr: &Expr) -> bool {
    let ExprKind::Call(FunctionCall { function, arguments }) = &expr.kind else { return false };
    let pattern = arguments.get(1).and_then(constant).and_then(Datum::as_text).unwrap_or_default();
    ["to_char", "to_date", "to_timestamp"].contains(&&*function.name)
        && ["%Y", "%y", "%m", "%d", "%H", "%F", "%T"].iter().any(|field| pattern.contains(field))
}

/// The arguments of one call, each of which is a literal or a column.
struct CallPlanner {
    arguments: Vec<logical::Expr>,
    inputs: Vec<Input>,
    schema: Arc<DFSchema>,
    options: Arc<ConfigOptions>,
}

impl CallPlanner {
    fn new(arguments: &[Expr], context: &Context) -> weir_pg_types::Result<Self> {
        let mut inputs = Vec::new();
        let mut fields = Vec::new();
        let mut expressions = Vec::new();
        for (position, argument) in arguments.iter().enumerate() {
            let input = Input::new(position, argument, context);
            expressions.push(match constant(argument) {
                Some(Datum::Null) if argument.data_type == Type::UNKNOWN => logical::lit(ScalarValue::Null),
                Some(Datum::Int(number)) => logical::lit(*number),
                Some(value) => {
                    logical::lit(ScalarValue::try_from_array(&input.column([value], context)?, 0).map_err(failed)?)
                }
                None => {
                    let name = format!("${}", position + 1);
                    fields.push(Field::new(&name, input.column_type.clone(), true));
                    inputs.push(input);
                    logical::ident(name)
                }
            });
        }
        let mut options = ConfigOptions::default();
        options.execution.time_zone = Some(zone_name(context).parse().map_err(failed)?);
        let schema = Arc::new(Schema::new(fields).try_into().map_err(failed)?);
        Ok(Self { arguments: expressions, inputs, schema, options: Arc::new(options) })
    }

    fn simplify_context(&self) -> SimplifyContext {
        let builder = SimplifyContext::builder().with_schema(Arc::clone(&self.schema));
        builder.with_config_options(Arc::clone(&self.options)).with_current_time().build()
    }

    fn coerced(&self, expr: logical::Expr) -> Result<logical::Expr, DataFusionError> {
        ExprSimplifier::new(self.simplify_context()).coerce(expr, &self.schema)
    }

    fn compiled(&self, expr: &logical::Expr) -> Result<Arc<dyn PhysicalExpr>, DataFusionError> {
        let mut properties = ExecutionProps::new();
        properties.mark_start_execution(Arc::clone(&self.options));
        create_physical_expr(expr, &self.schema, &properties, &PhysicalPlanningContext::default())
    }

    /// Replaces a call of a function that is only another name for an expression, such as `nvl`.
    fn expanded(&self, expr: logical::Expr) -> Result<logical::Expr, DataFusionError> {
        match expr {
            // The simplifications of these two ignore NULL.
            logical::Expr::ScalarFunction(call) if !["power", "log"].contains(&call.name()) => {
                match call.func.simplify(call.args, &self.simplify_context())? {
                    ExprSimplifyResult::Simplified(expr) => self.expanded(self.coerced(expr)?),
                    ExprSimplifyResult::Original(arguments) => Ok(call.func.call(arguments)),
                }
            }
            other => Ok(other),
        }
    }

    fn scalar(self, function: &ScalarUDF) -> Result<Implementation, DataFusionError> {
        let in_zone = function.inner().with_updated_config(&self.options);
        let call = in_zone.as_ref().unwrap_or(function).call(self.arguments.clone());
        let call = self.expanded(self.coerced(call)?)?;
        let compiled = self.compiled(&call)?;
        let schema = Arc::clone(self.schema.inner());
        Ok(Implementation {
            result_type: compiled.data_type(&schema)?,
            volatility: match function.signature().volatility {
                logical::Volatility::Immutable => Volatility::Immutable,
                logical::Volatility::Stable => Volatility::Stable,
                logical::Volatility::Volatile => Volatility::Volatile,
            },
            body: scalar_body(self.inputs, move |columns| {
                let batch = batch(&schema, columns, 1)?;
                compiled.evaluate(&batch).and_then(|result| result.into_array(1)).map_err(failed)
            }),
        })
    }

    fn aggregate(self, function: &Arc<AggregateUDF>) -> Result<Implementation, DataFusionError> {
        let logical::Expr::AggregateFunction(call) = self.coerced(function.call(self.arguments.clone()))? else {
            return Err(DataFusionError::Internal("a coercion has replaced an aggregate".to_owned()));
        };
        let arguments = call.params.args.iter().map(|argument| self.compiled(argument)).collect::<Result<_, _>>()?;
        let schema = Arc::clone(self.schema.inner());
        let builder = AggregateExprBuilder::new(Arc::clone(function), arguments).alias(function.name());
        let function = builder.schema(Arc::clone(&schema)).build()?;
        // Many functions check their arguments only here.
        function.create_accumulator()?;
        let result_type: DataType = function.field().data_type().clone();
        let aggregate = Arc::new(Aggregate { function, inputs: self.inputs, schema });
        let create = move || -> Box<dyn Accumulator> {
            let aggregate = Arc::clone(&aggregate);
            Box::new(BufferedAccumulator { aggregate, rows: Vec::new(), state: None, size_bytes: 0 })
        };
        Ok(Implementation { body: Body::Aggregate(Arc::new(create)), result_type, volatility: Volatility::Stable })
    }
}

struct Aggregate {
    function: AggregateFunctionExpr,
    inputs: Vec<Input>,
    schema: SchemaRef,
}

/// Collects rows until they are worth converting to columns.
struct BufferedAccumulator {
    aggregate: Arc<Aggregate>,
    rows: Vec<Vec<Datum>>,
    state: Option<Box<dyn logical::Accumulator>>,
    size_bytes: usize,
}

impl BufferedAccumulator {
    fn flush(&mut self, context: &Context) -> weir_pg_types::Result<&mut dyn logical::Accumulator> {
        let Aggregate { function, inputs, schema } = &*self.aggregate;
        let state = self.state.take().map_or_else(|| function.create_accumulator(), Ok).map_err(failed)?;
        let state = self.state.insert(state);
        let rows = std::mem::take(&mut self.rows);
        if !rows.is_empty() {
            let columns = inputs.iter().map(|input| input.column(rows.iter().map(|row| &row[input.position]), context));
            let batch = batch(schema, columns.collect::<weir_pg_types::Result<_>>()?, rows.len())?;
            let evaluate = |argument: &Arc<dyn PhysicalExpr>| argument.evaluate(&batch)?.into_array(rows.len());
            let arguments: Result<Vec<ArrayRef>, _> = function.expressions().iter().map(evaluate).collect();
            arguments.and_then(|arguments| state.update_batch(&arguments)).map_err(failed)?;
        }
        self.size_bytes = state.size();
        Ok(&mut **state)
    }
}

impl Accumulator for BufferedAccumulator {
    fn update(&mut self, call: &Call<'_>) -> weir_pg_types::Result<()> {
        self.size_bytes += size_of::<Vec<Datum>>() + call.arguments.iter().map(Datum::size_bytes).sum::<usize>();
        self.rows.push(call.arguments.to_vec());
        if self.rows.len() >= BUFFER_ROWS {
            self.flush(call.context)?;
        }
        Ok(())
    }

    fn finish(&mut self, call: &Call<'_>) -> weir_pg_types::Result<Datum> {
        only_value(&self.flush(call.context)?.evaluate().and_then(|result| result.to_array()).map_err(failed)?)
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.size_bytes
    }
}

fn batch(schema: &SchemaRef, columns: Vec<ArrayRef>, row_count: usize) -> weir_pg_types::Result<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(row_count));
    RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options).map_err(|error| failed(error.into()))
}

fn failed(error: DataFusionError) -> weir_pg_types::Error {
    SqlState::DATA_EXCEPTION.error(failure::reason(&error))
}
