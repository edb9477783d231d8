//! The version and the protocol number, which the servers of a cluster report to each other.
//!
//! Invariant: builds with the same protocol number interpret messages, log entries and jobs identically.

// This is a macro because `concat!` accepts only literals.
macro_rules! protocol {
    () => {
        22
    };
}

/// The protocol number. Increase it with every change that another server could misinterpret, and record it in
/// `proto/protocol-numbers.txt`.
pub const PROTOCOL: u32 = protocol!();

/// The release that this program reports, as `VERSION+PROTOCOL`. Servers of version 0.1.0 compare the whole string with
/// their own, so they treat every later server as incompatible.
pub const RELEASE: &str = concat!(env!("CARGO_PKG_VERSION"), "+", protocol!());

/// Returns whether a server that reported `release` has this program's protocol number. Its version does not matter.
pub fn is_compatible(release: &str) -> bool {
    release.rsplit_once('+').is_some_and(|(_, protocol)| protocol.parse() == Ok(PROTOCOL))
}

/// Returns the display name of a release that a process reported. The earliest releases report an empty string.
pub fn called(release: &str) -> &str {
    if release.is_empty() { "an older one" } else { release }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_protocol_number_decides_compatibility() {
        assert!(is_compatible(RELEASE));
        assert!(is_compatible(&format!("9.1.4+{PROTOCOL}")));
        let next = format!("{}+{}", env!("CARGO_PKG_VERSION"), PROTOCOL + 1);
        for release in ["", "0.1.0", "0.1.0+3", "0.2.0+", "0.2.0+x", &PROTOCOL.to_string(), &next] {
            assert!(!is_compatible(release), "{release}");
        }
    }
}
