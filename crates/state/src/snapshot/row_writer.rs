//! Writes the rows of a frozen table. Rows are sorted by key hash, gathered column by column, and then encoded and
//! written block by block.
//!
//! Invariant: buffers are allocated once and reused for every range of rows and every block, and their size is reported
//! before they are allocated. A block is about the size of a core's cache, so the gathered values are still cached when
//! they are encoded, checksummed and written.

use std::ops::Range;

use arrow::datatypes::{DataType, Field};
use weir_types::snapshot::StateFile;
use weir_types::{Code, Error, Result};

use crate::format::block::BlockEncoder;
use crate::format::file::{BLOCK_BYTES, HASH_COLUMN, check_wanted};
use crate::format::writer::{TableWriter, segments_of};
use crate::snapshot::gather::{Gathered, gather_columns};
use crate::snapshot::sort::{Placed, SortedBlock, Stretch, Takes, sort};
use crate::snapshot::store::SnapshotStore;
use crate::tables::frozen::{Gather, Show};
use crate::tables::memory::{Memory, MemoryReservation};
use crate::tables::values::Values;

/// The number of strings that are prefetched together.
const PREFETCHED_STRINGS: usize = 64;

/// Sorts the rows that `list` yields by key hash and writes them to a file. `all` is their count and hash range.
pub(crate) fn write_rows(
    store: &dyn SnapshotStore,
    path: String,
    table: &str,
    columns: &[(Field, Gather)],
    (list, all): (&dyn Fn(Show<'_>), Stretch),
    memory: &Memory,
    wanted: &dyn Fn() -> bool,
) -> Result<StateFile> {
    if columns.iter().any(|(field, gather)| field.data_type() != gather.data_type()) {
        return Err(Error::internal(format!("the column types of state table {table:?} do not match their values")));
    }
    let fields = std::iter::once(Field::new(HASH_COLUMN, DataType::UInt64, false));
    let fields = fields.chain(columns.iter().map(|(field, _)| field.clone())).collect();
    let width = columns.iter().map(|(field, _)| Gathered::width(field.data_type())).sum();
    let held = || MemoryReservation::new(memory, 0);
    let mut rows = Rows {
        writer: TableWriter::create(store, path, table, fields)?,
        columns,
        values: columns.iter().map(|_| Gathered::default()).collect(),
        wanted,
        memory,
        width,
        places: 0,
        sorting: held(),
        gathered: held(),
        block: held(),
    };
    sort(list, (all, width), &mut rows)?;
    rows.writer.finish()
}

struct Rows<'t> {
    writer: TableWriter,
    columns: &'t [(Field, Gather)],
    /// The values of each column in the stretch of rows that is being written.
    values: Vec<Gathered<'t>>,
    wanted: &'t dyn Fn() -> bool,
    memory: &'t Memory,
    /// The bytes per row that the gathered columns take.
    width: usize,
    /// The number of rows in the longest stretch so far.
    places: usize,
    sorting: MemoryReservation,
    gathered: MemoryReservation,
    block: MemoryReservation,
}

impl Takes for Rows<'_> {
    fn allowance(&self) -> u64 {
        // The other half is for the pages that the operator copies meanwhile, and for other jobs.
        self.memory.available() / 2
    }

    fn hold(&mut self, bytes: usize) -> Result<()> {
        self.sorting.set(bytes)
    }

    fn stretch(&mut self, rows: Placed<'_>) -> Result<()> {
        check_wanted(self.wanted)?;
        self.places = self.places.max(rows.rows.len());
        self.gathered.set(self.places * self.width)?;
        gather_columns(self.columns, rows, &mut self.values);
        Ok(())
    }

    fn part(&mut self, part: SortedBlock<'_>) -> Result<()> {
        // Split a part that is larger than a block into several blocks of about equal size.
        let bytes: usize = self.lengths(part, 0).sum();
        let most = bytes.div_ceil(bytes.div_ceil(BLOCK_BYTES).max(1));
        let mut start = 0;
        while start < part.order.len() {
            check_wanted(self.wanted)?;
            let mut bytes = 0;
            let fits = |length: &usize| {
                let has_room = bytes < most;
                if has_room {
                    bytes += length;
                }
                has_room
            };
            let rows = self.lengths(part, start).take_while(fits).count();
            // Reserve memory for the actual size, because the last row alone may exceed the block size.
            self.block.set(self.writer.encoder().bytes_for(bytes))?;
            self.write(part, start..start + rows)?;
            self.block.count(self.writer.encoder().bytes_for(0));
            start += rows;
        }
        Ok(())
    }
}

impl Rows<'_> {
    /// Returns the encoded size of each row of a part, beginning with row `start`.
    fn lengths<'a>(&'a self, part: SortedBlock<'a>, start: usize) -> impl Iterator<Item = usize> + 'a {
        let fixed = |(field, _): &(Field, Gather)| field.data_type().primitive_width().unwrap_or(size_of::<i32>());
        let fixed = size_of::<u64>() + self.columns.iter().map(fixed).sum::<usize>();
        let long: Vec<_> = self.values.iter().map(|column| &column.bytes).filter(|of| !of.is_empty()).collect();
        part.order[start..].iter().map(move |&place| {
            let values = long.iter().filter_map(|values| values[part.from + place as usize]);
            fixed + values.map(<[u8]>::len).sum::<usize>()
        })
    }

    fn write(&mut self, part: SortedBlock<'_>, rows: Range<usize>) -> Result<()> {
        let hashes = &part.hashes[rows.clone()];
        let order = &part.order[rows];
        let (Some(&first), Some(&last)) = (hashes.first(), hashes.last()) else { return Ok(()) };
        let encoder = self.writer.encoder();
        encoder.begin();
        encoder.node(hashes.len(), 0);
        encoder.fill(0, |_| {})?;
        encoder.fill(size_of_val(hashes), |room| {
            room.as_chunks_mut().0.iter_mut().zip(hashes).for_each(|(room, hash)| *room = hash.to_le_bytes());
        })?;
        for ((field, _), values) in self.columns.iter().zip(&self.values) {
            Picked { values, from: part.from, order }.encode(field.data_type(), encoder)?;
        }
        // The file's first column is the key hash, which is not in `self.columns`.
        let segments = self.writer.segment_column().and_then(|column| self.values.get(column.checked_sub(1)?));
        let segments = segments.and_then(|column| {
            let values = column.words.get(part.from..)?;
            segments_of(order.iter().map(|&place| values[place as usize]))
        });
        self.writer.write_encoded(hashes.len(), (first, last), segments)
    }
}

/// A view of a column's values in the row order of a block.
struct Picked<'a, 't> {
    values: &'a Gathered<'t>,
    /// The position in `values` that the entries of `order` are relative to.
    from: usize,
    order: &'a [u32],
}

impl Picked<'_, '_> {
    fn encode(&self, data_type: &DataType, encoder: &mut BlockEncoder) -> Result<()> {
        use DataType::{
            Binary, BinaryView, Boolean, Decimal128, FixedSizeBinary, Float32, LargeBinary, LargeUtf8, List, Map, Null,
            Struct, Utf8, Utf8View,
        };
        let float = |word: i64| f64::from_bits(word as u64) as f32;
        match data_type {
            Null => encoder.node(self.order.len(), self.order.len()),
            Utf8 | Binary => return self.lists(encoder, |end| i32::try_from(end).ok().map(i32::to_le_bytes)),
            LargeUtf8 | LargeBinary => {
                return self.lists(encoder, |end| i64::try_from(end).ok().map(i64::to_le_bytes));
            }
            Utf8View | BinaryView | FixedSizeBinary(_) | Struct(_) | List(_) | Map(..) => {
                let values = self.order.iter().map(|&place| self.values.bytes[self.from + place as usize]);
                return encoder.array(&Values::bytes_to_array(data_type, values)?);
            }
            Boolean => return self.bits(encoder),
            Float32 => return self.fixed(encoder, &self.values.words, |word| float(word).to_le_bytes()),
            Decimal128(_, _) => return self.fixed(encoder, &self.values.wides, i128::to_le_bytes),
            other => match other.primitive_width() {
                Some(1) => return self.fixed(encoder, &self.values.words, |word| (word as i8).to_le_bytes()),
                Some(2) => return self.fixed(encoder, &self.values.words, |word| (word as i16).to_le_bytes()),
                Some(4) => return self.fixed(encoder, &self.values.words, |word| (word as i32).to_le_bytes()),
                Some(8) => return self.fixed(encoder, &self.values.words, i64::to_le_bytes),
                _ => return Err(Error::internal(format!("state files do not support columns of type {other}"))),
            },
        }
        Ok(())
    }

    /// Encodes a fixed-width column.
    fn fixed<T: Copy, const WIDTH: usize>(
        &self,
        encoder: &mut BlockEncoder,
        values: &[T],
        bytes: impl Fn(T) -> [u8; WIDTH],
    ) -> Result<()> {
        self.nulls(encoder, |place| self.values.is_null(place))?;
        let values = values.get(self.from..).ok_or_else(missing)?;
        encoder.fill(self.order.len() * WIDTH, |room| {
            for (room, &place) in room.as_chunks_mut().0.iter_mut().zip(self.order) {
                *room = bytes(values[place as usize]);
            }
        })
    }

    fn bits(&self, encoder: &mut BlockEncoder) -> Result<()> {
        self.nulls(encoder, |place| self.values.is_null(place))?;
        let values = self.values.words.get(self.from..).ok_or_else(missing)?;
        encoder.fill(self.order.len().div_ceil(8), |room| bits(room, self.order, |place| values[place] != 0))
    }

    /// Encodes a string or binary column: its offsets, then its bytes.
    fn lists<const WIDTH: usize>(
        &self,
        encoder: &mut BlockEncoder,
        end_bytes: impl Fn(usize) -> Option<[u8; WIDTH]>,
    ) -> Result<()> {
        let values = self.values.bytes.get(self.from..).ok_or_else(missing)?;
        self.nulls(encoder, |place| self.values.bytes[place].is_none())?;
        let value_at = |place: &u32| values[*place as usize].unwrap_or_default();
        let picked = || self.order.iter().map(value_at);
        let bytes = picked().map(<[u8]>::len).sum();
        if end_bytes(bytes).is_none() {
            return Err(Error::new(Code::ResourceExhausted, "a string in state is longer than 2 GiB"));
        }
        encoder.fill((self.order.len() + 1) * WIDTH, |room| {
            let mut end = 0;
            let ends = std::iter::once(0).chain(picked().map(|value| {
                end += value.len();
                end
            }));
            for (room, end) in room.as_chunks_mut().0.iter_mut().zip(ends) {
                *room = end_bytes(end).unwrap_or([0; WIDTH]);
            }
        })?;
        encoder.fill(bytes, |mut room| {
            for places in self.order.chunks(PREFETCHED_STRINGS) {
                prefetch(places.iter().map(value_at));
                for value in places.iter().map(value_at) {
                    let (next, rest) = room.split_at_mut(value.len());
                    next.copy_from_slice(value);
                    room = rest;
                }
            }
        })
    }

    /// Encodes the field node and the validity bitmap, which is empty if there are no nulls.
    fn nulls(&self, encoder: &mut BlockEncoder, null: impl Fn(usize) -> bool) -> Result<()> {
        let nulls = if self.values.has_nulls() || !self.values.bytes.is_empty() {
            self.order.iter().filter(|&&place| null(self.from + place as usize)).count()
        } else {
            0
        };
        encoder.node(self.order.len(), nulls);
        let bytes = if nulls > 0 { self.order.len().div_ceil(8) } else { 0 };
        encoder.fill(bytes, |room| bits(room, self.order, |place| !null(self.from + place)))
    }
}

/// Loads both ends of each string into the CPU cache. These loads overlap, whereas a copy branches on its length and
/// therefore waits for the cache misses of one string at a time.
fn prefetch<'a>(strings: impl Iterator<Item = &'a [u8]>) {
    let ends = strings.map(|string| string.first().unwrap_or(&0) | string.last().unwrap_or(&0));
    std::hint::black_box(ends.fold(0, |all, byte| all | byte));
}

/// Packs one bit per entry of `order` into `room`, least significant bit first.
fn bits(room: &mut [u8], order: &[u32], bit: impl Fn(usize) -> bool) {
    for (room, places) in room.iter_mut().zip(order.chunks(8)) {
        *room = (0..).zip(places).fold(0, |byte, (at, &place)| byte | u8::from(bit(place as usize)) << at);
    }
}

fn missing() -> Error {
    Error::internal("the values of a state column do not match its type")
}
