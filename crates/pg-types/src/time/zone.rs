//! Time zones: their names, and their offsets from UTC at any time.

use std::sync::Arc;

use weir_time_zones::Zone;

use super::Timestamp;
use super::calendar::{SECOND, SECONDS_PER_DAY};
use super::output::{OffsetStyle, write_offset};
use crate::{Error, Result, SqlState};

/// The offset of a POSIX time zone is less than a week.
const OFFSET_HOURS_LIMIT: u32 = 7 * 24;

/// A region of the IANA database, or a fixed offset from UTC. The default is UTC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeZone(Rules);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Rules {
    Region(Zone),
    /// The name is in the notation of POSIX.
    Fixed {
        name: Arc<str>,
        offset_seconds: i32,
    },
}

impl Default for TimeZone {
    fn default() -> Self {
        Self::UTC
    }
}

impl TimeZone {
    /// Coordinated Universal Time.
    pub const UTC: Self = Self(Rules::Region(Zone::UTC));

    /// Parses a value of the setting `TimeZone`: an IANA name in any case, a number of hours east of Greenwich, or a
    /// POSIX time zone such as `UTC+3`, whose offset is west of Greenwich.
    pub fn parse(text: &str) -> Result<Self> {
        let zone = match text.trim_start().parse::<f64>() {
            Ok(hours) if hours.abs() < OFFSET_HOURS_LIMIT.into() => {
                Some(Self::from_offset_seconds((hours * 3600.0) as i32))
            }
            Ok(_) => None,
            Err(_) => Self::named(text)?,
        };
        zone.ok_or_else(|| {
            SqlState::INVALID_PARAMETER_VALUE.error(format!("invalid value for parameter \"TimeZone\": \"{text}\""))
        })
    }

    /// Parses a time zone as Flink does, where the offsets of `GMT+08:00` and `+08:00` are east of Greenwich.
    pub fn parse_iso(text: &str) -> Result<Self> {
        let offset = ["GMT", "UTC", "UT"].iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(text);
        match split_offset(offset) {
            Some((seconds, "")) => Ok(Self::from_offset_seconds(seconds)),
            _ => Self::region(text).ok_or_else(|| unrecognized(text)),
        }
    }

    /// Returns the zone that is always `offset_seconds` east of Greenwich.
    pub fn from_offset_seconds(offset_seconds: i32) -> Self {
        let mut name = String::from("<");
        write_offset(offset_seconds, OffsetStyle::Hours, &mut name);
        let magnitude = name[2..].to_owned();
        name.push_str(if offset_seconds < 0 { ">+" } else { ">-" });
        name.push_str(&magnitude);
        Self(Rules::Fixed { name: name.into(), offset_seconds })
    }

    /// Returns all regions of the IANA database.
    pub fn regions() -> impl Iterator<Item = Self> {
        Zone::all().map(|region| Self(Rules::Region(region)))
    }

    /// Returns whether daylight-saving time is in effect at an instant.
    pub fn is_daylight_saving_at(&self, instant: Timestamp) -> bool {
        matches!(self.0, Rules::Region(region) if region.is_daylight_saving_at(instant.seconds()))
    }

    /// Returns the name, as `SHOW TimeZone` prints it.
    pub fn name(&self) -> &str {
        match &self.0 {
            Rules::Region(region) => region.name(),
            Rules::Fixed { name, .. } => name,
        }
    }

    /// Returns the seconds east of Greenwich at an instant.
    pub fn offset_at(&self, instant: Timestamp) -> i32 {
        self.offset_at_second(instant.seconds())
    }

    /// Returns the local time at an instant.
    pub fn to_local(&self, instant: Timestamp) -> Result<Timestamp> {
        instant.shift(i64::from(self.offset_at(instant)) * SECOND)
    }

    /// Returns the instant of a local time. A time that a transition skips or repeats is read as the later instant.
    pub fn to_instant(&self, local: Timestamp) -> Result<Timestamp> {
        local.shift(-i64::from(self.offset_of_local(local.days(), local.time().microseconds())) * SECOND)
    }

    /// Like [`Self::to_local`], for the sake of the fields. The result can be slightly out of range.
    pub(super) fn local_fields(&self, instant: Timestamp) -> Timestamp {
        if instant.is_finite() { instant.with_offset(self.offset_at(instant)) } else { instant }
    }

    /// Like [`Self::to_instant`], for the days since 1970 and the microseconds since midnight.
    pub(super) fn instant_at(&self, days: i64, microseconds: i64) -> Result<Timestamp> {
        Timestamp::from_parts(days, microseconds - i64::from(self.offset_of_local(days, microseconds)) * SECOND)
    }

    /// Returns whether the offset has never changed. Every real region started with its local mean time.
    pub(super) fn is_fixed(&self) -> bool {
        self.offset_at(Timestamp::NEGATIVE_INFINITY) == self.offset_at(Timestamp::default())
    }

    /// Returns the zone with an IANA or a POSIX name.
    pub(super) fn named(name: &str) -> Result<Option<Self>> {
        if let Some(zone) = Self::region(name) {
            return Ok(Some(zone));
        }
        let posix_name = name.to_ascii_uppercase();
        match split_offset(split_abbreviation(&posix_name).1) {
            Some((west, "")) => Ok(Some(Self(Rules::Fixed { name: posix_name.into(), offset_seconds: -west }))),
            Some((_, rest)) if rest.starts_with(|first: char| first.is_alphabetic() || first == '<') => {
                Err(Error::unsupported(format!("daylight-saving time in the POSIX time zone \"{name}\""))
                    .with_hint("Use the name of a region, such as Europe/Berlin."))
            }
            _ => Ok(None),
        }
    }

    fn region(name: &str) -> Option<Self> {
        Zone::named_in_any_case(name).map(|region| Self(Rules::Region(region)))
    }

    /// Returns the offset with which [`Self::to_instant`] reads a local date and time.
    pub(super) fn offset_of_local(&self, days: i64, microseconds: i64) -> i32 {
        let seconds = days * SECONDS_PER_DAY + microseconds / SECOND;
        let before = self.offset_at_second(seconds - SECONDS_PER_DAY);
        let after = self.offset_at_second(seconds + SECONDS_PER_DAY);
        if before == after || self.offset_at_second(seconds - i64::from(after)) == after { after } else { before }
    }

    /// Returns the abbreviation that is in use at an instant, such as `CEST`.
    pub fn abbreviation_at(&self, instant: Timestamp) -> String {
        match &self.0 {
            Rules::Region(region) => region.abbreviation_at(instant.seconds()),
            Rules::Fixed { name, .. } => split_abbreviation(name).0.to_owned(),
        }
    }

    fn offset_at_second(&self, seconds: i64) -> i32 {
        match &self.0 {
            Rules::Region(region) => region.offset_at(seconds),
            Rules::Fixed { offset_seconds, .. } => *offset_seconds,
        }
    }
}

pub(super) fn unrecognized(name: &str) -> Error {
    SqlState::INVALID_PARAMETER_VALUE.error(format!("time zone \"{name}\" not recognized"))
}

/// Splits a POSIX time zone after its first abbreviation, which may be empty or in angle brackets.
fn split_abbreviation(name: &str) -> (&str, &str) {
    name.strip_prefix('<').and_then(|rest| rest.split_once('>')).unwrap_or_else(|| {
        name.split_at(name.find(|next: char| next.is_ascii_digit() || "+-,".contains(next)).unwrap_or(name.len()))
    })
}

/// Reads `[+-]hh[:mm[:ss]]`, and returns its seconds and the remaining text.
fn split_offset(text: &str) -> Option<(i32, &str)> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let end = unsigned.find(|next: char| !next.is_ascii_digit() && next != ':').unwrap_or(unsigned.len());
    let mut parts = unsigned[..end].splitn(3, ':');
    let mut seconds = 0;
    for limit in [OFFSET_HOURS_LIMIT, 60, 60] {
        seconds = seconds * 60 + parts.next().unwrap_or("0").parse().ok().filter(|part: &u32| *part < limit)? as i32;
    }
    Some((if text.starts_with('-') { -seconds } else { seconds }, &unsigned[end..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_have_the_names_and_the_signs_of_postgresql() {
        let cases = [
            ("utc", "UTC", 0),
            ("asia/KOLKATA", "Asia/Kolkata", 19_800),
            ("-7", "<-07>+07", -25_200),
            ("5.5", "<+05:30>-05:30", 19_800),
            ("utc+3", "UTC+3", -10_800),
            ("+08:00", "+08:00", -28_800),
            ("<+00>-00", "<+00>-00", 0),
        ];
        for (text, name, offset) in cases {
            let zone = TimeZone::parse(text).unwrap();
            assert_eq!((zone.name(), zone.offset_at(Timestamp::default())), (name, offset));
        }
        for text in ["", "Mars/Olympus", "168", "NaN", "UTC+1:60", "PST"] {
            assert_eq!(TimeZone::parse(text).unwrap_err().state(), SqlState::INVALID_PARAMETER_VALUE, "{text}");
        }
        assert_eq!(TimeZone::parse("ABC3DEF").unwrap_err().state(), SqlState::FEATURE_NOT_SUPPORTED);
    }

    #[test]
    fn offsets_of_flink_are_east_of_greenwich() {
        for (text, offset) in [("GMT+08:00", 28_800), ("-03:30", -12_600), ("UTC", 0), ("Asia/Tokyo", 32_400)] {
            assert_eq!(TimeZone::parse_iso(text).unwrap().offset_at(Timestamp::default()), offset);
        }
    }
}
