//! `to_char`, `to_date` and `to_timestamp`, which write and read dates and times by a template.

mod format;
mod patterns;
mod resolve;
mod scan;

use crate::params::{DATE, INTERVAL, TEXT, TIMESTAMP, TIMESTAMPTZ};
use crate::time::Date;
use crate::{Registry, SqlState};

pub(super) fn register(registry: &mut Registry) {
    for source in [TIMESTAMP, TIMESTAMPTZ, INTERVAL] {
        registry.scalar("to_char", &[source, TEXT], TEXT, format::to_char);
    }
    registry.scalar("to_date", &[TEXT, TEXT], DATE, |call| {
        let text = call.text(0)?;
        let reading = scan::scan(text, call.text(1)?, &call.context.time_zone)?.resolve(text)?;
        Ok(Date::from_days(reading.days)?.into())
    });
    registry.scalar("to_timestamp", &[TEXT, TEXT], TIMESTAMPTZ, |call| {
        let text = call.text(0)?;
        let zone = &call.context.time_zone;
        scan::scan(text, call.text(1)?, zone)?.resolve(text)?.instant(zone)
    });
}

fn invalid(message: impl Into<String>) -> crate::Error {
    SqlState::INVALID_DATETIME_FORMAT.error(message)
}
