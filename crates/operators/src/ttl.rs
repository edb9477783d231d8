//! State TTL, the time for which state is kept after its last write.

use weir_state::expiry::Expiry;
use weir_types::Result;

use crate::clock::Clock;

/// The maximum number of expired rows or keys that are removed in one step.
pub(crate) const FORGOTTEN_MAX: usize = 8192;

/// The time to live of an operator's state, by processing time.
#[derive(Clone, Debug, Default)]
pub struct StateTtl {
    /// The TTL in milliseconds, or `None` if state never expires.
    pub ttl_ms: Option<u64>,
    /// The source of processing time.
    pub clock: Clock,
}

impl StateTtl {
    /// Creates a tracker of expired rows, or returns `None` if there is no TTL.
    pub(crate) fn expiry(&self) -> Result<Option<Expiry>> {
        self.ttl_ms.map(Expiry::new).transpose()
    }
}
