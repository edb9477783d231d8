//! Converts instants to local times, for the crates that may not link a library that can read the clock.

use chrono::{DateTime, Utc};
use chrono_tz::Tz;

/// A time zone of the IANA database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeZone(Tz);

impl TimeZone {
    /// Coordinated Universal Time.
    pub const UTC: Self = Self(Tz::UTC);

    /// Returns the zone with a name such as `Asia/Tokyo`, if it exists.
    pub fn named(name: &str) -> Option<Self> {
        name.parse().ok().map(Self)
    }

    /// Converts a Unix time to the milliseconds from the local start of 1970. A time beyond the calendar is unchanged.
    pub fn local_ms(self, unix_ms: i64) -> i64 {
        let local = DateTime::<Utc>::from_timestamp_millis(unix_ms).map(|at| at.with_timezone(&self.0).naive_local());
        local.map_or(unix_ms, |local| local.and_utc().timestamp_millis())
    }
}
