//! The logical form of MATCH_RECOGNIZE, before operators are chosen.

use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::graph::SkipTo;

use super::column::Column;
use super::over::Time;
use super::rel::{Call, Sort};

/// A MATCH_RECOGNIZE clause. Its relation has the key columns, followed by one column per entry of `values`.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    /// The PARTITION BY keys. Unless stated otherwise, all expressions here are over the input columns.
    pub(crate) keys: Vec<Expr>,
    /// The kind of time by which rows are ordered.
    pub(crate) time: Time,
    /// The sort keys, the first of which is the time attribute.
    pub(crate) order: Vec<Sort>,
    pub(crate) variables: Vec<Variable>,
    pub(crate) skip: SkipTo,
    pub(crate) within_ms: Option<i64>,
    pub(crate) values: Vec<Reading>,
    pub(crate) at: Location,
}

/// A pattern variable with its quantifier and conditions.
#[derive(Clone, Debug)]
pub(crate) struct Variable {
    pub(crate) name: String,
    pub(crate) rows_min: u32,
    pub(crate) rows_max: Option<u32>,
    pub(crate) greedy: bool,
    /// The part of the DEFINE condition that reads only the current row.
    pub(crate) row: Option<Expr>,
    /// The rest of the condition, with the values that it reads from the rows matched so far.
    pub(crate) condition: Option<(Expr, Vec<Reading>)>,
}

/// A value that is read from the rows matched to a variable.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Reading {
    /// The variable's index, or `None` for all rows matched so far.
    pub(crate) variable: Option<usize>,
    pub(crate) of: ReadOf,
    /// The name and type of the value.
    pub(crate) column: Column,
}

/// The row or aggregate that a [`Reading`] refers to.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ReadOf {
    /// `FIRST`: the row's offset after the first row, and the column index.
    First(u64, usize),
    /// `LAST`: the row's offset before the last row, and the column index.
    Last(u64, usize),
    All(Box<Call>),
}
