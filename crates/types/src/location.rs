//! Parses user-supplied file locations, which are local paths, `file://` URLs or the URLs of object stores.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use crate::{Code, Error, Result};

/// A file or a directory. It is displayed in a canonical form, which [`Location::parse`] accepts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Location {
    /// A path in a local or mounted file system.
    Local(PathBuf),
    /// An object, or the common prefix of several objects.
    Object(ObjectUrl),
}

/// The API of an object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Provider {
    /// Amazon S3 and compatible stores.
    S3,
    /// Azure Blob Storage.
    Azure,
    /// Google Cloud Storage.
    Gcs,
}

/// A bucket, or an Azure container. It names no host, so a URL cannot direct credentials to another server.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Bucket {
    /// The API of the store.
    pub provider: Provider,
    /// The name of the bucket.
    pub name: String,
    /// The Azure storage account, if the URL names one.
    pub account: Option<String>,
}

/// A location in an object store.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectUrl {
    /// The bucket.
    pub bucket: Bucket,
    /// The key, without a slash at either end. It is not percent-encoded, and is empty for the whole bucket.
    pub key: String,
}

/// Returns whether `text` begins with the scheme of a supported object store.
pub fn is_object_url(text: &str) -> bool {
    split_provider(text).is_some()
}

fn split_provider(text: &str) -> Option<(Provider, &str)> {
    let (scheme, rest) = text.trim_start().split_once("://")?;
    let provider = match scheme.to_ascii_lowercase().as_str() {
        "s3" | "s3a" | "s3n" | "s3p" => Provider::S3,
        "az" | "abfs" | "abfss" | "wasb" | "wasbs" => Provider::Azure,
        "gs" => Provider::Gcs,
        _ => return None,
    };
    Some((provider, rest))
}

impl Bucket {
    /// The errors do not repeat the text, which may contain a password.
    fn parse(provider: Provider, authority: &str) -> Result<Self> {
        let (name, account) = match authority.split_once('@') {
            Some((name, host)) if provider == Provider::Azure => (name, Some(azure_account(host)?)),
            _ => (authority, None),
        };
        let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        if !is_valid {
            return Err(Error::invalid("the URL does not begin with a valid bucket name")
                .with_hint("Write SCHEME://BUCKET/PATH. The endpoint and the credentials are separate settings."));
        }
        Ok(Self { provider, name: name.to_owned(), account })
    }
}

fn azure_account(host: &str) -> Result<String> {
    let domains = [".dfs.core.windows.net", ".blob.core.windows.net"];
    let account = domains.iter().find_map(|domain| host.strip_suffix(domain)).unwrap_or(host);
    if account.is_empty() || !account.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(Error::invalid("the URL does not name a storage account of the public Azure cloud")
            .with_hint("Write az://CONTAINER/PATH, and set the account and the endpoint separately."));
    }
    Ok(account.to_owned())
}

impl ObjectUrl {
    fn parse(provider: Provider, text: &str) -> Result<Self> {
        let (authority, key) = text.split_once('/').unwrap_or((text, ""));
        let bucket = Bucket::parse(provider, authority)?;
        let key = key.trim_end_matches('/');
        let is_invalid = |name: &str| matches!(name, "" | "." | "..") || name.contains(char::is_control);
        if !key.is_empty() && key.split('/').any(is_invalid) {
            return Err(Error::invalid(format!("{key:?} is not a valid path in a bucket"))
                .with_hint("Remove repeated slashes, control characters, and the names `.` and `..`."));
        }
        Ok(Self { bucket, key: key.to_owned() })
    }

    /// Returns the URL of another key in the same bucket.
    #[must_use]
    pub fn with_key(&self, key: impl Into<String>) -> Self {
        Self { bucket: self.bucket.clone(), key: key.into() }
    }

    /// Returns the last component of the key.
    pub fn name(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }

    /// Returns the prefix of the keys below this location.
    pub fn prefix(&self) -> String {
        if self.key.is_empty() { String::new() } else { format!("{}/", self.key) }
    }
}

impl Location {
    /// Parses a path or a URL.
    ///
    /// # Errors
    /// `UNSUPPORTED` for an unknown scheme; `INVALID_ARGUMENT` for a malformed URL.
    pub fn parse(text: &str) -> Result<Self> {
        if let Some((provider, rest)) = split_provider(text) {
            return ObjectUrl::parse(provider, rest).map(Self::Object);
        }
        path(text).map(|path| Self::Local(path.into()))
    }

    /// Appends a relative path, which may be empty.
    #[must_use]
    pub fn join(&self, relative: &str) -> Self {
        match self {
            _ if relative.is_empty() => self.clone(),
            Self::Local(path) => Self::Local(path.join(relative)),
            Self::Object(url) => Self::Object(url.with_key(url.prefix() + relative.trim_end_matches('/'))),
        }
    }

    /// Returns the enclosing directory, or `None` for the root of a file system or a bucket.
    pub fn parent(&self) -> Option<Self> {
        match self {
            Self::Local(path) => path.parent().map(Self::from),
            Self::Object(url) if url.key.is_empty() => None,
            Self::Object(url) => Some(Self::Object(url.with_key(url.key.rsplit_once('/').unwrap_or_default().0))),
        }
    }

    /// Returns the last component, or `None` for a root.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Local(path) => path.file_name()?.to_str(),
            Self::Object(url) => Some(url.name()).filter(|name| !name.is_empty()),
        }
    }

    /// Returns whether this is `base` or a location below it.
    pub fn starts_with(&self, base: &Self) -> bool {
        match (self, base) {
            (Self::Local(path), Self::Local(base)) => path.starts_with(base),
            (Self::Object(url), Self::Object(base)) => {
                url.bucket == base.bucket && url.prefix().starts_with(&base.prefix())
            }
            _ => false,
        }
    }

    /// Returns the path of a local location.
    pub fn as_local(&self) -> Option<&Path> {
        match self {
            Self::Local(path) => Some(path),
            Self::Object(_) => None,
        }
    }

    /// Returns whether the location is in a file system.
    pub fn is_local(&self) -> bool {
        self.as_local().is_some()
    }
}

impl FromStr for Location {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Self::parse(text)
    }
}

impl From<PathBuf> for Location {
    fn from(path: PathBuf) -> Self {
        Self::Local(path)
    }
}

impl From<&Path> for Location {
    fn from(path: &Path) -> Self {
        Self::Local(path.to_owned())
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.provider {
            Provider::S3 => "s3",
            Provider::Azure => "az",
            Provider::Gcs => "gs",
        };
        write!(f, "{scheme}://{}", self.name)?;
        self.account.iter().try_for_each(|account| write!(f, "@{account}"))
    }
}

impl fmt::Display for ObjectUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.key.is_empty() { self.bucket.fmt(f) } else { write!(f, "{}/{}", self.bucket, self.key) }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(path) => path.display().fmt(f),
            Self::Object(url) => url.fmt(f),
        }
    }
}

/// Returns the path that `location` refers to. A location without a scheme is returned unchanged.
///
/// # Errors
/// `UNSUPPORTED` for schemes other than `file`; `INVALID_ARGUMENT` for a `file://` URL with a host.
pub fn path(location: &str) -> Result<&str> {
    match location.split_once("://") {
        Some(("file", path)) if path.starts_with('/') => Ok(path),
        Some(("file", _)) => Err(Error::invalid(format!("{location:?} specifies a host instead of a path"))
            .with_hint("Write three slashes before an absolute path: file:///PATH.")),
        Some((scheme, _)) if !scheme.contains('/') => {
            Err(Error::new(Code::Unsupported, format!("{scheme}:// locations are not supported here"))
                .with_detail(location)
                .with_hint("Use a path or a file:// URL. Snapshots and tables can also use s3://, az:// and gs://."))
        }
        _ => Ok(location),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_urls_have_one_canonical_form() {
        for (text, canonical) in [
            ("S3A://b/x/y/", "s3://b/x/y"),
            ("s3p://b/", "s3://b"),
            ("gs://b/a%20b c", "gs://b/a%20b c"),
            ("abfss://c@acct.dfs.core.windows.net/x", "az://c@acct/x"),
            ("wasb://c@acct.blob.core.windows.net/x", "az://c@acct/x"),
        ] {
            assert_eq!(Location::parse(text).unwrap().to_string(), canonical);
            assert_eq!(Location::parse(text), Location::parse(canonical));
        }
        for text in ["s3://", "s3://../x", "s3://b/x/../y", "s3://b//x", "s3://key:sesame@b", "az://c@a.example/x"] {
            let error = Location::parse(text).unwrap_err();
            assert!(error.code == Code::InvalidArgument && !error.to_string().contains("sesame"), "{text}");
        }
    }

    #[test]
    fn paths_and_file_urls_are_accepted_and_other_locations_rejected() {
        for (location, expected) in [
            ("/x/y", Ok("/x/y")),
            ("x/y", Ok("x/y")),
            ("/x/a://b", Ok("/x/a://b")),
            ("file:///x/y", Ok("/x/y")),
            ("file://x/y", Err(Code::InvalidArgument)),
            ("s3://x/y", Err(Code::Unsupported)),
            ("hdfs:///x/y", Err(Code::Unsupported)),
        ] {
            assert_eq!(path(location).map_err(|error| error.code), expected, "{location}");
        }
    }
}
