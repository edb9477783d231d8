//! Tables that subscribe to a changing set of logs on a remote system, such as the topics of a Kafka cluster.
//!
//! The address and the selected logs are part of such a table's uid, but users edit both between a savepoint and its restore. This
//! trait tells a restore which edits keep the table's state.

use crate::graph::ConnectorSpec;
use crate::snapshot::SplitPosition;

/// The rules by which a restore matches an edited table with the table in a snapshot.
pub trait Subscription: Sync {
    /// Returns the identity option that holds the system's address. The other identity options select the logs.
    fn address_option(&self) -> &'static str;

    /// Returns whether a restore may discard the position of `split`, which is not among the table's `current` splits.
    fn may_discard(&self, table: &ConnectorSpec, split: &str, current: &[SplitPosition]) -> bool;

    /// Returns whether a log that was deleted and created again is read from its beginning. Otherwise the job fails.
    fn reads_recreated_logs(&self, table: &ConnectorSpec) -> bool;
}
