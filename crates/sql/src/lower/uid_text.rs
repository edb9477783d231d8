//! The strings that represent an operator's parameters in the hash of its uid.
//!
//! These strings are a stored format: if one changes, existing savepoints no longer match their jobs. They resemble Rust
//! syntax, but they must not follow a renamed variant or field. `crates/sql/tests/it/pinned_uids.rs` pins the results.

use std::fmt::Display;

use weir_types::graph::{AggregateFunction, ChangeConversion, Frame, JoinKind, Positional, RankFunction, SkipTo};

use crate::relations::Role;

pub(super) fn frame(frame: &Frame) -> String {
    match *frame {
        Frame::Rows { preceding } => format!("Rows {{ preceding: {} }}", optional(preceding)),
        Frame::Range { preceding } => format!("Range {{ preceding: {} }}", optional(preceding)),
        Frame::Between { rows, start, end } => {
            format!("Between {{ rows: {rows}, start: {}, end: {} }}", optional(start), optional(end))
        }
    }
}

pub(super) fn aggregate_function(function: AggregateFunction) -> String {
    match function {
        AggregateFunction::Count => "Count".into(),
        AggregateFunction::Sum => "Sum".into(),
        AggregateFunction::Min => "Min".into(),
        AggregateFunction::Max => "Max".into(),
        AggregateFunction::Avg => "Avg".into(),
        AggregateFunction::StddevPop => "StddevPop".into(),
        AggregateFunction::StddevSamp => "StddevSamp".into(),
        AggregateFunction::VarPop => "VarPop".into(),
        AggregateFunction::VarSamp => "VarSamp".into(),
        AggregateFunction::FirstValue => "FirstValue".into(),
        AggregateFunction::LastValue => "LastValue".into(),
        AggregateFunction::ArrayAgg | AggregateFunction::Collect => "ArrayAgg".into(),
        AggregateFunction::User(id) => format!("User({})", id.0),
        AggregateFunction::Positional(Positional::PercentRank) => "Positional(PercentRank)".into(),
        AggregateFunction::Positional(Positional::CumeDist) => "Positional(CumeDist)".into(),
        AggregateFunction::Positional(Positional::Ntile(buckets)) => format!("Positional(Ntile({buckets}))"),
        AggregateFunction::Positional(Positional::NthValue(row)) => format!("Positional(NthValue({row}))"),
    }
}

pub(super) fn rank_function(function: RankFunction) -> &'static str {
    match function {
        RankFunction::RowNumber => "RowNumber",
        RankFunction::Rank => "Rank",
        RankFunction::DenseRank => "DenseRank",
    }
}

pub(super) fn join_kind(kind: JoinKind) -> &'static str {
    match kind {
        JoinKind::Inner => "Inner",
        JoinKind::Left => "Left",
        JoinKind::Right => "Right",
        JoinKind::Full => "Full",
        JoinKind::Semi => "Semi",
        JoinKind::Anti => "Anti",
    }
}

pub(super) fn column_role(role: Role) -> &'static str {
    match role {
        Role::Plain => "Plain",
        Role::Multiset => "Multiset",
        Role::Rowtime => "Rowtime",
        Role::Proctime => "Proctime",
        Role::WindowStart => "WindowStart",
        Role::WindowEnd => "WindowEnd",
        Role::WindowTime => "WindowTime",
        Role::ClockStart => "ClockStart",
        Role::ClockEnd => "ClockEnd",
        Role::WindowProctime => "WindowProctime",
    }
}

pub(super) fn skip_strategy(skip: &SkipTo) -> String {
    match skip {
        SkipTo::PastLastRow => "PastLastRow".into(),
        SkipTo::NextRow => "NextRow".into(),
        SkipTo::First(variable) => format!("First({variable})"),
        SkipTo::Last(variable) => format!("Last({variable})"),
    }
}

pub(super) fn optional(value: Option<impl Display>) -> String {
    value.map_or_else(|| "None".into(), |value| format!("Some({value})"))
}

/// Quotes each string, so that no two lists have the same representation.
pub(super) fn list(values: &[&str]) -> String {
    let values: Vec<String> = values.iter().copied().map(quoted).collect();
    format!("[{}]", values.join(", "))
}

/// Encloses a string in double quotes, and escapes quotes, backslashes, and unprintable and combining characters.
pub(super) fn quoted(value: &str) -> String {
    let mut quoted = String::from('"');
    for character in value.chars() {
        match character {
            '\'' => quoted.push(character),
            _ => quoted.extend(character.escape_debug()),
        }
    }
    quoted.push('"');
    quoted
}

pub(super) fn conversion(conversion: &ChangeConversion) -> &'static str {
    match conversion {
        ChangeConversion::ToRows { .. } => "to changelog",
        ChangeConversion::FromRows { .. } => "from changelog",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_as_in_released_uids() {
        let values = ["it's \"x\"\\", "\t\n\0\u{7f}", "é e\u{301} 日本\u{200b}"];
        assert_eq!(list(&values), r#"["it's \"x\"\\", "\t\n\0\u{7f}", "é e\u{301} 日本\u{200b}"]"#);
    }
}
