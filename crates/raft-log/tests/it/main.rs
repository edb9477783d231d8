//! Tests that start, stop, partition and damage group members, using only the public interface.

#[cfg(test)]
mod damage;
#[cfg(test)]
mod group;
#[cfg(test)]
mod ledger;
#[cfg(test)]
mod single;
