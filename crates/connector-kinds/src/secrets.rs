//! Masks secrets in options, which may be displayed later, including to other users.

use weir_types::connector::{ConnectorKind, MASK, SECRET, has_login};

use crate::nameable;

/// Substrings that mark an option key as secret for any connector, as in Flink.
const PARTS: [&str; 13] = [
    "password",
    "secret",
    "fs.azure.account.key",
    "apikey",
    "api-key",
    "auth-params",
    "service-key",
    "token",
    "basic-auth",
    "credentials",
    "jaas.config",
    "http-headers",
    "private-key",
];

/// Returns an option's value for display, masked if it contains a secret.
pub fn shown<'a>(key: &str, value: &'a str) -> &'a str {
    if value.starts_with(SECRET) || !(is_secret(key) || has_login(value)) { value } else { MASK }
}

/// Returns whether an option is secret, based on its key or on any connector's declaration of it.
fn is_secret(key: &str) -> bool {
    let lower = key.to_lowercase();
    let is_marked = |kind: ConnectorKind| kind.descriptor().option(key).is_some_and(|option| option.secret);
    PARTS.iter().any(|part| lower.contains(part)) || nameable().any(is_marked)
}
