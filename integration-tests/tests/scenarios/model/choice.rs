//! Weighted random choices, from which scenarios are generated.

use weir_integration_tests::random::Random;

/// An enum whose variants are drawn in proportion to their weights. Its first variant is the default and the simplest.
pub(crate) trait Choice: Copy + 'static {
    const WEIGHTS: &[(Self, usize)];

    fn draw(random: &mut Random) -> Self {
        weighted(random, Self::WEIGHTS)
    }
}

/// Declares enums that implement [`Choice`]. Each variant is followed by its weight.
macro_rules! choices {
    ($($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident: $weight:literal,)+ })+) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub(crate) enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl Choice for $name {
            const WEIGHTS: &[(Self, usize)] = &[$((Self::$variant, $weight),)+];
        }

        impl Default for $name {
            fn default() -> Self {
                Self::WEIGHTS[0].0
            }
        }
    )+};
}
pub(crate) use choices;

pub(crate) fn weighted<T: Clone>(random: &mut Random, weights: &[(T, usize)]) -> T {
    let tickets: Vec<&T> = weights.iter().flat_map(|(value, weight)| std::iter::repeat_n(value, *weight)).collect();
    T::clone(tickets[random.below(tickets.len() as u64) as usize])
}

/// Returns a separate generator for each purpose, so that a new dimension does not change a seed's other choices.
pub(crate) fn generator(seed: u64, purpose: &str) -> Random {
    let mix = |mut random: Random, byte| Random::new(random.below(u64::MAX) ^ u64::from(byte));
    purpose.bytes().fold(Random::new(seed), mix)
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
