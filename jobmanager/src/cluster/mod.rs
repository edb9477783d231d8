//! JobManager group membership, the replicated metadata, and liveness probing of TaskManager processes.

pub(crate) mod founders;
pub(crate) mod members;
pub(crate) mod metadata;
pub(crate) mod presence;
mod readmission;
