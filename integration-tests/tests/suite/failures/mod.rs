//! Tests that jobs recover from killed processes, lost connections and damaged files.

mod chaos;
mod databases;
mod dead_letters;
mod fallback;
mod kills;
mod local_copies;
mod lost_metadata;
mod neighbours;
mod reconnecting;
mod regions;
mod repairs;
mod restarts;
mod restored_store;
mod snapshot_steps;
mod transfers;
mod upserts;
