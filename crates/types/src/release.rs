//! The release identifier that the processes of a cluster compare.
//!
//! Invariant: builds with the same identifier interpret messages, log entries and jobs identically.

/// This program's release: the package version, plus a number that distinguishes releases with the same version. After
/// each release, increment the number before making any change that another process could misinterpret.
pub const RELEASE: &str = concat!(env!("CARGO_PKG_VERSION"), "+5");

/// Returns the display name of a release that a process reported. The earliest releases report an empty string.
pub fn called(release: &str) -> &str {
    if release.is_empty() { "an older one" } else { release }
}
