//! Fetches the rows for the keys of a lookup join.
//!
//! The distinct keys of a batch that are not cached are queried together on the I/O runtime. The database may return more
//! rows than match, for example under a case-insensitive collation, so each row is assigned to its key by exact equality.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::take;
use async_trait::async_trait;
use futures::TryStreamExt;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use tokio_util::task::AbortOnDropHandle;
use weir_connector_kinds::jdbc::LOOKUP_RETRIES;
use weir_connector_kinds::jdbc::pushdown::{Predicate, Pushdown};
use weir_database_client::{RowDecoder, Session, TableDescription, constants, where_condition};
use weir_dataflow::lookup::{LookupClient, LookupContext};
use weir_dataflow::warnings::SourceWarnings;
use weir_types::graph::SourceSpec;
use weir_types::{Code, Error, Result};

use super::link::{Link, RETRIES_DEFAULT, Request};
use super::{KEYS_PER_STATEMENT, internal, select};
use crate::lookup::matcher::{FETCHED_BYTES_MAX, Matcher};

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
        let matcher = Matcher::new(&scan, keys)?;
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
        let mut search = matcher.search(keys)?;
        let missing = std::mem::take(&mut search.missing);
        let conditions = missing
            .chunks(KEYS_PER_STATEMENT)
            .map(|rows| self.condition(&search.columns, rows))
            .collect::<Result<Vec<_>>>()?;
        let queries = (!missing.is_empty())
            .then(|| AbortOnDropHandle::new(self.io.spawn(Arc::clone(&self.database).query(conditions))));
        Ok(Box::pin(async move {
            if let Some(queries) = queries {
                for (fetched, requested) in
                    queries.await.map_err(internal)??.iter().zip(missing.chunks(KEYS_PER_STATEMENT))
                {
                    matcher.assign(&mut search, fetched, requested, |_| true)?;
                }
            }
            matcher.finish(&search)
        }))
    }

    fn memory_bytes(&self) -> u64 {
        self.matcher.memory_bytes()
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
        let mut query = select(session.dialect(), scan, table, &[], None)?;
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
