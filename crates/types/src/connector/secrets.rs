//! Recognises the options whose values must not be displayed.

/// The prefix of an option value that refers to a secret stored elsewhere.
pub const SECRET: &str = "secret:";

/// The placeholder that is displayed instead of a secret.
pub const MASK: &str = "******";

/// Substrings that mark an option key as secret for any connector. They include those that Flink masks.
const SECRET_KEY_PARTS: [&str; 20] = [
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
    "private.key",
    "api.key",
    "basic.auth",
    "keystore.key",
    "key.pem",
    "passphrase",
    "authorization",
];

/// Returns whether an option's key suggests that its value is a secret.
pub fn is_secret_key(key: &str) -> bool {
    let lower = key.to_lowercase();
    SECRET_KEY_PARTS.iter().any(|part| lower.contains(part))
}

/// Returns whether an option's value contains a URL that may carry credentials.
///
/// A query string or a login without a scheme counts only in URL options. Paths and topic patterns can contain the same
/// characters, and must stay visible because restores compare them.
pub fn has_url_credentials(key: &str, value: &str) -> bool {
    let key = key.to_lowercase();
    let is_url = ["url", "urls", "uri", "endpoint"].iter().any(|suffix| key.ends_with(suffix));
    let has_bare_login = |address: &str| address.split_once('@').is_some_and(|(login, _)| !login.contains("://"));
    // The path of a webhook, such as those of Slack, Teams and Discord, is its password.
    let is_webhook = value.starts_with("http") && value.contains("hook");
    has_login(value)
        || (is_url && (is_webhook || value.contains(['?', '#', '=']) || value.split(',').any(has_bare_login)))
}

/// Returns whether `value` contains a URL with credentials, such as `https://name:password@host`. This is common for
/// schema registries.
fn has_login(value: &str) -> bool {
    value.split("://").skip(1).filter_map(|rest| rest.split_once('@')).any(|(before, _)| {
        // A password may contain slashes, so a colon before the first slash does not always introduce a port.
        before.split_once('/').is_none_or(|(authority, _)| authority.contains(':'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_found_in_urls_but_not_in_paths_topics_or_brokers() {
        assert!(is_secret_key("properties.basic.auth.user.info"));
        for value in
            ["u:p@host:1", "a:1,u:p@b", "http://host?access_token=p", "http://host#p", "https://hooks.example/p"]
        {
            assert!(has_url_credentials("avro-confluent.url", value), "{value}");
            for key in ["path", "topic", "topic-pattern", "properties.bootstrap.servers"] {
                assert!(!has_url_credentials(key, value), "{key}: {value}");
            }
        }
        assert!(!has_url_credentials("avro-confluent.url", "http://a:1,https://b/c@d"));
    }
}
