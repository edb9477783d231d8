//! Parses times with a pattern, either strictly from a whole string or leniently from a prefix, as `SimpleDateFormat`
//! does.

use super::{DAYS, MONTHS, Pattern, PatternElement, name};
use crate::time::{Local, civil_from_days, days_from_civil};

impl Pattern {
    /// Parses a whole string as a time, with its UTC offset if it has one. Fields that the pattern lacks default to
    /// those of 1970-01-01 00:00:00. Returns `None` if the string does not match.
    pub fn parse(&self, text: &str) -> Option<(Local, Option<i64>)> {
        let mut fields = Fields::new(false);
        let rest = fields.read_all(&self.parts, text)?;
        if rest.is_empty() { fields.finish() } else { None }
    }

    /// Parses a prefix of a string leniently and ignores the rest. Numbers may have fewer or more digits than the
    /// pattern has letters, and brackets are literals. Two-digit years from 50 on are in the 20th century.
    pub fn parse_start(&self, text: &str) -> Option<(Local, Option<i64>)> {
        let mut fields = Fields::new(true);
        fields.read_all(&self.parts, text)?;
        fields.finish()
    }
}

impl PatternElement {
    fn is_number(&self) -> bool {
        match self {
            PatternElement::Field('M' | 'L', count) => *count < 3,
            PatternElement::Field(letter, _) => !"EaXxZ".contains(*letter),
            PatternElement::Literal(_) | PatternElement::Optional(_) => false,
        }
    }
}

#[derive(Clone, Copy, Default)]
struct Fields {
    lenient: bool,
    year: i64,
    month: u32,
    day: u32,
    day_of_year: Option<u32>,
    hour: u32,
    half: Option<bool>,
    minute: u32,
    second: u32,
    nanos: u32,
    offset: Option<i64>,
}

impl Fields {
    fn new(lenient: bool) -> Self {
        Self { lenient, year: 1970, month: 1, day: 1, ..Self::default() }
    }

    /// Parses `parts` in order and returns the rest of the string.
    fn read_all<'t>(&mut self, parts: &[PatternElement], text: &'t str) -> Option<&'t str> {
        let mut rest = text;
        for (index, part) in parts.iter().enumerate() {
            rest = match part {
                PatternElement::Literal(literal) => rest.strip_prefix(literal.as_str())?,
                PatternElement::Field(letter, count) => {
                    let text = if self.lenient { rest.trim_start_matches([' ', '\t']) } else { rest };
                    let followed = parts.get(index + 1).is_some_and(PatternElement::is_number);
                    self.read(*letter, *count, followed, text)?
                }
                PatternElement::Optional(parts) if self.lenient => {
                    self.read_all(parts, rest.strip_prefix('[')?)?.strip_prefix(']')?
                }
                PatternElement::Optional(parts) => {
                    let mut with = *self;
                    match with.read_all(parts, rest) {
                        Some(rest) => {
                            *self = with;
                            rest
                        }
                        None => rest,
                    }
                }
            };
        }
        Some(rest)
    }

    /// Parses one field and returns the rest of the string.
    fn read<'t>(&mut self, letter: char, count: usize, followed: bool, text: &'t str) -> Option<&'t str> {
        match letter {
            'M' | 'L' if count >= 3 => {
                let (index, rest) = self.read_name(&MONTHS, count, text)?;
                self.month = index + 1;
                return Some(rest);
            }
            'E' => return Some(self.read_name(&DAYS, count, text)?.1),
            'a' => {
                let (half, rest) = text.split_at_checked(2)?;
                self.half = Some(match half.to_ascii_uppercase().as_str() {
                    "AM" => false,
                    "PM" => true,
                    _ => return None,
                });
                return Some(rest);
            }
            'Z' | 'X' | 'x' => return self.read_offset(text),
            _ => {}
        }
        let (negative, text) = match text.strip_prefix('-') {
            Some(rest) if matches!(letter, 'y' | 'u') => (true, rest),
            _ => (false, text),
        };
        let (digits, rest) = digits(text, self.width(letter, count, followed))?;
        let value: u32 = digits.parse().ok()?;
        match letter {
            'y' | 'u' => {
                self.year = match i64::from(value) {
                    year if negative => -year,
                    year @ 50..=99 if count == 2 && self.lenient => 1900 + year,
                    year @ 0..=99 if count == 2 => 2000 + year,
                    year => year,
                };
            }
            'M' | 'L' => self.month = value,
            'd' => self.day = value,
            'D' => self.day_of_year = Some(value),
            'H' => self.hour = value,
            'k' => self.hour = if value == 24 { 0 } else { value },
            'K' | 'h' => {
                let first = u32::from(letter == 'h');
                // Strict parsing rejects hours such as 13 on a 12-hour clock. Lenient parsing accepts them.
                if !self.lenient && !(first..first + 12).contains(&value) {
                    return None;
                }
                self.hour = if first == 1 && value == 12 { 0 } else { value };
                self.half = self.half.or(Some(false));
            }
            'm' => self.minute = value,
            's' => self.second = value,
            'S' => self.nanos = format!("{digits:0<9}").get(..9)?.parse().ok()?,
            _ => return None,
        }
        Some(rest)
    }

    /// Returns the minimum and maximum number of digits of a field. If another number follows directly, the width is
    /// exactly the repeat count.
    fn width(&self, letter: char, count: usize, followed: bool) -> (usize, usize) {
        match letter {
            _ if followed => (count, count),
            _ if self.lenient => (1, 9),
            'S' => (count, count),
            'y' | 'u' if count == 3 => (3, 9),
            'D' if count > 1 => (count, 3),
            _ if count == 1 => (1, 9),
            _ => (count, count),
        }
    }

    /// Parses one of `names`, ignoring case. Returns its index and the rest of the string.
    fn read_name<'t>(&self, names: &[&str], count: usize, text: &'t str) -> Option<(u32, &'t str)> {
        let find = |count: usize| {
            (0..).zip(names).find_map(|(index, full)| {
                let name = name(full, count);
                let (start, rest) = text.split_at_checked(name.len())?;
                start.eq_ignore_ascii_case(name).then_some((index, rest))
            })
        };
        if self.lenient { find(4).or_else(|| find(3)) } else { find(count) }
    }

    fn read_offset<'t>(&mut self, text: &'t str) -> Option<&'t str> {
        if let Some(rest) = text.strip_prefix('Z') {
            self.offset = Some(0);
            return Some(rest);
        }
        let (sign, rest) = match text.strip_prefix('+') {
            Some(rest) => (1, rest),
            None => (-1, text.strip_prefix('-')?),
        };
        let (hours, rest) = digits(rest, (2, 2))?;
        let (minutes, rest) = digits(rest.strip_prefix(':').unwrap_or(rest), (2, 2)).unwrap_or(("0", rest));
        self.offset = Some(sign * (hours.parse::<i64>().ok()? * 3600 + minutes.parse::<i64>().ok()? * 60));
        Some(rest)
    }

    fn finish(self) -> Option<(Local, Option<i64>)> {
        let hour = match self.half {
            Some(true) => self.hour % 12 + 12,
            _ => self.hour,
        };
        let (month, day) = match self.day_of_year {
            Some(day) => {
                let (year, month, day) = civil_from_days(days_from_civil(self.year, 1, 1) + i64::from(day) - 1);
                if year != self.year {
                    return None;
                }
                (month, day)
            }
            None => (self.month, self.day),
        };
        let moment = if self.lenient { Local::from_parts } else { Local::resolved };
        let local = moment((self.year, month, day), (hour, self.minute, self.second), self.nanos)?;
        Some((local, self.offset))
    }
}

/// Splits between `fewest` and `most` leading digits off a string.
fn digits(text: &str, (fewest, most): (usize, usize)) -> Option<(&str, &str)> {
    let found = text.bytes().take(most).take_while(u8::is_ascii_digit).count();
    (found >= fewest).then(|| text.split_at(found))
}
