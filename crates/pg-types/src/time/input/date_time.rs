//! Parses dates, times and timestamps. Ambiguous dates have the order month, day, year.

use super::tokens::{
    Shape, Token, is_weekday, month_named, parse_clock, parse_fraction, parse_microseconds, parse_offset, split_field,
    tokenize,
};
use super::{Fault, Parsed, require};
use crate::time::abbreviations::offset_of_abbreviation;
use crate::time::calendar::{CalendarDate, Clock, DAY, SECOND, UNIX_EPOCH_JULIAN_DAY};
use crate::time::zone::unrecognized;
use crate::time::{Date, Time, TimeTz, TimeZone, Timestamp};
use crate::{Context, Result};

pub(in crate::time) fn parse_date(text: &str, context: &Context) -> Result<Date> {
    match read_moment(text, context).map_err(|fault| fault.into_error("date", text))? {
        Moment::Constant(timestamp) => timestamp.date(),
        Moment::Local { days, .. } => Date::from_days(days),
    }
}

pub(in crate::time) fn parse_timestamp(text: &str, context: &Context) -> Result<Timestamp> {
    match read_moment(text, context).map_err(|fault| fault.into_error("timestamp", text))? {
        Moment::Constant(timestamp) => Ok(timestamp),
        Moment::Local { days, microseconds, .. } => Timestamp::from_parts(days, microseconds),
    }
}

pub(in crate::time) fn parse_timestamp_tz(text: &str, context: &Context) -> Result<Timestamp> {
    match read_moment(text, context).map_err(|fault| fault.into_error("timestamp with time zone", text))? {
        Moment::Constant(timestamp) => Ok(timestamp),
        Moment::Local { days, microseconds, offset_seconds } => {
            Timestamp::from_parts(days, microseconds - i64::from(offset_seconds) * SECOND)
        }
    }
}

pub(in crate::time) fn parse_time(text: &str, type_name: &str, context: &Context) -> Result<TimeTz> {
    let time = Fields::read(text, Target::Time, context).and_then(|fields| fields.time(context));
    time.map_err(|fault| fault.into_error(type_name, text))
}

fn read_moment(text: &str, context: &Context) -> Parsed<Moment> {
    Fields::read(text, Target::Moment, context)?.moment(context)
}

/// The meaning of the text of a date or a timestamp.
enum Moment {
    /// The epoch or an infinity, which no time zone affects.
    Constant(Timestamp),
    Local {
        days: i64,
        microseconds: i64,
        offset_seconds: i32,
    },
}

/// What the text must contain.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Target {
    /// A date, which a time may follow.
    #[default]
    Moment,
    /// A time, which a date may precede.
    Time,
}

enum Zone {
    Offset(i32),
    Named(TimeZone),
}

/// A word that determines the meaning of the next token.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Label {
    Julian,
    Time,
}

/// The fields that the tokens so far have given. Each can be given once.
#[derive(Default)]
struct Fields {
    target: Target,
    label: Option<Label>,
    constant: Option<Timestamp>,
    year: Option<i64>,
    month: Option<i64>,
    day: Option<i64>,
    day_of_year: Option<i64>,
    weekday: Option<()>,
    is_before_christ: Option<bool>,
    clock: Option<Clock>,
    is_afternoon: Option<bool>,
    zone: Option<Zone>,
    has_short_year: bool,
    has_astronomical_year: bool,
    has_month_name: bool,
}

fn set<T>(field: &mut Option<T>, value: T) -> Parsed<()> {
    require(field.replace(value).is_none(), Fault::Syntax)
}

fn local_now(context: &Context) -> Timestamp {
    context.time_zone.local_fields(context.transaction_time)
}

impl Fields {
    fn read(text: &str, target: Target, context: &Context) -> Parsed<Self> {
        let text = text.to_ascii_lowercase();
        let tokens = tokenize(&text)?;
        let mut fields = Self { target, ..Self::default() };
        let time_has_date = matches!(
            tokens[..],
            [_, Token { shape: Shape::Clock, .. }, ..] | [_, .., Token { shape: Shape::Compound, .. }]
        );
        for (index, token) in tokens.iter().enumerate() {
            let label = fields.label.take();
            let expects_date = match target {
                Target::Moment => fields.month.is_none() || fields.day.is_none(),
                Target::Time => index == 0 && time_has_date,
            };
            match (token.shape, label) {
                (Shape::Number | Shape::Compound, Some(Label::Julian)) => fields.read_julian_day(token.text)?,
                (Shape::Clock, None | Some(Label::Time)) => set(&mut fields.clock, parse_clock(token.text)?)?,
                (Shape::Number, Some(Label::Time)) => fields.read_packed_time(token.text)?,
                (Shape::Compound, None) if expects_date => fields.read_date(token.text)?,
                (Shape::Compound, _) => fields.read_zone(token.text)?,
                (Shape::Number, None) if target == Target::Time => fields.read_packed_time(token.text)?,
                (Shape::Number, None) => fields.read_number(token.text)?,
                (Shape::Signed, None) => fields.read_offset(token.sign == Some('-'), token.text)?,
                (Shape::Word, None) => fields.read_word(token, context)?,
                _ => return Err(Fault::Syntax),
            }
        }
        require(fields.label.is_none(), Fault::Syntax)?;
        Ok(fields)
    }

    fn has_date(&self) -> bool {
        self.year.is_some() && self.month.is_some() && self.day.is_some()
    }

    fn has_no_date(&self) -> bool {
        self.year.is_none() && self.month.is_none() && self.day.is_none()
    }

    fn set_date(&mut self, date: CalendarDate) -> Parsed<()> {
        set(&mut self.year, date.year)?;
        set(&mut self.month, date.month)?;
        set(&mut self.day, date.day)
    }

    fn set_days(&mut self, days: i64) -> Parsed<()> {
        self.has_astronomical_year = true;
        self.set_date(CalendarDate::from_days(days))
    }

    fn read_offset(&mut self, is_negative: bool, text: &str) -> Parsed<()> {
        set(&mut self.zone, Zone::Offset(parse_offset(is_negative, text)?))
    }

    fn read_julian_day(&mut self, text: &str) -> Parsed<()> {
        let (day, rest) = split_field(text)?;
        self.set_days(day - UNIX_EPOCH_JULIAN_DAY)?;
        match rest.strip_prefix('-') {
            Some(offset) => self.read_offset(true, offset),
            None if rest.is_empty() => Ok(()),
            None => set(&mut self.clock, Clock::from_microseconds((parse_fraction(rest)? * DAY as f64) as i64)),
        }
    }

    /// Reads the name of a zone, or a time with a negative offset such as `040506-08`.
    fn read_zone(&mut self, text: &str) -> Parsed<()> {
        if !text.starts_with(|first: char| first.is_ascii_digit()) {
            return set(&mut self.zone, Zone::Named(TimeZone::named(text)?.ok_or_else(|| unrecognized(text))?));
        }
        let (time, offset) = text.split_once('-').filter(|_| self.clock.is_none()).ok_or(Fault::Syntax)?;
        self.read_offset(true, offset)?;
        self.read_packed_time(time)
    }

    /// Reads a whole date whose fields punctuation separates.
    fn read_date(&mut self, text: &str) -> Parsed<()> {
        let words = text.split(|next: char| !next.is_ascii_alphabetic()).filter(|word| !word.is_empty());
        for word in words {
            set(&mut self.month, month_named(word).ok_or(Fault::Syntax)?)?;
            self.has_month_name = true;
        }
        for number in text.split(|next: char| !next.is_ascii_digit()).filter(|number| !number.is_empty()) {
            self.read_date_field(number)?;
        }
        // Only a zone may precede such a date.
        let is_first =
            self.clock.is_none() && self.weekday.is_none() && self.is_afternoon.or(self.is_before_christ).is_none();
        require(self.has_date() && is_first, Fault::Syntax)
    }

    fn read_number(&mut self, text: &str) -> Parsed<()> {
        if text.contains('.') {
            if self.has_no_date() { self.read_date(text) } else { self.read_packed_time(text) }
        } else if self.has_date() {
            self.read_packed_time(text)
        } else if text.len() >= 6 && (self.has_no_date() || self.clock.is_none()) {
            let (year, month_and_day) = text.split_at(text.len() - 4);
            let (month_and_day, _) = split_field(month_and_day)?;
            self.has_short_year = year.len() == 2;
            self.set_date(CalendarDate {
                year: split_field(year)?.0,
                month: month_and_day / 100,
                day: month_and_day % 100,
            })
        } else {
            self.read_date_field(text)
        }
    }

    /// Assigns a number to the field of the date that its length and the fields so far suggest.
    fn read_date_field(&mut self, digits: &str) -> Parsed<()> {
        let (value, _) = split_field(digits)?;
        let is_long = digits.len() > 2;
        let is_year = match (self.year, self.month, self.day) {
            (Some(_), None, None) if digits.len() == 3 && (1..=366).contains(&value) => {
                (self.month, self.day, self.day_of_year) = (Some(1), Some(1), Some(value));
                return Ok(());
            }
            (None, None, None) => is_long,
            (None, Some(_), None) => is_long && self.has_month_name,
            (None, Some(_), Some(_)) => true,
            _ => false,
        };
        if is_year {
            self.has_short_year = !is_long;
            set(&mut self.year, value)
        } else {
            set(if self.month.is_none() { &mut self.month } else { &mut self.day }, value)
        }
    }

    /// Reads `hhmm` or `hhmmss`, with an optional fraction of a second.
    fn read_packed_time(&mut self, text: &str) -> Parsed<()> {
        let (digits, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
        let packed = match digits.len() {
            4 => split_field(digits)?.0 * 100,
            6 => split_field(digits)?.0,
            _ => return Err(Fault::Syntax),
        };
        let microsecond = parse_microseconds(fraction)?;
        set(
            &mut self.clock,
            Clock { hour: packed / 10_000, minute: packed / 100 % 100, second: packed % 100, microsecond },
        )
    }

    fn read_word(&mut self, token: &Token<'_>, context: &Context) -> Parsed<()> {
        let is_moment = self.target == Target::Moment;
        match (token.sign, token.text) {
            (Some('-'), "infinity") if is_moment => set(&mut self.constant, Timestamp::NEGATIVE_INFINITY),
            (_, "infinity") if is_moment => set(&mut self.constant, Timestamp::INFINITY),
            (Some(_), _) => Err(Fault::Syntax),
            (_, "epoch") if is_moment => set(&mut self.constant, Timestamp::default()),
            (_, "yesterday") if is_moment => self.set_days(local_now(context).days() - 1),
            (_, "today") if is_moment => self.set_days(local_now(context).days()),
            (_, "tomorrow") if is_moment => self.set_days(local_now(context).days() + 1),
            (_, "now") => {
                let now = local_now(context);
                self.set_days(now.days())?;
                set(&mut self.clock, Clock::from_microseconds(now.time().microseconds()))?;
                set(&mut self.zone, Zone::Offset(context.time_zone.offset_at(context.transaction_time)))
            }
            (_, "allballs") => set(&mut self.clock, Clock::default()).and(set(&mut self.zone, Zone::Offset(0))),
            (_, "am" | "pm") => set(&mut self.is_afternoon, token.text == "pm"),
            (_, "ad" | "bc") => set(&mut self.is_before_christ, token.text == "bc"),
            (_, "at" | "on") => Ok(()),
            (_, "t") if !is_moment || self.has_date() => set(&mut self.label, Label::Time),
            (_, "j" | "jd" | "julian") => set(&mut self.label, Label::Julian),
            (_, word) if is_moment && is_weekday(word) => set(&mut self.weekday, ()),
            (_, word) => match month_named(word).filter(|_| is_moment) {
                Some(month) => self.read_month_name(month),
                None => {
                    let zone = match offset_of_abbreviation(word, &context.time_zone) {
                        Some(offset) => Zone::Offset(offset),
                        None => Zone::Named(TimeZone::named(word)?.ok_or(Fault::Syntax)?),
                    };
                    set(&mut self.zone, zone)
                }
            },
        }
    }

    fn read_month_name(&mut self, month: i64) -> Parsed<()> {
        // In `8 January`, the number was taken for the month.
        if !self.has_month_name && self.day.is_none() {
            self.day = self.month.take_if(|number| (1..=31).contains(number));
        }
        self.has_month_name = true;
        set(&mut self.month, month)
    }

    /// Returns the days since 1970, if the text has a date.
    fn days(&self) -> Parsed<Option<i64>> {
        let year = match self.year {
            Some(year) if self.has_astronomical_year => Some(year),
            Some(year) if self.has_short_year && self.is_before_christ != Some(true) => {
                Some(year + if year < 70 { 2000 } else { 1900 })
            }
            Some(0) => return Err(Fault::FieldOverflow),
            Some(year) if self.is_before_christ == Some(true) => Some(1 - year),
            year => year,
        };
        let is_within = |field: Option<i64>, last| field.is_none_or(|value| (1..=last).contains(&value));
        require(is_within(self.month, 12) && is_within(self.day, 31), Fault::FieldOverflow)?;
        let (Some(year), Some(month), Some(day)) = (year, self.month, self.day) else { return Ok(None) };
        let date = CalendarDate { year, month, day };
        require(date.is_valid(), Fault::FieldOverflow)?;
        Ok(Some(date.days() + self.day_of_year.map_or(0, |day| day - 1)))
    }

    /// Returns the microseconds since midnight.
    fn microseconds(&self) -> Parsed<i64> {
        let mut clock = self.clock.unwrap_or_default();
        if let Some(is_afternoon) = self.is_afternoon {
            require(clock.hour <= 12, Fault::FieldOverflow)?;
            clock.hour = clock.hour % 12 + if is_afternoon { 12 } else { 0 };
        }
        clock.time_of_day().ok_or(Fault::FieldOverflow)
    }

    fn offset_seconds(&self, days: i64, microseconds: i64, context: &Context) -> i32 {
        match &self.zone {
            Some(Zone::Offset(offset)) => *offset,
            Some(Zone::Named(zone)) => zone.offset_of_local(days, microseconds),
            None => context.time_zone.offset_of_local(days, microseconds),
        }
    }

    fn moment(&self, context: &Context) -> Parsed<Moment> {
        let microseconds = self.microseconds()?;
        if let Some(constant) = self.constant {
            require(self.has_no_date() && self.clock.is_none() && self.zone.is_none(), Fault::Syntax)?;
            return Ok(Moment::Constant(constant));
        }
        let days = self.days()?.ok_or(Fault::Syntax)?;
        Ok(Moment::Local { days, microseconds, offset_seconds: self.offset_seconds(days, microseconds, context) })
    }

    fn time(&self, context: &Context) -> Parsed<TimeTz> {
        let days = self.days()?;
        let microseconds = self.microseconds()?;
        let needs_date = matches!(&self.zone, Some(Zone::Named(zone)) if !zone.is_fixed());
        require(self.clock.is_some() && (days.is_some() || !needs_date), Fault::Syntax)?;
        let days = days.unwrap_or_else(|| local_now(context).days());
        let offset_seconds = self.offset_seconds(days, microseconds, context);
        Ok(TimeTz { time: Time::from_microseconds(microseconds), offset_seconds })
    }
}
