//! Computes the records with which the JobManager brings the changelog of a table up to date.

use futures::stream::{self, BoxStream, StreamExt};
use weir_proto::pb::serving::v1 as pb;
use weir_store_client::table_records::RowEncoder;
use weir_types::access::Rights;
use weir_types::materialized::TableChangelog;
use weir_types::{Code, Error, Result};

use crate::leader::Login;
use crate::replica::{Change, ChangeBatch};
use crate::sql::{Engine, Scope};

/// Returns the replies to a request.
///
/// # Errors
/// If the table has no readable version, or no longer has the changelog's columns and key.
pub(crate) async fn read(
    engine: &Engine,
    request: pb::ChangelogRequest,
) -> Result<BoxStream<'static, Result<pb::ChangelogRecords>>> {
    let changelog: TableChangelog = serde_json::from_slice(&request.changelog).map_err(internal)?;
    let namespace = changelog.stream.scope();
    let scope = Scope::new(
        namespace.to_owned(),
        String::new(),
        Login::Trusted,
        Rights::ADMIN,
        request.log_index,
        engine.statement_timeout,
    );
    let tables = engine
        .tables(&scope, &[std::slice::from_ref(&changelog.table)])
        .await
        .map_err(weir_pg_types::Error::into_report)?;
    let table = tables.tables.get(&changelog.table);
    table.map(|table| scope.check_failure(table)).transpose().map_err(weir_pg_types::Error::into_report)?;
    let version = table.and_then(|table| table.version(request.log_index));
    let version = version.ok_or_else(|| Error::not_found("the table does not exist"))??;
    let columns = changelog.columns_in(&version.definition);
    let columns = columns.ok_or_else(|| Error::new(Code::FailedPrecondition, "its columns or its key have changed").with_hint("Plan the reader again with `weir update JOB SCRIPT`, or with `weir resume JOB SCRIPT --from-now` if it is suspended."))?;
    let position = request.position.and_then(|position| position.parse().ok());
    let known = position.and_then(|position| engine.replica.store.version_at(namespace, version, position));
    let reader = known.as_ref().map_or_else(|| version.scan(), |known| version.changes_since(known));
    let first =
        pb::ChangelogRecords { position: version.position.to_string(), is_copy: known.is_none(), ..Default::default() };
    let rest = stream::try_unfold((reader, changelog, columns), async |(mut reader, changelog, columns)| {
        let step = tokio::task::spawn_blocking(move || {
            let records = reader.next().map(|batch| encode(&changelog, &columns, &batch?)).transpose()?;
            Ok(records.map(|records| (records, (reader, changelog, columns))))
        });
        step.await.map_err(internal)?
    });
    Ok(stream::iter([Ok(first)]).chain(rest).boxed())
}

fn encode(changelog: &TableChangelog, columns: &[usize], batch: &ChangeBatch) -> Result<pb::ChangelogRecords> {
    let encoder = RowEncoder::new(changelog, &batch.rows.project(columns).map_err(internal)?);
    let mut records = pb::ChangelogRecords::default();
    for (row, (change, copy)) in batch.changes.iter().zip(&batch.copy_numbers).enumerate() {
        let value = match change {
            Change::UpdateBefore => continue,
            Change::Delete => Vec::new(),
            Change::Insert | Change::UpdateAfter => encoder.value(row)?,
        };
        records.keys.push(encoder.key(row, *copy)?.into());
        records.values.push(value.into());
    }
    Ok(records)
}

fn internal(detail: impl ToString) -> Error {
    Error::internal("could not compute the changelog of a table").with_detail(detail.to_string())
}
