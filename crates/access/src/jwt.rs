//! Validates OpenID Connect JSON Web Tokens from a single issuer.
//!
//! `jsonwebtoken` verifies the signature, the issuer and the audience. This module selects the key, and adds the checks
//! that the library omits or that need the caller's clock.
//!
//! Invariant: no claim is read before the signature is verified. The key's type restricts the algorithm, so a token
//! cannot select `none` or a shared-secret algorithm.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_types::access::{Rights, Secret};
use weir_types::quota::check_owner;
use weir_types::time::Millis;
use weir_types::{Error, Result};

use crate::caller::{Caller, Login};
use crate::keyring::refused;

/// The tolerated clock skew between the issuer and this server.
const LEEWAY_MS: u64 = 30_000;

/// The maximum number of keys of an issuer. An unauthenticated caller's token may be checked against each of them.
const KEYS_MAX: usize = 32;

/// The member of the `events` claim that marks a logout token, which need not declare its type in the header.
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// A trusted token issuer, and the mapping of its claims to users and roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// The required value of `iss`.
    pub name: String,
    /// The value that `aud` must equal or contain.
    pub audience: String,
    /// The claim with the user's name.
    pub user_claim: String,
    /// The claim that lists roles in Weir's syntax.
    pub roles_claim: String,
    /// The claim with the user's groups.
    pub groups_claim: String,
    /// The roles of each group.
    pub groups: BTreeMap<String, Vec<String>>,
    /// The issuer's public keys.
    pub keys: Vec<Key>,
}

/// A public key in JSON Web Key format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Key {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    r#use: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

/// The header of a token. That of the library lacks `crit`.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    crit: Option<Value>,
}

impl Header {
    fn of(token: &Secret) -> Option<Self> {
        if !is_one(token) {
            return None;
        }
        serde_json::from_slice(&bytes(token.reveal().split('.').next()?)?).ok()
    }

    /// Returns whether the declared type, if any, is that of an ID token or an access token (RFC 8725, section 3.11).
    fn has_login_type(&self) -> bool {
        let Some(media_type) = self.typ.as_deref().map(str::to_ascii_lowercase) else { return true };
        matches!(media_type.strip_prefix("application/").unwrap_or(&media_type), "jwt" | "at+jwt" | "jose")
    }
}

/// Parses a JSON Web Key Set and returns its usable signing keys, of which there may be none.
///
/// No individual key makes the set invalid (RFC 7517, section 5). Otherwise, the caller would keep the previous set,
/// including keys that the issuer has withdrawn.
///
/// # Errors
/// `INVALID_ARGUMENT` if `set` is not a JSON object with an array of keys.
pub fn keys(set: &[u8]) -> Result<Vec<Key>> {
    #[derive(Deserialize)]
    struct Set {
        keys: Vec<Value>,
    }
    let set: Set = serde_json::from_slice(set).map_err(|error| {
        Error::invalid("the issuer's keys are not a usable JSON Web Key Set").with_detail(error.to_string())
    })?;
    let mut keys: Vec<Key> = set.keys.into_iter().filter_map(Key::for_signatures).collect();
    if keys.is_empty() {
        tracing::warn!("the issuer's key set has no supported signing key");
    } else if keys.len() > KEYS_MAX {
        tracing::warn!(keys = keys.len(), used = KEYS_MAX, "the issuer has too many signing keys");
        keys.truncate(KEYS_MAX);
    }
    Ok(keys)
}

/// Returns whether `token` has the three-part form of a JWT.
pub(crate) fn is_one(token: &Secret) -> bool {
    token.reveal().split('.').count() == 3
}

impl Issuer {
    /// Returns whether no known key matches the token's header. The issuer may have added the key since the last fetch.
    pub fn lacks_key_of(&self, token: &Secret) -> bool {
        Header::of(token).is_some_and(|header| !self.keys.iter().any(|key| key.is_meant_by(&header)))
    }

    pub(crate) fn identify(&self, token: &Secret, now: Millis) -> Result<Caller> {
        let claims = self.verified_claims(token)?;
        // The library also accepts a list of issuers.
        if !claims["iss"].is_string() {
            return Err(self.rejection(&ErrorKind::InvalidIssuer));
        }
        let time = |claim: &Value| claim.as_f64().map(|seconds| Millis((seconds * 1000.0) as u64));
        let expires_at = time(&claims["exp"]).ok_or_else(|| refused("the token has no expiration time (exp)"))?;
        if now >= expires_at.plus(LEEWAY_MS) {
            return Err(refused("the token has expired"));
        }
        if claims.get("nbf").is_some_and(|from| time(from).is_none_or(|from| now.plus(LEEWAY_MS) < from)) {
            return Err(refused("the token is not valid yet (nbf)"));
        }
        Ok(Caller {
            user: self.user(&claims)?,
            login: Login::Oidc,
            rights: self.rights(&claims),
            expires_at: Some(expires_at),
        })
    }

    fn verified_claims(&self, token: &Secret) -> Result<Value> {
        // Reject a header with `crit`, because no extensions are supported.
        let header = Header::of(token).filter(|header| header.crit.is_none());
        let header = header.ok_or_else(|| self.rejection(&ErrorKind::InvalidToken))?;
        let unsigned = || self.rejection(&ErrorKind::InvalidSignature);
        let algorithm: Algorithm = header.alg.parse().map_err(|_| unsigned())?;
        let mut validation = Validation::new(algorithm);
        validation.validate_exp = false;
        validation.set_required_spec_claims(&["iss", "aud"]);
        validation.set_issuer(&[&self.name]);
        validation.set_audience(&[&self.audience]);
        let keys =
            self.keys.iter().filter(|key| key.is_meant_by(&header)).filter_map(|key| key.for_algorithm(algorithm));
        let decoded = keys
            .map(|key| jsonwebtoken::decode::<Value>(token.reveal(), &key, &validation))
            .find(|decoded| !decoded.as_ref().is_err_and(|error| *error.kind() == ErrorKind::InvalidSignature));
        let claims = decoded.ok_or_else(unsigned)?.map_err(|error| self.rejection(error.kind()))?.claims;
        if !header.has_login_type() || claims["events"].get(LOGOUT_EVENT).is_some() {
            return Err(refused("the token is neither an access token nor an ID token"));
        }
        Ok(claims)
    }

    fn rejection(&self, reason: &ErrorKind) -> Error {
        let other_issuer =
            || refused("the token is from another issuer").with_detail(format!("it must be {}", self.name));
        match reason {
            ErrorKind::InvalidSignature => refused("the token is not signed with any of the issuer's keys"),
            ErrorKind::InvalidIssuer => other_issuer(),
            ErrorKind::MissingRequiredClaim(name) if name == "iss" => other_issuer(),
            ErrorKind::InvalidAudience | ErrorKind::MissingRequiredClaim(_) => {
                refused("the token is for another audience").with_detail(format!("it must be {}", self.audience))
            }
            _ => refused("the token is not a JSON Web Token"),
        }
    }

    fn user(&self, claims: &Value) -> Result<String> {
        // Many issuers let users enter any email address, so reject one that is marked as unverified.
        if self.user_claim == "email" && claims.get("email_verified").is_some_and(|said| said != true && said != "true")
        {
            return Err(refused("the issuer has not verified the token's email"));
        }
        let user = claim(claims, &self.user_claim).as_str().filter(|user| check_owner(user).is_ok());
        user.map(str::to_owned).ok_or_else(|| {
            refused(format!("the claim {} of the token is not a valid user name", self.user_claim))
                .with_hint("Set access.oidc.user_claim to a claim that has 1 to 255 characters and no spaces.")
        })
    }

    fn rights(&self, claims: &Value) -> Rights {
        let of_groups = texts(claim(claims, &self.groups_claim)).filter_map(|group| self.groups.get(group)).flatten();
        let mut rights = Rights::default();
        for grant in texts(claim(claims, &self.roles_claim)).chain(of_groups.map(String::as_str)) {
            let _means_nothing_here = rights.grant(grant);
        }
        rights
    }
}

impl Key {
    /// Parses a member of a key set. Returns `None` if it is malformed, unsupported or not meant for signatures.
    fn for_signatures(mut member: Value) -> Option<Self> {
        // Some issuers write the parameters of other key types as null.
        member.as_object_mut()?.retain(|_, parameter| !parameter.is_null());
        let may_verify = member
            .get("key_ops")
            .is_none_or(|operations| texts(operations).any(|name| matches!(name, "verify" | "sign")));
        let mut key: Self = serde_json::from_value(member).ok()?;
        // Some issuers pad these numbers or use the standard Base64 alphabet, contrary to RFC 7518.
        for parameter in [&mut key.n, &mut key.e, &mut key.x, &mut key.y] {
            *parameter = parameter.trim_end_matches('=').replace('+', "-").replace('/', "_");
        }
        let is_set = |parameter: &str| bytes(parameter).is_some_and(|bytes| !bytes.is_empty());
        let is_supported = match (key.kty.as_str(), key.crv.as_str()) {
            ("RSA", _) => is_set(&key.n) && is_set(&key.e),
            ("EC", "P-256" | "P-384") => is_set(&key.x) && is_set(&key.y),
            ("OKP", "Ed25519") => is_set(&key.x),
            _ => false,
        };
        (is_supported && may_verify && key.r#use.as_ref().is_none_or(|purpose| purpose == "sig")).then_some(key)
    }

    fn is_meant_by(&self, header: &Header) -> bool {
        header.kid.is_none() || self.kid.is_none() || self.kid == header.kid
    }

    /// Converts the key for the library. Returns `None` if it must not be used with the algorithm.
    fn for_algorithm(&self, algorithm: Algorithm) -> Option<DecodingKey> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        if self.alg.as_ref().is_some_and(|only| only.parse().ok() != Some(algorithm)) {
            return None;
        }
        let point = |width| {
            let encoded = |text| coordinate(text, width).map(|bytes| URL_SAFE_NO_PAD.encode(bytes));
            DecodingKey::from_ec_components(&encoded(&self.x)?, &encoded(&self.y)?).ok()
        };
        match (self.kty.as_str(), self.crv.as_str(), algorithm) {
            ("RSA", _, RS256 | RS384 | RS512 | PS256 | PS384 | PS512) => {
                let n = bytes(&self.n)?;
                let e = bytes(&self.e)?;
                // Some issuers encode these as signed or fixed-width numbers.
                Some(DecodingKey::from_rsa_raw_components(without_leading_zeros(&n), without_leading_zeros(&e)))
            }
            ("EC", "P-256", ES256) => point(32),
            ("EC", "P-384", ES384) => point(48),
            ("OKP", "Ed25519", EdDSA) => DecodingKey::from_ed_components(&self.x).ok(),
            _ => None,
        }
    }
}

/// Decodes a coordinate to `width` bytes. Some issuers omit leading zeros or add a sign byte, contrary to RFC 7518.
fn coordinate(text: &str, width: usize) -> Option<Vec<u8>> {
    let decoded = bytes(text)?;
    let digits = without_leading_zeros(&decoded);
    let mut padded = vec![0; width.checked_sub(digits.len())?];
    padded.extend_from_slice(digits);
    Some(padded)
}

fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

fn bytes(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

/// Looks up a claim by its exact name, or else as a dot-separated path into nested claims.
fn claim<'a>(claims: &'a Value, name: &str) -> &'a Value {
    claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |within, part| &within[part]))
}

/// Returns the strings of a claim that is either a string or an array.
fn texts(claim: &Value) -> impl Iterator<Item = &str> {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice).iter().filter_map(Value::as_str)
}

#[cfg(test)]
mod tests;
