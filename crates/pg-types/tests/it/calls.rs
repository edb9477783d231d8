//! Tests the results of all functions, operators and aggregates, and the choice among their overloads.

use std::hash::{DefaultHasher, Hash, Hasher};

use weir_pg_types::resolve::{self, Resolution};
use weir_pg_types::{
    Body, Call, Context, Datum, Function, Param, Result, Scalar, Type, Volatility, cast, io, registry,
};
use weir_testkit::size::sized;

use crate::oracle::{Literal, Oracle, ROWS_MAX, type_name};
use crate::samples;

/// A generator of choices that depend only on its seed.
pub(crate) struct Choices(DefaultHasher);

impl Choices {
    pub(crate) fn new(seed: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        seed.hash(&mut hasher);
        Self(hasher)
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0.write_u8(0);
        self.0.finish() as usize % bound
    }

    pub(crate) fn among<T: Clone>(&mut self, options: &[T]) -> T {
        options[self.below(options.len())].clone()
    }
}

fn tested_functions() -> impl Iterator<Item = &'static Function> {
    // The executor implements window functions. A function without declared columns gets its type from the query.
    let has_type = |function: &Function| function.result != Param::Record || !function.columns.is_empty();
    let functions = registry().functions().map(|function| &**function);
    functions.filter(move |function| {
        !function.is_extension && !matches!(function.body, Body::Window(_)) && has_type(function)
    })
}

/// Chooses types that the parameters accept exactly.
fn argument_types(function: &Function, choices: &mut Choices) -> Option<Vec<Type>> {
    let any_types =
        [Type::INT4, Type::TEXT, Type::NUMERIC, Type::BOOL, Type::TIMESTAMPTZ, Type::array(Type::TEXT), Type::JSONB];
    let element = choices.among(&[Type::INT4, Type::TEXT]);
    let repeated =
        function.parameters.last().filter(|_| function.is_variadic).into_iter().cycle().take(choices.below(4));
    let mut parameters: Vec<Param> = function.parameters.iter().chain(repeated).copied().collect();
    parameters.truncate(parameters.len() - choices.below(function.defaults.len() + 1));
    let choose = |parameter| match parameter {
        Param::Any => Some(choices.among(&any_types)),
        Param::AnyElement | Param::AnyNonArray | Param::AnyCompatible => Some(element.clone()),
        Param::AnyArray | Param::AnyCompatibleArray => Some(Type::array(element.clone())),
        _ => parameter.fixed_type(),
    };
    parameters.into_iter().map(choose).collect()
}

fn call_sql(function: &Function, arguments: &[String]) -> String {
    let name = &function.name;
    match (&function.body, arguments) {
        (_, [operand]) if function.is_operator() => format!("OPERATOR(pg_catalog.{name}) ({operand})"),
        (_, [left, right]) if function.is_operator() => format!("{left} OPERATOR(pg_catalog.{name}) {right}"),
        (Body::OrderedSet(_), [direct @ .., sorted]) => {
            format!("{name}({}) WITHIN GROUP (ORDER BY {sorted})", direct.join(", "))
        }
        (Body::Aggregate(_), []) => format!("{name}(*)"),
        _ => format!("\"{name}\"({})", arguments.join(", ")),
    }
}

/// Returns a query that calls a function for the first row, or aggregates all other rows.
fn query(function: &Function, rows: &[Vec<Literal>]) -> String {
    let mut arguments: Vec<String> = rows[0].iter().map(Literal::sql).collect();
    let direct = match function.body {
        Body::Aggregate(_) => 0,
        Body::OrderedSet(_) => arguments.len() - 1,
        _ => return format!("SELECT {} LIMIT {ROWS_MAX}", call_sql(function, &arguments)),
    };
    for (index, argument) in arguments.iter_mut().enumerate().skip(direct) {
        *argument = format!("column{}", index + 2);
    }
    let row = |(index, row): (usize, &Vec<Literal>)| {
        format!("({index}{})", row.iter().map(|literal| format!(", {}", literal.sql())).collect::<String>())
    };
    let values: Vec<String> = rows.iter().enumerate().map(row).collect();
    format!("SELECT {} FROM (VALUES {}) t WHERE column1 > 0", call_sql(function, &arguments), values.join(", "))
}

fn evaluate(resolution: &Resolution, rows: &[Vec<Literal>], context: &Context) -> Result<Vec<Datum>> {
    let Resolution { function, argument_types, result_type } = resolution;
    let argument = |row: &[Literal], index: usize| match row.get(index) {
        Some(literal) => cast::convert(&literal.value(context)?, &literal.data_type, &argument_types[index], context),
        None => io::input(
            function.defaults[function.defaults.len() + index - argument_types.len()],
            &argument_types[index],
            context,
        ),
    };
    let convert = |row: &Vec<Literal>| (0..argument_types.len()).map(|index| argument(row, index)).collect();
    let mut rows: Vec<Vec<Datum>> = rows.iter().map(convert).collect::<Result<_>>()?;
    let first = rows.remove(0);
    let call = Call { arguments: &first, types: argument_types, result_type, context };
    let is_skipped = |arguments: &[Datum]| function.is_strict && arguments.iter().any(Datum::is_null);
    let (create, direct) = match &function.body {
        Body::Set(_) if is_skipped(&first) => return Ok(Vec::new()),
        Body::Set(body) => return body(&call)?.take(ROWS_MAX).collect(),
        Body::Aggregate(create) => (create, 0),
        Body::OrderedSet(create) => {
            rows.sort_by(|left, right| left.last().cmp(&right.last()));
            (create, first.len() - 1)
        }
        _ => return Ok(vec![function.evaluate(&call)?]),
    };
    let call = Call { types: &argument_types[direct..], ..call };
    let mut accumulator = create();
    for arguments in rows.iter().map(|row| &row[direct..]).filter(|arguments| !is_skipped(arguments)) {
        accumulator.update(&Call { arguments, ..call })?;
    }
    Ok(vec![accumulator.finish(&Call { arguments: &first[..direct], ..call })?])
}

#[test]
fn results_agree_with_postgresql() {
    let calls = std::env::var("ORACLE_CALLS").map_or(sized(24, 400), |calls| calls.parse().expect("a number"));
    let mut oracle = Oracle::start();
    let mut samples_by_type = std::collections::HashMap::new();
    for function in tested_functions().filter(|function| function.volatility == Volatility::Immutable) {
        let mut choices = Choices::new(format!("{function:?}"));
        samples_by_type.clear();
        for _ in 0..calls {
            let Some(types) = argument_types(function, &mut choices) else { break };
            let is_aggregate = matches!(function.body, Body::Aggregate(_) | Body::OrderedSet(_));
            let row_count = 1 + if is_aggregate { choices.below(6) } else { 0 };
            let mut literal = |(position, data_type): (usize, &Type)| {
                let texts: &Vec<String> = samples_by_type
                    .entry((position, data_type.clone()))
                    .or_insert_with(|| samples::arguments(function, position, data_type));
                assert!(!texts.is_empty(), "{function:?} needs samples of {data_type}");
                Literal { text: (choices.below(12) > 0).then(|| choices.among(texts)), data_type: data_type.clone() }
            };
            let rows: Vec<Vec<Literal>> =
                (0..row_count).map(|_| types.iter().enumerate().map(&mut literal).collect()).collect();
            oracle.add(&function.name, query(function, &rows), &|context| {
                let resolution = resolve::overload(&function.name, registry().overloads(&function.name), &types)?;
                Ok((resolution.result_type.clone(), evaluate(&resolution, &rows, context)?))
            });
        }
    }
    oracle.check();
}

/// Replaces the types of arguments with others. Whenever Weir accepts the call, it must have PostgreSQL's type.
#[test]
fn overloads_are_chosen_as_in_postgresql() {
    use Scalar::{
        Bpchar, Date, Float4, Float8, Int2, Int4, Int8, Name, Numeric, Text, Time, Timestamp, Unknown, Varchar,
    };
    let others = [
        Unknown, Unknown, Int2, Int4, Int8, Float4, Float8, Numeric, Text, Varchar, Bpchar, Name, Date, Time, Timestamp,
    ];
    let mut oracle = Oracle::start();
    for function in tested_functions().filter(|function| !matches!(function.body, Body::Set(_))) {
        let mut choices = Choices::new(format!("{function:?}"));
        for replacements in 0..sized(12, 100) {
            let Some(mut types) = argument_types(function, &mut choices) else { break };
            for data_type in types.iter_mut().filter(|_| replacements > 0) {
                *data_type = if choices.below(2) == 0 { choices.among(&others).into() } else { data_type.clone() };
            }
            // PostgreSQL also has overloads for network addresses and bit strings, which Weir lacks. They make these calls ambiguous.
            let is_ambiguous = match &*function.name {
                "trunc" => types == [Type::UNKNOWN],
                "bit_count" | "get_bit" | "set_bit" => types[0] == Type::UNKNOWN,
                _ => false,
            };
            if is_ambiguous {
                continue;
            }
            let resolution = resolve::overload(&function.name, registry().overloads(&function.name), &types);
            let Some(resolution) = resolution.ok().filter(|resolution| !resolution.function.is_extension) else {
                continue;
            };
            let null = |data_type: &Type| match data_type {
                Type::Scalar(Unknown) => "NULL".to_owned(),
                _ => format!("(SELECT NULL::{})", type_name(data_type)),
            };
            let call = call_sql(&resolution.function, &types.iter().map(null).collect::<Vec<_>>());
            oracle.add(&function.name, format!("SELECT (SELECT {call} LIMIT 0)"), &|_| {
                Ok((resolution.result_type.clone(), vec![Datum::Null]))
            });
        }
    }
    oracle.check();
}
