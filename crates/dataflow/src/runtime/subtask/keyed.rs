//! Creates keyed operators. An operator that spills needs a new, empty instance after every spill.

use std::sync::Arc;

use arrow_schema::SchemaRef;
use weir_functions::user::FunctionRuntime;
use weir_operators::aggregate::user::UserAggregate;
use weir_operators::bounded_keys::BoundedKeys;
use weir_operators::clock::Clock;
use weir_operators::dead_letters::{ErrorHandler, Rejections};
use weir_operators::group::GroupAggregate;
use weir_operators::join::Join;
use weir_operators::operator::Keyed;
use weir_operators::pattern::Matches;
use weir_operators::temporal_filter::TemporalFilter;
use weir_operators::ttl::StateTtl;
use weir_operators::user_function::UserFunctions;
use weir_operators::warnings::SourceWarnings;
use weir_operators::window::WindowAggregate;
use weir_operators::window::session::SessionAggregate;
use weir_operators::{over, rank};
use weir_types::graph::{JobGraph, Operator, OperatorSpec, WindowSpec};
use weir_types::key_range::KeyRange;
use weir_types::{Error, Result};

use super::percentiles::summarizers_of_output;
use super::refreshes::refresh_role;
use crate::runtime::exchange::BatchLimits;
use crate::runtime::spill::Make;

/// Returns the schema of one of an operator's inputs.
pub(super) fn input_schema<'g>(graph: &'g JobGraph, operator: &Operator, input: usize) -> Result<&'g SchemaRef> {
    graph.input_schema(operator.id, input).ok_or_else(|| Error::internal("the operator has no input schema"))
}

/// Returns a factory that creates the operator for a key range, or `None` if the operator has no keyed state. `clock`
/// provides processing time, and `runtime` runs the operator's user-defined functions.
///
/// # Errors
/// `INTERNAL` if the operator has no input, `UNSUPPORTED` if it has functions but no runtime.
pub fn maker(
    graph: &JobGraph,
    operator: &Operator,
    range: KeyRange,
    clock: &Clock,
    runtime: Option<&dyn FunctionRuntime>,
) -> Result<Option<Make>> {
    let functions = UserFunctions::open(graph, &[operator.id], runtime)?;
    let errors = ErrorHandler::of(graph, operator, &SourceWarnings::default()).map(ErrorHandler::only_skipping);
    maker_with_functions(graph, operator, range, clock, &functions, errors.map(Rejections::new))
}

/// Like [`maker`], for an operator whose functions are open, or that may report failed rows.
pub(super) fn maker_with_functions(
    graph: &JobGraph,
    operator: &Operator,
    range: KeyRange,
    clock: &Clock,
    functions: &UserFunctions,
    rejections: Option<Rejections>,
) -> Result<Option<Make>> {
    let rows = BatchLimits::default().rows;
    let uid = operator.uid.as_deref().unwrap_or_default();
    let ttl = |ttl_ms| StateTtl { ttl_ms, clock: clock.clone() };
    let input = |input| input_schema(graph, operator, input).cloned();
    let output = Arc::clone(&operator.schema);
    let output = move || Arc::clone(&output);
    let rules = graph.expiry_rules(operator).cloned().unwrap_or_default();
    for (number, rules) in rules.inputs.iter().enumerate().filter(|(_, rules)| rules.row_key.is_some()) {
        rules.validate(input(number)?.fields().len())?;
    }
    let make: Make = match &operator.spec {
        OperatorSpec::WindowAggregate(spec) => {
            let spec = spec.clone();
            let input = input(0)?;
            let clock = clock.clone();
            let user_calls = UserAggregate::all(&spec.aggregates, functions)?;
            match spec.window {
                WindowSpec::Session { .. } => boxed(move || {
                    Ok(SessionAggregate::new(&spec, &input, output(), range, rows)?
                        .with_clock(clock.clone())
                        .with_user_calls(user_calls.clone()))
                }),
                _ => boxed(move || {
                    Ok(WindowAggregate::new(&spec, Arc::clone(&input), output(), range, rows)?
                        .with_clock(clock.clone())
                        .with_user_calls(user_calls.clone()))
                }),
            }
        }
        OperatorSpec::GroupAggregate(spec) => {
            // Window groups need no TTL, because the watermark removes them.
            let ttl = ttl(graph.options.state_ttl_ms(uid).filter(|_| spec.window_end.is_none()));
            let spec = spec.clone();
            let input = input(0)?;
            let user_calls = UserAggregate::all(&spec.aggregates, functions)?;
            let summarizers = summarizers_of_output(graph, operator);
            boxed(move || {
                let groups = GroupAggregate::new(&spec, &input, output(), range)?.with_user_calls(user_calls.clone());
                groups.with_summaries(&summarizers).with_ttl(&ttl)
            })
        }
        OperatorSpec::Rank(spec) => {
            let spec = spec.clone();
            let input = input(0)?;
            let ttl = ttl(graph.options.state_ttl_ms(uid));
            Box::new(move || rank::build_with_rules(&spec, &input, output(), range, &ttl, &rules.inputs[0]))
        }
        OperatorSpec::Over(spec) => {
            let spec = spec.clone();
            let input = input(0)?;
            let ttl = ttl(graph.options.state_ttl_ms(uid));
            let user_calls = UserAggregate::all(&spec.aggregates, functions)?;
            let summarizers = summarizers_of_output(graph, operator);
            Box::new(move || {
                over::build_with_user_calls(&spec, &input, output(), range, &ttl, &user_calls, &summarizers)
            })
        }
        OperatorSpec::Pattern(spec) => {
            let spec = spec.clone();
            let input = input(0)?;
            let tally = rejections.as_ref().and_then(Rejections::tally);
            boxed(move || Ok(Matches::new(&spec, &input, output(), range)?.handling_errors(tally.as_ref())))
        }
        OperatorSpec::TemporalFilter(spec) => {
            let spec = spec.clone();
            let input = input(0)?;
            let clock = clock.clone();
            boxed(move || TemporalFilter::new(&spec, &input, output(), range, clock.clone()))
        }
        OperatorSpec::Join(spec) => {
            let spec = spec.clone();
            let inputs = [input(0)?, input(1)?];
            let ttls = graph.options.join_ttls_ms(uid).map(ttl);
            let version_ttl = ttl(graph.version_ttl_ms(operator));
            boxed(move || {
                Join::new(&spec, inputs.each_ref(), output(), range)?
                    .handling_errors(rejections.clone())
                    .with_rules(&rules)
                    .with_ttl(&ttls)?
                    .with_version_ttl(&version_ttl)
            })
        }
        OperatorSpec::Source(_)
        | OperatorSpec::Calc(_)
        | OperatorSpec::LocalAggregate(_)
        | OperatorSpec::LookupJoin(_)
        | OperatorSpec::Unnest(_)
        | OperatorSpec::Conversion(_)
        | OperatorSpec::Call(_)
        | OperatorSpec::Sink(_) => return Ok(None),
    };
    let role = refresh_role(graph, operator)?;
    let key_bound = graph.key_bound(operator).cloned();
    let follows_over = follows_over(graph, operator);
    Ok(Some(Box::new(move || {
        let mut operator = make()?;
        if let Some(bound) = &key_bound {
            operator = Box::new(BoundedKeys::new(operator, bound, range)?);
        }
        role.iter().for_each(|role| operator.set_refresh_role(role));
        if follows_over {
            operator.keep_order_of_ties();
        }
        Ok(operator)
    })))
}

/// Returns whether an operator reads the rows of an `OVER`, at most with other columns. Each frame of a query has an operator of its
/// own, and all of them must put ties in the same order although the earlier ones update their rows.
fn follows_over(graph: &JobGraph, operator: &Operator) -> bool {
    let mut inputs =
        graph.inputs(operator.id).filter_map(|edge| graph.operators.iter().find(|input| input.id == edge.from));
    inputs.any(|input| match &input.spec {
        OperatorSpec::Calc(calc) => calc.predicate.is_none() && follows_over(graph, input),
        spec => matches!(spec, OperatorSpec::Over(_)),
    })
}

fn boxed<T: Keyed + 'static>(make: impl Fn() -> Result<T> + 'static) -> Make {
    Box::new(move || Ok(Box::new(make()?)))
}
