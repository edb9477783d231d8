//! Formats rank operators and OVER aggregates for `EXPLAIN`.

use arrow::datatypes::SchemaRef;
use weir_types::graph::{Frame, OverMode, OverSpec, RankFunction, RankSpec, SortColumn};

use super::words::{by, call_text, column_name};

pub(crate) fn rank_line(rank: &RankSpec, input: Option<&SchemaRef>) -> String {
    let by = by(&rank.keys, input);
    if rank.is_deduplicate() {
        return format!("Deduplicate{by}");
    }
    if rank.is_buffer() {
        return format!("FinalRows{by}");
    }
    let function = match rank.function {
        RankFunction::RowNumber => "ROW_NUMBER",
        RankFunction::Rank => "RANK",
        RankFunction::DenseRank => "DENSE_RANK",
    };
    let ranks = match (rank.from, rank.to) {
        (1, None) => String::new(),
        (from, None) => format!(" from {from}"),
        (from, Some(to)) if from == to => format!(" {from}"),
        (from, Some(to)) => format!(" {from} to {to}"),
    };
    format!("Rank({function}{ranks}){by}")
}

pub(crate) fn rank_details(rank: &RankSpec, input: Option<&SchemaRef>) -> Vec<String> {
    let order = match (rank.order.is_empty(), rank.newest_first) {
        (false, _) => order_text(&rank.order, input),
        (true, true) => "the newest first".to_owned(),
        (true, false) => "as rows come".to_owned(),
    };
    let window = rank.window_end.map(|_| "emitted when the window has ended".to_owned());
    let end = rank.at_end.then(|| "emitted when the input has ended".to_owned());
    std::iter::once(format!("order: {order}")).chain(window).chain(end).collect()
}

pub(crate) fn over_details(over: &OverSpec, input: Option<&SchemaRef>) -> Vec<String> {
    let order = match (&over.mode, over.order.is_empty()) {
        (_, false) => order_text(&over.order, input),
        (OverMode::ProcessingTime, true) => "processing time".to_owned(),
        (_, true) => "none".to_owned(),
    };
    if over.aggregates.is_empty() {
        return vec![format!("order: {order}")];
    }
    let reach = |preceding: Option<u64>| preceding.map_or("UNBOUNDED".to_owned(), |preceding| preceding.to_string());
    let frame = match over.frame {
        Frame::Rows { preceding } => format!("ROWS {} PRECEDING", reach(preceding)),
        Frame::Range { preceding } => format!("RANGE {} PRECEDING", reach(preceding)),
        Frame::Between { rows, start, end } => {
            let edge = |offset: Option<i64>, unbounded: &str| match offset {
                None => format!("UNBOUNDED {unbounded}"),
                Some(0) => "CURRENT ROW".to_owned(),
                Some(offset) => {
                    format!("{} {}", offset.unsigned_abs(), if offset < 0 { "PRECEDING" } else { "FOLLOWING" })
                }
            };
            let units = if rows { "ROWS" } else { "RANGE" };
            format!("{units} BETWEEN {} AND {}", edge(start, "PRECEDING"), edge(end, "FOLLOWING"))
        }
    };
    let calls: Vec<String> = over.aggregates.iter().map(|call| call_text(call, input)).collect();
    vec![format!("order: {order}"), format!("frame: {frame}"), format!("aggregates: {}", calls.join(", "))]
}

/// Formats a sort order such as `price DESC, dateTime`. The null ordering is shown only if it is not the default.
pub(super) fn order_text(order: &[SortColumn], input: Option<&SchemaRef>) -> String {
    let sort = |sort: &SortColumn| {
        let direction = if sort.descending { " DESC" } else { "" };
        let nulls = match (sort.nulls_first, sort.descending) {
            (true, true) => " NULLS FIRST",
            (false, false) => " NULLS LAST",
            _ => "",
        };
        format!("{}{direction}{nulls}", column_name(input, sort.column))
    };
    order.iter().map(sort).collect::<Vec<_>>().join(", ")
}
