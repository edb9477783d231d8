//! Authentication and authorisation shared by the JobManager and the stream store.
//!
//! Every call passes through [`admit`] before its message is read. That function identifies the [`Caller`] and checks
//! the method's rule in [`calls`], and methods without a rule are rejected. Only the server knows which namespace a
//! message refers to, so it checks the namespace itself, using the request's [`CallContext`].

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

/// Returns the current wall-clock time.
fn now() -> Millis {
    Millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64)
}
