//! Sets of HTTP statuses in Flink's notation, such as `2XX,404,!203`.

use std::ops::RangeInclusive;

use weir_types::{Error, Result};

/// A set of statuses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusSet {
    included: Vec<RangeInclusive<u16>>,
    excluded: Vec<RangeInclusive<u16>>,
}

impl StatusSet {
    /// Parses the value of the option `key`.
    pub(super) fn parse(key: &str, text: &str) -> Result<Self> {
        let mut set = Self::default();
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let (list, pattern) = match entry.strip_prefix('!') {
                Some(pattern) => (&mut set.excluded, pattern.trim()),
                None => (&mut set.included, entry),
            };
            list.push(range(pattern).ok_or_else(|| {
                Error::invalid(format!("'{entry}' in option '{key}' is not an HTTP status"))
                    .with_hint("List statuses and classes, and exclude one with '!', as in '2XX,404,!203'.")
            })?);
        }
        Ok(set)
    }

    /// Returns whether the set contains a status.
    pub fn contains(&self, status: u16) -> bool {
        let is_in = |ranges: &[RangeInclusive<u16>]| ranges.iter().any(|range| range.contains(&status));
        is_in(&self.included) && !is_in(&self.excluded)
    }

    /// Returns whether the set lists no status.
    pub fn is_empty(&self) -> bool {
        self.included.is_empty()
    }
}

fn range(pattern: &str) -> Option<RangeInclusive<u16>> {
    match pattern.to_ascii_uppercase().as_bytes() {
        [class @ b'1'..=b'5', b'X', b'X'] => {
            let first = u16::from(class - b'0') * 100;
            Some(first..=first + 99)
        }
        _ => pattern.parse().ok().filter(|status| (100..600).contains(status)).map(|status| status..=status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_its_classes_and_statuses_without_the_excluded_ones() {
        let set = StatusSet::parse("k", "!203, 2xx,404,").unwrap();
        assert_eq!(
            [199, 200, 203, 299, 300, 404].map(|status| set.contains(status)),
            [false, true, false, true, false, true]
        );
        for text in ["6XX", "20X", "99", "200;201", "!"] {
            assert!(StatusSet::parse("k", text).is_err(), "{text}");
        }
    }
}
