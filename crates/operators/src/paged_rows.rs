//! The interface of a keyed operator that loads the spilled rows of large keys itself, at the moment when it reads them.
//!
//! Such an operator predicts nothing, and a row on disk cannot change a result. When it is evicted, it *describes* each large key. The
//! next instance receives that description with the key's other tables, as a row of the table
//! [`OUTLINED_KEYS`](weir_state::spill::OUTLINED_KEYS).

use arrow::array::{AsArray, RecordBatch};
use hashbrown::HashMap;
use weir_state::keys::KeyTable;
use weir_state::spill::{EagerRows, ItemTable, RowLoader};
use weir_types::{Error, Result};

use crate::encoding::Encoded;

/// The tables that a [`crate::operator::Keyed`] operator reads through loaders.
pub trait PagedRows {
    /// Describes the tables.
    fn tables(&self) -> Vec<ItemTable>;

    /// Gives an instance without state one loader for each of the tables.
    fn start(&mut self, loaders: &[RowLoader]);

    /// Loads the keys that can no longer be described. The last freeze of the instance must follow. If a restore has delivered only a
    /// part of some keys, none may expire in that freeze.
    ///
    /// # Errors
    /// `IO`.
    fn prepare_eviction(&mut self, has_incomplete_keys: bool) -> Result<()>;

    /// Describes how the frozen rows of each table are spilled. The instance must not be used afterwards.
    ///
    /// # Errors
    /// Returns the same errors as [`crate::operator::Operator::process`].
    fn evict(&mut self) -> Result<Vec<EagerRows>>;
}

/// The large keys of an operator. A description belongs to a key hash, so a key that shares its hash is spilled as a whole.
pub(crate) struct LargeKeys {
    pub(crate) described: Vec<u32>,
    pub(crate) colliding: Vec<u32>,
}

impl LargeKeys {
    pub(crate) fn new(keys: &KeyTable, is_large: impl Fn(u32) -> bool) -> Self {
        let large: Vec<u32> = keys.held().filter(|key| is_large(*key)).collect();
        let mut keys_by_hash: HashMap<u64, usize> = large.iter().map(|key| (keys.hash(*key), 0)).collect();
        for key in keys.held().take_while(|_| !large.is_empty()) {
            keys_by_hash.entry(keys.hash(key)).and_modify(|count| *count += 1);
        }
        let (described, colliding) = large.into_iter().partition(|key| keys_by_hash[&keys.hash(*key)] == 1);
        Self { described, colliding }
    }
}

/// Decodes the description of each row of the table [`OUTLINED_KEYS`](weir_state::spill::OUTLINED_KEYS).
pub(crate) fn descriptions<T: Encoded>(outlined_keys: &RecordBatch) -> Result<Vec<T>> {
    let column = outlined_keys.columns().last().and_then(|column| column.as_binary_opt::<i32>());
    let decoded = column.and_then(|column| column.iter().map(|encoded| T::read(&mut encoded?)).collect());
    decoded.ok_or_else(|| Error::internal("a spilled key has a malformed description"))
}
