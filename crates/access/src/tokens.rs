//! Generates and hashes tokens. Tokens are too long to guess, so a fast hash is enough to protect them.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac};
use weir_types::access::{Secret, TokenHash};
use weir_types::ids::JobId;
use weir_types::{Error, Result};

/// The prefixes of user tokens and job tokens, which let secret scanners detect leaks.
const PREFIX: &str = "weir_";
const JOB_PREFIX: &str = "weirjob_";

/// The minimum length of a token in a file. A shorter one is probably hand-picked and guessable.
const CHARACTERS_MIN: usize = 20;

/// Generates a random token.
///
/// # Errors
/// `INTERNAL` if the operating system cannot supply random bytes.
pub fn draw() -> Result<Secret> {
    let mut bytes = [0; 32];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Error::internal("could not generate a token"))?;
    Ok(Secret::new(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))))
}

/// Returns the SHA-256 hash that is stored in place of the token.
pub fn hash(token: &Secret) -> TokenHash {
    let mut bytes = [0; digest::SHA256_OUTPUT_LEN];
    bytes.copy_from_slice(digest::digest(&digest::SHA256, token.reveal().as_bytes()).as_ref());
    TokenHash::of_digest(&bytes)
}

/// Reads a server's token file and returns the token's hash.
///
/// # Errors
/// `IO`; `INVALID_ARGUMENT` if the token is too short.
pub fn hash_of_file(path: &Path) -> Result<TokenHash> {
    let text = std::fs::read_to_string(path);
    let text = text.map_err(|error| Error::io(format!("could not read the token in {}", path.display()), &error))?;
    if text.trim().len() < CHARACTERS_MIN {
        return Err(Error::invalid(format!(
            "the token in {} is shorter than {CHARACTERS_MIN} characters",
            path.display()
        ))
        .with_hint("Generate one with `openssl rand -hex 32`."));
    }
    Ok(hash(&Secret::new(text.trim())))
}

/// Derives a job's token deterministically from the cluster's key.
pub fn of_job(key: &Secret, job: &JobId) -> Secret {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.reveal().as_bytes()), job.as_str().as_bytes());
    Secret::new(format!("{JOB_PREFIX}{}", URL_SAFE_NO_PAD.encode(tag)))
}

/// Returns whether `text` has the prefix of a user token.
pub fn is_one(text: &str) -> bool {
    text.starts_with(PREFIX)
}

/// Returns whether `token` has the prefix of a job token.
pub(crate) fn is_of_job(token: &Secret) -> bool {
    token.reveal().starts_with(JOB_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_what_sha256sum_prints() {
        let hash = hash(&Secret::new("abc"));
        assert_eq!(hash.id(), "ba7816bf8f01");
        assert_eq!(String::from(hash), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    }

    #[test]
    fn a_jobs_token_depends_on_job_and_key_and_nothing_else() {
        let key = draw().unwrap();
        let other = draw().unwrap();
        let token = |key, job| of_job(key, &JobId::new(job).unwrap());
        assert_eq!(token(&key, "a"), token(&key, "a"));
        assert!(token(&key, "a") != token(&key, "b") && token(&key, "a") != token(&other, "a"));
    }

    #[test]
    fn a_short_token_in_a_file_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "admin\n").unwrap();
        assert_eq!(hash_of_file(file.path()).unwrap_err().code, weir_types::Code::InvalidArgument);
    }
}
