//! Tests of the crate's public interface, using small snapshots that are written with `weir-state`.

#[cfg(test)]
mod compare;
#[cfg(test)]
mod damage;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod output;
#[cfg(test)]
mod queries;
