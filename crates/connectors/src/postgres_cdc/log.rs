//! Turns the messages of a replication slot into the changes of the captured tables.
//!
//! Positions are those of commit records, because the LSNs of rows are neither unique nor ascending. Columns are matched
//! by name whenever the server sends a table's definition.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use weir_connector_control::postgres_cdc::catalog::{ServerIdentity, stored_fields};
use weir_connector_kinds::cdc::{RESYNC_HINT, declared_key, needs_only_old_keys, out_of_sync};
use weir_connector_kinds::postgres_cdc::skips_truncate;
use weir_database_client::postgres::pgoutput::{Message, Relation, Tuple, Value};
use weir_database_client::postgres::replication::ReplicationStream;
use weir_database_client::postgres::wire::{WireConnection, malformed};
use weir_types::{Code, Error, Result};

use super::continuity;
use super::key_order::key_changed;
use super::rows::{BatchBuilder, RowMetadata, TableScan};
use crate::cdc::database::{Log, LogEvent, RowChange};
use crate::misfits::TextValues;

/// The OIDs of types between which a column can change without changing its values: integers, and `text` and `varchar`.
const EQUIVALENT_TYPES: [&[u32]; 2] = [&[20, 21, 23], &[25, 1043]];

pub(super) struct SlotLog {
    stream: ReplicationStream,
    server: ServerIdentity,
    confirmed_lsn: u64,
    /// The connection on which a standby's timeline is checked.
    standby: Option<WireConnection>,
    /// The readers of each database table, by OID.
    subscribers: BTreeMap<u32, Vec<Subscriber>>,
    transaction: Option<Transaction>,
    /// The definition that precedes the next change. For a partitioned table, it is that of the row's partition.
    last_relation: Option<Relation>,
    /// The number of events that the previous read has returned.
    last_events: usize,
}

#[derive(Clone, Copy)]
struct Transaction {
    commit_lsn: u64,
    commit_time_ms: i64,
    xid: u32,
}

impl SlotLog {
    pub(super) fn new(
        stream: ReplicationStream,
        scans: &[Arc<TableScan>],
        server: ServerIdentity,
        confirmed_lsn: u64,
        standby: Option<WireConnection>,
    ) -> Self {
        let mut subscribers = BTreeMap::<u32, Vec<Subscriber>>::new();
        for (table, scan) in scans.iter().enumerate() {
            for (index, relation) in scan.relations.iter().enumerate() {
                subscribers.entry(relation.oid).or_default().push(Subscriber {
                    table,
                    scan: Arc::clone(scan),
                    relation: index,
                    layout: Err(malformed()),
                    weak_identities: BTreeMap::new(),
                });
            }
        }
        Self {
            stream,
            server,
            confirmed_lsn,
            standby,
            subscribers,
            transaction: None,
            last_relation: None,
            last_events: 0,
        }
    }

    fn handle(&mut self, message: Message, events: &mut Vec<LogEvent<LogRow>>) -> Result<()> {
        let boundary = |lsn| LogEvent::Boundary(continuity::position(&self.server, lsn));
        match message {
            Message::Keepalive { sent_lsn } if self.transaction.is_none() => events.push(boundary(sent_lsn)),
            Message::Keepalive { .. } | Message::Annotation => {}
            Message::Begin { commit_lsn, commit_time_ms, xid } => {
                self.transaction = Some(Transaction { commit_lsn, commit_time_ms, xid });
                events.push(boundary(commit_lsn));
            }
            Message::Commit { end_lsn } => {
                self.transaction = None;
                events.push(boundary(end_lsn));
            }
            Message::Relation(relation) => {
                let is_historic = self.transaction.is_some_and(|open| open.commit_lsn < self.server.flushed_lsn);
                for subscriber in self.subscribers.get_mut(&relation.oid).into_iter().flatten() {
                    subscriber.layout = subscriber.layout_of(&relation, is_historic).map(Arc::new);
                    subscriber.note_identity(&relation);
                    events.push(LogEvent::Described(subscriber.table));
                }
                self.last_relation = Some(relation);
            }
            Message::Insert(oid, new) => self.push_change(oid, &RowChange::Insert(&new), events)?,
            Message::Delete(oid, old) => self.push_change(oid, &RowChange::Delete(&old), events)?,
            // The old row is omitted if it would contain only the unchanged key.
            Message::Update(oid, old, new) => {
                self.push_change(oid, &RowChange::Update(old.as_ref().unwrap_or(&new), &new), events)?;
            }
            Message::Truncate(oids) => {
                self.last_relation = None;
                let subscribers = oids.iter().filter_map(|oid| self.subscribers.get(oid)).flatten();
                events.extend(subscribers.filter_map(Subscriber::truncation));
            }
        }
        Ok(())
    }

    fn push_change(&mut self, oid: u32, change: &RowChange<&Tuple>, events: &mut Vec<LogEvent<LogRow>>) -> Result<()> {
        let transaction = self.transaction.ok_or_else(malformed)?;
        let partition = self.last_relation.take();
        for subscriber in self.subscribers.get_mut(&oid).into_iter().flatten() {
            if let Some(partition) = &partition {
                subscriber.note_identity(partition);
            }
            events.push(match subscriber.convert(change, transaction) {
                Ok(change) => LogEvent::Change(subscriber.table, change),
                Err(error) => LogEvent::Failure(subscriber.table, Box::new(error)),
            });
        }
        Ok(())
    }
}

#[async_trait]
impl Log<LogRow> for SlotLog {
    async fn next(&mut self) -> Result<Vec<LogEvent<LogRow>>> {
        let mut events = Vec::with_capacity(self.last_events);
        loop {
            while let Some(message) = self.stream.next_message()? {
                self.handle(message, &mut events)?;
            }
            if !events.is_empty() {
                if let Some(standby) = &mut self.standby {
                    continuity::check_timeline(standby, &self.server).await?;
                }
                self.last_events = events.len();
                return Ok(events);
            }
            self.stream.receive().await?;
        }
    }

    fn releaser(&self) -> Option<Box<dyn Fn(u64) + Send + Sync>> {
        let feedback = self.stream.feedback();
        let confirmed_lsn = self.confirmed_lsn;
        // Some server versions would move the slot backwards.
        Some(Box::new(move |lsn| feedback.confirm(lsn.max(confirmed_lsn))))
    }
}

/// One source's view of one database table.
struct Subscriber {
    table: usize,
    scan: Arc<TableScan>,
    relation: usize,
    layout: Result<Arc<Layout>>,
    /// The names of the table or its partitions whose old rows lack columns that the source needs, by OID.
    weak_identities: BTreeMap<u32, String>,
}

/// The indexes of columns in the tuples of a database table.
#[derive(Clone)]
struct Layout {
    relation: usize,
    /// The scanned columns. `None` stands for a column that was added later.
    columns: Vec<Option<usize>>,
    declared_key: Vec<usize>,
    order_key: Option<Vec<usize>>,
}

impl Subscriber {
    /// Matches columns by name. A historic definition is older than the table's description.
    fn layout_of(&self, relation: &Relation, is_historic: bool) -> Result<Layout> {
        let description = &self.scan.relations[self.relation].description;
        let planned = self.scan.planned.as_ref();
        let history = if is_historic { planned.map(|planned| &planned.history) } else { None };
        let index_of = |name: &String| {
            let former_names = history.and_then(|history| history.former_names.get(name)).into_iter().flatten();
            let mut names = std::iter::once(name).chain(former_names);
            names.find_map(|name| relation.columns.iter().position(|column| column.name == *name))
        };
        let altered = |column: &str, how: &str| {
            let message = format!("column {column} of table {} {how}", relation.name);
            out_of_sync(Error::new(Code::Unsupported, message).with_hint(RESYNC_HINT))
        };
        let missing = |column: &str| altered(column, "was dropped, renamed, or added with a default");
        // The catalog may not show the transaction that has added a column yet.
        if let Some(planned) = planned
            && !is_historic
            && let Some(column) = relation.columns.iter().find(|column| planned.is_unplanned(&column.name))
        {
            return Err(altered(&column.name, "is new"));
        }
        // Otherwise, a missing column may be one of the others under a new name.
        let has_only_grown =
            is_historic && relation.columns.iter().all(|column| description.column(&column.name).is_ok());
        let mut columns = Vec::new();
        for field in stored_fields(&self.scan.spec) {
            let column = description.column(field.name())?;
            let index = index_of(&column.name);
            match index.map(|index| relation.columns[index].type_oid) {
                Some(type_oid) if are_equivalent(type_oid, column.type_oid) => {}
                Some(_) => return Err(altered(&column.name, "has changed its type")),
                None if history.is_some_and(|history| history.added.contains(&column.name)) => {}
                None if has_only_grown && column.is_nullable && !column.has_default => {}
                None => return Err(missing(&column.name)),
            }
            columns.push(index);
        }
        let key_index = |name: &str| index_of(&description.column(name)?.name).ok_or_else(|| missing(name));
        Ok(Layout {
            relation: self.relation,
            columns,
            declared_key: declared_key(&self.scan.spec.connector).into_iter().map(key_index).collect::<Result<_>>()?,
            order_key: self.scan.orders[self.relation].columns.iter().map(index_of).collect(),
        })
    }

    fn note_identity(&mut self, relation: &Relation) {
        let table = &self.scan.spec.connector;
        let is_sent = |name: &str| {
            relation.columns.iter().any(|column| column.is_identity && column.name.eq_ignore_ascii_case(name))
        };
        let order_key = self.scan.orders[self.relation].columns.iter().map(String::as_str);
        if relation.has_full_identity
            || (needs_only_old_keys(table) && order_key.chain(declared_key(table)).all(is_sent))
        {
            self.weak_identities.remove(&relation.oid);
        } else {
            self.weak_identities.insert(relation.oid, relation.name.clone());
        }
    }

    fn convert(&self, change: &RowChange<&Tuple>, transaction: Transaction) -> Result<RowChange<LogRow>> {
        let layout = self.layout.as_ref().map_err(Error::clone)?;
        if !matches!(change, RowChange::Insert(_))
            && let Some(name) = self.weak_identities.values().next()
        {
            let message = format!("the replica identity of table {name} does not identify updated and deleted rows");
            return Err(Error::new(Code::Unsupported, message)
                .with_hint(format!("Run ALTER TABLE {name} REPLICA IDENTITY FULL. {RESYNC_HINT}")));
        }
        let row = |tuple: &Tuple| LogRow {
            layout: Arc::clone(layout),
            tuple: tuple.clone(),
            transaction,
            is_key_image: false,
        };
        let old_row = |tuple: &Tuple| LogRow { is_key_image: true, ..row(tuple) };
        Ok(match *change {
            RowChange::Insert(new) => RowChange::Insert(row(new)),
            RowChange::Delete(old) => RowChange::Delete(old_row(old)),
            RowChange::Update(old, new) | RowChange::KeyUpdate(old, new) => {
                if layout.declared_key.iter().all(|index| old.values().nth(*index) == new.values().nth(*index)) {
                    RowChange::Update(old_row(old), row(new))
                } else {
                    RowChange::KeyUpdate(old_row(old), row(new))
                }
            }
        })
    }

    fn truncation(&self) -> Option<LogEvent<LogRow>> {
        if skips_truncate(&self.scan.spec.connector) {
            return None;
        }
        let name = &self.scan.relations[self.relation].description.name;
        let error =
            Error::new(Code::Unsupported, format!("table {name} was truncated, and its rows cannot be retracted"))
                .with_hint(format!(
                    "{RESYNC_HINT} To keep the rows, restore the job with 'debezium.skipped.operations' = 't'."
                ));
        Some(LogEvent::Failure(self.table, Box::new(out_of_sync(error))))
    }
}

fn are_equivalent(left: u32, right: u32) -> bool {
    left == right || EQUIVALENT_TYPES.iter().any(|types| types.contains(&left) && types.contains(&right))
}

/// The image of a row in the log.
#[derive(Clone)]
pub(super) struct LogRow {
    layout: Arc<Layout>,
    tuple: Tuple,
    transaction: Transaction,
    /// Whether this is an old row, of which the log may have only the key.
    is_key_image: bool,
}

impl LogRow {
    /// Returns the index of the row's database table in its scan.
    pub(super) fn relation(&self) -> usize {
        self.layout.relation
    }

    /// Returns the id of the transaction that has written the row.
    pub(super) fn xid(&self) -> u32 {
        self.transaction.xid
    }

    /// Returns the indexes of the scanned columns whose values the log lacks.
    pub(super) fn missing_columns(&self) -> Vec<usize> {
        if !self.tuple.has_unchanged() {
            return Vec::new();
        }
        let is_missing =
            |index: &Option<usize>| index.and_then(|index| self.tuple.values().nth(index)) == Some(Value::Unchanged);
        self.layout
            .columns
            .iter()
            .enumerate()
            .filter(|(_, index)| is_missing(index))
            .map(|(column, _)| column)
            .collect()
    }

    /// Sets the values of the [missing columns](Self::missing_columns).
    pub(super) fn complete(&mut self, values: &[Option<&[u8]>]) {
        let indexes = self.missing_columns().into_iter().filter_map(|column| self.layout.columns[column]);
        let found: BTreeMap<usize, Option<&[u8]>> = indexes.zip(values.iter().copied()).collect();
        let value =
            |(index, logged)| found.get(&index).copied().map_or(logged, |found| found.map_or(Value::Null, Value::Text));
        self.tuple = self.tuple.values().enumerate().map(value).collect();
    }

    /// Returns the columns that determine the row's place in the initial snapshot.
    pub(super) fn order_key(&self) -> Result<Vec<Option<String>>> {
        let values: Vec<Value<'_>> = self.tuple.values().collect();
        let text = |index: &usize| match values.get(*index) {
            Some(Value::Text(text)) => Ok(Some(String::from_utf8_lossy(text).into_owned())),
            Some(Value::Null) => Ok(None),
            Some(Value::Unchanged) | None => Err(malformed()),
        };
        self.layout.order_key.as_ref().ok_or_else(key_changed)?.iter().map(text).collect()
    }

    /// Returns the values of the scanned columns.
    pub(super) fn text_values(&self) -> TextValues {
        let text = |index: &Option<usize>| match self.tuple.values().nth((*index)?)? {
            Value::Text(text) => Some(text.to_vec()),
            Value::Null | Value::Unchanged => None,
        };
        self.layout.columns.iter().map(text).collect()
    }

    /// Returns the row with NULL in all columns but those of the declared key.
    pub(super) fn key_image(&self) -> Self {
        let mut layout = Layout::clone(&self.layout);
        for column in &mut layout.columns {
            column.take_if(|index| !layout.declared_key.contains(index));
        }
        Self { layout: Arc::new(layout), ..self.clone() }
    }

    /// Appends the row to a batch. `values` is a buffer that the rows of a batch reuse.
    pub(super) fn append_to<'a>(
        &'a self,
        builder: &mut BatchBuilder<'_>,
        op: u8,
        values: &mut Vec<Value<'a>>,
    ) -> Result<()> {
        values.clear();
        values.extend(self.tuple.values());
        for (column, index) in self.layout.columns.iter().enumerate() {
            let Some(value) = index.map_or(Some(Value::Null), |index| values.get(index).copied()) else {
                return Err(malformed());
            };
            match value {
                Value::Text(text) => builder.append(column, Some(text))?,
                Value::Null | Value::Unchanged if self.is_key_image && builder.retracts_by_key() => {
                    builder.append_placeholder(column);
                }
                Value::Null => builder.append(column, None)?,
                Value::Unchanged => return Err(builder.missing_value(self.relation(), column)),
            }
        }
        builder.end_row(RowMetadata { relation: self.relation(), commit_time_ms: self.transaction.commit_time_ms, op });
        Ok(())
    }
}
