//! Tests of state tables and snapshot files through the public interface.

#[cfg(test)]
mod allocations;
#[cfg(test)]
mod key_hash;
#[cfg(test)]
mod keys;
#[cfg(test)]
mod memory;
#[cfg(test)]
mod merge;
#[cfg(test)]
mod runs;
#[cfg(test)]
mod snapshot;
