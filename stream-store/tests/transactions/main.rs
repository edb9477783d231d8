//! Tests of the embedded store's transactions: read-committed readers see each transaction completely or not at all, in
//! order, and never see uncommitted records.

#[cfg(test)]
mod families;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod model;
#[cfg(test)]
mod steps;
