//! Decides which hosts a table may connect to. The decision is a pure function of a host name and its addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use weir_types::connector::settings::HOSTS;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

/// A list of allowed hosts. The empty list allows every address that is not link-local.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct HostPolicy(Vec<Rule>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Rule {
    hosts: HostPattern,
    /// `None` matches every port.
    port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum HostPattern {
    Any,
    Name(String),
    /// The names with this suffix, which begins with a dot.
    Subdomains(String),
    /// The addresses that differ from `first` only in the last `host_bits` bits.
    Network {
        first: IpAddr,
        host_bits: u32,
    },
}

impl HostPolicy {
    /// Parses entries such as `kafka:9092`, `*.example.org`, `10.0.0.0/8` and `[2001:db8::/32]:443`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, which names the invalid entry.
    pub fn parse<'a>(entries: impl IntoIterator<Item = &'a str>) -> Result<Self> {
        let parse = |entry: &str| {
            Rule::parse(entry).ok_or_else(|| {
                Error::invalid(format!("access.hosts has an invalid entry {entry:?}")).with_hint(
                    "Write a host name, *.DOMAIN, an address, a network such as 10.0.0.0/8, or *, with an optional :PORT.",
                )
            })
        };
        entries.into_iter().map(parse).collect::<Result<_>>().map(Self)
    }

    /// Returns the policy under which a table's job was submitted.
    ///
    /// # Errors
    /// As for [`HostPolicy::parse`].
    pub fn of(table: &ConnectorSpec) -> Result<Self> {
        Self::parse(table.text_setting(&HOSTS).unwrap_or_default().split_whitespace())
    }

    /// Returns the addresses of `host` that may be dialled, or `PERMISSION_DENIED` if there are none.
    pub(super) fn select(&self, host: &str, resolved: impl Iterator<Item = SocketAddr>) -> Result<Vec<SocketAddr>> {
        let name = normalize(host);
        let (allowed, denied): (Vec<_>, Vec<_>) =
            resolved.map(destination).partition(|address| self.allows(&name, *address));
        let ([], [address, ..]) = (&allowed[..], &denied[..]) else { return Ok(allowed) };
        let hint = if is_link_local(address.ip()) {
            "The address is link-local. An admin can allow it by adding the address itself to access.hosts."
        } else {
            "An admin can add the host to access.hosts. Then submit the job again."
        };
        let message = format!("connections to port {} of {host} are not allowed", address.port());
        Err(Error::new(Code::PermissionDenied, message).with_hint(hint))
    }

    /// Checks a host whose addresses are unknown, so that only rules for names can allow it.
    pub(super) fn check_name(&self, host: &str, port: u16) -> Result<()> {
        // The address stands for any that is neither loopback nor link-local.
        let address = SocketAddr::from((Ipv4Addr::BROADCAST, port));
        let names = self.0.iter().filter(|rule| !matches!(rule.hosts, HostPattern::Network { .. }));
        let names = Self(names.cloned().collect());
        if self.0.is_empty() || (!names.0.is_empty() && names.allows(&normalize(host), address)) {
            return Ok(());
        }
        Err(Error::new(Code::PermissionDenied, format!("connections to port {port} of {host} are not allowed"))
            .with_hint("An admin can add the host's name to access.hosts. Then submit the job again."))
    }

    fn allows(&self, name: &str, address: SocketAddr) -> bool {
        if self.0.is_empty() {
            return HostPattern::Any.matches(name, address.ip());
        }
        self.0
            .iter()
            .any(|rule| rule.port.is_none_or(|port| port == address.port()) && rule.hosts.matches(name, address.ip()))
    }
}

impl Rule {
    fn parse(entry: &str) -> Option<Self> {
        let (hosts, port) = match entry.rsplit_once(':') {
            Some((hosts, port)) if hosts.ends_with(']') || !hosts.contains(':') => (hosts, Some(port.parse().ok()?)),
            _ => (entry, None),
        };
        let hosts = hosts.strip_prefix('[').and_then(|hosts| hosts.strip_suffix(']')).unwrap_or(hosts);
        Some(Self { hosts: HostPattern::parse(hosts)?, port })
    }
}

impl HostPattern {
    fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::Any);
        }
        let (address, prefix) = text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        if let Ok(first) = address.parse::<IpAddr>() {
            let width: u32 = if first.is_ipv4() { 32 } else { 128 };
            let host_bits = width.checked_sub(prefix.map_or(Ok(width), str::parse).ok()?)?;
            let is_aligned = bits(first).trailing_zeros() >= host_bits;
            return is_aligned.then_some(Self::Network { first: first.to_canonical(), host_bits });
        }
        let is_label = |label: &str| {
            !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        let name = normalize(text);
        match name.strip_prefix("*.") {
            Some(domain) => domain.split('.').all(is_label).then(|| Self::Subdomains(format!(".{domain}"))),
            None => name.split('.').all(is_label).then_some(Self::Name(name)),
        }
    }

    fn matches(&self, name: &str, ip: IpAddr) -> bool {
        match self {
            Self::Network { first, host_bits } => {
                let contains =
                    first.is_ipv4() == ip.is_ipv4() && (bits(*first) ^ bits(ip)).unbounded_shr(*host_bits) == 0;
                contains && (!is_link_local(ip) || is_link_local(*first))
            }
            _ if is_link_local(ip) => false,
            Self::Any => true,
            Self::Name(listed) => listed == name,
            // Users may be able to create names in the domain.
            Self::Subdomains(suffix) => name.ends_with(suffix) && !ip.is_loopback(),
        }
    }
}

/// Returns the address that the kernel connects to: IPv4 for an IPv4-mapped address, and loopback for an unspecified one.
fn destination(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(match address.ip().to_canonical() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    });
    address
}

fn normalize(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

pub(super) fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(entries: &str, host: &str, address: &str) -> bool {
        let policy = HostPolicy::parse(entries.split_whitespace()).unwrap();
        policy.select(host, [address.parse().unwrap()].into_iter()).is_ok()
    }

    #[test]
    fn link_local_addresses_must_be_listed_as_addresses() {
        for address in ["169.254.7.7:80", "[::ffff:169.254.7.7]:80", "[fe80::7]:80"] {
            for entries in ["", "*", "a.example", "*.example", "0.0.0.0/0 ::/0"] {
                assert!(!allows(entries, "a.example", address), "{entries} {address}");
            }
            assert!(allows("169.254.7.7:80 fe80::/10", "a.example", address), "{address}");
        }
    }

    #[test]
    fn entries_match_names_networks_and_ports() {
        for (entries, host, address, expected) in [
            ("", "a", "127.0.0.1:1", true),
            ("A.example:1", "a.EXAMPLE.", "192.0.2.1:1", true),
            ("a.example:1", "a.example", "192.0.2.1:2", false),
            ("a.example", "b.a.example", "192.0.2.1:1", false),
            ("*.a.example", "c.b.a.example", "192.0.2.1:1", true),
            ("*.a.example", "ba.example", "192.0.2.1:1", false),
            ("*.example", "a.example", "127.0.0.1:1", false),
            ("*.example", "a.example", "0.0.0.0:1", false),
            ("192.0.2.0/25", "a", "[::ffff:192.0.2.127]:1", true),
            ("192.0.2.0/25", "a", "192.0.2.128:1", false),
            ("::/0", "a", "192.0.2.1:1", false),
            ("[2001:db8::/32]:1", "a", "[2001:db8::9]:1", true),
        ] {
            assert_eq!(allows(entries, host, address), expected, "{entries} {host} {address}");
        }
    }

    #[test]
    fn only_the_allowed_addresses_of_a_name_are_selected() {
        let addresses = ["169.254.7.7:1", "192.0.2.1:1"].map(|address| address.parse().unwrap());
        assert_eq!(HostPolicy::default().select("a", addresses.into_iter()).unwrap(), addresses[1..]);
    }

    #[test]
    fn malformed_entries_are_rejected() {
        for entry in ["", "a b", "a:", "a:65536", "http://a", "a.*", "*.", "10.0.0.0/33", "10.0.0.1/8", "a/8"] {
            assert_eq!(HostPolicy::parse([entry]).unwrap_err().code, Code::InvalidArgument, "{entry}");
        }
    }
}
