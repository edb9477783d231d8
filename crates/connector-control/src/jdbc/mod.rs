//! The JobManager code of the `jdbc` connector: it checks tables, partitions scans, reads catalogs and commits staged
//! output. The TaskManagers share the modules that define the statements.

mod apply;
pub mod catalog;
mod commit;
pub mod counted_rows;
mod identity;
mod joint_changes;
pub mod parked_changes;
pub mod parking;
pub mod rejected_rows;
mod related;
mod replaced_rows;
mod restored_ranges;
pub mod spelling;
mod staged_changes;
pub mod staging;
pub mod target;
pub mod trial;

use std::ops::RangeInclusive;
use std::sync::Arc;

use arrow_schema::Schema;
use async_trait::async_trait;
use weir_connector_kinds::jdbc::{
    FOREIGN_KEYS, JdbcUrl, PARTITION_COLUMN, TRIGGERS, URL, WHOLE_TABLE, partitions, unsuitable_partition_column,
};
use weir_database_client::{ConnectionSettings, Dialect, RowDecoder, Session, TableDescription, TableName};
use weir_types::graph::{ConnectorSpec, SinkSpec, SourceSpec};
use weir_types::snapshot::SplitPosition;
use weir_types::{Code, Error, Result};

pub(crate) use self::commit::retry_parked;
use self::target::Target;
use crate::reuse::Reusable;
use crate::{Capabilities, DiscoveredSplits, NewSource, Registration, SplitEnumerator, TableChecker, bounds, secrets};

pub(crate) const REGISTRATION: Registration = Registration {
    capabilities: |_| Capabilities {
        splits: Some(Arc::new(Jdbc)),
        tables: Some(Arc::new(Jdbc)),
        output: Some(Arc::new(Jdbc)),
        identity: Some(Arc::new(Jdbc)),
        ..Capabilities::default()
    },
    discovery_interval: |_| None,
    replication_slot: |_| None,
};

struct Jdbc;

/// Returns the values of the partition column that a split reads, or `None` if it reads the whole table.
pub fn split_range(split: &str) -> Option<RangeInclusive<i64>> {
    let (first, last) = split.split_once("..")?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

pub(crate) async fn connect(table: &ConnectorSpec) -> Result<Session> {
    reusable_session(table).await.map(Reusable::into_inner)
}

async fn reusable_session(table: &ConnectorSpec) -> Result<Reusable<Session>> {
    let table = table.clone();
    let table = crate::blocking(move || bounds::check(&table).and_then(|()| secrets::resolved(&table))).await?;
    let settings = ConnectionSettings::from_url_options(&table)?;
    Reusable::take(&settings, Session::connect(&settings)).await
}

/// MySQL logs an aborted connection for a session that is dropped without being closed.
fn release(session: Reusable<Session>) {
    if session.dialect() == Dialect::Postgres { session.release() } else { session.into_inner().close() }
}

/// Returns a string that is equal for tables that one connection can serve.
pub fn login(table: &ConnectorSpec) -> String {
    [URL, "username", TRIGGERS, FOREIGN_KEYS].map(|key| table.text(key).unwrap_or_default()).join("\n")
}

async fn describe(table: &ConnectorSpec) -> Result<TableDescription> {
    let mut session = reusable_session(table).await?;
    let description = session.describe_declared(table).await;
    if description.is_ok() {
        release(session)
    } else {
        session.into_inner().close()
    }
    description
}

#[async_trait]
impl SplitEnumerator for Jdbc {
    async fn splits(&self, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
        let table = &source.spec.connector;
        let mut scanned = format!("database {}", JdbcUrl::parse(table.required(URL)?)?.database);
        scanned.extend(table.text(PARTITION_COLUMN).map(|column| format!(", partitioned by {column}")));
        // A restored scan keeps its partitions, because different ones would repeat rows.
        if let Some(restored @ [first, ..]) = source.restored_splits {
            if let Some(before) = first.context.log_id.as_ref().filter(|before| **before != scanned) {
                return Err(Error::new(
                    Code::FailedPrecondition,
                    format!("the scan of table {} differs from the one in the snapshot", source.spec.table),
                )
                .with_detail(format!("The snapshot reads {before}; the script reads {scanned}."))
                .with_hint("Restore the original options, or start without the snapshot."));
            }
            return Ok(restored.to_vec().into());
        }
        let mut names: Vec<String> =
            partitions(table)?.iter().map(|range| format!("{}..{}", range.start(), range.end())).collect();
        if names.is_empty() {
            names.push(WHOLE_TABLE.to_owned());
        }
        let split = |name| {
            let mut split = SplitPosition::new(name, 0, None);
            split.context.log_id = Some(scanned.clone());
            split
        };
        Ok(names.into_iter().map(split).collect::<Vec<_>>().into())
    }
}

#[async_trait]
impl TableChecker for Jdbc {
    async fn check_read(&self, scan: &SourceSpec) -> Result<Option<String>> {
        let table = describe(&scan.connector).await?;
        if let Some(name) = scan.connector.text(PARTITION_COLUMN) {
            let values = &table.column(name)?.value_type;
            if !values.is_number() && !values.has_date() {
                return Err(unsuitable_partition_column(name));
            }
        }
        RowDecoder::new(Arc::clone(&scan.scan_schema), &table)?;
        let warnings = table.rounding_warnings(scan.scan_schema.fields());
        Ok((!warnings.is_empty()).then(|| warnings.join("; ")))
    }

    async fn related_sinks(&self, sinks: &[&ConnectorSpec]) -> Result<Vec<usize>> {
        related::related_sinks(sinks).await
    }

    async fn check_write(&self, sink: &SinkSpec, schema: &Schema) -> Result<Option<String>> {
        let target = Target::new(&describe(&sink.connector).await?, sink, schema)?;
        if target.dialect == Dialect::MySql && sink.connector.kind.output(&sink.connector)?.is_some() {
            check_transactional(&sink.connector, &target.name).await?;
        }
        let mut warnings = Vec::from_iter(time_zone_warning(&sink.connector, &target, schema).await?);
        if let Some(key) = target.other_keys.first()
            && !target.key.is_empty()
            && !target.parks
        {
            warnings.push(format!(
                "the database table has another unique key on ({}); a write can fail if a value of it moves between rows",
                key.join(", ")
            ));
        }
        Ok((!warnings.is_empty()).then(|| warnings.join("; ")))
    }
}

/// Warns if local times are converted in UTC, although the MySQL server displays them in another zone.
async fn time_zone_warning(table: &ConnectorSpec, target: &Target, schema: &Schema) -> Result<Option<String>> {
    let in_utc = target.columns.iter().find(|(index, column)| {
        column.time_zone.is_none() && column.value_type.depends_on_time_zone(schema.field(*index).data_type())
    });
    let (Some((_, column)), Dialect::MySql) = (in_utc, target.dialect) else { return Ok(None) };
    let mut session = connect(table).await?;
    let is_utc = session.strings("SELECT CONVERT_TZ(NOW(), '+00:00', @@global.time_zone) <=> NOW()").await? == ["1"];
    session.close();
    let name = &column.name;
    Ok((!is_utc).then(|| {
        format!("column {name} is written in UTC, which is not the server's time zone: add serverTimezone to the URL")
    }))
}

/// Rejects a MySQL table that would keep the rows of an interrupted commit.
async fn check_transactional(table: &ConnectorSpec, name: &TableName) -> Result<()> {
    let query = format!(
        "SELECT ENGINE FROM information_schema.TABLES JOIN information_schema.ENGINES USING (ENGINE)
         WHERE TRANSACTIONS = 'NO' AND TABLE_SCHEMA = {} AND TABLE_NAME = {}",
        Dialect::MySql.literal(name.schema.as_deref().unwrap_or_default()),
        Dialect::MySql.literal(&name.name)
    );
    let mut session = connect(table).await?;
    let engine = session.strings(&query).await?.pop();
    session.close();
    let Some(engine) = engine else { return Ok(()) };
    Err(Error::invalid(format!("database table {name} uses the engine {engine}, which has no transactions"))
        .with_hint("Convert the table to InnoDB, or write it at least once."))
}
