//! The wire forms of the JobManager's records: the commands and the state of its replicated log, and their views for
//! clients.
//!
//! Only JobManagers need them. In `weir-proto`, they would make every program depend on `weir-coordination`.

mod access;
mod artifacts;
mod catalogue;
mod claims;
pub mod client;
pub mod commands;
mod completion;
mod declared;
mod failure;
mod indexes;
mod input;
mod job_history;
mod output;
#[cfg(test)]
mod protocol_number;
mod quota;
mod recovery;
pub mod state;
mod update;
pub mod writers;

use weir_proto::convert::{all, required};

/// The code that is generated from `metadata.proto`.
#[expect(missing_docs, reason = "generated; the comments are in the .proto file")]
pub mod pb {
    include!(concat!(env!("OUT_DIR"), "/weir.metadata.v1.rs"));
}
