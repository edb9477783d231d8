//! Who asks, and whether they may: what the JobManager and the stream store have in common of it.
//!
//! Every call passes [`admit`] before its message is read. That finds out who the [`Caller`] is, and looks up in [`calls`] whether
//! such a one may make the call at all; what is not in that table is refused. Which namespace the message is about only the
//! server knows: it asks the [`CallContext`] that the call has brought along.

pub mod calls;
pub mod jwt;
pub mod tokens;

mod caller;
mod guard;
mod keyring;
mod trail;

use std::time::{SystemTime, UNIX_EPOCH};

use weir_types::time::Millis;

pub use caller::{CallContext, Caller, JobStreams, Login, Subject};
pub use guard::{Authenticator, Guarded, admit};
pub use keyring::{JobToken, Keyring};
pub use trail::Trail;

/// This machine's clock.
fn now() -> Millis {
    Millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64)
}
