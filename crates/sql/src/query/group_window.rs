//! `GROUP BY TUMBLE(ts, size)` and its like put rows in the windows that the window table functions give them.

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments, Spanned};
use sqlparser::tokenizer::Location;
use weir_types::Result;

use super::binder::{Binder, Source};
use crate::bind::group_window::{example, group_function};
use crate::bind::{Context, GroupWindow};
use crate::error::{invalid, start, unsupported};
use crate::relations::deduplicated::timed;
use crate::relations::{column_index, former_time};

/// What the columns of a group window are called; no query can name them.
const COLUMNS: [&str; 3] = ["$window_start", "$window_end", "$window_time"];

impl Binder<'_> {
    /// The source with its rows in the window that a query groups by, if it groups by one.
    pub(crate) fn group_window(
        &self,
        source: &Source,
        groups: &[ast::Expr],
        at: Location,
    ) -> Result<Option<(Source, GroupWindow)>> {
        let mut windows = groups.iter().filter_map(|group| Some((group_function(group)?, start(group.span(), at))));
        let Some(((name, function), place)) = windows.next() else { return Ok(None) };
        if let Some((_, place)) = windows.next() {
            return Err(unsupported(place, "a second window in GROUP BY", "Group by one window."));
        }
        let mut source = Source { rel: timed(&source.rel), relations: source.relations.clone() };
        let arguments = plain_arguments(name, function, place)?;
        if let Some(time) = arguments.first()
            && let Some(index) = column_index(&Context::new(source.scope(), place, self.time_zone).bind(time)?.expr)
        {
            if former_time::is_padded_time(&source.rel, index) {
                return Err(invalid(
                    place,
                    format!("column {} is not a time attribute", source.rel.columns[index].name),
                )
                .with_detail("An outer join makes it NULL in the rows that have no match.")
                .with_hint("Use an inner join, or the time attribute of the join's preserved side."));
            }
            if let Some(rel) = former_time::restored(&source.rel, index) {
                source.rel = rel;
                self.catalog.remark(format!(
                    "line {}: {time} has passed through a join or an aggregate; a window closes when the watermarks of all their inputs \
                    have passed it, and a row that is joined later than that is dropped as late",
                    place.line
                ));
            }
        }
        let cx = Context::new(source.scope(), place, self.time_zone);
        let (window, time) = cx.window_of(name, &arguments)?;
        let first = source.rel.columns.len();
        // Sessions are those of the keys that the query groups by.
        let rel = self.windowed(source.rel.clone(), (window, None), time, COLUMNS, place)?;
        let source = Source { rel, relations: source.relations.clone() };
        Ok(Some((source, GroupWindow { window, time, first })))
    }
}

fn plain_arguments<'e>(name: &str, function: &'e ast::Function, at: Location) -> Result<Vec<&'e ast::Expr>> {
    let malformed = || invalid(at, format!("{name} takes a time attribute and intervals")).with_hint(example(name));
    let plain = function.filter.is_none() && function.over.is_none() && function.within_group.is_empty();
    let FunctionArguments::List(list) = &function.args else { return Err(malformed()) };
    let ast::FunctionArgumentList { duplicate_treatment: None, args, clauses } = list else { return Err(malformed()) };
    if !plain || !clauses.is_empty() {
        return Err(malformed());
    }
    let expr = |arg: &'e FunctionArg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr),
        _ => Err(malformed()),
    };
    args.iter().map(expr).collect()
}
