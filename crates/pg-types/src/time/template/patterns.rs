//! Splits a template into patterns and literal characters.

/// The meaning of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Hour12,
    Hour24,
    Minute,
    Second,
    Millisecond,
    Microsecond,
    /// The fraction of a second, with this many digits.
    Fraction(u8),
    SecondOfDay,
    Meridiem,
    /// The last digits of the year. Four digits stand for all of them.
    Year(u8),
    IsoYear(u8),
    YearWithComma,
    Century,
    Era,
    Quarter,
    Month,
    MonthName,
    ShortMonthName,
    RomanMonth,
    WeekOfMonth,
    WeekOfYear,
    IsoWeek,
    Day,
    DayOfYear,
    IsoDayOfYear,
    Weekday,
    IsoWeekday,
    WeekdayName,
    ShortWeekdayName,
    JulianDay,
    ZoneAbbreviation,
    ZoneHour,
    ZoneMinute,
    ZoneOffset,
    /// `FX`, after which input must have exactly the spacing of the template.
    FixedFormat,
}

/// The patterns, each before those that it starts with. They match in upper or lower case, and names also as written
/// here.
const PATTERNS: &[(&str, Field)] = &[
    ("YYYY", Field::Year(4)),
    ("MM", Field::Month),
    ("DDD", Field::DayOfYear),
    ("DD", Field::Day),
    ("HH24", Field::Hour24),
    ("HH12", Field::Hour12),
    ("HH", Field::Hour12),
    ("MI", Field::Minute),
    ("SSSSS", Field::SecondOfDay),
    ("SSSS", Field::SecondOfDay),
    ("SS", Field::Second),
    ("MS", Field::Millisecond),
    ("US", Field::Microsecond),
    ("FF1", Field::Fraction(1)),
    ("FF2", Field::Fraction(2)),
    ("FF3", Field::Fraction(3)),
    ("FF4", Field::Fraction(4)),
    ("FF5", Field::Fraction(5)),
    ("FF6", Field::Fraction(6)),
    ("AM", Field::Meridiem),
    ("PM", Field::Meridiem),
    ("A.M.", Field::Meridiem),
    ("P.M.", Field::Meridiem),
    ("AD", Field::Era),
    ("BC", Field::Era),
    ("A.D.", Field::Era),
    ("B.C.", Field::Era),
    ("Y,YYY", Field::YearWithComma),
    ("YYY", Field::Year(3)),
    ("YY", Field::Year(2)),
    ("Y", Field::Year(1)),
    ("IDDD", Field::IsoDayOfYear),
    ("ID", Field::IsoWeekday),
    ("IW", Field::IsoWeek),
    ("IYYY", Field::IsoYear(4)),
    ("IYY", Field::IsoYear(3)),
    ("IY", Field::IsoYear(2)),
    ("I", Field::IsoYear(1)),
    ("CC", Field::Century),
    ("Q", Field::Quarter),
    ("Month", Field::MonthName),
    ("Mon", Field::ShortMonthName),
    ("RM", Field::RomanMonth),
    ("WW", Field::WeekOfYear),
    ("W", Field::WeekOfMonth),
    ("Day", Field::WeekdayName),
    ("Dy", Field::ShortWeekdayName),
    ("D", Field::Weekday),
    ("J", Field::JulianDay),
    ("TZH", Field::ZoneHour),
    ("TZM", Field::ZoneMinute),
    ("TZ", Field::ZoneAbbreviation),
    ("OF", Field::ZoneOffset),
    ("FX", Field::FixedFormat),
];

pub(super) const ROMAN_MONTHS: [&str; 12] = ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];

/// A pattern with its modifiers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pattern<'a> {
    pub(super) field: Field,
    /// The pattern as the template spells it, which determines the case of a name.
    pub(super) spelling: &'a str,
    /// Whether the prefix `FM` suppresses padding.
    pub(super) is_compact: bool,
    /// Whether it has the prefix `TM`. All names are English, so this only suppresses their padding.
    pub(super) is_translated: bool,
    /// The suffix `TH` or `th`.
    pub(super) ordinal: Option<&'a str>,
}

impl Pattern<'_> {
    /// Returns the words that a field of two values has for the first and for the second one.
    pub(super) fn alternatives(&self) -> [&'static str; 2] {
        match (self.field, self.spelling.contains('.')) {
            (Field::Era, false) => ["AD", "BC"],
            (Field::Era, true) => ["A.D.", "B.C."],
            (_, false) => ["AM", "PM"],
            (_, true) => ["A.M.", "P.M."],
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Item<'a> {
    Pattern(Pattern<'a>),
    /// A space or a punctuation mark outside quotation marks.
    Separator(char),
    Literal(char),
}

/// The items of a template.
pub(super) struct Items<'a> {
    rest: &'a str,
    is_quoted: bool,
}

impl<'a> Items<'a> {
    pub(super) fn new(template: &'a str) -> Self {
        Self { rest: template, is_quoted: false }
    }

    /// Consumes a keyword in upper case, in lower case or as it is given.
    fn take_keyword(&mut self, keyword: &str) -> Option<&'a str> {
        let (start, rest) = self.rest.split_at_checked(keyword.len())?;
        let lacks = |case: fn(&u8) -> bool| !start.as_bytes().iter().any(case);
        let is_match = start.eq_ignore_ascii_case(keyword)
            && (start == keyword || lacks(u8::is_ascii_lowercase) || lacks(u8::is_ascii_uppercase));
        is_match.then(|| {
            self.rest = rest;
            start
        })
    }

    /// Consumes a pattern. A prefix is consumed even if no pattern follows.
    fn take_pattern(&mut self) -> Option<Pattern<'a>> {
        if !self.rest.starts_with(|first: char| first.is_ascii_alphabetic()) {
            return None;
        }
        let is_compact = self.take_keyword("FM").is_some();
        let is_translated = !is_compact && self.take_keyword("TM").is_some();
        let (spelling, field) = PATTERNS.iter().find_map(|(name, field)| Some((self.take_keyword(name)?, *field)))?;
        let ordinal = self.take_keyword("TH");
        if ordinal.is_none() {
            // PostgreSQL accepts this suffix, which would spell a number, and ignores it.
            self.rest = self.rest.strip_prefix("SP").unwrap_or(self.rest);
        }
        Some(Pattern { field, spelling, is_compact, is_translated, ordinal })
    }

    fn take_character(&mut self) -> Option<char> {
        let first = self.rest.chars().next()?;
        self.rest = &self.rest[first.len_utf8()..];
        Some(first)
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Item<'a>;

    fn next(&mut self) -> Option<Item<'a>> {
        loop {
            if !self.is_quoted
                && let Some(pattern) = self.take_pattern()
            {
                return Some(Item::Pattern(pattern));
            }
            let mut character = self.take_character()?;
            if character == '"' {
                self.is_quoted = !self.is_quoted;
                continue;
            }
            if character == '\\' && (self.is_quoted || self.rest.starts_with('"')) {
                character = self.take_character().unwrap_or(character);
            }
            let is_separator = !self.is_quoted && is_separator(character);
            return Some(if is_separator { Item::Separator(character) } else { Item::Literal(character) });
        }
    }
}

pub(super) fn is_separator(character: char) -> bool {
    character.is_ascii_punctuation() || character.is_ascii_whitespace()
}
