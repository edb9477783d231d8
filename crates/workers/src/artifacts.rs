//! Stores the parts of artifacts as `<checkpoint root>/.artifacts/<namespace>/<hash>/<offset>`. All calls block.
//!
//! Invariant: every read verifies the hash, so a worker never runs other code than its job names.

use std::io::Write;

use sha2::{Digest, Sha256};
use weir_storage::{Bytes, Location, Storage};
use weir_types::artifact::{ARTIFACT_BYTES_MAX, PART_BYTES, missing};
use weir_types::quota::check_namespace;
use weir_types::{Code, Error, Result};

/// One request of an upload.
#[derive(Clone, Debug)]
pub struct ArtifactPart {
    /// The size of the whole artifact.
    pub total_bytes: u64,
    /// The position of `data` in the artifact.
    pub offset: u64,
    /// The contents of the part. They are empty if the request only asks where to continue.
    pub data: Bytes,
}

impl ArtifactPart {
    /// Checks the sizes and the offset.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`.
    pub fn validate(&self) -> Result<()> {
        if self.total_bytes > ARTIFACT_BYTES_MAX {
            return Err(Error::invalid(format!("an artifact cannot be larger than {} MiB", ARTIFACT_BYTES_MAX >> 20)));
        }
        let expected_bytes = self.total_bytes.saturating_sub(self.offset).min(PART_BYTES as u64);
        if !self.offset.is_multiple_of(PART_BYTES as u64) || ![0, expected_bytes].contains(&(self.data.len() as u64)) {
            return Err(Error::invalid("the part of the artifact has an invalid offset or size")
                .with_hint(format!("Send parts of {PART_BYTES} bytes. Only the last one may be smaller.")));
        }
        Ok(())
    }
}

/// The artifacts of one namespace.
#[derive(Clone, Debug)]
pub struct ArtifactStore {
    directory: Location,
    namespace: String,
}

impl ArtifactStore {
    /// Locates the artifacts of a namespace, without any I/O.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if an argument is malformed.
    pub fn new(checkpoint_root: &str, namespace: &str) -> Result<Self> {
        check_namespace(namespace)?;
        let directory = Location::parse(checkpoint_root)?.join(".artifacts").join(namespace);
        Ok(Self { directory, namespace: namespace.to_owned() })
    }

    /// Stores a validated part if it is the first missing one, and returns the number of bytes that are then stored.
    /// A damaged artifact is discarded, so that uploading it again repairs it.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the part completes an artifact that does not have the hash, or an error of the storage.
    pub fn append(&self, hash: &str, part: &ArtifactPart) -> Result<u64> {
        let mut stored_bytes: u64 = self.parts(hash)?.iter().map(|(_, bytes)| bytes).sum();
        if !part.data.is_empty() && part.offset == stored_bytes {
            Storage::process().put(&self.directory.join(hash).join(&part.offset.to_string()), &part.data)?;
            stored_bytes += part.data.len() as u64;
        }
        let is_partial = stored_bytes < part.total_bytes && stored_bytes.is_multiple_of(PART_BYTES as u64);
        if is_partial || self.read(hash, &mut std::io::sink())? == hash {
            return Ok(stored_bytes);
        }
        self.delete(hash)?;
        if part.data.is_empty() && part.total_bytes > 0 {
            return Ok(0);
        }
        Err(Error::invalid(format!("the uploaded file does not have the SHA-256 hash {hash}")))
    }

    /// Deletes an artifact if it exists.
    ///
    /// # Errors
    /// An error of the storage.
    pub fn delete(&self, hash: &str) -> Result<()> {
        let storage = Storage::process();
        let directory = self.directory.join(hash);
        let files: Vec<_> = storage.list(&directory)?.files.iter().map(|file| directory.join(&file.name)).collect();
        storage.delete_many(&files)?;
        storage.delete_directory(&directory).map(drop)
    }

    /// Writes an artifact to `target`, and verifies it.
    pub(crate) fn copy_to(&self, hash: &str, target: &mut impl Write) -> Result<()> {
        if self.read(hash, target)? == hash {
            Ok(())
        } else if self.parts(hash)?.is_empty() {
            // The storage may only be unmounted, so the error must let the job restart.
            Err(Error { code: Code::FailedPrecondition, ..missing(&self.namespace, hash) })
        } else {
            Err(Error::new(Code::FailedPrecondition, format!("artifact {hash} is incomplete or damaged"))
                .with_hint("Upload the file again."))
        }
    }

    /// Writes the stored parts to `target`, and returns their actual hash.
    fn read(&self, hash: &str, target: &mut impl Write) -> Result<String> {
        let mut hasher = Sha256::new();
        for (part, _) in self.parts(hash)? {
            let data = Storage::process().read(&part)?;
            hasher.update(&data);
            target.write_all(&data).map_err(|error| Error::io(format!("could not copy artifact {hash}"), &error))?;
        }
        Ok(hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// Returns the location and size of each part before the first gap.
    fn parts(&self, hash: &str) -> Result<Vec<(Location, u64)>> {
        let directory = self.directory.join(hash);
        let files = Storage::process().list(&directory)?.files;
        let mut parts = Vec::new();
        let mut offset = 0;
        while let Some(file) = files.iter().find(|file| file.bytes > 0 && file.name.parse::<u64>() == Ok(offset)) {
            parts.push((directory.join(&file.name), file.bytes));
            offset += file.bytes;
        }
        Ok(parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH_OF_ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[test]
    fn wrong_contents_are_never_served_and_an_upload_repairs_them() {
        let root = tempfile::tempdir().unwrap();
        let store = ArtifactStore::new(root.path().to_str().unwrap(), "shop").unwrap();
        let append = |data: &'static str| {
            store.append(HASH_OF_ABC, &ArtifactPart { total_bytes: 3, offset: 0, data: data.into() })
        };
        let failure = || store.copy_to(HASH_OF_ABC, &mut Vec::new()).err().map(|error| error.code);
        assert_eq!(append("abd").unwrap_err().code, Code::InvalidArgument);
        assert_eq!(failure(), Some(Code::FailedPrecondition));
        assert_eq!(append("abc").unwrap(), 3);
        assert_eq!(append("bad").unwrap(), 3);
        assert_eq!(failure(), None);

        std::fs::write(root.path().join(".artifacts/shop").join(HASH_OF_ABC).join("0"), "ab").unwrap();
        assert_eq!(failure(), Some(Code::FailedPrecondition));
        assert_eq!(append("").unwrap(), 0);
        assert_eq!(append("abc").unwrap(), 3);
    }
}
