//! A null buffer builder that is optimised for non-null values. Arrow's builder makes a call for each value, whereas
//! here a non-null value only increments a counter.

use arrow::buffer::{BooleanBuffer, Buffer, NullBuffer};

const BITS: usize = u64::BITS as usize;

/// Records which values of a growing column are null.
#[derive(Debug, Default)]
pub struct NullsBuilder {
    len: usize,
    /// A bit for each value up to the last null, set for a null.
    nulls: Vec<u64>,
}

impl NullsBuilder {
    /// Returns the number of values.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are no values.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends a non-null value or a null.
    #[inline(always)]
    pub fn push(&mut self, is_valid: bool) {
        if !is_valid {
            if self.nulls.len() <= self.len / BITS {
                self.nulls.resize(self.len / BITS + 1, 0);
            }
            self.nulls[self.len / BITS] |= 1 << (self.len % BITS);
        }
        self.len += 1;
    }

    /// Appends nulls until there are `len` values.
    pub fn pad(&mut self, len: usize) {
        self.nulls.resize(self.nulls.len().max(len.div_ceil(BITS)), 0);
        while self.len < len {
            let count = (len - self.len).min(BITS - self.len % BITS);
            self.nulls[self.len / BITS] |= u64::MAX >> (BITS - count) << (self.len % BITS);
            self.len += count;
        }
    }

    /// Returns whether the value at `row` is null.
    #[inline]
    pub fn is_null(&self, row: usize) -> bool {
        self.nulls.get(row / BITS).is_some_and(|nulls| nulls >> (row % BITS) & 1 == 1)
    }

    /// Keeps only the first `len` values.
    pub fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
        self.nulls.truncate(self.len / BITS + 1);
        if let Some(last) = self.nulls.get_mut(self.len / BITS) {
            *last &= (1 << (self.len % BITS)) - 1;
        }
    }

    /// Returns the null buffer, or `None` if there are no nulls, and resets the builder.
    pub fn finish(&mut self) -> Option<NullBuffer> {
        let Self { len, nulls: mut words } = std::mem::take(self);
        words.iter().any(|nulls| *nulls != 0).then(|| {
            words.resize(len.div_ceil(BITS), 0);
            words.iter_mut().for_each(|word| *word = (!*word).to_le());
            NullBuffer::new(BooleanBuffer::new(Buffer::from_vec(words), 0, len))
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn nulls_are_those_that_were_pushed_and_kept(
            steps in prop::collection::vec((prop::collection::vec(prop::bool::weighted(0.97), 0..150), 0_usize..300), 0..5),
        ) {
            let mut builder = NullsBuilder::default();
            let mut plain = Vec::new();
            for (values, kept) in steps {
                values.iter().for_each(|is_valid| builder.push(*is_valid));
                plain.extend(values);
                builder.truncate(kept);
                plain.truncate(kept);
                builder.pad(kept / 2);
                plain.resize(plain.len().max(kept / 2), false);
            }
            prop_assert_eq!(&(0..builder.len()).map(|row| !builder.is_null(row)).collect::<Vec<_>>(), &plain);
            prop_assert_eq!(builder.finish(), plain.contains(&false).then(|| NullBuffer::from(plain)));
        }
    }
}
