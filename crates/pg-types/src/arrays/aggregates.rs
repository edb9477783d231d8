//! `array_agg`.

use super::stacked;
use crate::{Accumulator, Call, Datum, Param, Registry, Result, SqlState, check_size};

pub(super) fn register(registry: &mut Registry) {
    for parameter in [Param::AnyNonArray, Param::AnyArray] {
        registry.aggregate("array_agg", &[parameter], Param::AnyArray, || Box::<Collector>::default()).accepts_nulls();
    }
}

#[derive(Default)]
struct Collector {
    values: Vec<Datum>,
    size_bytes: usize,
}

impl Accumulator for Collector {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        let value = call.get(0);
        if call.type_of(0).element().is_some() {
            if value.is_null() {
                return Err(SqlState::NULL_VALUE_NOT_ALLOWED.error("cannot accumulate null arrays"));
            }
            let dimensions = &call.array(0)?.dimensions;
            let is_equal = |first: &Datum| matches!(first, Datum::Array(first) if first.dimensions == *dimensions);
            if dimensions.is_empty() || !self.values.first().is_none_or(is_equal) {
                let message = "cannot accumulate arrays that are empty or have different dimensions";
                return Err(SqlState::ARRAY_SUBSCRIPT_ERROR.error(message));
            }
        }
        self.size_bytes += value.size_bytes();
        check_size(self.size_bytes)?;
        self.values.push(value.clone());
        Ok(())
    }

    fn finish(&mut self, call: &Call<'_>) -> Result<Datum> {
        match call.type_of(0).element() {
            _ if self.values.is_empty() => Ok(Datum::Null),
            Some(_) => stacked(&self.values),
            None => Ok(Datum::array(self.values.iter().cloned())),
        }
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.size_bytes
    }
}
