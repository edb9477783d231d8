//! Masks secrets in options, which may be displayed later, including to other users.

use weir_types::connector::{ConnectorKind, MASK, SECRET, has_url_credentials, is_secret_key};
use weir_types::migration::JOB_PARAMETERS;

use crate::nameable;

/// Returns an option's value for display, masked if it contains a secret.
pub fn shown<'a>(key: &str, value: &'a str) -> &'a str {
    // The value of the job parameters has keys of its own.
    let has_secret =
        is_secret(key) || has_url_credentials(key, value) || (key == JOB_PARAMETERS && is_secret_key(value));
    if value.starts_with(SECRET) || !has_secret { value } else { MASK }
}

/// Returns whether an option is secret, based on its key or on any connector's declaration of it.
fn is_secret(key: &str) -> bool {
    let is_marked = |kind: ConnectorKind| kind.descriptor().option(key).is_some_and(|option| option.secret);
    is_secret_key(key) || nameable().any(is_marked)
}
