//! A placeholder for the sink that delivers query results to a waiting client.
//!
//! That sink communicates with the JobManager, which connectors do not do. TaskManagers therefore supply the
//! implementation, and it is unavailable elsewhere.

use crate::Runtime;

/// The runtime of the `client` connector.
pub(crate) struct Client;

impl Runtime for Client {}
