//! The part of a lookup by key that does not depend on the external system: it finds the distinct keys that are not cached,
//! and assigns the fetched rows to their keys by exact equality.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::compute::cast;
use arrow::row::{OwnedRow, RowConverter, Rows, SortField};
use arrow_schema::{ArrowError, SchemaRef};
use weir_connector_kinds::jdbc::CacheOptions;
use weir_types::graph::SourceSpec;
use weir_types::{Error, Result};

use super::cache::LookupCache;

/// The maximum size of the rows that are fetched for one batch.
pub(crate) const FETCHED_BYTES_MAX: usize = 128 << 20;

/// The keys and the cache of one subtask's lookups.
pub(crate) struct Matcher {
    /// For each queried key, its index among the join's keys and its scanned column.
    pub(crate) keys: Vec<(usize, usize)>,
    schema: SchemaRef,
    key_format: RowConverter,
    row_format: RowConverter,
    cache: Option<RefCell<LookupCache>>,
}

/// The lookup of one batch.
pub(crate) struct Search {
    /// The queried keys, in the types of their columns.
    pub(crate) columns: Vec<ArrayRef>,
    /// One row of `columns` for each distinct key that must be fetched.
    pub(crate) missing: Vec<u32>,
    keys: Rows,
    started: Instant,
    found: Vec<Rc<[OwnedRow]>>,
}

impl Matcher {
    pub(crate) fn new(scan: &SourceSpec, keys: Vec<(usize, usize)>) -> Result<Self> {
        let schema = &scan.scan_schema;
        let field = |column: usize| SortField::new(schema.field(column).data_type().clone());
        Ok(Self {
            key_format: RowConverter::new(keys.iter().map(|(_, column)| field(*column)).collect()).map_err(failed)?,
            row_format: RowConverter::new((0..schema.fields().len()).map(field).collect()).map_err(failed)?,
            cache: CacheOptions::of(&scan.connector)?.map(LookupCache::new).map(RefCell::new),
            schema: Arc::clone(schema),
            keys,
        })
    }

    /// Starts the lookup of a batch with the rows that are cached. `join_keys` has one array for each key of the join.
    pub(crate) fn search(&self, join_keys: &[ArrayRef]) -> Result<Search> {
        // A key that does not fit the column's type becomes NULL, which matches nothing.
        let columns =
            self.keys.iter().map(|(key, column)| cast(&join_keys[*key], self.schema.field(*column).data_type()));
        let columns = columns.collect::<Result<Vec<_>, _>>().map_err(failed)?;
        let keys = self.key_format.convert_columns(&columns).map_err(failed)?;
        let started = Instant::now();
        let nulls: Vec<_> = columns.iter().filter_map(|column| column.nulls()).collect();
        let mut seen = HashSet::new();
        let mut found = Vec::new();
        let mut missing = Vec::new();
        for (row, key) in keys.iter().enumerate() {
            if nulls.iter().all(|nulls| nulls.is_valid(row)) && seen.insert(key.data()) {
                match self.cache.as_ref().and_then(|cache| cache.borrow_mut().get(key.data(), started)) {
                    Some(rows) => found.push(rows),
                    None => missing.push(row as u32),
                }
            }
        }
        Ok(Search { columns, missing, keys, started, found })
    }

    /// Adds the fetched rows of the `requested` keys to a search, and caches those for which `is_cacheable` holds.
    pub(crate) fn assign(
        &self,
        search: &mut Search,
        fetched: &RecordBatch,
        requested: &[u32],
        is_cacheable: impl Fn(u32) -> bool,
    ) -> Result<()> {
        let key_columns: Vec<_> = self.keys.iter().map(|(_, column)| Arc::clone(fetched.column(*column))).collect();
        let fetched_keys = self.key_format.convert_columns(&key_columns).map_err(failed)?;
        let fetched_rows = self.row_format.convert_columns(fetched.columns()).map_err(failed)?;
        let mut by_key: HashMap<&[u8], Vec<OwnedRow>> = HashMap::new();
        for (key, row) in fetched_keys.iter().zip(&fetched_rows) {
            by_key.entry(key.data()).or_default().push(row.owned());
        }
        for row in requested {
            let key = search.keys.row(*row as usize).data();
            let rows: Rc<[OwnedRow]> = by_key.remove(key).unwrap_or_default().into();
            if let Some(cache) = self.cache.as_ref().filter(|_| is_cacheable(*row)) {
                cache.borrow_mut().put(key, Rc::clone(&rows), search.started);
            }
            search.found.push(rows);
        }
        Ok(())
    }

    /// Returns all rows that a search has found.
    pub(crate) fn finish(&self, search: &Search) -> Result<RecordBatch> {
        let columns = self.row_format.convert_rows(search.found.iter().flat_map(|rows| rows.iter().map(OwnedRow::row)));
        RecordBatch::try_new(Arc::clone(&self.schema), columns.map_err(failed)?).map_err(failed)
    }

    /// Returns the size of the cache.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.cache.as_ref().map_or(0, |cache| cache.borrow().bytes())
    }
}

fn failed(error: ArrowError) -> Error {
    Error::internal("could not process the rows of a lookup").with_detail(error.to_string())
}
