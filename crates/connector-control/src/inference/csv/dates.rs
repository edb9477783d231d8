//! Infers the order of day and month in the dates of CSV files.
//!
//! Each column has a type for each possible order. A value such as `31/01/2026` makes it STRING for the other orders.

use weir_connector_kinds::formats::CSV_DATE_ORDER;
use weir_formats::dates::DateOrder;
use weir_types::Result;

use crate::inference::column_type::{ColumnType, OnConflict};
use crate::inference::scalars;

/// The candidates for the type of a column.
#[derive(Clone, Debug, Default)]
pub(super) struct Candidates {
    /// The type if only ISO 8601 is read.
    standard: ColumnType,
    /// The type for each of [`DateOrder::ALL`].
    by_order: [ColumnType; 3],
}

impl Candidates {
    /// Widens the candidates so that they hold a value.
    pub(super) fn add(&mut self, value: &str) -> Result<()> {
        if !self.is_typed() && self.standard == ColumnType::String {
            return Ok(());
        }
        let standard = scalars::of_text(value);
        for (column, order) in self.by_order.iter_mut().zip(DateOrder::ALL) {
            let iso = if standard == ColumnType::String { order.to_iso(value) } else { None };
            let own = iso.and_then(|iso| scalars::of_time(&iso)).unwrap_or_else(|| standard.clone());
            column.merge(own, OnConflict::UseString)?;
        }
        self.standard.merge(standard, OnConflict::UseString)
    }

    /// Returns whether the column can have another type than STRING.
    pub(super) fn is_typed(&self) -> bool {
        self.by_order.iter().any(|column| !matches!(column, ColumnType::String | ColumnType::Unknown))
    }

    /// Returns the type if only ISO 8601 is read.
    pub(super) fn standard(&self) -> &ColumnType {
        &self.standard
    }

    /// Returns the orders in which all values are dates, if some of them have a regional notation.
    fn valid_orders(&self) -> Vec<DateOrder> {
        let orders = DateOrder::ALL.into_iter().zip(&self.by_order);
        orders.filter(|(_, column)| **column != self.standard).map(|(order, _)| order).collect()
    }
}

/// Returns the types of the columns, and the order that they need. A column whose own values leave the order open is a
/// STRING with a warning, unless the table has `declared` it.
pub(super) fn choose_types(
    columns: &[Candidates],
    names: &[String],
    declared: Option<DateOrder>,
    warnings: &mut Vec<String>,
) -> (Vec<ColumnType>, Option<DateOrder>) {
    let valid: Vec<_> = columns.iter().map(Candidates::valid_orders).collect();
    let mut required = valid.iter().filter(|orders| orders.len() == 1).flatten().copied();
    let detected = required.next().filter(|first| required.all(|other| other == *first));
    let order = declared.or(detected).unwrap_or(DateOrder::Ymd);
    let mut types = Vec::new();
    let mut has_regional_dates = false;
    for ((column, orders), name) in columns.iter().zip(&valid).zip(names) {
        let is_ambiguous = declared.is_none() && orders[..] == [DateOrder::Dmy, DateOrder::Mdy];
        if orders.contains(&order) && !is_ambiguous {
            has_regional_dates = true;
            types.push(column.by_order[order as usize].clone());
            continue;
        }
        if !orders.is_empty() && declared.is_none() {
            warnings.push(format!(
                "column {name} is read as STRING, because its dates may begin with the day or the month; set \
                 '{CSV_DATE_ORDER}' to 'DMY' or 'MDY' to decide"
            ));
        }
        types.push(column.standard.clone());
    }
    (types, has_regional_dates.then_some(order))
}
