//! Binds group windows such as `GROUP BY TUMBLE(ts, size)`. They assign the same windows as the window table functions.

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments, Spanned};
use sqlparser::tokenizer::Location;
use weir_types::Result;

use super::binder::{Binder, Source};
use crate::bind::group_window::{check_time, example, group_function};
use crate::bind::{Context, GroupWindow};
use crate::error::{invalid, start, unsupported};
use crate::relations::deduplicated::timed;
use crate::relations::{column_index, former_time};

/// The internal names of a group window's columns, which no query can reference.
const COLUMNS: [&str; 3] = ["$window_start", "$window_end", "$window_time"];

impl Binder<'_> {
    /// Applies the group window in `groups` to `source`. Returns `None` if the query has no group window.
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
            if !self.catalog.is_batch && former_time::is_padded_time(&source.rel, index) {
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
            } else if self.catalog.is_batch {
                source.rel = former_time::for_batch_window(source.rel, index)?;
            }
            check_time(&source.rel.columns[index], start(time.span(), place), source.rel.is_bounded())?;
        }
        let cx = Context::new(source.scope(), place, self.time_zone);
        let (window, time) = cx.window_of(name, &arguments)?;
        let first = source.rel.columns.len();
        // Sessions are partitioned by the query's grouping keys.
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
