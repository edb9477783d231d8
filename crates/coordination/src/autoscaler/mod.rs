//! Recommends a parallelism for each job, and decides when to apply it.
//!
//! [`Autoscaler`] is the policy, which sees only numbers. [`evaluate`] derives them from a job's record and diagnosis.

mod policy;
mod signals;

pub use policy::{Autoscaler, Decision, Reason, Recommendation};
pub use signals::{evaluate, is_automatic, slots_wanted, task_managers_wanted};
