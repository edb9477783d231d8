//! Fetches the rows for the keys of a lookup join.
//!
//! The distinct keys of a batch that are not cached are queried together on the I/O runtime. The database may return more
//! rows than match, for example under a case-insensitive collation, so each row is assigned to its key by exact equality.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::{Array, ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{cast, take};
use arrow::row::{OwnedRow, RowConverter, Rows, SortField};
use async_trait::async_trait;
use futures::TryStreamExt;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use tokio_util::task::AbortOnDropHandle;
use weir_connector_kinds::jdbc::pushdown::{Predicate, Pushdown};
use weir_connector_kinds::jdbc::{CacheOptions, LOOKUP_RETRIES};
use weir_database_client::{RowDecoder, Session, TableDescription, constants, where_condition};
use weir_dataflow::lookup::{LookupClient, LookupContext};
use weir_dataflow::warnings::SourceWarnings;
use weir_types::graph::SourceSpec;
use weir_types::{Code, Error, Result};

use super::cache::LookupCache;
use super::link::{Link, RETRIES_DEFAULT, Request};
use super::{KEYS_PER_STATEMENT, internal, select};

/// The maximum size of the rows that are fetched for one batch.
const FETCHED_BYTES_MAX: usize = 128 << 20;

/// The duration of a query after which `weir job show` reports it.
const SLOW_QUERY: Duration = Duration::from_secs(3);

pub(super) struct JdbcLookup {
    io: Handle,
    database: Arc<Database>,
    matcher: Rc<Matcher>,
}

/// The state that the queries of one subtask share.
struct Database {
    scan: SourceSpec,
    table: OnceCell<TableDescription>,
    /// The idle connections. There is at most one for each batch in flight.
    links: Mutex<Vec<Link>>,
    warnings: SourceWarnings,
}

/// Assigns fetched rows to their keys.
struct Matcher {
    /// For each queried key, its index among the join's keys and its scanned column.
    keys: Vec<(usize, usize)>,
    key_format: RowConverter,
    row_format: RowConverter,
    cache: Option<RefCell<LookupCache>>,
}

impl JdbcLookup {
    pub(super) fn new(context: LookupContext) -> Result<Self> {
        let scan = context.spec.table;
        let schema = &scan.scan_schema;
        let keys = Pushdown::of(&scan.connector)
            .lookup_keys
            .into_iter()
            .map(|(key, name)| Ok((key, schema.index_of(&name).map_err(internal)?)));
        let keys = keys.collect::<Result<Vec<_>>>()?;
        if keys.is_empty() || keys.iter().any(|(key, _)| *key >= context.spec.keys.len()) {
            return Err(internal("the plan has no lookup key"));
        }
        let field = |column: usize| SortField::new(schema.field(column).data_type().clone());
        let matcher = Matcher {
            key_format: RowConverter::new(keys.iter().map(|(_, column)| field(*column)).collect()).map_err(internal)?,
            row_format: RowConverter::new((0..schema.fields().len()).map(field).collect()).map_err(internal)?,
            cache: CacheOptions::of(&scan.connector)?.map(LookupCache::new).map(RefCell::new),
            keys,
        };
        let database = Database { scan, table: OnceCell::new(), links: Mutex::default(), warnings: context.warnings };
        Ok(Self { io: context.io, database: Arc::new(database), matcher: Rc::new(matcher) })
    }

    /// Returns the condition that selects the keys in `rows` of `columns`.
    fn condition(&self, columns: &[ArrayRef], rows: &[u32]) -> Result<Predicate> {
        let indexes = UInt32Array::from(rows.to_vec());
        let mut lists = Vec::new();
        for (values, (_, column)) in columns.iter().zip(&self.matcher.keys) {
            let name = self.database.scan.scan_schema.field(*column).name();
            let values = constants(&take(values, &indexes, None).map_err(internal)?);
            lists.push((
                name,
                values.ok_or_else(|| Error::invalid(format!("a lookup key for column {name} is out of range")))?,
            ));
        }
        if let [(name, values)] = &mut lists[..] {
            return Ok(Predicate::In(String::clone(name), std::mem::take(values)));
        }
        let key = |row: usize| {
            Predicate::And(
                lists
                    .iter()
                    .map(|(name, values)| Predicate::In(String::clone(name), vec![values[row].clone()]))
                    .collect(),
            )
        };
        Ok(Predicate::Or((0..rows.len()).map(key).collect()))
    }
}

impl LookupClient for JdbcLookup {
    fn fetch(&mut self, keys: &[ArrayRef]) -> Result<LocalBoxFuture<'static, Result<RecordBatch>>> {
        let matcher = Rc::clone(&self.matcher);
        let schema = Arc::clone(&self.database.scan.scan_schema);
        // A key that does not fit the column's type becomes NULL, which matches nothing.
        let columns = matcher.keys.iter().map(|(key, column)| cast(&keys[*key], schema.field(*column).data_type()));
        let columns = columns.collect::<Result<Vec<_>, _>>().map_err(internal)?;
        let keys = matcher.key_format.convert_columns(&columns).map_err(internal)?;
        let now = Instant::now();
        let mut found = Vec::new();
        let missing = matcher.search_cache(&keys, &columns, now, &mut found);
        let conditions = missing
            .chunks(KEYS_PER_STATEMENT)
            .map(|rows| self.condition(&columns, rows))
            .collect::<Result<Vec<_>>>()?;
        let queries = (!missing.is_empty())
            .then(|| AbortOnDropHandle::new(self.io.spawn(Arc::clone(&self.database).query(conditions))));
        Ok(Box::pin(async move {
            if let Some(queries) = queries {
                for (fetched, requested) in
                    queries.await.map_err(internal)??.iter().zip(missing.chunks(KEYS_PER_STATEMENT))
                {
                    matcher.assign(fetched, &keys, requested, now, &mut found)?;
                }
            }
            let columns = matcher.row_format.convert_rows(found.iter().flat_map(|rows| rows.iter().map(OwnedRow::row)));
            RecordBatch::try_new(schema, columns.map_err(internal)?).map_err(internal)
        }))
    }

    fn memory_bytes(&self) -> u64 {
        self.matcher.cache.as_ref().map_or(0, |cache| cache.borrow().bytes())
    }
}

impl Matcher {
    /// Adds the cached rows of each distinct key to `found`, and returns one index for each of the other keys.
    fn search_cache(
        &self,
        keys: &Rows,
        columns: &[ArrayRef],
        now: Instant,
        found: &mut Vec<Rc<[OwnedRow]>>,
    ) -> Vec<u32> {
        let nulls: Vec<_> = columns.iter().filter_map(|column| column.nulls()).collect();
        let mut seen = HashSet::new();
        let mut missing = Vec::new();
        for (row, key) in keys.iter().enumerate() {
            if nulls.iter().all(|nulls| nulls.is_valid(row)) && seen.insert(key.data()) {
                match self.cache.as_ref().and_then(|cache| cache.borrow_mut().get(key.data(), now)) {
                    Some(rows) => found.push(rows),
                    None => missing.push(row as u32),
                }
            }
        }
        missing
    }

    /// Adds the fetched rows of the `requested` keys to `found` and to the cache.
    fn assign(
        &self,
        fetched: &RecordBatch,
        keys: &Rows,
        requested: &[u32],
        now: Instant,
        found: &mut Vec<Rc<[OwnedRow]>>,
    ) -> Result<()> {
        let key_columns: Vec<_> = self.keys.iter().map(|(_, column)| Arc::clone(fetched.column(*column))).collect();
        let fetched_keys = self.key_format.convert_columns(&key_columns).map_err(internal)?;
        let fetched_rows = self.row_format.convert_columns(fetched.columns()).map_err(internal)?;
        let mut by_key: HashMap<&[u8], Vec<OwnedRow>> = HashMap::new();
        for (key, row) in fetched_keys.iter().zip(&fetched_rows) {
            by_key.entry(key.data()).or_default().push(row.owned());
        }
        for key in requested.iter().map(|row| keys.row(*row as usize).data()) {
            let rows: Rc<[OwnedRow]> = by_key.remove(key).unwrap_or_default().into();
            if let Some(cache) = &self.cache {
                cache.borrow_mut().put(key, Rc::clone(&rows), now);
            }
            found.push(rows);
        }
        Ok(())
    }
}

impl Database {
    /// Returns the rows for each condition.
    async fn query(self: Arc<Self>, conditions: Vec<Predicate>) -> Result<Vec<RecordBatch>> {
        let SourceSpec { table: name, connector, .. } = &self.scan;
        let idle = self.links.lock().pop();
        let mut link = match idle {
            Some(link) => link,
            None => {
                Link::new(name, connector, connector.integer(LOOKUP_RETRIES, RETRIES_DEFAULT)?, self.warnings.clone())?
            }
        };
        let mut results = Vec::new();
        let mut bytes_left = FETCHED_BYTES_MAX;
        for condition in &conditions {
            let mut request = KeyQuery { database: &self, condition, bytes_left: &mut bytes_left };
            results.push(self.report_if_slow(Box::pin(link.run(&mut request))).await?);
        }
        self.links.lock().push(link);
        Ok(results)
    }

    async fn report_if_slow<T>(&self, query: impl Future<Output = T>) -> T {
        let mut query = pin!(query);
        if let Ok(result) = tokio::time::timeout(SLOW_QUERY, &mut query).await {
            return result;
        }
        let message = format!("lookups in table {} are waiting for the database", self.scan.table);
        self.warnings
            .raise(&message, Error::new(Code::Io, &message).with_hint("Check for locks, and for an index on the key."));
        let result = query.await;
        self.warnings.clear(&message);
        result
    }
}

struct KeyQuery<'a> {
    database: &'a Database,
    condition: &'a Predicate,
    bytes_left: &'a mut usize,
}

#[async_trait]
impl Request for KeyQuery<'_> {
    type Response = RecordBatch;

    async fn send(&mut self, session: &mut Session) -> Result<RecordBatch> {
        let scan = &self.database.scan;
        let describing = session.describe_declared(&scan.connector);
        let table = self.database.table.get_or_try_init(|| describing).await?;
        let mut query = select(session.dialect(), scan, table, &[])?;
        query.extend(where_condition(self.condition, &scan.scan_schema, table).map(|keys| format!(" AND {keys}")));
        let mut decoder = RowDecoder::new(Arc::clone(&scan.scan_schema), table)?;
        let mut rows = session.query(&query).await?;
        while let Some(row) = rows.try_next().await? {
            decoder.append(&row)?;
            if decoder.bytes() > *self.bytes_left {
                let message = format!(
                    "the keys of one batch match more than {} MiB of table {}",
                    FETCHED_BYTES_MAX >> 20,
                    scan.table
                );
                return Err(Error::new(Code::ResourceExhausted, message)
                    .with_hint("Join on a more selective key, or use a regular join."));
            }
        }
        *self.bytes_left -= decoder.bytes();
        crate::nulled_rows::report(&scan.table, decoder.nulled_rows(), &self.database.warnings);
        decoder.finish()
    }
}
