//! The SASL mechanism and its credentials.

use std::collections::BTreeMap;
use std::path::PathBuf;

use weir_net::outbound::{HostPolicy, HttpUrl};
use weir_tls_client::{Store, TlsOptions};
use weir_types::{Code, Error, Result};

use super::Secret;
use super::jaas::Jaas;
use super::msk_iam::{IamLogin, MSK_IAM};
use super::properties::Properties;

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const MECHANISMS_HINT: &str =
    "Set 'sasl.mechanism' to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or AWS_MSK_IAM.";

/// The options of the login module in `sasl.jaas.config`.
type ModuleOptions = BTreeMap<String, Secret>;

/// A SASL login.
#[derive(Clone, Debug)]
pub(crate) enum Login {
    Plain {
        user: String,
        password: Secret,
    },
    Scram {
        hash: Scram,
        user: String,
        password: Secret,
        /// Whether user and password are the id and HMAC of a delegation token (KIP-48).
        is_delegation_token: bool,
    },
    OAuth {
        source: TokenSource,
        /// Names and values that follow the token (KIP-342).
        extensions: Vec<(String, Secret)>,
    },
    MskIam(IamLogin),
}

/// The hash function of SCRAM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scram {
    Sha256,
    Sha512,
}

/// Where the token of an OAUTHBEARER login comes from.
#[derive(Clone, Debug)]
pub(crate) enum TokenSource {
    Fixed(Secret),
    File(PathBuf),
    /// An unsigned token, which only brokers for development accept.
    Unsecured {
        subject: String,
    },
    Endpoint(Box<TokenEndpoint>),
}

/// An endpoint that issues tokens for client credentials.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct TokenEndpoint {
    pub(crate) url: HttpUrl,
    pub(crate) tls: Option<TlsOptions>,
    pub(crate) hosts: HostPolicy,
    pub(crate) client_id: String,
    pub(crate) client_secret: Secret,
    /// Whether the id and the secret are URL-encoded in the Authorization header.
    pub(crate) encodes_credentials: bool,
    pub(crate) scope: Option<String>,
}

impl Login {
    pub(super) fn from_properties(given: &mut Properties<'_>, trust_store: Option<&Store>) -> Result<Self> {
        let Some(mechanism) = given.non_empty("sasl.mechanism") else {
            let message = "property 'sasl.mechanism' is not set, and its default, Kerberos (GSSAPI), is not supported";
            return Err(Error::new(Code::Unsupported, message).with_hint(MECHANISMS_HINT));
        };
        let unsupported = |name: &str| {
            let message = format!("property 'sasl.mechanism': {name} is not supported");
            Err(Error::new(Code::Unsupported, message).with_hint(MECHANISMS_HINT))
        };
        match mechanism.to_ascii_uppercase().as_str() {
            "PLAIN" => Self::with_password(None, module(given)?),
            "SCRAM-SHA-256" => Self::with_password(Some(Scram::Sha256), module(given)?),
            "SCRAM-SHA-512" => Self::with_password(Some(Scram::Sha512), module(given)?),
            "OAUTHBEARER" => {
                let options = module(given)?.map(|jaas| jaas.options).unwrap_or_default();
                let extensions = extensions(&options)?;
                Ok(Self::OAuth { source: TokenSource::from_properties(given, options, trust_store)?, extensions })
            }
            MSK_IAM => {
                IamLogin::from_module(module(given)?.map(|jaas| jaas.options).unwrap_or_default()).map(Self::MskIam)
            }
            "GSSAPI" => unsupported("Kerberos (GSSAPI)"),
            _ => unsupported(mechanism),
        }
    }

    fn with_password(scram: Option<Scram>, jaas: Option<Jaas>) -> Result<Self> {
        let expected = if scram.is_some() { "ScramLoginModule" } else { "PlainLoginModule" };
        let wrong =
            || Error::invalid(format!("property 'sasl.jaas.config' must be a {expected} with username and password"));
        // Both modules only supply a name and a password, so Java accepts either of them.
        let jaas = jaas.filter(|jaas| matches!(jaas.module.as_str(), "PlainLoginModule" | "ScramLoginModule"));
        let mut options = jaas.ok_or_else(wrong)?.options;
        let Secret(user) = options.remove("username").ok_or_else(wrong)?;
        let password = options.remove("password").ok_or_else(wrong)?;
        let is_delegation_token = options.get("tokenauth").is_some_and(|value| value.0.eq_ignore_ascii_case("true"));
        Ok(match scram {
            Some(hash) => Self::Scram { hash, user, password, is_delegation_token },
            None => Self::Plain { user, password },
        })
    }
}

fn module(given: &mut Properties<'_>) -> Result<Option<Jaas>> {
    let parse = |text| {
        Jaas::parse(text).ok_or_else(|| {
            Error::invalid("property 'sasl.jaas.config' cannot be parsed")
                .with_hint("Write it as MODULE required name=\"value\" …;")
        })
    };
    given.non_empty("sasl.jaas.config").map(parse).transpose()
}

/// Collects SASL extensions, whose syntax RFC 7628 restricts.
fn extensions(options: &ModuleOptions) -> Result<Vec<(String, Secret)>> {
    let mut extensions = Vec::new();
    for (option, value) in options {
        let name = option.strip_prefix("extension_").or_else(|| option.strip_prefix("unsecuredLoginExtension_"));
        let Some(name) = name else { continue };
        let is_valid_name = !matches!(name, "" | "auth") && name.bytes().all(|byte| byte.is_ascii_alphabetic());
        let is_valid_value =
            !value.0.is_empty() && value.0.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t' | b'\r' | b'\n'));
        if !is_valid_name || !is_valid_value {
            return Err(Error::invalid(format!("property 'sasl.jaas.config': {option} is not a valid SASL extension"))
                .with_hint(
                    "Its name must consist of letters and must not be 'auth'; its value must be printable ASCII.",
                ));
        }
        extensions.push((name.to_owned(), value.clone()));
    }
    Ok(extensions)
}

impl TokenSource {
    fn from_properties(
        given: &mut Properties<'_>,
        mut options: ModuleOptions,
        trust_store: Option<&Store>,
    ) -> Result<Self> {
        if let Some(token) = options.remove("token") {
            return Ok(Self::Fixed(token));
        }
        let Some(url) = given.non_empty(TOKEN_URL) else {
            let Secret(subject) = options.remove("unsecuredLoginStringClaim_sub").ok_or_else(|| {
                Error::invalid(format!("property '{TOKEN_URL}' is missing"))
                    .with_hint("Set it to the URL that issues tokens, or to file:///PATH of a token. Java callback handlers cannot be loaded.")
            })?;
            return Ok(Self::Unsecured { subject });
        };
        if let Some(path) = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")) {
            return Ok(Self::File(path.into()));
        }
        let url: HttpUrl = url.parse().map_err(|error: Error| {
            Error::invalid(format!("property '{TOKEN_URL}' is not a valid URL"))
                .with_detail(error.message)
                .with_hint("It must begin with https://, http:// or file://.")
        })?;
        let mut setting = |property: &str, option: &str| {
            given.non_empty(property).map(Secret::from).or_else(|| options.remove(option))
        };
        let client_id = setting("sasl.oauthbearer.client.credentials.client.id", "clientId");
        let client_secret = setting("sasl.oauthbearer.client.credentials.client.secret", "clientSecret");
        let scope = setting("sasl.oauthbearer.scope", "scope").map(|Secret(scope)| scope);
        let (Some(Secret(client_id)), Some(client_secret)) = (client_id, client_secret) else {
            return Err(Error::invalid("property 'sasl.jaas.config' must give clientId and clientSecret").with_hint(
                "Only the client credentials grant is supported; the jwt-bearer grant (assertions) is not.",
            ));
        };
        let tls = TlsOptions { trust_store: trust_store.cloned(), adds_system_roots: true, ..TlsOptions::default() };
        Ok(Self::Endpoint(Box::new(TokenEndpoint {
            tls: url.is_https().then_some(tls),
            url,
            hosts: HostPolicy::default(),
            client_id,
            client_secret,
            encodes_credentials: given.flag("sasl.oauthbearer.header.urlencode", false)?,
            scope,
        })))
    }
}
