//! Formats MATCH_RECOGNIZE operators for `EXPLAIN`.

use arrow::datatypes::SchemaRef;
use weir_types::graph::{PatternSpec, PatternValue, PatternVariable, SkipTo, ValueOf};

use super::ranks::order_text;
use super::words::{call_text, column_name};
use crate::relations::text::duration;

/// Formats a pattern, for example `A B+ C`.
pub(super) fn text(pattern: &PatternSpec) -> String {
    let variable = |variable: &PatternVariable| {
        let PatternVariable { name, rows_min, rows_max, greedy, .. } = variable;
        let quantifier = match (rows_min, rows_max) {
            (1, Some(1)) => return name.clone(),
            (0, Some(1)) => return format!("{name}?"),
            (0, None) => "*".to_owned(),
            (1, None) => "+".to_owned(),
            (min, None) => format!("{{{min},}}"),
            (min, Some(max)) if min == max => return format!("{name}{{{min}}}"),
            (min, Some(max)) => format!("{{{min},{max}}}"),
        };
        format!("{name}{quantifier}{}", if *greedy { "" } else { "?" })
    };
    pattern.variables.iter().map(variable).collect::<Vec<_>>().join(" ")
}

pub(super) fn details(pattern: &PatternSpec, input: Option<&SchemaRef>) -> Vec<String> {
    let name = |variable: usize| pattern.variables.get(variable).map_or("", |variable| variable.name.as_str());
    let order = if pattern.order.is_empty() { "as rows come".to_owned() } else { order_text(&pattern.order, input) };
    let defined = pattern.variables.iter().filter_map(|variable| {
        let row = variable.column.map(|column| column_name(input, column));
        let rest = variable.condition.as_ref().map(|condition| condition.expr.text.clone());
        let all: Vec<String> = row.into_iter().chain(rest).collect();
        (!all.is_empty()).then(|| format!("define: {} AS {}", variable.name, all.join(" AND ")))
    });
    let skip = match pattern.skip {
        SkipTo::PastLastRow => "past the last row".to_owned(),
        SkipTo::NextRow => "to the next row".to_owned(),
        SkipTo::First(variable) => format!("to the first {}", name(variable)),
        SkipTo::Last(variable) => format!("to the last {}", name(variable)),
    };
    let within = pattern.within_ms.map(|within_ms| format!("within: {}", duration(within_ms)));
    let value = |PatternValue { variable, of }: &PatternValue| {
        let of_row = |column: &usize| {
            let column = column_name(input, *column);
            variable.map_or(column.clone(), |variable| format!("{}.{column}", name(variable)))
        };
        match of {
            ValueOf::First { offset, column } => format!("FIRST({}, {offset})", of_row(column)),
            ValueOf::Last { offset: 0, column } => of_row(column),
            ValueOf::Last { offset, column } => format!("LAST({}, {offset})", of_row(column)),
            ValueOf::All(call) => {
                let of = variable.map_or(String::new(), |variable| format!(" of {}", name(variable)));
                format!("{}{of}", call_text(call, input))
            }
        }
    };
    let values: Vec<String> = pattern.values.iter().map(value).collect();
    let values = (!values.is_empty()).then(|| format!("measures: {}", values.join(", ")));
    let mut details = vec![format!("order: {order}")];
    details.extend(defined);
    details.push(format!("after match: skip {skip}"));
    details.extend(within.into_iter().chain(values));
    details
}
