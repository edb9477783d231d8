//! Reader groups: the pure state machine and its persistence.

mod assign;
mod checkpoint;
mod durable;
#[cfg(test)]
mod properties;
mod state;
#[cfg(test)]
mod tests;

pub use checkpoint::Start;
pub(crate) use durable::{Groups, missing as no_group};
pub use state::{Command, Group, Reply};
