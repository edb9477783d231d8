//! The abbreviations of time zones that input accepts.

use super::calendar::{CalendarDate, DAY};
use super::zone::unrecognized;
use super::{TimeZone, Timestamp};
use crate::Result;

/// The minutes east of Greenwich of the common abbreviations, with the meanings that PostgreSQL gives them by default.
/// Those whose offsets have changed over time are left out, except for the current meanings of `MSK` and `SGT`.
const OFFSETS: &[(i32, &[&str])] = &[
    (0, &["Z", "UTC", "GMT", "UT", "UCT", "ZULU", "WET"]),
    (60, &["CET", "BST", "MET", "MEZ", "WAT", "WETDST"]),
    (120, &["CEST", "EET", "IST", "MEST", "MESZ", "SAST", "CETDST", "METDST"]),
    (180, &["EEST", "EAT", "IDT", "MSK", "FET", "EETDST"]),
    (240, &["MSD", "MUT", "RET", "SCT"]),
    (270, &["AFT"]),
    (300, &["PKT", "MVT", "UZT"]),
    (345, &["NPT"]),
    (360, &["BDT", "BTT", "PKST"]),
    (420, &["ICT"]),
    (480, &["AWST", "HKT", "SGT", "MYT", "PHT", "BNT", "CCT"]),
    (540, &["JST", "KST"]),
    (570, &["ACST"]),
    (600, &["AEST", "KDT", "PGT"]),
    (630, &["ACDT"]),
    (660, &["AEDT"]),
    (720, &["NZST", "NZT", "FJT"]),
    (780, &["NZDT"]),
    (-120, &["BRST"]),
    (-150, &["NDT"]),
    (-180, &["ADT", "BRT", "UYT", "CLST"]),
    (-210, &["NST"]),
    (-240, &["EDT", "AST", "BOT"]),
    (-300, &["EST", "CDT", "COT", "PET"]),
    (-360, &["CST", "MDT"]),
    (-420, &["MST", "PDT"]),
    (-480, &["PST", "AKDT"]),
    (-540, &["AKST"]),
    (-600, &["HST"]),
];

/// Returns the seconds east of Greenwich of an abbreviation in any case.
///
/// The session's zone takes precedence with the abbreviations of its winter, its summer and its local mean time, so
/// that `CST` is China Standard Time in Shanghai.
pub(super) fn offset_of_abbreviation(name: &str, session: &TimeZone) -> Option<i32> {
    let samples = [(2025, 1), (2025, 7), (1800, 1)]
        .map(|(year, month)| Timestamp::from_microseconds(CalendarDate { year, month, day: 1 }.days() * DAY));
    if !(1..=6).contains(&name.len()) || !name.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return None;
    }
    if let Some(sample) = samples.iter().find(|sample| session.abbreviation_at(**sample).eq_ignore_ascii_case(name)) {
        return Some(session.offset_at(*sample));
    }
    let entry = OFFSETS.iter().find(|(_, names)| names.iter().any(|known| known.eq_ignore_ascii_case(name)));
    entry.map(|(minutes, _)| minutes * 60)
}

/// Returns the zone that the argument of a function names. Unlike a setting, it can be an abbreviation.
pub(super) fn zone_of_argument(name: &str, session: &TimeZone) -> Result<TimeZone> {
    match offset_of_abbreviation(name, session) {
        Some(0) => Ok(TimeZone::UTC),
        Some(offset) => Ok(TimeZone::from_offset_seconds(offset)),
        None => TimeZone::named(name)?.ok_or_else(|| unrecognized(name)),
    }
}
