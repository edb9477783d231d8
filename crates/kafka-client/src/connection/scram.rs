//! SCRAM authentication (RFC 5802), in which client and broker prove knowledge of the password without sending it.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac, pbkdf2};
use weir_types::{Code, Error, Result};

use crate::config::Scram;

/// The maximum iteration count that a broker may request, which bounds the client's CPU time.
const ROUNDS_MAX: u32 = 1_000_000;

/// A SCRAM exchange in progress.
pub(super) struct Exchange {
    hash: Scram,
    /// The client's first message without the GS2 header.
    bare: String,
    nonce: String,
}

/// The data needed to verify the broker's final signature.
pub(super) struct Expected {
    key: hmac::Key,
    message: String,
}

impl Exchange {
    /// Starts an exchange. `extensions` is appended to the first message and must have a comma before each
    /// `name=value`.
    pub(super) fn new(hash: Scram, user: &str, extensions: &str) -> Result<Self> {
        let mut random = [0; 24];
        SystemRandom::new().fill(&mut random).map_err(|_| Error::internal("could not generate a random nonce"))?;
        Ok(Self::with_nonce(hash, user, extensions, STANDARD.encode(random)))
    }

    fn with_nonce(hash: Scram, user: &str, extensions: &str, nonce: String) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Self { hash, bare: format!("n={user},r={nonce}{extensions}"), nonce }
    }

    pub(super) fn first(&self) -> String {
        format!("n,,{}", self.bare)
    }

    /// Computes the client's response to the broker's challenge, and the data for verifying the broker's reply.
    pub(super) fn prove(&self, password: &str, challenge: &[u8]) -> Result<(String, Expected)> {
        let wrong = || Error::new(Code::Corrupt, "could not parse the broker's SCRAM challenge");
        let challenge = std::str::from_utf8(challenge).map_err(|_| wrong())?;
        let field = |name: &str| challenge.split(',').find_map(|part| part.strip_prefix(name)).ok_or_else(wrong);
        let nonce = field("r=")?;
        let salt = STANDARD.decode(field("s=")?).map_err(|_| wrong())?;
        let rounds = field("i=")?.parse().ok().filter(|rounds| *rounds <= ROUNDS_MAX).and_then(NonZeroU32::new);
        let rounds = rounds.ok_or_else(wrong)?;
        if !nonce.starts_with(&self.nonce) {
            return Err(wrong());
        }
        let (derivation, algorithm) = match self.hash {
            Scram::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
            Scram::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
        };
        let hash = algorithm.digest_algorithm();
        let mut salted = vec![0; hash.output_len()];
        pbkdf2::derive(derivation, rounds, &salt, password.as_bytes(), &mut salted);
        let salted = hmac::Key::new(algorithm, &salted);
        let client_key = hmac::sign(&salted, b"Client Key");
        let stored_key = hmac::Key::new(algorithm, digest::digest(hash, client_key.as_ref()).as_ref());
        let last = format!("c=biws,r={nonce}");
        let message = format!("{},{challenge},{last}", self.bare);
        let signature = hmac::sign(&stored_key, message.as_bytes());
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        let key = hmac::Key::new(algorithm, hmac::sign(&salted, b"Server Key").as_ref());
        Ok((format!("{last},p={}", STANDARD.encode(proof)), Expected { key, message }))
    }
}

impl Expected {
    /// Verifies the broker's signature, which proves that it also knows the password.
    pub(super) fn check(&self, answer: &[u8]) -> Result<()> {
        let signature = answer.strip_prefix(b"v=").and_then(|signature| STANDARD.decode(signature).ok());
        let is_right = |signature: Vec<u8>| hmac::verify(&self.key, self.message.as_bytes(), &signature).is_ok();
        if signature.is_some_and(is_right) {
            return Ok(());
        }
        Err(Error::new(
            Code::FailedPrecondition,
            "the broker's SCRAM signature is invalid, so its identity could not be verified",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7677.
    #[test]
    fn the_exchange_matches_the_rfc_7677_example() {
        let exchange = Exchange::with_nonce(Scram::Sha256, "user", "", "rOprNGfwEbeRWgbNEkqO".to_owned());
        assert_eq!(exchange.first(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let challenge = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let (proof, expected) = exchange.prove("pencil", challenge).unwrap();
        assert_eq!(
            proof,
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        expected.check(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=").unwrap();
        assert!(expected.check(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G5=").is_err());
        for broken in ["", "r=other,s=,i=1", "r=rOprNGfwEbeRWgbNEkqO,s=,i=0", "r=rOprNGfwEbeRWgbNEkqO,s=,i=4294967295"]
        {
            assert!(exchange.prove("pencil", broken.as_bytes()).is_err(), "{broken}");
        }
    }
}
