//! Runs user-defined Python and Java functions in worker processes, and stores the files that contain them.
//!
//! The sources of the workers, in the directories `python` and `java`, are embedded in this crate.
//! `docs/internals/worker-protocol.md` describes their protocol.
//!
//! Invariants: no response of a worker is trusted, and a worker does not outlive the server that started it.

mod artifacts;
mod columns;
mod config;
mod exposure;
mod host;
mod identity;
mod java;
mod parameters;
mod process;
mod protocol;
mod python;
mod resolver;
mod runtime;
mod supervisor;
mod wire_type;
mod workspace;

pub use artifacts::{ArtifactPart, ArtifactStore};
pub use config::WorkerConfig;
pub use exposure::Exposure;
pub use host::WorkerHost;
pub use identity::WorkerIdentity;
pub use resolver::WorkerResolver;
pub use runtime::job_runtime;
