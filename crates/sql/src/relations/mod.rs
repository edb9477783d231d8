//! The relational algebra between binding and the job graph, and the normalisations that make it independent of syntax.

pub(crate) mod column;
pub(crate) mod correlate;
pub(crate) mod decorrelate;
pub(crate) mod deduplicated;
pub(crate) mod depth;
pub(crate) mod former_time;
pub(crate) mod join;
pub(crate) mod outer;
pub(crate) mod over;
pub(crate) mod pattern;
mod rel;
pub(crate) mod shapes;
pub(crate) mod simplify;
mod table;
pub(crate) mod text;
pub(crate) mod user_call;
mod walk;

pub(crate) use column::{Column, Role, column, column_index, columns_of, internal, numbered_schema, substitute};
pub(crate) use rel::{
    Call, Correlate, Join, Key, Kind, Lookup, OnEmpty, OverWindow, Placement, Ranking, Rel, Sort, tables,
};
pub(crate) use table::{Origin, StoredTable, Table, Watermark};
