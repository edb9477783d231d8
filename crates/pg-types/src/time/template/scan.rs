//! Reads the fields of a date and a time by a template, without checking their ranges.

use super::invalid;
use super::patterns::{Field, Item, Items, Pattern, ROMAN_MONTHS, is_separator};
use super::resolve::{Convention, Fields};
use crate::time::TimeZone;
use crate::time::abbreviations::offset_of_abbreviation;
use crate::time::calendar::{MONTH_NAMES, WEEKDAY_NAMES};
use crate::{Error, Result, SqlState};

/// Input may end before the template, and may continue after it.
pub(super) fn scan(text: &str, template: &str, session: &TimeZone) -> Result<Fields> {
    let mut scanner = Scanner { text, rest: text, session, is_fixed: false, surplus: 0 };
    let mut fields = Fields::default();
    let mut items = Items::new(template).peekable();
    let mut is_first = true;
    while let Some(item) = items.next().filter(|_| !scanner.rest.is_empty()) {
        match item {
            Item::Pattern(Pattern { field: Field::FixedFormat, .. }) => scanner.is_fixed = true,
            Item::Pattern(pattern) => {
                scanner.skip_spaces();
                let is_delimited = pattern.ordinal.is_some() || !items.peek().is_some_and(starts_with_digit);
                scanner.read(&pattern, is_delimited, &mut fields)?;
                scanner.surplus = 0;
                scanner.skip_spaces();
            }
            Item::Separator(_) | Item::Literal(_) => {
                if is_first {
                    scanner.skip_spaces();
                }
                scanner.skip_item(matches!(item, Item::Separator(_)));
            }
        }
        is_first = false;
    }
    Ok(fields)
}

fn starts_with_digit(item: &Item<'_>) -> bool {
    use Field::*;
    match item {
        Item::Pattern(pattern) => !matches!(
            pattern.field,
            Meridiem
                | Era
                | MonthName
                | ShortMonthName
                | RomanMonth
                | WeekdayName
                | ShortWeekdayName
                | ZoneAbbreviation
                | ZoneHour
                | ZoneOffset
                | FixedFormat
        ),
        Item::Separator(character) | Item::Literal(character) => character.is_ascii_digit(),
    }
}

fn convention_of(field: Field) -> Option<Convention> {
    use Field::*;
    match field {
        IsoYear(_) | IsoWeek | IsoDayOfYear | IsoWeekday => Some(Convention::IsoWeek),
        Year(_) | YearWithComma | Month | MonthName | ShortMonthName | RomanMonth | WeekOfMonth | WeekOfYear | Day
        | DayOfYear | Weekday => Some(Convention::Gregorian),
        _ => None,
    }
}

struct Scanner<'a> {
    text: &'a str,
    rest: &'a str,
    session: &'a TimeZone,
    is_fixed: bool,
    /// How many more characters the input has had since the last field than the template.
    surplus: isize,
}

impl Scanner<'_> {
    fn skip_spaces(&mut self) {
        if !self.is_fixed {
            let rest = self.rest.trim_ascii_start();
            self.surplus += (self.rest.len() - rest.len()) as isize;
            self.rest = rest;
        }
    }

    fn skip_character(&mut self) {
        self.rest = self.rest.strip_prefix(|_| true).unwrap_or_default();
    }

    /// Any separator matches any other or none, and a literal character matches any character.
    fn skip_item(&mut self, is_separator_item: bool) {
        if self.is_fixed {
            self.skip_character();
        } else if is_separator_item {
            if self.rest.starts_with(is_separator) { self.skip_character() } else { self.surplus -= 1 }
        } else if self.surplus > 0 {
            self.surplus -= 1;
        } else {
            self.skip_character();
        }
    }

    fn read(&mut self, pattern: &Pattern<'_>, is_delimited: bool, fields: &mut Fields) -> Result<()> {
        if let Some(convention) = convention_of(pattern.field)
            && fields.convention.replace(convention).is_some_and(|previous| previous != convention)
        {
            return Err(invalid("invalid combination of date conventions")
                .with_hint("Do not mix Gregorian and ISO week date conventions in a formatting template."));
        }
        fields.has_twelve_hours |= matches!(pattern.field, Field::Hour12 | Field::Meridiem);
        let (slot, value) = match pattern.field {
            Field::Meridiem => (&mut fields.afternoon, self.word(pattern, &pattern.alternatives())? - 1),
            Field::Era => (&mut fields.before_christ, self.word(pattern, &pattern.alternatives())? - 1),
            Field::MonthName => (&mut fields.month, self.word(pattern, &MONTH_NAMES)?),
            Field::ShortMonthName => (&mut fields.month, self.word(pattern, &MONTH_NAMES.map(|name| &name[..3]))?),
            Field::RomanMonth => (&mut fields.month, self.word(pattern, &ROMAN_MONTHS)?),
            Field::WeekdayName => (&mut fields.weekday, self.word(pattern, &WEEKDAY_NAMES)?),
            Field::ShortWeekdayName => {
                (&mut fields.weekday, self.word(pattern, &WEEKDAY_NAMES.map(|name| &name[..3]))?)
            }
            Field::ZoneAbbreviation | Field::ZoneOffset | Field::ZoneHour => {
                return self.read_zone(pattern, is_delimited, fields);
            }
            _ => return self.read_number(pattern, is_delimited, fields),
        };
        set(slot, value, pattern)
    }

    fn read_number(&mut self, pattern: &Pattern<'_>, is_delimited: bool, fields: &mut Fields) -> Result<()> {
        let width = match pattern.field {
            Field::Hour12 | Field::Hour24 => 2,
            Field::Millisecond | Field::IsoDayOfYear => 3,
            Field::Microsecond => 6,
            Field::Fraction(digits) => digits.into(),
            Field::IsoWeekday => 1,
            Field::ZoneMinute => 2,
            _ => pattern.spelling.len(),
        };
        let (value, length) = self.integer(pattern, width, is_delimited || pattern.field == Field::YearWithComma)?;
        let fraction = |digits: usize| value * 10_i64.pow(digits.saturating_sub(length) as u32);
        let (slot, value) = match pattern.field {
            Field::Hour12 | Field::Hour24 => (&mut fields.hour, value),
            Field::Minute => (&mut fields.minute, value),
            Field::Second => (&mut fields.second, value),
            Field::Millisecond => (&mut fields.millisecond, fraction(3)),
            Field::Microsecond => (&mut fields.microsecond, fraction(6)),
            Field::Fraction(digits) => {
                fields.precision = Some(digits);
                (&mut fields.microsecond, fraction(6))
            }
            Field::SecondOfDay => (&mut fields.second_of_day, value),
            Field::Year(digits) | Field::IsoYear(digits) => {
                fields.has_short_year = digits <= 2;
                (&mut fields.year, if digits < 4 && length < 4 { nearest_year(value) } else { value })
            }
            Field::YearWithComma => {
                self.rest = self.rest.strip_prefix(',').ok_or_else(|| self.invalid_value(pattern))?;
                let digits = self.rest.bytes().take(3).take_while(u8::is_ascii_digit).count();
                fields.has_short_year = false;
                (&mut fields.year, value * 1000 + self.integer(pattern, digits, false)?.0)
            }
            Field::Century => (&mut fields.century, value),
            Field::Month => (&mut fields.month, value),
            Field::WeekOfMonth => (&mut fields.week_of_month, value),
            Field::WeekOfYear | Field::IsoWeek => (&mut fields.week, value),
            Field::Day => (&mut fields.day, value),
            Field::DayOfYear | Field::IsoDayOfYear => (&mut fields.day_of_year, value),
            Field::Weekday => (&mut fields.weekday, value),
            Field::IsoWeekday => (&mut fields.weekday, if value >= 7 { 1 } else { value + 1 }),
            Field::JulianDay => (&mut fields.julian_day, value),
            Field::ZoneMinute => {
                fields.zone_sign.get_or_insert(1);
                (&mut fields.zone_minute, value)
            }
            // A quarter does not determine a date, so it is ignored.
            _ => (&mut 0, value),
        };
        if pattern.ordinal.is_some() {
            self.skip_character();
            self.skip_character();
        }
        set(slot, value, pattern)
    }

    fn read_zone(&mut self, pattern: &Pattern<'_>, is_delimited: bool, fields: &mut Fields) -> Result<()> {
        let letters = self.rest.bytes().take(10).take_while(u8::is_ascii_alphabetic).count();
        if pattern.field == Field::ZoneAbbreviation && letters > 0 {
            let lookup = |length| Some((offset_of_abbreviation(&self.rest[..length], self.session)?, length));
            let (offset, length) = (1..=letters).rev().find_map(lookup).ok_or_else(|| self.invalid_value(pattern))?;
            fields.abbreviation_offset = Some(offset);
            fields.zone_sign = None;
            self.rest = &self.rest[length..];
            return Ok(());
        }
        // A minus sign may have been skipped as a separator that the template lacks.
        let has_skipped_minus = self.surplus > 0 && self.text[..self.text.len() - self.rest.len()].ends_with('-');
        let unsigned = self.rest.strip_prefix(['+', '-', ' ']);
        let is_negative = if unsigned.is_some() { self.rest.starts_with('-') } else { has_skipped_minus };
        self.rest = unsigned.unwrap_or(self.rest);
        fields.zone_sign = Some(if is_negative { -1 } else { 1 });
        set(&mut fields.zone_hour, self.integer(pattern, 2, is_delimited)?.0, pattern)?;
        if let Some(rest) = self.rest.strip_prefix(':').filter(|_| pattern.field != Field::ZoneHour) {
            self.rest = rest;
            set(&mut fields.zone_minute, self.integer(pattern, 2, is_delimited)?.0, pattern)?;
        }
        Ok(())
    }

    /// Reads an integer, and returns it with the number of its characters. It has exactly `width` of them if another
    /// number follows directly.
    fn integer(&mut self, pattern: &Pattern<'_>, width: usize, is_delimited: bool) -> Result<(i64, usize)> {
        let text = self.rest.trim_ascii_start();
        let sign_length = usize::from(text.starts_with(['+', '-']));
        let mut length = sign_length + text[sign_length..].bytes().take_while(u8::is_ascii_digit).count();
        if !is_delimited && !pattern.is_compact {
            if text.len() < width {
                return Err(invalid(format!("source string too short for \"{}\" formatting field", pattern.spelling)));
            }
            if length < width {
                return Err(self.invalid_value(pattern));
            }
            length = width;
        }
        if length <= sign_length {
            return Err(self.invalid_value(pattern));
        }
        let value: i32 = text[..length].parse().map_err(|_| {
            let message = format!("value for \"{}\" in source string is out of range", pattern.spelling);
            SqlState::DATETIME_FIELD_OVERFLOW.error(message)
        })?;
        let consumed = self.rest.len() - text.len() + length;
        self.rest = &text[length..];
        Ok((value.into(), consumed))
    }

    /// Reads the longest of `words` in any case, and returns its position from 1.
    fn word(&mut self, pattern: &Pattern<'_>, words: &[&str]) -> Result<i64> {
        let is_next = |word: &str| self.rest.get(..word.len()).is_some_and(|next| next.eq_ignore_ascii_case(word));
        let longest = (1..).zip(words).filter(|(_, word)| is_next(word)).max_by_key(|(_, word)| word.len());
        let (position, word) = longest.ok_or_else(|| self.invalid_value(pattern))?;
        self.rest = &self.rest[word.len()..];
        Ok(position)
    }

    fn invalid_value(&self, pattern: &Pattern<'_>) -> Error {
        let value = self.rest.split_ascii_whitespace().next().unwrap_or_default();
        invalid(format!("invalid value \"{value}\" for \"{}\"", pattern.spelling))
    }
}

fn set(slot: &mut i64, value: i64, pattern: &Pattern<'_>) -> Result<()> {
    if *slot != 0 && *slot != value {
        return Err(invalid(format!("conflicting values for \"{}\" field in formatting string", pattern.spelling)));
    }
    *slot = value;
    Ok(())
}

/// Completes a year of fewer than four digits to one near 2020.
fn nearest_year(year: i64) -> i64 {
    year + match year {
        ..70 | 100..520 => 2000,
        70..100 => 1900,
        _ => 1000,
    }
}
