//! Stateless random numbers for generator sources. Each draw is a hash of (seed, field, event number), so any event,
//! and any single field of it, can be generated independently.

/// The 64-bit finaliser of SplitMix64, in which every input bit affects every output bit.
fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// The golden ratio in 64 bits, as in SplitMix64: spreads neighbouring event numbers.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The random numbers of one field.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Draws {
    key: u64,
}

impl Draws {
    /// The draws of field `field` under `seed`.
    pub(crate) fn new(seed: u64, field: u64) -> Self {
        Self { key: mix(mix(seed.wrapping_add(STEP)).wrapping_add(field.wrapping_mul(STEP))) }
    }

    /// Derives an independent sequence from a name.
    pub(crate) fn named(self, name: &str) -> Self {
        // The terminator distinguishes a name from the prefix of a longer name.
        name.bytes().fold(self, |draws, byte| draws.part(byte.into())).part(256)
    }

    /// Derives an independent sequence from a number.
    pub(crate) fn part(self, part: u64) -> Self {
        Self::new(self.key, part)
    }

    /// The draw of one event.
    #[inline(always)]
    pub(crate) fn at(self, event: u64) -> Draw {
        Draw(mix(event.wrapping_mul(STEP).wrapping_add(self.key)))
    }
}

/// 64 random bits; its two halves are independent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Draw(pub(crate) u64);

impl Draw {
    /// Returns a uniform value in `0..bound`, using the upper 32 bits. `bound` must fit in 32 bits.
    #[inline(always)]
    pub(crate) fn upper(self, bound: u64) -> u64 {
        ((self.0 >> 32) * bound) >> 32
    }

    /// Returns a uniform value in `0..bound`, using the lower 32 bits. `bound` must fit in 32 bits.
    #[inline(always)]
    pub(crate) fn lower(self, bound: u64) -> u64 {
        ((self.0 & 0xffff_ffff) * bound) >> 32
    }

    /// Returns a uniform value in `0.0..1.0`.
    #[inline(always)]
    pub(crate) fn unit(self) -> f64 {
        (self.0 >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Returns a uniform value in `min..=max`.
    #[inline(always)]
    pub(crate) fn between(self, min: i64, max: i64) -> i64 {
        let count = u128::from(max.wrapping_sub(min) as u64) + 1;
        min.wrapping_add(((u128::from(self.0) * count) >> 64) as i64)
    }

    /// Returns a uniform value in `0..bound`, using all 64 bits.
    #[inline(always)]
    pub(crate) fn below(self, bound: u64) -> u64 {
        let product = u128::from(self.0) * u128::from(bound);
        (product >> 64) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_are_uniform_and_fields_are_independent() {
        let one = Draws::new(7, 1);
        let other = Draws::new(7, 2);
        let mut cells = [[0_u32; 8]; 8];
        for event in 0..64_000 {
            cells[one.at(event).upper(8) as usize][other.at(event).lower(8) as usize] += 1;
        }
        for count in cells.iter().flatten() {
            assert!((850..1150).contains(count), "{cells:?}");
        }
    }

    #[test]
    fn ranges_include_their_ends() {
        for (min, max) in [(-3, 4), (7, 7), (i64::MIN, i64::MAX)] {
            assert_eq!((Draw(0).between(min, max), Draw(u64::MAX).between(min, max)), (min, max));
        }
    }
}
