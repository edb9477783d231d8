//! Lowers session windows without an aggregate. The end of a session is known only when it closes, so its rows are
//! collected in an array until then and unnested afterwards.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use weir_functions::registry;
use weir_functions::shape::ExprType;
use weir_types::graph::AggregateFunction;
use weir_types::{Error, Result};

use super::lowering::{Lowering, Piece};
use crate::relations::correlate::passed_on;
use crate::relations::{Call, Column, Correlate, Kind, Rel, Role, column, internal, numbered_schema};

impl Lowering<'_> {
    /// Lowers a session window relation to its input rows with the session bounds appended as the last columns.
    pub(super) fn in_sessions(&mut self, rel: &Arc<Rel>) -> Result<Vec<Piece>> {
        let rows = gathered(rel)?;
        // Keep the relation alive, because relations are identified by address.
        self.settled.push(Arc::clone(&rows));
        self.pieces(&rows)
    }
}

fn gathered(rel: &Arc<Rel>) -> Result<Arc<Rel>> {
    let Kind::Window { input, partition, .. } = &rel.kind else { return Err(Error::internal("no sessions")) };
    let width = input.columns.len();
    let keys = partition.as_deref().unwrap_or_default();
    let row = registry().function("$row").map_err(internal)?.call((0..width).map(column).collect());
    let row_type = row.get_type(&numbered_schema(&rel.columns)?).map_err(internal)?;
    let DataType::Struct(fields) = &row_type else { return Err(Error::internal("a row without fields")) };
    let found = fields.iter().map(|field| Column::plain(field.name(), field.data_type().clone(), true));
    let found: Vec<Column> = found.chain([Column::plain("ORDINALITY", DataType::Int32, false)]).collect();
    let data_type = DataType::List(Field::new("element", row_type.clone(), true).into());
    let all = Column::plain("rows$", data_type.clone(), true);
    let call = Call {
        function: AggregateFunction::ArrayAgg,
        argument: Some(row),
        distinct: false,
        filter: None,
        data_type,
        nullable: true,
    };
    // A processing-time session has already closed when its rows are emitted, so its bounds become plain columns.
    let role = |role: Role| if matches!(role, Role::ClockStart | Role::ClockEnd) { Role::Plain } else { role };
    let borders = rel.columns[width..].iter().map(|border| Column { role: role(border.role), ..border.clone() });
    let key = |key: &usize| Column { role: Role::Plain, ..input.columns[*key].clone() };
    let columns = keys.iter().map(key).chain([all]).chain(borders).collect();
    let kind = Kind::Aggregate {
        input: Arc::clone(rel),
        keys: keys.iter().map(|key| column(*key)).collect(),
        sets: Vec::new(),
        calls: vec![call],
        hint: None,
    };
    let sessions = Arc::new(Rel { kind, columns });
    let first = sessions.columns.len();
    let array = column(keys.len());
    let columns = passed_on(&sessions.columns).into_iter().chain(found).collect();
    let each = Correlate::Unnest { array, outer: false, condition: None };
    let rows = Arc::new(Rel { kind: Kind::Correlate { input: sessions, each }, columns });
    let exprs = (first..first + width).chain(keys.len() + 1..first).map(column).collect();
    Ok(Arc::new(Rel { kind: Kind::Calc { input: rows, predicate: None, exprs }, columns: rel.columns.clone() }))
}
