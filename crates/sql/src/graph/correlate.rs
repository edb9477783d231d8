//! Builds the operator specs of lookup joins and UNNEST. A lookup table is planned as a scan.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::logical_expr::Case;
use datafusion::prelude::Expr;
use weir_functions::shape::ExprType;
use weir_types::graph::{AssignedWindows, LookupJoinSpec, OperatorSpec, UnnestSpec};
use weir_types::{Error, Result};

use super::schema::schema_of;
use super::spec::{calc_spec, source_spec};
use super::{database, scan};
use crate::error::placed;
use crate::lower::{EachKind, EachNode, Input, Node, NodeKind};
use crate::relations::simplify::conjunction;
use crate::relations::{Column, Table, column, columns_of, internal, numbered_schema};
use crate::tables::changelog;

/// Builds the spec of a lookup or UNNEST node whose output schema is `output`.
pub(super) fn spec(each: &EachNode, output: &SchemaRef) -> Result<OperatorSpec> {
    let EachNode { what, input_columns, found_columns, outer } = each;
    match what {
        EachKind::Unnest { array, condition } => Ok(OperatorSpec::Unnest(UnnestSpec {
            column: *array,
            outer: *outer,
            input_columns: input_columns.clone(),
            element_columns: found_columns.clone(),
            condition: calc_spec(condition.as_ref(), &[], output)?.predicate,
            windows: None,
        })),
        EachKind::Windows { time, window } => Ok(OperatorSpec::Unnest(UnnestSpec {
            column: *time,
            outer: *outer,
            input_columns: input_columns.clone(),
            element_columns: found_columns.clone(),
            condition: None,
            windows: Some(AssignedWindows { window: *window, former_windows: Vec::new() }),
        })),
        EachKind::Lookup { table, keys, filter } => {
            let lookup_keys = database::lookup_keys(table, keys)?;
            let records = changelog::lookup_records(table).map(Arc::new);
            let is_live = records.as_ref().map(|records| column(records.columns.len() - 1).is_null());
            let table = records.as_ref().unwrap_or(table);
            let mut filter = conjunction(is_live.into_iter().chain(filter.clone()));
            // A row that fails the filter must still replace the older row of its key, so it is kept with a NULL key.
            let replaces_rows = lookup_keys.is_empty() && !table.primary_key.is_empty();
            let guard = filter.take_if(|filter| {
                let mut reads_values = false;
                columns_of(filter, &mut |index| reads_values |= !table.primary_key.contains(&index));
                replaces_rows && reads_values
            });
            let guarded = |key: &Expr| match &guard {
                Some(guard) => Expr::Case(Case::new(None, vec![(guard.clone().into(), key.clone().into())], None)),
                None => key.clone(),
            };
            let mut memory = Memory::new(table)?;
            let table_columns = found_columns.iter().map(|found| memory.add(&column(*found))).collect::<Result<_>>()?;
            let keys = keys.iter().map(|(column, found)| Ok((*column, memory.add(&guarded(found))?)));
            let keys = keys.collect::<Result<_>>()?;
            let primary_key = table.primary_key.iter().map(|key| memory.add(&column(*key))).collect::<Result<_>>()?;
            let scan = memory.scan(filter, lookup_keys.clone())?;
            let key_names: Vec<&str> = lookup_keys.iter().map(|(_, name)| name.as_str()).collect();
            table.kind().check_lookup(&scan.table, &key_names).map_err(|error| placed(table.location, error))?;
            Ok(OperatorSpec::LookupJoin(Box::new(LookupJoinSpec {
                table: scan.table,
                scanned: scan.scanned,
                calc: scan.calc,
                schema: scan.schema,
                keys,
                primary_key,
                outer: *outer,
                input_columns: input_columns.clone(),
                table_columns,
            })))
        }
    }
}

/// The projection of a lookup table that the operator keeps in memory.
struct Memory {
    table: Arc<Table>,
    numbered: datafusion::common::DFSchema,
    exprs: Vec<Expr>,
    columns: Vec<Column>,
}

struct Scan {
    table: weir_types::graph::SourceSpec,
    scanned: arrow::datatypes::SchemaRef,
    calc: weir_types::graph::CalcSpec,
    schema: arrow::datatypes::SchemaRef,
}

impl Memory {
    fn new(table: &Arc<Table>) -> Result<Self> {
        // Event time does not matter to a lookup.
        let table = Arc::new(Table { watermark: None, ..Table::clone(table) });
        let numbered = numbered_schema(&table.columns)?;
        Ok(Self { table, numbered, exprs: Vec::new(), columns: Vec::new() })
    }

    /// Adds an expression over the table's columns to the projection, unless already present, and returns its index.
    fn add(&mut self, expr: &Expr) -> Result<usize> {
        if let Some(place) = self.exprs.iter().position(|known| known == expr) {
            return Ok(place);
        }
        let column = match crate::relations::column_index(expr) {
            Some(index) => self.table.columns[index].clone(),
            None => {
                let data_type = expr.get_type(&self.numbered).map_err(internal)?;
                Column::plain(format!("$k{}", self.exprs.len()), data_type, true)
            }
        };
        self.exprs.push(expr.clone());
        self.columns.push(column);
        Ok(self.exprs.len() - 1)
    }

    fn scan(self, filter: Option<Expr>, lookup_keys: Vec<(usize, String)>) -> Result<Scan> {
        let source = Node {
            kind: NodeKind::Source(Arc::clone(&self.table)),
            columns: self.table.columns.clone(),
            inputs: Vec::new(),
            uid: None,
        };
        let calc = Node {
            kind: NodeKind::Calc { predicate: filter, exprs: self.exprs },
            columns: self.columns.clone(),
            inputs: vec![Input::only(0)],
            uid: None,
        };
        let mut nodes = [source, calc];
        let mut scan = scan::finish(&mut nodes, 0, scan::ScanExtent::Used)?;
        scan.pushdown.filter = database::filter(&self.table, &scan, nodes[1..].iter());
        scan.pushdown.lookup_keys = lookup_keys;
        let scanned = schema_of(&nodes[0].columns);
        let NodeKind::Calc { predicate, exprs } = &nodes[1].kind else {
            return Err(Error::internal("a calc is missing"));
        };
        let calc = calc_spec(predicate.as_ref(), exprs, &scanned)?;
        match source_spec(&self.table, scan, &scanned)? {
            OperatorSpec::Source(table) => Ok(Scan { table, scanned, calc, schema: schema_of(&self.columns) }),
            _ => Err(Error::internal("expected a scan")),
        }
    }
}
