//! Converts between points in time and local timestamps, for a column that is declared as the other kind.

use arrow::array::timezone::Tz;
use arrow::datatypes::DataType;
use chrono::{DateTime, Offset, TimeZone};
use weir_time_zones::Zone;
use weir_types::{Error, Result};

use crate::{ColumnDescription, ValueType};

const DAY_MICROS: i64 = 86_400_000_000;

/// The conversion between the stored and the declared values of a column, in microseconds since 1970.
#[derive(Clone, Copy)]
pub(crate) struct ZoneConversion {
    zone: Zone,
    /// The distance east of `zone`, which is UTC if the name is an offset.
    east_micros: i64,
    stores_instants: bool,
}

impl ZoneConversion {
    /// Returns the conversion in the column's own time zone, or `None` if the values need none.
    pub(crate) fn of(column: &ColumnDescription, declared: &DataType) -> Result<Option<Self>> {
        match &column.time_zone {
            Some(name) if column.value_type.depends_on_time_zone(declared) => {
                Self::new(name, &column.value_type, declared)
            }
            _ => Ok(None),
        }
    }

    /// Returns the conversion in the zone with this name, or `None` if the values need none.
    pub(crate) fn new(name: &str, stored: &ValueType, declared: &DataType) -> Result<Option<Self>> {
        let offset = name.strip_prefix("GMT").or_else(|| name.strip_prefix("UTC")).filter(|offset| !offset.is_empty());
        let mut zone = offset.unwrap_or(name).to_owned();
        if let [b'+' | b'-', _] | [b'+' | b'-', _, b':', ..] = zone.as_bytes() {
            zone.insert(1, '0');
        }
        let fixed = || {
            let offset = zone.parse::<Tz>().ok()?.offset_from_utc_datetime(&DateTime::UNIX_EPOCH.naive_utc());
            Some((Zone::UTC, i64::from(offset.fix().local_minus_utc()) * 1_000_000))
        };
        let (zone, east_micros) = Zone::named(&zone).map(|region| (region, 0)).or_else(fixed).ok_or_else(|| {
            Error::invalid(format!("time zone '{name}' is not known"))
                .with_hint("Write a name such as Europe/Berlin, or +08:00.")
        })?;
        let stores_instants = matches!(stored, ValueType::Instant(_));
        Ok(stored.depends_on_time_zone(declared).then_some(Self { zone, east_micros, stores_instants }))
    }

    pub(crate) fn to_declared(self, micros: i64) -> Option<i64> {
        if self.stores_instants { self.to_local(micros) } else { self.to_instant(micros) }
    }

    pub(crate) fn to_stored(self, micros: i64) -> Option<i64> {
        if self.stores_instants { self.to_instant(micros) } else { self.to_local(micros) }
    }

    /// Returns a lower and an upper bound for the stored form of a value. They differ near a change of the zone's offset.
    pub(crate) fn stored_bounds(self, micros: i64) -> Option<[i64; 2]> {
        let with_offset_at = |distance: i64| Some(self.to_stored(micros.checked_add(distance)?)? - distance);
        let mut bounds = [with_offset_at(-DAY_MICROS)?, with_offset_at(DAY_MICROS)?];
        bounds.sort_unstable();
        Some(bounds)
    }

    fn to_local(self, micros: i64) -> Option<i64> {
        let offset = self.zone.offset_from_utc_datetime(&DateTime::from_timestamp_micros(micros)?.naive_utc());
        Some(micros + i64::from(offset.fix().local_minus_utc()) * 1_000_000 + self.east_micros)
    }

    fn to_instant(self, micros: i64) -> Option<i64> {
        let offset = self.zone.offset_from_local_datetime(&DateTime::from_timestamp_micros(micros)?.naive_utc());
        // A local time in a gap has the offset from before the gap.
        let day_before = DateTime::from_timestamp_micros(micros - DAY_MICROS)?.naive_utc();
        let offset = offset.earliest().unwrap_or_else(|| self.zone.offset_from_utc_datetime(&day_before));
        Some(micros + i64::from(offset.fix().utc_minus_local()) * 1_000_000 - self.east_micros)
    }
}
