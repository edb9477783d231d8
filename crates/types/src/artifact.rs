//! References to artifacts, which are the uploaded jars and Python files of user-defined functions.
//!
//! Invariant: the hash and the name of a parsed reference are safe to use as file names.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// The prefix of an artifact's URI.
pub const SCHEME: &str = "artifact://";
/// The size of the parts in which an artifact is uploaded and stored. The last part may be smaller.
pub const PART_BYTES: usize = 4 << 20;
/// The maximum size of an artifact.
pub const ARTIFACT_BYTES_MAX: u64 = 512 << 20;

const HASH_DIGITS: usize = 64;
const NAME_BYTES_MAX: usize = 255;

/// An artifact, which a script names as `artifact://HASH/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ArtifactRef {
    /// The SHA-256 hash of the contents, in lower-case hexadecimal digits.
    pub hash: String,
    /// The file name under which a worker sees the artifact.
    pub name: String,
}

impl ArtifactRef {
    /// Creates a reference.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the hash or the name is malformed.
    pub fn new(hash: &str, name: &str) -> Result<Self> {
        if !is_hash(hash) {
            return Err(Error::invalid("the hash of an artifact must have 64 lower-case hexadecimal digits"));
        }
        let is_reserved = |character: char| character.is_control() || "/\\',".contains(character);
        if matches!(name, "" | "." | "..") || name.len() > NAME_BYTES_MAX || name.contains(is_reserved) {
            return Err(Error::invalid(format!("{name:?} is not a valid name for an artifact"))
                .with_hint("Use a file name without slashes, commas and quotes."));
        }
        Ok(Self { hash: hash.to_owned(), name: name.to_owned() })
    }

    /// Parses an artifact's URI.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for any other text, including the path of a file.
    pub fn parse(text: &str) -> Result<Self> {
        let (hash, name) = text.strip_prefix(SCHEME).and_then(|rest| rest.split_once('/')).ok_or_else(|| {
            Error::invalid(format!("file {text} has not been uploaded")).with_hint(
                "`weir run` and `weir sql` upload the files that exist on their machine, so check the path. \
                 Other clients send the file to /api/v1/artifacts and use the returned URI.",
            )
        })?;
        Self::new(hash, name)
    }
}

impl fmt::Display for ArtifactRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}", self.hash, self.name)
    }
}

/// Returns the hashes of the artifacts that a statement names.
pub fn hashes_in(statement: &str) -> impl Iterator<Item = &str> {
    statement.split(SCHEME).skip(1).filter_map(|rest| rest.get(..HASH_DIGITS)).filter(|hash| is_hash(hash))
}

/// Returns the error for an artifact that a namespace does not have.
pub fn missing(namespace: &str, hash: &str) -> Error {
    Error::not_found(format!("artifact {hash} does not exist in namespace {namespace}"))
        .with_hint("Upload the file again, for example by naming its path in ADD JAR or 'python.files'.")
}

fn is_hash(text: &str) -> bool {
    text.len() == HASH_DIGITS && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hash_and_a_plain_file_name_are_accepted() {
        let hash = "0a".repeat(32);
        let uri = format!("artifact://{hash}/my functions.jar");
        assert_eq!(ArtifactRef::parse(&uri).unwrap().to_string(), uri);
        assert_eq!(Vec::from_iter(hashes_in(&format!("USING JAR '{uri}', JAR 'artifact://x'"))), [&hash]);
        for name in ["", "..", "../a", "a,b", "a'b"] {
            assert!(ArtifactRef::new(&hash, name).is_err(), "{name}");
        }
        assert!(ArtifactRef::parse("/opt/a.jar").is_err());
        assert!(ArtifactRef::parse("artifact://../a.jar").is_err());
    }
}
