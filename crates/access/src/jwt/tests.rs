//! Tests of JWT validation: the accepted tokens and each reason for rejection.

use serde_json::json;
use weir_testkit::issuer::Signer;

use super::*;

/// Public keys, and tokens that OpenSSL has signed with them.
const OF_OPENSSL: &str = include_str!("../../testdata/openssl.json");

const NOW: Millis = Millis(1_000_000);

fn issuer(set: &str) -> Issuer {
    Issuer {
        name: "https://issuer.invalid".to_owned(),
        audience: "weir".to_owned(),
        user_claim: "sub".to_owned(),
        roles_claim: "realm.roles".to_owned(),
        groups_claim: "groups".to_owned(),
        groups: [("staff".to_owned(), vec!["viewer:*".to_owned()])].into(),
        keys: keys(set.as_bytes()).unwrap(),
    }
}

fn claims(changed: &Value) -> Value {
    let mut claims = json!({ "iss": "https://issuer.invalid", "aud": "weir", "sub": "ada", "exp": 2000 });
    claims.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
    claims
}

fn said(issuer: &Issuer, token: &str) -> String {
    issuer.identify(&Secret::new(token), NOW).map_or_else(|error| error.message, |caller| caller.user)
}

#[test]
fn openssl_tokens_verify_for_each_algorithm_unless_claims_are_altered() {
    let issuer = issuer(OF_OPENSSL);
    let tokens = serde_json::from_str::<Value>(OF_OPENSSL).unwrap()["tokens"].as_object().unwrap().clone();
    assert_eq!(tokens.len(), 9);
    for (algorithm, token) in tokens {
        let mut parts: Vec<&str> = token.as_str().unwrap().split('.').collect();
        assert_eq!(said(&issuer, &parts.join(".")), "ada", "{algorithm}");
        let other = URL_SAFE_NO_PAD.encode(claims(&json!({ "sub": "eve" })).to_string());
        parts[1] = &other;
        assert_eq!(
            said(&issuer, &parts.join(".")),
            "the token is not signed with any of the issuer's keys",
            "{algorithm}"
        );
    }
}

#[test]
fn claims_must_be_for_here_and_now() {
    let signer = Signer::new("k").unwrap();
    let issuer = issuer(&signer.keys().to_string());
    for (changed, answer) in [
        (json!({ "aud": ["other", "weir"] }), "ada"),
        (json!({ "exp": 971, "nbf": 1030 }), "ada"),
        (json!({ "exp": 970 }), "the token has expired"),
        (json!({ "exp": -1 }), "the token has expired"),
        (json!({ "exp": "2000" }), "the token has no expiration time (exp)"),
        (json!({ "nbf": 1031 }), "the token is not valid yet (nbf)"),
        (json!({ "nbf": "0" }), "the token is not valid yet (nbf)"),
        (json!({ "iss": "https://issuer.invalid/" }), "the token is from another issuer"),
        (json!({ "aud": "weird" }), "the token is for another audience"),
        (json!({ "aud": null }), "the token is for another audience"),
        (json!({ "sub": "../ada" }), "the claim sub of the token is not a valid user name"),
    ] {
        assert_eq!(said(&issuer, &signer.sign(&claims(&changed))), answer, "{changed}");
    }
    let by_email = Issuer { user_claim: "email".to_owned(), ..issuer };
    let email = |is_verified: bool| signer.sign(&claims(&json!({ "email": "a@b", "email_verified": is_verified })));
    assert_eq!(said(&by_email, &email(true)), "a@b");
    assert_eq!(said(&by_email, &email(false)), "the issuer has not verified the token's email");
}

#[test]
fn no_token_chooses_how_it_is_checked() {
    let signer = Signer::new("k").unwrap();
    let stranger = Signer::new("k").unwrap();
    let issuer = issuer(&signer.keys().to_string());
    let claims = claims(&json!({}));
    let unsigned = signer.sign_under(&json!({ "alg": "none" }), &claims);
    let own_key = json!({ "alg": "ES256", "jwk": stranger.keys()["keys"][0] });
    for token in [
        format!("{}.", unsigned.rsplit_once('.').unwrap().0),
        signer.sign_under(&json!({ "alg": "HS256" }), &claims),
        stranger.sign(&claims),
        stranger.sign_under(&own_key, &claims),
    ] {
        assert_eq!(said(&issuer, &token), "the token is not signed with any of the issuer's keys");
    }
    for token in ["..", "a.b.c", &signer.sign_under(&json!({ "alg": "ES256", "crit": ["b64"] }), &claims)] {
        assert_eq!(said(&issuer, token), "the token is not a JSON Web Token");
    }
    assert_eq!(keys(br#"{"keys": [{"kty": "oct", "k": "c2VjcmV0"}]}"#).unwrap(), []);
}

#[test]
fn roles_come_from_their_claim_and_from_groups_that_are_configured() {
    let signer = Signer::new("k").unwrap();
    let changed = json!({ "realm": { "roles": ["developer:shop", "offline_access"] }, "groups": ["staff", "admin"] });
    let caller = issuer(&signer.keys().to_string()).identify(&Secret::new(signer.sign(&claims(&changed))), NOW);
    assert_eq!(caller.unwrap().rights.grants(), ["viewer:*", "developer:shop"]);
}

#[test]
fn subjects_of_common_providers_are_user_names() {
    let signer = Signer::new("k").unwrap();
    let issuer = issuer(&signer.keys().to_string());
    let user = |subject: &str| said(&issuer, &signer.sign(&claims(&json!({ "sub": subject }))));
    for subject in ["auth0|0123", "f:0-1:ada", "o'neil@example.org", "repo:a/b:ref:refs/heads/main", &"x".repeat(255)] {
        assert_eq!(user(subject), subject);
    }
    for subject in ["", "ada\n", "ada ", &"x".repeat(256)] {
        assert_eq!(user(subject), "the claim sub of the token is not a valid user name");
    }
}

#[test]
fn only_access_tokens_and_id_tokens_are_accepted() {
    let signer = Signer::new("k").unwrap();
    let issuer = issuer(&signer.keys().to_string());
    let rejection = "the token is neither an access token nor an ID token";
    for (media_type, expected) in
        [("JWT", "ada"), ("application/AT+jwt", "ada"), ("logout+jwt", rejection), ("dpop+jwt", rejection)]
    {
        let token = signer.sign_under(&json!({ "alg": "ES256", "typ": media_type }), &claims(&json!({})));
        assert_eq!(said(&issuer, &token), expected, "{media_type}");
    }
    assert_eq!(said(&issuer, &signer.sign(&claims(&json!({ "events": { LOGOUT_EVENT: {} } })))), rejection);
}

#[test]
fn unusable_keys_are_skipped_and_do_not_invalidate_their_set() {
    let good = Signer::new("k").unwrap().keys()["keys"][0].clone();
    let with = |name: &str, value: Value| {
        let mut key = good.clone();
        key[name] = value;
        key
    };
    let parse = |members: &[Value]| keys(json!({ "keys": members }).to_string().as_bytes()).unwrap();
    let expected: [Key; 1] = [serde_json::from_value(good.clone()).unwrap()];
    for unusable in [
        json!(7),
        with("kid", json!(7)),
        with("x", Value::Null),
        with("crv", json!("P-521")),
        with("use", json!("enc")),
        with("key_ops", json!(["deriveKey"])),
    ] {
        assert_eq!(parse(&[unusable, with("n", Value::Null)]), expected);
    }
    assert_eq!(parse(&vec![good; KEYS_MAX + 1]).len(), KEYS_MAX);
    assert!(keys(b"{}").is_err());
}

#[test]
fn a_key_in_padded_standard_base64_is_usable() {
    let parsed = keys(br#"{"keys": [{"kty": "RSA", "n": "+/8=", "e": "AQAB"}]}"#).unwrap();
    assert_eq!(bytes(&parsed[0].n), Some(vec![0xfb, 0xff]));
}

#[test]
fn leading_zeros_of_key_parameters_are_not_significant() {
    let mut issuer = issuer(OF_OPENSSL);
    for key in issuer.keys.iter_mut().filter(|key| key.kty != "OKP") {
        for parameter in [&mut key.n, &mut key.e, &mut key.x, &mut key.y] {
            parameter.insert_str(0, "AAAA");
        }
    }
    for token in serde_json::from_str::<Value>(OF_OPENSSL).unwrap()["tokens"].as_object().unwrap().values() {
        assert_eq!(said(&issuer, token.as_str().unwrap()), "ada");
    }
    assert_eq!(coordinate("AQAB", 4), Some(vec![0, 1, 0, 1]));
    assert_eq!(coordinate("AQAB", 2), None);
}

#[test]
fn tokens_that_the_library_alone_accepts_are_rejected() {
    let signer = Signer::new("k").unwrap();
    let issuer = issuer(&signer.keys().to_string());
    let key = issuer.keys[0].for_algorithm(Algorithm::ES256).unwrap();
    let mut validation = Validation::new(Algorithm::ES256);
    validation.validate_nbf = true;
    validation.set_issuer(&[&issuer.name]);
    validation.set_audience(&[&issuer.audience]);
    let exp = 1_u64 << 40;
    let critical = json!({ "alg": "ES256", "crit": ["b64"] });
    for (token, reason) in [
        (signer.sign_under(&critical, &claims(&json!({ "exp": exp }))), "the token is not a JSON Web Token"),
        (signer.sign(&claims(&json!({ "exp": exp, "nbf": exp.to_string() }))), "the token is not valid yet (nbf)"),
        (signer.sign(&claims(&json!({ "exp": exp, "iss": [issuer.name, "b"] }))), "the token is from another issuer"),
    ] {
        jsonwebtoken::decode::<Value>(&token, &key, &validation).unwrap();
        assert_eq!(said(&issuer, &token), reason);
    }
}

#[test]
fn key_sets_that_the_library_rejects_are_usable() {
    let set = json!({ "keys": [{ "kty": "RSA" }, Signer::new("k").unwrap().keys()["keys"][0]] }).to_string();
    assert!(serde_json::from_str::<jsonwebtoken::jwk::JwkSet>(&set).is_err());
    assert_eq!(keys(set.as_bytes()).unwrap().len(), 1);
}

#[test]
fn a_token_without_a_key_id_is_checked_against_every_key() {
    let signer = Signer::new("k").unwrap();
    let set = json!({ "keys": [Signer::new("other").unwrap().keys()["keys"][0], signer.keys()["keys"][0]] });
    let token = signer.sign_under(&json!({ "alg": "ES256" }), &claims(&json!({})));
    assert_eq!(said(&issuer(&set.to_string()), &token), "ada");
}
