//! Parses the addresses of a schema registry and any credentials in them. Errors never quote an address, because it may
//! contain a password.

use percent_encoding::percent_decode_str;
use weir_net::outbound::HttpUrl;
use weir_types::{Error, Result};

/// One address from the option `url`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Address {
    /// The URL without credentials or a trailing slash.
    pub(super) url: HttpUrl,
    /// `name:password`, percent-decoded as RFC 3986 requires.
    pub(super) login: Option<Vec<u8>>,
}

/// Parses the comma-separated addresses of an option.
///
/// # Errors
/// `INVALID_ARGUMENT` for an address that is not a URL of HTTP or HTTPS.
pub(super) fn parse(option: &str, addresses: &str) -> Result<Vec<Address>> {
    let addresses = addresses.split(',').map(|address| address.trim().trim_end_matches('/'));
    addresses.filter(|address| !address.is_empty()).map(|address| parse_one(option, address)).collect()
}

fn parse_one(option: &str, address: &str) -> Result<Address> {
    let invalid = |reason: &str| {
        Error::invalid(format!("option '{option}' has an address {reason}")).with_hint(
            "Write http://host:port or https://name:password@host:port. Percent-encode special characters in a login, for \
             example / as %2F and a comma as %2C.",
        )
    };
    let (scheme, rest) = address.split_once("://").unwrap_or_default();
    let scheme = scheme.to_ascii_lowercase();
    if !matches!(scheme.as_str(), "http" | "https") {
        return Err(invalid("without http:// or https://"));
    }
    let (login, rest) = rest.rsplit_once('@').map_or((None, rest), |(login, rest)| (Some(login), rest));
    if login.is_some_and(|login| login.contains('/')) {
        return Err(invalid("with a slash in its login"));
    }
    let url = format!("{scheme}://{rest}")
        .parse()
        .map_err(|error: Error| invalid("that is not a valid URL").with_detail(error.message))?;
    let login = login.map(|login| {
        let (name, password) = login.split_once(':').unwrap_or((login, ""));
        percent_decode_str(name).chain(*b":").chain(percent_decode_str(password)).collect()
    });
    Ok(Address { url, login })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_its_own_decoded_login() {
        let address =
            |url: &str, login: Option<&str>| Address { url: url.parse().unwrap(), login: login.map(Into::into) };
        assert_eq!(
            parse("url", "http://ann%40x:a%2Fb+c%25@one:8081/, HTTPS://key@two/api ,http://three").unwrap(),
            [
                address("http://one:8081", Some("ann@x:a/b+c%")),
                address("https://two/api", Some("key:")),
                address("http://three", None)
            ]
        );
    }

    #[test]
    fn errors_do_not_repeat_the_password() {
        for addresses in
            ["http://ann:hush/hush@host", "http://ann:hush,hush@host", "ann:hush@host", "http://ann:hush@a b"]
        {
            let error = parse("url", addresses).unwrap_err();
            assert!(!format!("{error:?}").contains("hush"), "{error:?}");
        }
    }
}
