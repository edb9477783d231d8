//! Tests snapshot management: taking, listing, limiting, restoring, inspecting and deleting snapshots.

mod backpressure;
mod buckets;
mod catalogue;
mod claims;
mod deleted_streams;
mod explain;
mod governance;
mod health;
mod imports;
mod incremental;
mod input_history;
mod inspect;
mod join_order;
mod limits;
mod policies;
mod quotas;
mod restore;
mod reuse;
mod savepoints;
mod transcripts;
mod update_command;
mod verification;
