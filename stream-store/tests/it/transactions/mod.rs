//! Tests of the embedded store's transactions: read-committed readers see each transaction completely or not at all, in
//! order, and never see uncommitted records.

mod families;
mod fixture;
mod model;
mod steps;
