//! Formats and parses times with Java's patterns, such as `yyyy-MM-dd HH:mm:ss.SSS`. A pattern is compiled once per
//! batch.
//!
//! Names and weeks follow the US locale: a week starts on Sunday, and the first week of a year contains 1 January.

mod read;

use datafusion::common::{Result, exec_err};

use crate::time::{Local, civil_from_days, days_from_civil};

/// A compiled pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    parts: Vec<PatternElement>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PatternElement {
    Literal(String),
    /// A pattern letter and its repeat count.
    Field(char, usize),
    /// An optional section, `[…]`. It is always formatted, and is parsed if it is present.
    Optional(Vec<PatternElement>),
}

/// The pattern letters for both formatting and parsing.
const READ: &str = "yuMLdDHhkKmsSaEXxZ";
/// The pattern letters for formatting only.
const WRITTEN: &str = "GYQqwWFecnAU";

/// Translates a `SimpleDateFormat` pattern into this module's syntax. A single `u`, the day of the week counted from
/// Monday, becomes `U`, a letter that Java does not use.
pub(crate) fn of_simple_format(text: &str, out: &mut String) {
    let mut characters = text.chars().peekable();
    let mut is_quoted = false;
    let mut before = None;
    while let Some(character) = characters.next() {
        is_quoted ^= character == '\'';
        let is_alone = before.replace(character) != Some('u') && characters.peek() != Some(&'u');
        out.push(if character == 'u' && is_alone && !is_quoted { 'U' } else { character });
    }
}

/// The maximum nesting depth of optional sections.
const NESTED_MAX: usize = 8;

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const DAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// Returns the short, narrow or full form of a name, depending on the repeat count of its letter.
fn name(full: &str, count: usize) -> &str {
    match count {
        ..=3 => &full[..3],
        5 => &full[..1],
        _ => full,
    }
}

impl Pattern {
    /// Compiles a pattern for formatting.
    ///
    /// # Errors
    /// If the pattern has an unknown letter, or an unmatched quote or bracket.
    pub fn compile(text: &str) -> Result<Self> {
        let mut parts: Vec<PatternElement> = Vec::new();
        // The elements that precede each open bracket.
        let mut outer: Vec<Vec<PatternElement>> = Vec::new();
        let mut characters = text.chars().peekable();
        while let Some(character) = characters.next() {
            match character {
                '\'' if characters.next_if_eq(&'\'').is_some() => push(&mut parts, '\''),
                '\'' => loop {
                    match characters.next() {
                        Some('\'') if characters.next_if_eq(&'\'').is_some() => push(&mut parts, '\''),
                        Some('\'') => break,
                        Some(quoted) => push(&mut parts, quoted),
                        None => return exec_err!("the pattern '{text}' has an unterminated quote"),
                    }
                },
                '[' if outer.len() == NESTED_MAX => {
                    return exec_err!("the pattern '{text}' has more than {NESTED_MAX} nested brackets");
                }
                '[' => outer.push(std::mem::take(&mut parts)),
                ']' => match outer.pop() {
                    Some(before) => {
                        let optional = std::mem::replace(&mut parts, before);
                        parts.push(PatternElement::Optional(optional));
                    }
                    None => return exec_err!("the pattern '{text}' has a ] without a ["),
                },
                letter if READ.contains(letter) || WRITTEN.contains(letter) => {
                    let mut count = 1;
                    while characters.next_if_eq(&letter).is_some() {
                        count += 1;
                    }
                    parts.push(PatternElement::Field(letter, count));
                }
                letter if letter.is_ascii_alphabetic() => {
                    return exec_err!("the pattern '{text}' has the unknown letter {letter}");
                }
                other => push(&mut parts, other),
            }
        }
        if !outer.is_empty() {
            return exec_err!("the pattern '{text}' has a [ without a ]");
        }
        Ok(Self { parts })
    }

    /// Compiles a pattern for parsing.
    ///
    /// # Errors
    /// As for `compile`, and if the pattern has a letter that is for formatting only.
    pub fn to_read(text: &str) -> Result<Self> {
        let pattern = Self::compile(text)?;
        match only_written(&pattern.parts) {
            Some(letter) => {
                exec_err!("the pattern '{text}' has the letter {letter}, which is not supported for parsing")
            }
            None => Ok(pattern),
        }
    }

    /// Returns the length in seconds of the epoch-aligned intervals within which the formatted string is constant: a
    /// day, an hour, a minute or a second. Returns 0 if the pattern shows fractions of a second.
    pub fn steady_seconds(&self) -> i64 {
        steady(&self.parts)
    }

    /// Returns whether the pattern shows the UTC offset, which requires an instant and a time zone.
    pub fn shows_offset(&self) -> bool {
        shows_offset(&self.parts)
    }

    /// Appends the formatted local time to `out`. `offset` is its UTC offset in seconds, positive to the east.
    pub fn format(&self, local: Local, offset: i64, out: &mut String) {
        write(&self.parts, local, (civil_from_days(local.days()), offset), out);
    }
}

/// Appends a character to the trailing literal, or starts a new literal.
fn push(parts: &mut Vec<PatternElement>, character: char) {
    match parts.last_mut() {
        Some(PatternElement::Literal(text)) => text.push(character),
        _ => parts.push(PatternElement::Literal(character.to_string())),
    }
}

fn only_written(parts: &[PatternElement]) -> Option<char> {
    parts.iter().find_map(|part| match part {
        PatternElement::Literal(_) => None,
        PatternElement::Field(letter, _) => WRITTEN.contains(*letter).then_some(*letter),
        PatternElement::Optional(parts) => only_written(parts),
    })
}

fn shows_offset(parts: &[PatternElement]) -> bool {
    parts.iter().any(|part| match part {
        PatternElement::Literal(_) => false,
        PatternElement::Field(letter, _) => "XxZ".contains(*letter),
        PatternElement::Optional(parts) => shows_offset(parts),
    })
}

fn steady(parts: &[PatternElement]) -> i64 {
    let seconds = |part: &PatternElement| match part {
        PatternElement::Field('H' | 'k' | 'K' | 'h' | 'a', _) => 3600,
        PatternElement::Field('m', _) => 60,
        PatternElement::Field('s', _) => 1,
        PatternElement::Field('S' | 'n' | 'A', _) => 0,
        PatternElement::Field(..) | PatternElement::Literal(_) => crate::time::DAY,
        PatternElement::Optional(parts) => steady(parts),
    };
    parts.iter().map(seconds).min().unwrap_or(crate::time::DAY)
}

/// Year, month and day, and the offset from UTC.
type Day = ((i64, u32, u32), i64);

fn write(parts: &[PatternElement], local: Local, day: Day, out: &mut String) {
    for part in parts {
        match part {
            PatternElement::Literal(text) => out.push_str(text),
            PatternElement::Field(letter @ ('X' | 'x' | 'Z'), count) => write_offset(*letter, *count, day.1, out),
            PatternElement::Field(letter, count) => write_field(*letter, *count, local, day.0, out),
            PatternElement::Optional(parts) => write(parts, local, day, out),
        }
    }
}

/// Appends a UTC offset. The letter `Z` gives `+0800`. One, two or three letters `X` give `+08`, `+0800` and `+08:00`,
/// or `Z` for UTC.
fn write_offset(letter: char, count: usize, offset: i64, out: &mut String) {
    if letter == 'X' && offset == 0 {
        out.push('Z');
        return;
    }
    let hours = offset.abs() / 3600;
    let minutes = offset.abs() / 60 % 60;
    out.push(if offset < 0 { '-' } else { '+' });
    pad(hours, 2, out);
    match (letter, count) {
        ('X', 1) => return,
        ('x', 1) if minutes == 0 => return,
        ('X' | 'x', 3 | 5) => out.push(':'),
        _ => {}
    }
    pad(minutes, 2, out);
}

fn write_field(letter: char, count: usize, local: Local, (year, month, day): (i64, u32, u32), out: &mut String) {
    let second = local.second_of_day();
    let hour = second / 3600;
    // Sunday is 0.
    let weekday = (local.days() + 4).rem_euclid(7);
    // A week belongs to the year of its Saturday.
    let saturday = local.days() + 6 - weekday;
    match letter {
        'U' => pad((weekday + 6) % 7 + 1, count, out),
        'G' => {
            let (short, long) = if year > 0 { ("AD", "Anno Domini") } else { ("BC", "Before Christ") };
            out.push_str(match count {
                4 => long,
                5 => &short[..1],
                _ => short,
            });
        }
        'y' | 'u' | 'Y' => {
            let year = match letter {
                'Y' => civil_from_days(saturday).0,
                // The year of the era, which has no year 0.
                'y' if year < 1 => 1 - year,
                _ => year,
            };
            pad(if count == 2 { year.rem_euclid(100) } else { year }, count, out);
        }
        'Q' | 'q' => {
            let quarter = month.div_ceil(3);
            match count {
                ..=2 => pad(i64::from(quarter), count, out),
                3 => out.push_str(&format!("Q{quarter}")),
                4 => out.push_str(["1st quarter", "2nd quarter", "3rd quarter", "4th quarter"][quarter as usize - 1]),
                _ => pad(i64::from(quarter), 1, out),
            }
        }
        'M' | 'L' if count >= 3 => out.push_str(name(MONTHS[month as usize - 1], count)),
        'M' | 'L' => pad(i64::from(month), count, out),
        'w' => pad((saturday - days_from_civil(civil_from_days(saturday).0, 1, 1)) / 7 + 1, count, out),
        'W' => pad((i64::from(day) + 12 - weekday) / 7, count, out),
        // The aligned day of the week, where weeks start on the first day of the month.
        'F' => pad(i64::from((day - 1) % 7 + 1), count, out),
        'd' => pad(i64::from(day), count, out),
        'D' => pad(local.days() - days_from_civil(year, 1, 1) + 1, count, out),
        'e' | 'c' if count < 3 => pad(weekday + 1, count, out),
        'E' | 'e' | 'c' => out.push_str(name(DAYS[weekday as usize], count)),
        'a' => out.push_str(if hour < 12 { "AM" } else { "PM" }),
        'H' => pad(i64::from(hour), count, out),
        'k' => pad(i64::from(if hour == 0 { 24 } else { hour }), count, out),
        'K' => pad(i64::from(hour % 12), count, out),
        'h' => pad(i64::from((hour + 11) % 12 + 1), count, out),
        'm' => pad(i64::from(second / 60 % 60), count, out),
        's' => pad(i64::from(second % 60), count, out),
        'S' => {
            let digits = format!("{:09}", local.nanos);
            out.push_str(&digits[..count.min(9)]);
            out.extend(std::iter::repeat_n('0', count.saturating_sub(9)));
        }
        'n' => pad(i64::from(local.nanos), count, out),
        _ => pad(i64::from(second) * 1000 + i64::from(local.nanos / 1_000_000), count, out),
    }
}

fn pad(value: i64, width: usize, out: &mut String) {
    if value < 0 {
        out.push('-');
    }
    let mut digits = [b'0'; 20];
    let mut rest = value.unsigned_abs();
    let mut start = digits.len();
    while rest > 0 || start == digits.len() {
        start -= 1;
        digits[start] = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    out.extend(std::iter::repeat_n('0', width.saturating_sub(digits.len() - start)));
    out.extend(digits[start..].iter().map(|digit| char::from(*digit)));
}

#[cfg(test)]
mod tests;
