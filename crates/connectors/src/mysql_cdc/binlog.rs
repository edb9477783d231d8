//! Turns binlog events into the changes of captured tables and the boundaries between transactions.
//!
//! The rows of other tables are never decoded. An event of an unknown type stops the reader, unless the server has
//! marked it as ignorable.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use futures::FutureExt;
use mysql_async::binlog::EventFlags;
use mysql_async::binlog::events::{Event, GtidEvent};
use weir_connector_control::mysql_cdc::column_orders::OrderChange;
use weir_connector_control::mysql_cdc::server::{
    BinlogPosition, Connection, EventStream, FIRST_EVENT, event_type as event,
};
use weir_connector_control::mysql_cdc::table::TableSchema;
use weir_connector_kinds::cdc::{LogPosition, RESYNC_HINT, out_of_sync};
use weir_connector_kinds::mysql_cdc::{ONLINE_SCHEMA_CHANGES, SKIPPED_OPERATIONS};
use weir_connector_kinds::unlogged::UnloggedChange;
use weir_database_client::{ConnectionSettings, TableName};
use weir_types::{Error, Result};

use super::cascades::{self, Cascade};
use super::history::{GtidTracker, SchemaHistory};
use super::rows::{self, Row};
use super::statements::{self, Effect};
use super::table_map::{ParentFormat, RowFormat, moved_columns};
use super::values::ByteReader;
use super::{Capture, unreadable};
use crate::cdc::database::{BATCH_BYTES, Log, LogEvent, RowChange};

/// The number of table ids that are remembered. The server assigns a new id whenever it opens a table.
const TABLE_MAPS_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransactionState {
    None,
    /// The transaction consists of the next statement, unless that statement opens a block.
    Statement,
    /// The transaction lasts until its commit.
    Block,
    /// The transaction lasts until it is prepared, and may be rolled back afterwards.
    Xa,
}

/// A table map event, and its row format for each capture that includes the table.
struct TableMap {
    event: Vec<u8>,
    formats: Vec<(usize, Result<RowFormat>)>,
    /// The cascades that start at the table, each with the capture that it reaches.
    cascades: Vec<(usize, Cascade)>,
    parent_format: Option<ParentFormat>,
}

/// Reads the binlog for several captures.
pub(super) struct BinlogReader {
    events: EventStream,
    /// The connection for describing tables and converting strings.
    connection: Connection,
    captures: Vec<Arc<Capture>>,
    schemas: BTreeMap<(usize, TableName), Arc<TableSchema>>,
    histories: Vec<SchemaHistory>,
    gtids: Option<GtidTracker>,
    table_maps: HashMap<usize, TableMap>,
    /// The cascades that reach each capture. They are loaded with the first table map after a schema change.
    cascades: Vec<Vec<Cascade>>,
    /// The last boundary.
    boundary: BinlogPosition,
    /// The number of transactions that have been read completely.
    pub(super) transactions: u64,
    /// The position after the last event, or `None` beyond 4 GiB, where no reader can start.
    event_end: Option<u32>,
    state: TransactionState,
    /// For each capture, whether the current transaction has changed it.
    is_changed: Vec<bool>,
    output: Vec<LogEvent<Row>>,
    progress: Arc<AtomicU64>,
}

#[async_trait]
impl Log<Row> for BinlogReader {
    async fn next(&mut self) -> Result<Vec<LogEvent<Row>>> {
        if let Some(gtids) = &mut self.gtids {
            gtids.refresh(&mut self.connection).await?;
        }
        let mut bytes = 0;
        let mut next = if self.output.is_empty() { Some(self.events.next().await) } else { None };
        while let Some(event) = next.transpose()? {
            bytes += event.header().event_size() as usize;
            self.apply(&event).await?;
            // Decoded rows are several times larger than their events.
            next = if bytes < BATCH_BYTES / 4 { self.events.next().now_or_never() } else { None };
        }
        let mut images = Vec::new();
        for event in &mut self.output {
            match event {
                LogEvent::Change(_, RowChange::Insert(row) | RowChange::Delete(row)) => images.push(row),
                LogEvent::Change(_, RowChange::Update(old, new) | RowChange::KeyUpdate(old, new)) => {
                    images.extend([old, new])
                }
                LogEvent::Boundary(_)
                | LogEvent::Failure(..)
                | LogEvent::Unlogged(..)
                | LogEvent::Described(_)
                | LogEvent::Schema(..) => {}
            }
        }
        rows::convert_text(&mut self.connection, images).await?;
        self.progress.store(self.boundary.offset(), Ordering::Relaxed);
        Ok(std::mem::take(&mut self.output))
    }
}

impl BinlogReader {
    /// Opens the binlog. `progress` receives the offset of the last boundary.
    pub(super) async fn open(
        settings: &ConnectionSettings,
        captures: Vec<Arc<Capture>>,
        from: &LogPosition,
        progress: Arc<AtomicU64>,
    ) -> Result<Self> {
        let mut connection = Connection::open(settings).await?;
        captures.iter().try_for_each(|capture| connection.check_log_id(&capture.table.position))?;
        let events = EventStream::open(settings, from.into()).await?;
        let history = |capture: &Arc<Capture>| SchemaHistory::new(capture.filter.clone(), &capture.table.position);
        let mut reader = Self {
            histories: captures.iter().map(history).collect(),
            gtids: GtidTracker::start(&mut connection, from).await?,
            connection,
            schemas: BTreeMap::new(),
            table_maps: HashMap::new(),
            cascades: Vec::new(),
            boundary: events.start,
            transactions: 0,
            event_end: Some(events.start.position),
            state: TransactionState::None,
            is_changed: vec![false; captures.len()],
            output: Vec::new(),
            progress,
            captures,
            events,
        };
        reader.report_boundary();
        Ok(reader)
    }

    /// Returns the position of the last boundary.
    pub(super) fn position(&self) -> LogPosition {
        self.gtids.as_ref().map_or_else(|| self.boundary.into(), |gtids| gtids.at(self.boundary))
    }

    fn report_boundary(&mut self) {
        let position = self.position();
        match self.output.last_mut() {
            Some(LogEvent::Boundary(last)) if last.offset == position.offset => *last = position,
            _ => self.output.push(LogEvent::Boundary(position)),
        }
    }

    async fn apply(&mut self, event: &Event) -> Result<()> {
        let header = event.header();
        let code = header.event_type_raw();
        let mut input = ByteReader(event.data());
        let was_open = self.state != TransactionState::None;
        if was_open && (code == event::ROTATE || event::starts_transaction(code)) {
            return Err(self.unreadable_event("an incomplete transaction"));
        }
        match code {
            event::HEARTBEAT | event::HEARTBEAT_V2 => {
                // The GTIDs of an idle server's position may have become known.
                if !was_open && self.event_end >= Some(FIRST_EVENT) {
                    self.report_boundary();
                }
                return Ok(());
            }
            event::ROTATE => {
                input.take(8).ok_or_else(|| self.malformed())?;
                self.boundary = BinlogPosition::new(&String::from_utf8_lossy(input.0), 0)?;
                self.event_end = Some(0);
                return Ok(());
            }
            event::FORMAT_DESCRIPTION => self.boundary.file_created = header.timestamp(),
            event::GTID | event::ANONYMOUS_GTID | event::TAGGED_GTID => self.begin_transaction(event)?,
            event::MARIADB_GTID => {
                const STANDALONE: u8 = 1;
                const PREPARED_XA: u8 = 64;
                self.state = match input.0.get(12).ok_or_else(|| self.malformed())? {
                    flags if flags & STANDALONE != 0 => TransactionState::Statement,
                    flags if flags & PREPARED_XA != 0 => TransactionState::Xa,
                    _ => TransactionState::Block,
                };
            }
            event::XID | event::XA_PREPARE => self.state = TransactionState::None,
            event::QUERY | event::EXECUTE_LOAD_QUERY => {
                let query = split_query(code, input).ok_or_else(|| self.malformed())?;
                self.apply_statement(&query).await?;
            }
            event::TABLE_MAP => self.apply_table_map(event.data()).await?,
            event::WRITE_ROWS_V1..=event::DELETE_ROWS_V1
            | event::WRITE_ROWS..=event::DELETE_ROWS
            | event::PARTIAL_UPDATE_ROWS => {
                self.apply_rows(code, header.timestamp(), input)?;
            }
            event::STOP
            | event::INTVAR
            | event::RAND
            | event::USER_VAR
            | event::APPEND_BLOCK
            | event::DELETE_FILE
            | event::BEGIN_LOAD_QUERY
            | event::PREVIOUS_GTIDS
            | event::VIEW_CHANGE
            | event::TRANSACTION_PAYLOAD
            | event::MARIADB_ANNOTATE_ROWS
            | event::MARIADB_CHECKPOINT
            | event::MARIADB_GTID_LIST
            | event::MARIADB_START_ENCRYPTION => {}
            event::INCIDENT => return Err(self.unreadable_event("a report of lost changes")),
            event::MARIADB_COMPRESSED_FIRST..=event::MARIADB_COMPRESSED_LAST => {
                return Err(self.unreadable_event("an event that was written with log_bin_compress = ON"));
            }
            _ if header.flags().contains(EventFlags::LOG_EVENT_IGNORABLE_F) => {}
            _ => return Err(self.unreadable_event(&format!("an event of the unknown type {code}"))),
        }
        // The events inside a compressed transaction have no positions.
        if header.log_pos() != 0 {
            self.event_end = self.event_end.and_then(|end| (header.log_pos() >= end).then_some(header.log_pos()));
        }
        if self.state == TransactionState::None {
            self.transactions += u64::from(was_open);
            self.pass_boundary(header.timestamp());
        }
        Ok(())
    }

    fn begin_transaction(&mut self, event: &Event) -> Result<()> {
        self.state = TransactionState::Statement;
        let Some(mut gtids) = self.gtids.take() else { return Ok(()) };
        // No set of GTIDs describes a position after an anonymous transaction.
        if event.header().event_type_raw() != event::ANONYMOUS_GTID {
            gtids.begin((&event.read_event::<GtidEvent>().map_err(|_| self.malformed())?).into());
            self.gtids = Some(gtids);
        }
        if self.event_end.is_some() {
            self.report_boundary();
        }
        Ok(())
    }

    fn pass_boundary(&mut self, time: u32) {
        if let Some(gtids) = &mut self.gtids {
            gtids.commit();
        }
        self.is_changed.fill(false);
        if self.table_maps.len() > TABLE_MAPS_MAX {
            self.table_maps.clear();
        }
        if let Some(position) = self.event_end {
            self.boundary.position = position;
            self.boundary.time = time;
            self.report_boundary();
        }
    }

    async fn apply_table_map(&mut self, event: &[u8]) -> Result<()> {
        let mut input = ByteReader(event);
        let id = table_id(&mut input).ok_or_else(|| self.malformed())?;
        if self.table_maps.get(&id).is_some_and(|map| map.event == event) {
            return Ok(());
        }
        let name = table_name(&mut input).ok_or_else(|| self.malformed())?;
        let mut formats = Vec::new();
        for capture in self.captures_of(&name) {
            let schema = self.schema(capture, &name).await;
            let fingerprint = &self.captures[capture].table.position.table_ids;
            let added = self.captures[capture].added_columns();
            let known = self.histories[capture].columns(&name);
            let format = schema.and_then(|schema| RowFormat::new(schema, known, fingerprint, added, input));
            if known.is_none()
                && let Some(columns) = format.as_ref().ok().and_then(RowFormat::column_names)
            {
                self.change_orders(capture, &[(name.clone(), OrderChange::Define(columns.to_vec()))]);
            }
            self.output.push(LogEvent::Described(capture));
            formats.push((capture, format));
        }
        while let Some(capture) = self.captures.get(self.cascades.len()) {
            let loaded = cascades::load(&mut self.connection, &capture.filter).await?;
            self.cascades.push(loaded);
        }
        let mut cascades = Vec::new();
        for (capture, all) in self.cascades.iter().enumerate() {
            cascades.extend(
                all.iter().filter(|cascade| cascade.starts_at(&name)).map(|cascade| (capture, cascade.clone())),
            );
        }
        let parent_format = if cascades.is_empty() { None } else { ParentFormat::new(input) };
        self.table_maps.insert(id, TableMap { event: event.to_vec(), formats, cascades, parent_format });
        Ok(())
    }

    fn change_orders(&mut self, capture: usize, changes: &[(TableName, OrderChange)]) {
        let schema = self.histories[capture].apply(self.boundary, changes);
        self.output.extend(schema.map(|schema| LogEvent::Schema(capture, schema)));
    }

    fn apply_rows(&mut self, code: u8, time: u32, mut input: ByteReader<'_>) -> Result<()> {
        let map = table_id(&mut input).and_then(|id| self.table_maps.get(&id)).ok_or_else(|| self.malformed())?;
        for (capture, cascade) in &map.cascades {
            if cascade.is_triggered(map.parent_format.as_ref(), code, input) {
                self.output.push(LogEvent::Unlogged(*capture, UnloggedChange::Cascade));
            }
        }
        let mut failures = Vec::new();
        for (capture, format) in &map.formats {
            self.is_changed[*capture] = true;
            let changes = match format {
                Ok(format) if self.state == TransactionState::Xa => Err(unreadable(format!(
                    "{} was changed by an XA transaction, which is not supported",
                    format.name()
                ))),
                Ok(format) => format.changes(code, time, input),
                Err(error) => Err(error.clone()),
            };
            match changes {
                Ok(changes) => self.output.extend(changes.into_iter().map(|change| LogEvent::Change(*capture, change))),
                Err(error) => failures.push((*capture, error)),
            }
        }
        failures.into_iter().try_for_each(|(capture, error)| self.fail(capture, error))
    }

    async fn apply_statement(&mut self, query: &QueryEvent<'_>) -> Result<()> {
        let statement = &*query.statement;
        if statement.starts_with("ROLLBACK") {
            for capture in 0..self.captures.len() {
                if self.is_changed[capture] {
                    let error = unreadable("a transaction was rolled back after its changes had been logged")
                        .with_detail("The server does this if the transaction also changes a non-transactional table.");
                    self.fail(capture, error)?;
                }
            }
        }
        match statement {
            "BEGIN" => self.state = TransactionState::Block,
            "COMMIT" | "ROLLBACK" => self.state = TransactionState::None,
            _ if statement.starts_with("XA START") => self.state = TransactionState::Xa,
            _ => {
                if self.state == TransactionState::Statement {
                    self.state = TransactionState::None;
                    if !statement.starts_with("XA ") {
                        self.schemas.clear();
                        let text = statement.to_ascii_uppercase();
                        if ["ALTER", "RENAME", "REFERENCES"].iter().any(|keyword| text.contains(keyword)) {
                            self.cascades.clear();
                        }
                        self.table_maps.clear();
                    }
                }
                let mut statement = Cow::Borrowed(statement);
                if self.connection.variable("lower_case_table_names") == "1" {
                    statement = statement.to_lowercase().into();
                }
                let changes = statements::order_changes(&query.database, &statement);
                (0..self.captures.len()).for_each(|capture| self.change_orders(capture, &changes));
                for (table, effect) in statements::effects(&query.database, &statement) {
                    if effect == Effect::LogsStatement {
                        self.report_indirect_changes(&table);
                    }
                    for capture in self.captures_of(&table) {
                        if let Err(error) = self.check_effect(capture, &table, &effect, query).await {
                            self.fail(capture, error)?;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Warns the captures of a database in which a statement has changed another table or a view, or called a function.
    fn report_indirect_changes(&mut self, object: &TableName) {
        let database = object.schema.as_deref().unwrap_or_default();
        for (index, capture) in self.captures.iter().enumerate() {
            if capture.filter.has_database(database) && !capture.filter.has_table(database, &object.name) {
                self.output.push(LogEvent::Unlogged(index, UnloggedChange::IndirectStatement));
            }
        }
    }

    /// Checks that a capture's results stay correct after a statement.
    async fn check_effect(
        &mut self,
        capture: usize,
        table: &TableName,
        effect: &Effect,
        query: &QueryEvent<'_>,
    ) -> Result<()> {
        let source = Arc::clone(&self.captures[capture]);
        let options = &source.table.spec.connector;
        let moves_columns = match effect {
            Effect::RemovesRows(_) | Effect::ReorganizesLists if options.text(SKIPPED_OPERATIONS) == Some("t") => false,
            Effect::RemovesRows(statement) => {
                let name = if table.name.is_empty() { source.table.spec.table.clone() } else { table.to_string() };
                let error = unreadable(format!("{statement} has removed rows of {name} without logging them"));
                return Err(out_of_sync(error).with_hint(format!(
                    "{RESYNC_HINT} To keep the rows in the results, set '{SKIPPED_OPERATIONS}' = 't'."
                )));
            }
            Effect::ChangesRows(statement) => {
                return Err(out_of_sync(unreadable(format!(
                    "{statement} has replaced rows of {table} without logging them"
                ))));
            }
            Effect::SwapsCopy if !source.added_columns().is_empty() => {
                return Err(out_of_sync(unreadable(format!("an online schema change has added columns to {table}"))));
            }
            Effect::SwapsCopy if options.boolean(ONLINE_SCHEMA_CHANGES, true)? => {
                // These tools copy with INSERT IGNORE, which drops duplicates and truncates values.
                if options.text(ONLINE_SCHEMA_CHANGES).is_none() {
                    self.output.push(LogEvent::Unlogged(capture, UnloggedChange::CopySwapped));
                }
                self.output.push(LogEvent::Described(capture));
                false
            }
            Effect::SwapsCopy => {
                return Err(out_of_sync(unreadable(format!("an online schema change has replaced {table}")))
                    .with_hint(format!(
                        "If the new table has the same rows, set '{ONLINE_SCHEMA_CHANGES}' = 'true'."
                    )));
            }
            Effect::LogsStatement => {
                return Err(unreadable(format!("a change of {table} was logged as a statement"))
                    .with_hint(format!("Set binlog_format = ROW for the server and all sessions. {RESYNC_HINT}")));
            }
            Effect::AddsEmptyColumn(name) if source.added_columns().contains(name) => false,
            Effect::NamesColumn(name) | Effect::AddsEmptyColumn(name) => {
                let schema = self.schema(capture, table).await?;
                let is_read = schema.columns.iter().any(|column| schema.column_names[column.ordinal] == *name);
                if is_read || source.is_unplanned(name) {
                    return Err(out_of_sync(unreadable(format!(
                        "column {name} of {table} was added, dropped or renamed"
                    ))));
                }
                schema.leading_names().contains(name)
            }
            Effect::ReorganizesLists => {
                self.output.push(LogEvent::Unlogged(capture, UnloggedChange::PartitionRewritten));
                false
            }
            Effect::RedefinesColumn { column, can_convert } => {
                let schema = self.schema(capture, table).await?;
                let is_read = schema.columns.iter().any(|read| schema.column_names[read.ordinal] == *column);
                if is_read && (*can_convert || !query.is_strict) {
                    self.output.push(LogEvent::Unlogged(capture, UnloggedChange::ColumnRewritten));
                }
                false
            }
            Effect::PlacesColumn { column, after } => {
                let schema = self.schema(capture, table).await?;
                let names = schema.leading_names();
                let index =
                    after.as_ref().map_or(0, |after| names.iter().take_while(|name| *name != after).count() + 1);
                names.get(index).map_or(names.contains(column), |occupant| occupant != column)
            }
        };
        // The fingerprint misses a move that has been undone since. The setting can change while the job runs.
        let setting = "SHOW GLOBAL VARIABLES WHERE Variable_name = 'binlog_row_metadata' AND Value = 'FULL'";
        if moves_columns
            && self.histories[capture].columns(table).is_none()
            && self.connection.query(setting).await?.is_empty()
        {
            return Err(moved_columns(table));
        }
        Ok(())
    }

    fn captures_of(&self, table: &TableName) -> Vec<usize> {
        let database = table.schema.as_deref().unwrap_or_default();
        let includes = |index: &usize| {
            let filter = &self.captures[*index].filter;
            if table.name.is_empty() { filter.has_database(database) } else { filter.has_table(database, &table.name) }
        };
        (0..self.captures.len()).filter(includes).collect()
    }

    async fn schema(&mut self, capture: usize, table: &TableName) -> Result<Arc<TableSchema>> {
        let key = (capture, table.clone());
        if let Some(schema) = self.schemas.get(&key) {
            return Ok(Arc::clone(schema));
        }
        let schema = self.captures[capture].schema(&mut self.connection, table).await?;
        self.schemas.insert(key, Arc::clone(&schema));
        Ok(schema)
    }

    fn fail(&mut self, capture: usize, error: Error) -> Result<()> {
        // In a transaction that has been read in part, a failure event could be skipped in place of a row.
        let position = &self.captures[capture].table.position;
        if error.code.is_retryable() || (position.changes_read > 0 && position.log.offset == self.boundary.offset()) {
            return Err(error);
        }
        self.output.push(LogEvent::Failure(capture, Box::new(error)));
        Ok(())
    }

    fn malformed(&self) -> Error {
        self.unreadable_event("a malformed event")
    }

    fn unreadable_event(&self, description: &str) -> Error {
        let BinlogPosition { file, position, .. } = self.boundary;
        unreadable(format!("binlog file {file:06} has {description} after position {position}"))
    }
}

fn table_id(input: &mut ByteReader<'_>) -> Option<usize> {
    let id = input.integer(6)?;
    let _flags = input.take(2)?;
    Some(id)
}

fn table_name(input: &mut ByteReader<'_>) -> Option<TableName> {
    let mut name = || {
        let name = input.prefixed(1)?;
        let _terminator = input.byte()?;
        Some(String::from_utf8_lossy(name))
    };
    Some(TableName::new(&name()?, &name()?))
}

struct QueryEvent<'a> {
    /// The default database.
    database: Cow<'a, str>,
    statement: Cow<'a, str>,
    /// Whether the session's SQL mode rejected values that do not fit their column, instead of adjusting them.
    is_strict: bool,
}

fn split_query(code: u8, mut input: ByteReader<'_>) -> Option<QueryEvent<'_>> {
    let _thread_and_duration = input.take(8)?;
    let database_length = input.integer(1)?;
    let _error_code = input.take(2)?;
    let variables_length = input.integer(2)?;
    let load_header_length = if code == event::EXECUTE_LOAD_QUERY { 13 } else { 0 };
    input.take(load_header_length)?;
    let variables = input.take(variables_length)?;
    let database = input.take(database_length)?;
    Some(QueryEvent {
        database: String::from_utf8_lossy(database),
        statement: String::from_utf8_lossy(input.0.get(1..)?),
        is_strict: has_strict_mode(variables),
    })
}

/// The variables of a query event start with four bytes of flags and eight of the SQL mode, each after its tag.
fn has_strict_mode(variables: &[u8]) -> bool {
    const STRICT_MODES: u64 = (1 << 21) | (1 << 22);
    let [0, _, _, _, _, 1, rest @ ..] = variables else { return false };
    rest.first_chunk().is_some_and(|mode| u64::from_le_bytes(*mode) & STRICT_MODES != 0)
}
