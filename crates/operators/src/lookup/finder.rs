//! A hash index that maps each key to the number of the row that was last inserted with that key.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::kernels::cast::cast;
use arrow::datatypes::{DataType, Int64Type};
use arrow::row::{RowConverter, Rows, SortField};
use hashbrown::{HashMap, HashTable};
use weir_types::{Error, Result};
use xxhash_rust::xxh3::xxh3_64;

/// The sentinel for a missing row.
pub(super) const NONE: u32 = u32::MAX;

/// A map from each key to its last inserted row. A key that contains a null matches no row, because nothing equals
/// NULL.
pub(super) enum Finder {
    /// One column of integers, dates or times.
    Words(Words),
    /// Any other columns, in arrow's row encoding.
    Encoded(Encoded),
}

/// Row numbers by integer key.
#[derive(Default)]
pub(super) struct Words {
    map: HashMap<i64, u32>,
    /// Replaces `map` if the keys are dense: the smallest key, and the rows indexed by their key's offset from it.
    dense: Option<(i64, Vec<u32>)>,
}

/// Row numbers by encoded key.
pub(super) struct Encoded {
    converter: RowConverter,
    /// The encoded keys, indexed by row number.
    rows: Rows,
    table: HashTable<u32>,
}

fn failed(error: arrow_schema::ArrowError) -> Error {
    Error::internal("the key of a lookup cannot be compared").with_detail(error.to_string())
}

impl Finder {
    pub(super) fn new(types: &[DataType]) -> Result<Self> {
        if let [only] = types
            && (only.is_signed_integer() || only.is_temporal())
        {
            return Ok(Self::Words(Words::default()));
        }
        let fields = types.iter().cloned().map(SortField::new).collect();
        let converter = RowConverter::new(fields).map_err(failed)?;
        let rows = converter.empty_rows(0, 0);
        Ok(Self::Encoded(Encoded { converter, rows, table: HashTable::new() }))
    }

    /// Fills `found` with the last inserted row for each of `keys`, or [`NONE`] if there is none.
    pub(super) fn find(&self, keys: &[ArrayRef], found: &mut Vec<u32>) -> Result<()> {
        found.clear();
        match self {
            Self::Words(words) => {
                let keys = as_words(keys)?;
                let values = keys.as_primitive::<Int64Type>();
                match &words.dense {
                    Some((first, rows)) => found.extend(values.values().iter().map(|key| {
                        let place = usize::try_from(key.wrapping_sub(*first)).unwrap_or(usize::MAX);
                        rows.get(place).copied().unwrap_or(NONE)
                    })),
                    None => found.extend(values.values().iter().map(|key| words.map.get(key).copied().unwrap_or(NONE))),
                }
            }
            Self::Encoded(encoded) => {
                let wanted = encoded.converter.convert_columns(keys).map_err(failed)?;
                found.extend(wanted.iter().map(|key| encoded.last(key.data()).unwrap_or(NONE)));
            }
        }
        for nulls in keys.iter().filter_map(|key| key.logical_nulls()).filter(|nulls| nulls.null_count() > 0) {
            (0..found.len()).filter(|row| nulls.is_null(*row)).for_each(|row| found[row] = NONE);
        }
        Ok(())
    }

    /// Returns the hash of each of `keys`, or `None` for a key that contains a null.
    pub(super) fn hashes(&self, keys: &[ArrayRef]) -> Result<Vec<Option<u64>>> {
        let mut hashes: Vec<Option<u64>> = match self {
            Self::Words(_) => {
                let keys = as_words(keys)?;
                keys.as_primitive::<Int64Type>().values().iter().map(|key| Some(xxh3_64(&key.to_le_bytes()))).collect()
            }
            Self::Encoded(encoded) => {
                let keys = encoded.converter.convert_columns(keys).map_err(failed)?;
                keys.iter().map(|key| Some(xxh3_64(key.data()))).collect()
            }
        };
        for nulls in keys.iter().filter_map(|key| key.logical_nulls()) {
            (0..hashes.len()).filter(|row| nulls.is_null(*row)).for_each(|row| hashes[row] = None);
        }
        Ok(hashes)
    }

    /// Inserts rows numbered from `first`. Fills `former` with the previous last row of each row's key.
    pub(super) fn insert(&mut self, keys: &[ArrayRef], first: u32, former: &mut Vec<u32>) -> Result<()> {
        former.clear();
        let numbered = |row: usize| first + row as u32;
        match self {
            Self::Words(words) => {
                words.spread();
                let keys = as_words(keys)?;
                let values = keys.as_primitive::<Int64Type>();
                for (row, key) in values.iter().enumerate() {
                    former.push(key.and_then(|key| words.map.insert(key, numbered(row))).unwrap_or(NONE));
                }
            }
            Self::Encoded(encoded) => {
                encoded.converter.append(&mut encoded.rows, keys).map_err(failed)?;
                let Encoded { rows, table, .. } = encoded;
                let hash = |row: &u32| xxh3_64(rows.row(*row as usize).data());
                for row in 0..keys.first().map_or(0, |key| key.len()) {
                    if keys.iter().any(|key| key.is_null(row)) {
                        former.push(NONE);
                        continue;
                    }
                    let number = numbered(row);
                    let key = rows.row(number as usize);
                    match table.find_mut(hash(&number), |known| rows.row(*known as usize) == key) {
                        Some(known) => former.push(std::mem::replace(known, number)),
                        None => {
                            table.insert_unique(hash(&number), number, hash);
                            former.push(NONE);
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Speeds up lookups after a bulk load, by switching to an array if the keys are dense.
    pub(super) fn build_index(&mut self) {
        if let Self::Words(words) = self {
            words.condense();
        }
    }

    /// Returns the approximate memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Words(Words { map, dense }) => {
                map.capacity() * 13 + dense.as_ref().map_or(0, |(_, rows)| size_of_val(rows.as_slice()))
            }
            Self::Encoded(encoded) => encoded.rows.size() + encoded.table.capacity() * 5,
        }
    }
}

impl Words {
    fn condense(&mut self) {
        let (Some(first), Some(last)) = (self.map.keys().min().copied(), self.map.keys().max().copied()) else {
            return;
        };
        let Some(span) = last.checked_sub(first).and_then(|span| usize::try_from(span).ok()) else { return };
        if span / 4 > self.map.len() + 256 {
            return;
        }
        let mut rows = vec![NONE; span + 1];
        for (key, row) in self.map.drain() {
            rows[(key - first) as usize] = row;
        }
        self.map = HashMap::new();
        self.dense = Some((first, rows));
    }

    fn spread(&mut self) {
        if let Some((first, rows)) = self.dense.take() {
            let present = (first..=i64::MAX).zip(rows).filter(|(_, row)| *row != NONE);
            self.map.extend(present);
        }
    }
}

impl Encoded {
    fn last(&self, key: &[u8]) -> Option<u32> {
        self.table.find(xxh3_64(key), |known| self.rows.row(*known as usize).data() == key).copied()
    }
}

fn as_words(keys: &[ArrayRef]) -> Result<ArrayRef> {
    let [key] = keys else { return Err(Error::internal("expected a single-column key")) };
    let narrow = matches!(key.data_type(), DataType::Date32 | DataType::Time32(_));
    let key = if narrow { cast(key, &DataType::Int32).map_err(failed)? } else { ArrayRef::clone(key) };
    cast(&key, &DataType::Int64).map_err(failed)
}
