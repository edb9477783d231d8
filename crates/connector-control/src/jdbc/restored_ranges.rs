//! Finds the targets of the staged changes in a restored snapshot, because a target may have been renamed.
//!
//! A PostgreSQL table is recognised by its OID. A MySQL table has no such id, and equal columns do not prove that two
//! tables are the same, so its changes stop the job instead of being lost or written to the wrong table.

use weir_database_client::{Session, TableDescription};
use weir_types::{Code, Error, Result};

use super::commit::{number, staged_columns};
use super::staging::StagedRange;

/// Returns the range if it belongs to one of `targets`, with the current name of that table.
pub(super) fn addressed_to(range: &StagedRange, targets: &[TableDescription]) -> Option<StagedRange> {
    if targets.iter().any(|target| target.name == range.target_table()) {
        return Some(range.clone());
    }
    let renamed = targets.iter().find(|target| target.oid.is_some() && target.oid == range.target_oid)?;
    Some(StagedRange { renamed_target: Some(renamed.name.clone()), ..range.clone() })
}

/// Rejects uncommitted changes to a missing table of which one of `targets` may be the new name.
pub(super) async fn check_stranded(
    session: &mut Session,
    ranges: &[StagedRange],
    targets: &[TableDescription],
) -> Result<()> {
    for range in ranges.iter().filter(|range| range.target_oid.is_none() && addressed_to(range, targets).is_none()) {
        let missing = range.target_table();
        if !session.describe(&missing).await.is_err_and(|error| error.code == Code::NotFound) {
            continue;
        }
        let staging = range.staging_table();
        let columns = staged_columns(session, std::slice::from_ref(range)).await?.remove(&staging).unwrap_or_default();
        let has_columns = |target: &&TableDescription| columns.iter().all(|column| target.column(&column.name).is_ok());
        let Some(candidate) = targets.iter().find(has_columns).filter(|_| !columns.is_empty()) else { continue };
        let table = session.dialect().quote_table(&staging);
        let counter = format!("SELECT weir_state FROM {table} WHERE weir_writer = {} AND weir_row = 0", range.writer);
        if number(session, &counter).await?.is_some_and(|committed| committed < range.last) {
            let message = format!("database table {missing} does not exist, but has uncommitted changes in {staging}");
            return Err(Error::new(Code::FailedPrecondition, message).with_hint(format!(
                "If it has been renamed to {}, restore its name, and resume the job with the former script. Rename the \
                 table again after `weir stop`.",
                candidate.name
            )));
        }
    }
    Ok(())
}
