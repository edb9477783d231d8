//! Parses the text formats of dates, times and intervals.

mod date_time;
mod interval;
mod tokens;

pub(super) use date_time::{parse_date, parse_time, parse_timestamp, parse_timestamp_tz};
pub(super) use interval::parse_interval;
pub(super) use tokens::parse_offset;

use crate::{Error, SqlState};

/// The reason why input is invalid.
#[derive(Debug)]
pub(super) enum Fault {
    Syntax,
    FieldOverflow,
    OffsetOverflow,
    Other(Error),
}

type Parsed<T> = Result<T, Fault>;

impl Fault {
    pub(super) fn into_error(self, type_name: &str, text: &str) -> Error {
        match self {
            Self::Syntax => SqlState::INVALID_DATETIME_FORMAT
                .error(format!("invalid input syntax for type {type_name}: \"{text}\"")),
            Self::FieldOverflow if type_name == "interval" => {
                SqlState::INTERVAL_FIELD_OVERFLOW.error(format!("interval field value out of range: \"{text}\""))
            }
            Self::FieldOverflow => {
                SqlState::DATETIME_FIELD_OVERFLOW.error(format!("date/time field value out of range: \"{text}\""))
            }
            Self::OffsetOverflow => SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE
                .error(format!("time zone displacement out of range: \"{text}\"")),
            Self::Other(error) => error,
        }
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

fn require(is_valid: bool, fault: Fault) -> Parsed<()> {
    if is_valid { Ok(()) } else { Err(fault) }
}
