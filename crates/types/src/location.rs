//! Parses user-supplied file locations, which are paths or `file://` URLs. The rest of the code handles only paths.

use crate::{Code, Error, Result};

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
            Err(Error::new(Code::Unsupported, format!("snapshots cannot be stored in {scheme}:// locations yet"))
                .with_detail(location)
                .with_hint("Use a directory that every process can reach, as a path or a file:// URL."))
        }
        _ => Ok(location),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
