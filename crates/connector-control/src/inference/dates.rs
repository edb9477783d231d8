//! Infers the order of day and month in the dates of CSV and JSON files.
//!
//! Each column has a type for each possible order. A value such as `31/01/2026` makes it STRING for the other orders.

use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::filesystem::monitor_interval;
use weir_formats::dates::{DateOrder, short_year_patterns};
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

use super::column_type::{ColumnType, OnConflict};
use super::{is_overridden, scalars};

/// The candidates for the type of a column.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Candidates {
    /// The type if only ISO 8601 is read.
    standard: ColumnType,
    /// The type for each of [`DateOrder::ALL`].
    by_order: [ColumnType; 3],
    /// The patterns with a year of two digits that read all values, or `None` before the first value.
    short_year_patterns: Option<Vec<String>>,
}

impl Candidates {
    /// Widens the candidates so that they hold a value.
    pub(super) fn add(&mut self, value: &str) -> Result<()> {
        if !self.is_typed() && self.standard == ColumnType::String && self.short_years().is_empty() {
            return Ok(());
        }
        self.merge(Self::of_value(value, scalars::of_text(value)))
    }

    /// Returns the candidates for one value, which has the type `standard` if only ISO 8601 is read.
    pub(super) fn of_value(value: &str, standard: ColumnType) -> Self {
        let by_order = DateOrder::ALL.map(|order| {
            let iso = if standard == ColumnType::String { order.to_iso(value) } else { None };
            iso.and_then(|iso| scalars::of_time(&iso)).unwrap_or_else(|| standard.clone())
        });
        let short_year_patterns = match standard {
            ColumnType::Unknown => None,
            ColumnType::String => Some(short_year_patterns(value)),
            _ => Some(Vec::new()),
        };
        Self { standard, by_order, short_year_patterns }
    }

    /// Returns the candidates for values whose type is known.
    pub(super) fn of_type(column: ColumnType) -> Self {
        match column {
            ColumnType::RegionalDate(candidates) => *candidates,
            standard => Self {
                by_order: DateOrder::ALL.map(|_| standard.clone()),
                short_year_patterns: (standard != ColumnType::Unknown).then(Vec::new),
                standard,
            },
        }
    }

    /// Returns [`ColumnType::RegionalDate`] if the values are regional dates, and otherwise the type itself.
    pub(super) fn into_type(self) -> ColumnType {
        let is_decided = self.by_order.iter().all(|column| *column == self.standard) && self.short_years().is_empty();
        if is_decided { self.standard } else { ColumnType::RegionalDate(Box::new(self)) }
    }

    /// Widens the candidates so that they hold the values of `other`.
    pub(super) fn merge(&mut self, other: Self) -> Result<()> {
        for (column, other) in self.by_order.iter_mut().zip(other.by_order) {
            column.merge(other, OnConflict::UseString)?;
        }
        if let Some(others) = other.short_year_patterns {
            self.short_year_patterns.get_or_insert_with(|| others.clone()).retain(|pattern| others.contains(pattern));
        }
        self.standard.merge(other.standard, OnConflict::UseString)
    }

    /// Returns whether the column can have another type than STRING.
    pub(super) fn is_typed(&self) -> bool {
        self.by_order.iter().any(|column| !matches!(column, ColumnType::String | ColumnType::Unknown))
    }

    /// Returns the type if only ISO 8601 is read.
    pub(super) fn standard(&self) -> &ColumnType {
        &self.standard
    }

    fn short_years(&self) -> &[String] {
        self.short_year_patterns.as_deref().unwrap_or_default()
    }

    /// Returns a warning if the values are dates whose century is open.
    fn short_year_warning(&self, name: &str) -> Option<String> {
        let function = if self.short_years().first()?.contains(':') { "TO_TIMESTAMP" } else { "TO_DATE" };
        Some(format!(
            "column {name} is read as STRING because its years have two digits, so its dates are compared as strings; convert \
             them with {function} and the pattern '{}'",
            self.short_years().join("' or '")
        ))
    }

    /// Returns the orders in which all values are dates, if some of them have a regional notation.
    fn valid_orders(&self) -> Vec<DateOrder> {
        let orders = DateOrder::ALL.into_iter().zip(&self.by_order);
        orders.filter(|(_, column)| **column != self.standard).map(|(order, _)| order).collect()
    }
}

/// Returns the types of the columns, and sets `option` in `schema` to the order that they need. A column whose own values
/// leave the order open is a STRING with a warning, unless the table sets that option.
pub(super) fn choose_types(
    columns: &[Candidates],
    names: &[String],
    table: &ConnectorSpec,
    option: &str,
    schema: &mut FileSchema,
) -> Vec<ColumnType> {
    let declared = DateOrder::of(table, option);
    let valid: Vec<_> = columns.iter().map(Candidates::valid_orders).collect();
    let mut required = valid.iter().filter(|orders| orders.len() == 1).flatten().copied();
    let detected = required.next().filter(|first| required.all(|other| other == *first));
    let order = declared.or(detected).unwrap_or(DateOrder::Ymd);
    let mut types = Vec::new();
    for ((column, orders), name) in columns.iter().zip(&valid).zip(names) {
        let is_ambiguous = declared.is_none() && orders[..] == [DateOrder::Dmy, DateOrder::Mdy];
        if orders.contains(&order) && !is_ambiguous {
            schema.options.insert(option.to_owned(), order.name().to_owned());
            types.push(column.by_order[order as usize].clone());
            continue;
        }
        if !orders.is_empty() && declared.is_none() {
            schema.warnings.push(format!(
                "column {name} is read as STRING, because its dates may begin with the day or the month; set \
                 '{option}' to 'DMY' or 'MDY' to decide"
            ));
        }
        schema.warnings.extend(column.short_year_warning(name).filter(|_| !is_overridden(table, name)));
        types.push(column.standard.clone());
    }
    // A restore or an update infers the schema again, from the files that the directory has by then.
    let is_detected = declared.is_none() && order != DateOrder::Ymd && schema.options.contains_key(option);
    if is_detected && monitor_interval(table).is_some() {
        schema.warnings.push(format!(
            "the order of day and month was inferred from the current files; set '{option}' = '{}', so that a restore \
             or an update infers the same types",
            order.name()
        ));
    }
    types
}
