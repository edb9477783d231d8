//! Derives the [`RowFilter`] of a scan of JSON, CSV or Avro records.
//!
//! Invariant: a string may be left empty in a dropped row only if no condition, computed column or watermark reads it.

use std::collections::BTreeSet;

use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use datafusion::scalar::ScalarValue;
use weir_connector_kinds::formats::CSV_STRICT;
use weir_connector_kinds::formats::row_filter::{FieldPath, FieldRange, RowFilter};
use weir_types::Result;
use weir_types::dead_letters::ErrorMode;

use super::row_groups::{Ranges, either, implied};
use super::scan::Scan;
use crate::lower::{Node, NodeKind};
use crate::relations::shapes::path_of;
use crate::relations::{Table, column, internal, substitute};

/// Returns the filter for the rows and strings that any of `readers` needs.
pub(super) fn of<'n>(table: &Table, scan: &Scan, readers: impl Iterator<Item = &'n Node>) -> Result<RowFilter> {
    let connector = &table.connector;
    let has_records = matches!(
        connector.format().map(|format| format.name),
        Some("json" | "csv" | "avro" | "avro-confluent" | "avro-registry" | "json-registry")
    );
    if !has_records || !connector.brings().is_inserts() {
        return Ok(RowFilter::default());
    }
    let leaves = Leaves::of(scan);
    let outputs = scan.exprs.clone().unwrap_or_else(|| (0..scan.columns.len()).map(column).collect());
    let over_scan = |expr: &Expr| substitute(expr, &mut |index| outputs[index].clone());
    let mut emitted = BTreeSet::new();
    let mut required = BTreeSet::new();
    for output in &outputs {
        leaves.flatten(output.clone(), if path_of(output).is_some() { &mut emitted } else { &mut required })?;
    }
    if let Some((_, watermark, _)) = &scan.watermark {
        leaves.flatten(over_scan(watermark), &mut required)?;
    }
    let schema = Schema::new(leaves.fields.clone());
    let mut of_readers = Vec::new();
    for reader in readers {
        of_readers.push(match &reader.kind {
            NodeKind::Calc { predicate: Some(predicate), .. } => {
                implied(&leaves.flatten(over_scan(predicate), &mut required)?, &schema)
            }
            _ => Ranges::new(),
        });
    }
    let mut ranges = of_readers.into_iter().reduce(either).unwrap_or_default();
    ranges.retain(|_, range| range.lower.is_some() || range.upper.is_some());
    // An update would otherwise have to tell which of its dead letters the old version has had.
    let is_strict_csv = connector.boolean(CSV_STRICT, false)? && connector.error_mode() == ErrorMode::Fail;
    let mut filter = RowFilter::default();
    for (leaf, field) in leaves.fields.iter().enumerate() {
        let is_string = *field.data_type() == DataType::Utf8;
        if !(is_string || is_strict_csv) || required.contains(&leaf) {
            continue;
        }
        if !emitted.contains(&leaf) {
            filter.unread.push(leaves.paths[leaf].1.clone());
        } else if is_string && !ranges.is_empty() {
            filter.filtered.push(leaves.paths[leaf].1.clone());
        }
    }
    if !filter.filtered.is_empty() {
        for (leaf, range) in ranges {
            filter.ranges.push(FieldRange {
                path: leaves.paths[leaf].1.clone(),
                lower: range.lower,
                upper: range.upper,
            });
        }
    }
    Ok(filter)
}

/// The decoded columns of a scan, with each ROW replaced by its fields.
#[derive(Default)]
struct Leaves {
    /// The scan column and the path of each leaf, in the order of the columns.
    paths: Vec<(usize, FieldPath)>,
    fields: Vec<Field>,
}

impl Leaves {
    fn of(scan: &Scan) -> Self {
        let mut leaves = Self::default();
        for (index, scanned) in scan.columns.iter().enumerate() {
            if !scan.metadata.contains_key(&index) {
                leaves.add(index, vec![scanned.name.clone()], &scanned.data_type);
            }
        }
        leaves
    }

    fn add(&mut self, index: usize, path: FieldPath, data_type: &DataType) {
        if let DataType::Struct(fields) = data_type {
            for field in fields {
                self.add(index, path.iter().chain([field.name()]).cloned().collect(), field.data_type());
            }
        } else {
            self.paths.push((index, path));
            self.fields.push(Field::new("", data_type.clone(), true));
        }
    }

    /// Rewrites an expression over the scan into one over the leaves, and adds the leaves that it reads to `read`. A
    /// whole ROW or a metadata column becomes an untyped NULL, from which no range is derived.
    fn flatten(&self, expr: Expr, read: &mut BTreeSet<usize>) -> Result<Expr> {
        let flattened = expr.transform_down(|node| {
            let Some((index, nested)) = path_of(&node) else { return Ok(Transformed::no(node)) };
            let first = self.paths.partition_point(|(other, _)| *other < index);
            let mut replacement = lit(ScalarValue::Null);
            for (leaf, (_, path)) in (first..).zip(self.paths[first..].iter().take_while(|(other, _)| *other == index))
            {
                if path[1..].starts_with(&nested) {
                    read.insert(leaf);
                }
                if path[1..] == nested[..] {
                    replacement = column(leaf);
                }
            }
            Ok(Transformed::new(replacement, true, TreeNodeRecursion::Jump))
        });
        flattened.data().map_err(internal)
    }
}
