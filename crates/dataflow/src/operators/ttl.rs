//! State TTL, the time for which state is kept after its last write.

use weir_state::expiry::Expiry;
use weir_types::Result;

use crate::clock::Clock;

/// So many rows whose time is over go in one step.
pub(crate) const FORGOTTEN_MAX: usize = 8192;

/// The time to live of an operator's state, by processing time.
#[derive(Clone, Debug, Default)]
pub struct StateTtl {
    /// In milliseconds; none: state lives for good.
    pub ttl_ms: Option<u64>,
    /// Which clock counts.
    pub clock: Clock,
}

impl StateTtl {
    /// Tells which rows have gone; none: none ever do.
    pub(crate) fn expiry(&self) -> Result<Option<Expiry>> {
        self.ttl_ms.map(Expiry::new).transpose()
    }
}
