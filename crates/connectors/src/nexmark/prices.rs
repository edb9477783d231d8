//! Prices of auctions and bids.

use crate::random::Draw;

/// Prices, `round(10^(6u) · 100)` for a uniform `u`: log-uniform from 1.00 to 1,000,000.00 in cents.
///
/// The power is a product of three table entries of ten bits of `u` each. The tables are made of square roots and products
/// only, which IEEE 754 fixes to the last bit, so that prices are equal on every machine.
#[derive(Debug)]
pub(super) struct Prices {
    tables: Box<[[f64; 1024]; 3]>,
}

impl Prices {
    pub(super) fn new() -> Self {
        let mut root = 1e6_f64;
        let tables = std::array::from_fn(|_| {
            let roots: [f64; 10] = std::array::from_fn(|_| {
                root = root.sqrt();
                root
            });
            std::array::from_fn(|bits| {
                (0..10).filter(|bit| bits >> (9 - bit) & 1 == 1).map(|bit: usize| roots[bit]).product()
            })
        });
        Self { tables: Box::new(tables) }
    }

    /// Maps a random draw to a price.
    #[inline(always)]
    pub(super) fn of(&self, draw: Draw) -> i64 {
        let part = |shift: u32| (draw.0 >> shift & 1023) as usize;
        let [high, middle, low] = &*self.tables;
        let power = high[part(54)] * middle[part(44)] * low[part(34)];
        // The value is positive and below 2^53, so adding 0.5 and truncating rounds it.
        (power * 100.0 + 0.5) as i64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prices_follow_the_power() {
        let prices = Prices::new();
        assert_eq!(prices.of(Draw(0)), 100);
        assert!((99_990_000..=100_000_000).contains(&prices.of(Draw(u64::MAX))));
        for bits in [1_u64 << 63, 3 << 61, 12_345_678_901_234_567_890] {
            let exact = 10_f64.powf((bits >> 34) as f64 / (1_u64 << 30) as f64 * 6.0) * 100.0;
            assert!((prices.of(Draw(bits)) as f64 - exact).abs() <= 0.5 + exact * 1e-9, "{bits}");
        }
    }
}
