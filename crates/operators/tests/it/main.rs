//! Tests that compare the stateful operators with naive computations, across checkpoints and restores.

#[cfg(test)]
mod group;
#[cfg(test)]
mod join;
#[cfg(test)]
mod rows;
#[cfg(test)]
mod snapshots;
#[cfg(test)]
mod window;
