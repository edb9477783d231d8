//! Snapshot storage: writing, locating, copying, monitoring and garbage-collecting snapshots.

pub(crate) mod aliases;
pub(crate) mod fit;
pub(crate) mod gc;
pub(crate) mod import;
pub(crate) mod in_flight;
pub(crate) mod lost_jobs;
pub(crate) mod migrations;
pub(crate) mod moved;
pub(crate) mod pin_quotas;
pub(crate) mod pins;
pub(crate) mod restore;
pub(crate) mod roots;
pub(crate) mod stoppable;
pub(crate) mod storage;
pub(crate) mod undo_logs;
