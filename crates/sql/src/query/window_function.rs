//! Window table functions.

use std::sync::Arc;

use arrow::datatypes::{DataType, TimeUnit};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments, Spanned};
use sqlparser::tokenizer::Location;
use weir_functions::{time, types};
use weir_types::Result;
use weir_types::graph::WindowSpec;

use super::binder::Binder;
use crate::advice::equivalents;
use crate::bind::Context;
use crate::bind::group_window::{check_time, multiple, positive, without_gaps};
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::deduplicated::timed;
use crate::relations::{Column, Kind, Rel, Role, column_index, former_time};
use crate::syntax::clauses;
use crate::syntax::dialect::{PARTITIONED_PREFIX, TABLE_PREFIX};
use crate::syntax::interval::interval_ms;

/// The window functions, each with its parameter names in order.
const FUNCTIONS: [(&str, &[&str]); 4] = [
    ("TUMBLE", &["DATA", "TIMECOL", "SIZE", "OFFSET"]),
    ("HOP", &["DATA", "TIMECOL", "SLIDE", "SIZE", "OFFSET"]),
    ("CUMULATE", &["DATA", "TIMECOL", "STEP", "SIZE", "OFFSET"]),
    ("SESSION", &["DATA", "TIMECOL", "GAP"]),
];

/// Returns a usage example of the function, for error hints.
fn example(name: &str) -> &'static str {
    match name {
        "CUMULATE" => {
            "Write CUMULATE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR, INTERVAL '1' DAY): step, then maximum \
             size."
        }
        "SESSION" => "Write SESSION(TABLE t PARTITION BY key, DESCRIPTOR(ts), INTERVAL '10' MINUTE).",
        _ => {
            "Write TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '10' SECOND) or HOP(TABLE t, DESCRIPTOR(ts), \
            INTERVAL '5' SECOND, INTERVAL '10' SECOND): slide, then size."
        }
    }
}

/// The arguments of a window function, by parameter.
#[derive(Default)]
struct Arguments<'e> {
    data: Option<&'e ast::Expr>,
    time: Option<&'e ast::Expr>,
    /// The window size, or the gap of SESSION.
    size: Option<&'e ast::Expr>,
    /// The slide of HOP, or the step of CUMULATE.
    slide: Option<&'e ast::Expr>,
    offset: Option<&'e ast::Expr>,
}

impl Binder<'_> {
    /// Binds a window table function, with or without an enclosing `TABLE(…)`.
    pub(crate) fn window_function(&self, expr: &ast::Expr, at: Location) -> Result<Arc<Rel>> {
        let at = start(expr.span(), at);
        let ast::Expr::Function(function) = expr else {
            return Err(unsupported(at, "TABLE(…) of anything but a window function", example("")));
        };
        let name = function.name.to_string().to_uppercase();
        if let Some(rel) = self.changelog_function(&name, function, at)? {
            return Ok(rel);
        }
        let Some((name, order)) = FUNCTIONS.into_iter().find(|(known, _)| *known == name) else {
            let hint = equivalents::for_table_function(&name, &clauses::arguments(function));
            return Err(unsupported(at, format!("the table function {name}"), hint));
        };
        let arguments = arguments(name, order, function, at)?;
        let (rel, partition) = self.window_data(name, arguments.data, at)?;
        let (rel, time) = self.window_time(name, timed(&rel), arguments.time, at)?;
        let window = window_spec(name, &arguments, at)?;
        if let Some(hidden) = rel.columns.iter().find(|column| WINDOW_COLUMNS.contains(&column.name.as_str())) {
            return Err(invalid(at, format!("the input already has a column {}", hidden.name))
                .with_hint("Rename it where it is selected: window_start AS …."));
        }
        let rel = self.windowed(rel, (window, partition), time, WINDOW_COLUMNS, at)?;
        match window {
            WindowSpec::Session { .. } => Ok(late_for_their_times(&rel)),
            _ => Ok(rel),
        }
    }

    /// Binds the DATA argument. Returns the input relation and, for SESSION, the PARTITION BY columns.
    fn window_data(
        &self,
        name: &str,
        data: Option<&ast::Expr>,
        at: Location,
    ) -> Result<(Arc<Rel>, Option<Vec<usize>>)> {
        let missing = || invalid(at, "the window function has no table argument").with_hint(example(name));
        let (rel, columns) = self.table_argument(data.ok_or_else(missing)?, at)?;
        if name != "SESSION" {
            let place = columns.first().map_or(at, |column| start(column.span(), at));
            refuse_if(
                !columns.is_empty(),
                place,
                &format!("PARTITION BY in {name}"),
                "Its windows are the same for all rows.",
            )?;
            return Ok((rel, None));
        }
        let partition = self.partition_columns(&rel, columns, at)?;
        Ok((rel, Some(partition)))
    }

    /// Binds `TABLE t [PARTITION BY …]` or a subquery. Returns the relation and the expressions after `PARTITION BY`.
    pub(super) fn table_argument<'e>(&self, data: &'e ast::Expr, at: Location) -> Result<(Arc<Rel>, &'e [ast::Expr])> {
        let missing = || invalid(at, "the table argument names no table").with_hint("Write TABLE t, or a subquery.");
        let table = |value: &ast::Expr| match value {
            ast::Expr::CompoundIdentifier(names) => self.named(names, at),
            ast::Expr::Subquery(query) => self.within().query(query, at),
            _ => Err(missing()),
        };
        Ok(match data {
            ast::Expr::Prefixed { prefix, value } if prefix.value == TABLE_PREFIX => (table(value)?, &[][..]),
            ast::Expr::Prefixed { prefix, value } if prefix.value == PARTITIONED_PREFIX => match value.as_ref() {
                ast::Expr::Tuple(parts) if !parts.is_empty() => (table(&parts[0])?, &parts[1..]),
                _ => return Err(missing()),
            },
            ast::Expr::Subquery(query) => (self.within().query(query, at)?, &[][..]),
            other => {
                return Err(invalid(start(other.span(), at), format!("expected a table, found {other}"))
                    .with_hint("Write TABLE before the table's name."));
            }
        })
    }

    /// Returns the indexes of the `columns` after `PARTITION BY`.
    pub(super) fn partition_columns(&self, rel: &Rel, columns: &[ast::Expr], at: Location) -> Result<Vec<usize>> {
        let scope = crate::bind::Scope::nameless(&rel.columns);
        let partition = columns.iter().map(|column| {
            let place = start(column.span(), at);
            let value = Context::new(scope, place, self.time_zone).bind(column)?;
            let no_column = || invalid(place, "PARTITION BY takes columns").with_hint("Compute it in a subquery.");
            column_index(&value.expr).ok_or_else(no_column)
        });
        partition.collect()
    }

    /// Binds the TIMECOL argument. Returns the input, in which that column is a time attribute, and its index.
    fn window_time(
        &self,
        name: &str,
        rel: Arc<Rel>,
        time: Option<&ast::Expr>,
        at: Location,
    ) -> Result<(Arc<Rel>, usize)> {
        let missing = || invalid(at, "the window function has no DESCRIPTOR(column)").with_hint(example(name));
        let ast::Expr::Function(descriptor) = time.ok_or_else(missing)? else { return Err(missing()) };
        if !descriptor.name.to_string().eq_ignore_ascii_case("descriptor") {
            return Err(missing());
        }
        let FunctionArguments::List(list) = &descriptor.args else { return Err(missing()) };
        let [FunctionArg::Unnamed(FunctionArgExpr::Expr(column_name))] = list.args.as_slice() else {
            return Err(missing());
        };
        let scope = crate::bind::Scope::nameless(&rel.columns);
        let value = Context::new(scope, at, self.time_zone).bind(column_name)?;
        let index = column_index(&value.expr).ok_or_else(missing)?;
        let rel = match self.catalog.is_batch {
            true => former_time::for_batch_window(rel, index)?,
            false => former_time::of_window_rank(former_time::of_upsert_table(rel, index), index),
        };
        check_time(&rel.columns[index], start(column_name.span(), at), rel.is_bounded())?;
        Ok((rel, index))
    }
}

/// Makes the input's event-time columns plain. Rows are emitted when their session ends, after the watermark passed
/// them.
fn late_for_their_times(rel: &Arc<Rel>) -> Arc<Rel> {
    let borders = rel.columns.len() - WINDOW_COLUMNS.len();
    let role = |index: usize, role: Role| if index < borders && role.is_event_time() { Role::Plain } else { role };
    let columns = rel.columns.iter().enumerate();
    let columns = columns.map(|(index, found)| Column { role: role(index, found.role), ..found.clone() }).collect();
    Arc::new(Rel { kind: rel.kind.clone(), columns })
}

/// The names of the columns that a window function adds.
const WINDOW_COLUMNS: [&str; 3] = ["window_start", "window_end", "window_time"];

impl Binder<'_> {
    /// Assigns windows to the rows of `input`, appending the window start, end and time columns.
    pub(crate) fn windowed(
        &self,
        input: Arc<Rel>,
        (window, partition): (WindowSpec, Option<Vec<usize>>),
        time: usize,
        names: [&str; 3],
        at: Location,
    ) -> Result<Arc<Rel>> {
        let is_zoned = types::is_instant(&input.columns[time].data_type) && self.time_zone != "UTC";
        let (window, zone) = match is_zoned.then(|| shifted(window, self.time_zone)) {
            None => (window, None),
            Some(Some(shifted)) => (shifted, None),
            Some(None) if input.columns[time].role.is_event_time() => (window, Some(self.time_zone.to_owned())),
            Some(None) => {
                let what =
                    format!("this processing time window in {}, a time zone whose UTC offset changes,", self.time_zone);
                let hint = "Use windows of an hour or less, event time, or a fixed-offset 'table.local-time-zone' such \
                     as 'GMT+01:00'.";
                return Err(unsupported(at, what, hint));
            }
        };
        let known = input.columns.iter().map(|column| Column { role: column.role.without_window(), ..column.clone() });
        let columns = known.chain(window_columns(&input.columns[time], names, is_zoned)).collect();
        Ok(Arc::new(Rel { kind: Kind::Window { input, window, time, zone, partition, at }, columns }))
    }
}

/// Adjusts the window's offset to align it with local time in `zone`. Returns `None` if no fixed offset works all year.
fn shifted(mut window: WindowSpec, zone: &str) -> Option<WindowSpec> {
    match &mut window {
        WindowSpec::Tumble { size_ms: period_ms, offset_ms }
        | WindowSpec::Hop { slide_ms: period_ms, offset_ms, .. }
        | WindowSpec::Cumulate { size_ms: period_ms, offset_ms, .. } => {
            let east_ms = time::steady_offset_ms(time::zone(zone)?, *period_ms)?;
            *offset_ms = offset_ms.saturating_sub(east_ms).rem_euclid(*period_ms);
        }
        WindowSpec::Session { .. } => {}
    }
    Some(window)
}

/// Returns the window start, end and time columns. With a time zone they are instants, to be comparable with
/// watermarks.
fn window_columns(time: &Column, names: [&str; 3], is_zoned: bool) -> [Column; 3] {
    let zone = match &time.data_type {
        DataType::Timestamp(_, zone) => zone.clone(),
        _ => None,
    };
    let [first, end, last] = match time.role.is_processing_time() {
        true => [Role::ClockStart, Role::ClockEnd, Role::WindowProctime],
        false => [Role::WindowStart, Role::WindowEnd, Role::WindowTime],
    };
    let column = |name: &str, zone, role| Column {
        role,
        ..Column::plain(name, DataType::Timestamp(TimeUnit::Millisecond, zone), false)
    };
    let border =
        |name, role| Column { is_shown_local: is_zoned, ..column(name, zone.clone().filter(|_| is_zoned), role) };
    [border(names[0], first), border(names[1], end), column(names[2], zone.clone(), last)]
}

fn arguments<'e>(name: &str, order: &[&str], function: &'e ast::Function, at: Location) -> Result<Arguments<'e>> {
    let ast::Function { name: _, uses_odbc_syntax: _, parameters, args, filter, null_treatment, over, within_group } =
        function;
    let extra = *parameters != FunctionArguments::None
        || filter.is_some()
        || null_treatment.is_some()
        || over.is_some()
        || !within_group.is_empty();
    refuse_if(extra, at, "a clause after a window function", example(name))?;
    let FunctionArguments::List(ast::FunctionArgumentList { duplicate_treatment: None, args, clauses }) = args else {
        return Err(invalid(at, format!("{name} takes a table, a descriptor and intervals")).with_hint(example(name)));
    };
    refuse_if(!clauses.is_empty(), at, "a clause within a window function", example(name))?;
    let mut found = Arguments::default();
    for (index, arg) in args.iter().enumerate() {
        let place = start(arg.span(), at);
        let (role, value) = match arg {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => match order.get(index) {
                Some(role) => ((*role).to_owned(), value),
                None => {
                    return Err(invalid(place, format!("{name} takes at most {} arguments", order.len()))
                        .with_hint(example(name)));
                }
            },
            FunctionArg::Named { name: role, arg: FunctionArgExpr::Expr(value), operator: _ } => {
                (role.value.to_uppercase(), value)
            }
            _ => {
                return Err(invalid(place, format!("{arg} is not a valid argument of {name}")).with_hint(example(name)));
            }
        };
        let slot = match role.as_str() {
            role if !order.contains(&role) => {
                return Err(invalid(place, format!("{name} has no argument {role}")).with_hint(example(name)));
            }
            "DATA" => &mut found.data,
            "TIMECOL" => &mut found.time,
            "SLIDE" | "STEP" => &mut found.slide,
            "OFFSET" => &mut found.offset,
            _ => &mut found.size,
        };
        if slot.replace(value).is_some() {
            return Err(invalid(place, format!("the argument {role} is given twice")));
        }
    }
    Ok(found)
}

fn window_spec(name: &str, arguments: &Arguments<'_>, at: Location) -> Result<WindowSpec> {
    let length = |expr: Option<&ast::Expr>, what: &str| -> Result<i64> {
        let expr = expr.ok_or_else(|| invalid(at, format!("{name} has no {what}")).with_hint(example(name)))?;
        positive(expr, what, at)
    };
    let offset_ms = match arguments.offset {
        Some(expr) => interval_ms(expr, start(expr.span(), at))?,
        None => 0,
    };
    let size_ms = length(arguments.size, if name == "SESSION" { "gap" } else { "size" })?;
    match name {
        "TUMBLE" => Ok(WindowSpec::Tumble { size_ms, offset_ms }),
        "SESSION" => Ok(WindowSpec::Session { gap_ms: size_ms }),
        "CUMULATE" => {
            let step_ms = length(arguments.slide, "step")?;
            multiple(size_ms, step_ms, at)?;
            Ok(WindowSpec::Cumulate { size_ms, step_ms, offset_ms })
        }
        _ => {
            let slide_ms = length(arguments.slide, "slide")?;
            without_gaps(size_ms, slide_ms, at)?;
            Ok(WindowSpec::Hop { size_ms, slide_ms, offset_ms })
        }
    }
}
