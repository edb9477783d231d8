//! Halts a replicated table whose columns or key differ from those that its job was planned for, before a value that the target
//! may not accept or would miss. The leader then alters the target, and continues the table or copies it again.

use weir_connector_kinds::cdc::{RESYNC_HINT, out_of_sync};
use weir_connector_kinds::replication::{PlannedTypes, source_dialect};
use weir_database_client::{ConnectionSettings, Session, TableName};
use weir_types::graph::SourceSpec;
use weir_types::{Code, Error, Result};

/// Compares the table of a source with its planned types, if it has any.
///
/// # Errors
/// An error that is marked as out of sync if they differ, or the error of the connection.
pub(super) async fn check(spec: &SourceSpec) -> Result<()> {
    let table = &spec.connector;
    let Some(planned) = PlannedTypes::watched(table) else { return Ok(()) };
    let mut session =
        Session::connect(&ConnectionSettings::from_host_options(source_dialect(table)?.0, table)?).await?;
    let described = session.describe(&TableName::new(&planned.schema, &planned.name)).await;
    session.close();
    let (columns, key) = match described {
        Err(error) if error.code == Code::NotFound => Default::default(),
        described => described.map(|table| (table.columns, table.replication_key))?,
    };
    let is_unchanged = |(name, type_name): (&String, &String)| {
        columns.iter().any(|column| column.name == *name && column.type_name == *type_name)
    };
    let has_grown = columns.iter().any(|column| planned.is_unplanned(&column.name));
    if planned.key == key && planned.columns.iter().all(is_unchanged) && !has_grown {
        return Ok(());
    }
    let error = Error::new(Code::Unsupported, format!("table {} was altered or dropped", spec.table));
    Err(out_of_sync(error.with_hint(RESYNC_HINT)))
}
