//! Reports the rows of a database that have values for which SQL has no counterpart.

use weir_dataflow::warnings::SourceWarnings;
use weir_types::load::BadRows;
use weir_types::{Code, Error};

/// Counts rows in which such a value has become NULL, and warns of them.
pub(crate) fn report(table: &str, rows: u64, warnings: &SourceWarnings) {
    if rows > 0 {
        let message = format!("table {table}: NaN, infinite numbers or zero dates were read as NULL");
        let warning = Error::new(Code::MalformedRecord, message.clone());
        warnings.count(&message, rows, warning.with_hint("To keep these values, declare the column as STRING."));
        warnings.add_bad_rows(BadRows { nulled: rows, ..BadRows::default() });
    }
}
