//! The aggregates of numbers, and those that apply to every type.

mod general;
mod ordered;
mod statistics;
mod sums;

pub(crate) use ordered::register_percentile_cont;

use crate::Registry;

pub(super) fn register(registry: &mut Registry) {
    general::register(registry);
    sums::register(registry);
    statistics::register(registry);
    ordered::register(registry);
}
