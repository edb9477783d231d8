//! Decides from statistics that a manifest, a file or a row group has no wanted row. This file does no I/O.

use arrow::datatypes::{DataType, TimeUnit};
use parquet::basic::Type as PhysicalType;
use parquet::file::metadata::ColumnChunkMetaData;
use weir_connector_kinds::iceberg::Transform;
use weir_connector_kinds::row_group_filter::{Bound, ColumnRange};

use crate::datum::Datum;
use crate::manifest::{Entry, Manifest};
use crate::metadata::{Field, TableMetadata, Type, partition};

type Bounds<'a> = [Option<Datum<'a>>; 2];

/// An inclusive range that has a column's value in every wanted row.
#[derive(Clone, Debug)]
pub(crate) struct ValueRange {
    pub(super) field: Field,
    bounds: Bounds<'static>,
}

impl ValueRange {
    /// Converts the range of a column that is declared with the type `declared`.
    pub(crate) fn new(field: &Field, declared: &DataType, range: &ColumnRange) -> Option<Self> {
        // One declared unit stands for this many stored ones.
        let units = match (declared, &field.of) {
            (DataType::Timestamp(unit, _), Type::Timestamp { has_nanoseconds, .. }) => match (unit, has_nanoseconds) {
                (TimeUnit::Millisecond, false) => 1000,
                (TimeUnit::Microsecond, false) | (TimeUnit::Nanosecond, true) => 1,
                _ => return None,
            },
            (DataType::Decimal128(_, own), Type::Decimal(_, scale)) if own == scale => 1,
            (_, Type::Int | Type::Long | Type::Date | Type::String) => 1,
            _ => return None,
        };
        let datum = |bound: &Option<Bound>, rest: i128| match bound.as_ref()? {
            Bound::Number(number) if matches!(field.of, Type::Decimal(..)) => Some(Datum::Number(*number)),
            Bound::Number(number) => Some(Datum::Number(i64::try_from(number * units + rest).ok()?.into())),
            Bound::Text(bytes) => Some(Datum::Bytes(bytes.clone().into())),
        };
        Some(Self { field: field.clone(), bounds: [datum(&range.lower, 0), datum(&range.upper, units - 1)] })
    }

    pub(crate) fn excludes_manifest(&self, table: &TableMetadata, manifest: &Manifest) -> bool {
        self.excludes_partitions(table, manifest.spec_id, |index, of| {
            let summary = manifest.partitions.get(index);
            [0, 1].map(|end| Datum::from_bound(of, summary?.bounds[end].as_ref()?))
        })
    }

    pub(crate) fn excludes_file(&self, table: &TableMetadata, file: &Entry) -> bool {
        let stored = file.metrics.bounds_of(self.field.id).map(|bound| Datum::from_bound(&self.field.of, bound?));
        are_disjoint(&self.bounds, &stored)
            || self.excludes_partitions(table, file.spec_id, |index, _| {
                [0, 1].map(|_| file.partition_value(index).cloned())
            })
    }

    pub(super) fn excludes_chunk(&self, chunk: &ColumnChunkMetaData) -> bool {
        // Files that were added from elsewhere can have times in other units.
        let is_comparable = match (&self.field.of, chunk.column_descr().logical_type_ref()) {
            (Type::Timestamp { has_nanoseconds, .. }, logical) => {
                let unit =
                    if *has_nanoseconds { parquet::basic::TimeUnit::NANOS } else { parquet::basic::TimeUnit::MICROS };
                [false, true]
                    .iter()
                    .any(|is_utc| logical == Some(&parquet::basic::LogicalType::timestamp(*is_utc, unit)))
            }
            _ => {
                chunk.column_descr().sort_order() != parquet::basic::SortOrder::UNSIGNED
                    || self.field.of == Type::String
            }
        };
        is_comparable && are_disjoint(&self.bounds, &chunk_bounds(chunk, &self.field.of))
    }

    /// `stored` returns the least and the greatest value of a partition field, given its position and its type.
    fn excludes_partitions<'a>(
        &self,
        table: &TableMetadata,
        spec_id: i32,
        stored: impl Fn(usize, &Type) -> Bounds<'a>,
    ) -> bool {
        let fields = table.spec(spec_id).into_iter().flat_map(|spec| spec.fields.iter().enumerate());
        fields.filter(|(_, field)| field.source_id == self.field.id).any(|(index, field)| {
            let Some(transform) = field.transform() else { return false };
            let Some(of) = partition::result_type(transform, &self.field.of) else { return false };
            let wanted =
                self.bounds.each_ref().map(|bound| partition::apply(transform, &self.field.of, bound.as_ref()?));
            let is_ordered = match transform {
                Transform::Bucket(_) => self.bounds[0] == self.bounds[1],
                // Old writers have rounded times before 1970 up.
                Transform::Year | Transform::Month | Transform::Day | Transform::Hour => {
                    wanted.iter().flatten().all(|value| *value >= Datum::Number(0))
                }
                // The partition of the least integers wraps around.
                Transform::Truncate(width) => partition::least_integer(&of).is_none_or(|least| {
                    self.bounds[0].as_ref().is_some_and(|lower| *lower >= Datum::Number(least + i128::from(width)))
                }),
                _ => true,
            };
            is_ordered && are_disjoint(&wanted, &stored(index, &of))
        })
    }
}

pub(crate) fn are_disjoint(one: &Bounds<'_>, other: &Bounds<'_>) -> bool {
    let is_less = |left: &Option<Datum<'_>>, right: &Option<Datum<'_>>| match left.as_ref().zip(right.as_ref()) {
        Some((Datum::Number(left), Datum::Number(right))) => left < right,
        Some((Datum::Bytes(left), Datum::Bytes(right))) => left < right,
        _ => false,
    };
    is_less(&one[1], &other[0]) || is_less(&other[1], &one[0])
}

/// Returns the least and the greatest value of a column in a row group. Floats have none, because theirs omit NaN.
pub(super) fn chunk_bounds<'a>(chunk: &'a ColumnChunkMetaData, of: &Type) -> Bounds<'a> {
    let is_integer = matches!(chunk.column_type(), PhysicalType::INT32 | PhysicalType::INT64);
    // Old writers have compared byte arrays as signed bytes.
    let statistics = chunk.statistics().filter(|statistics| is_integer || !statistics.is_min_max_deprecated());
    let bounds = statistics.map_or([None, None], |statistics| [statistics.min_bytes_opt(), statistics.max_bytes_opt()]);
    bounds.map(|bytes| Datum::from_bound(if is_integer { &Type::Long } else { of }, bytes?))
}
