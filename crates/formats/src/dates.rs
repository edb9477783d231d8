//! Rewrites dates and timestamps in regional notations, such as `31.01.2026` and `Jan 31, 2026 2:05 PM`, as ISO 8601.
//!
//! A year must have four digits, and the order of a numeric day and month is never guessed.

use weir_types::graph::ConnectorSpec;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// The order of the numbers in a date. A date that begins with its year or names its month is valid in every order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    /// `2026/01/31`
    Ymd,
    /// `31/01/2026`
    Dmy,
    /// `01/31/2026`
    Mdy,
}

impl DateOrder {
    /// All orders.
    pub const ALL: [Self; 3] = [Self::Ymd, Self::Dmy, Self::Mdy];

    /// Returns the order that a table declares in `option`.
    pub fn of(spec: &ConnectorSpec, option: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|order| spec.text(option) == Some(order.name()))
    }

    /// Returns the value of the option.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ymd => "YMD",
            Self::Dmy => "DMY",
            Self::Mdy => "MDY",
        }
    }

    /// Returns a date or timestamp in ISO notation, or `None` if `text` has no known notation. The caller checks that
    /// the day exists.
    pub fn to_iso(self, text: &str) -> Option<String> {
        let (first, rest) = word(text.trim())?;
        let (separator, rest) = rest.split_at(rest.find(|next: char| next.is_ascii_alphanumeric())?);
        let (second, rest) = word(rest)?;
        let (second_separator, rest) = rest.split_at(rest.find(|next: char| next.is_ascii_alphanumeric())?);
        let (third, time) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        let is_numeric = separator == second_separator && matches!(separator, "/" | "." | "-");
        let is_spelled =
            [separator, second_separator].iter().all(|text| matches!(*text, " " | ", " | ". " | "-" | "/"));
        let (year, month, day) = match (month_named(first), month_named(second)) {
            (Some(month), _) if is_spelled => (third, month, second),
            (_, Some(month)) if is_spelled && first.len() == 4 => (first, month, third),
            (_, Some(month)) if is_spelled => (third, month, first),
            _ if !is_numeric => return None,
            // `2026.1.2` is more likely a version.
            _ if first.len() == 4 && separator == "." && second.len() + third.len() < 4 => return None,
            _ if first.len() == 4 => (first, small_number(second)?, third),
            _ if self == Self::Dmy => (third, small_number(second)?, first),
            _ if self == Self::Mdy => (third, small_number(first)?, second),
            _ => return None,
        };
        // Other years suggest a code. 9999 often stands for "never".
        let year = year.parse::<u16>().ok().filter(|year| matches!(year, 1700..=2299 | 9999))?;
        let date = format!("{year}-{month:02}-{:02}", small_number(day)?);
        if time.is_empty() { Some(date) } else { Some(format!("{date} {}", iso_time(time)?)) }
    }
}

/// Returns the Java patterns that can read a date or timestamp whose year has two digits, such as `1/5/26` or `31-Jan-26 14:05`.
pub fn short_year_patterns(text: &str) -> Vec<String> {
    let (date, time) = text.trim().split_once(' ').map_or((text.trim(), None), |(date, time)| (date, Some(time)));
    let Some(separator) = date.chars().find(|next| matches!(next, '/' | '.' | '-')) else { return Vec::new() };
    // The longest date is `31-Jan-26`, and `1.2.26` is more likely a version.
    if date.len() > 9 || (separator == '.' && date.len() != 8) {
        return Vec::new();
    }
    let Some(time) = time.map_or(Some(String::new()), time_pattern) else { return Vec::new() };
    let parts = Vec::from_iter(date.split(separator));
    let fits = |(field, part): (&&str, &&str)| match *field {
        "d" => matches!(small_number(part), Some(1..=31)),
        "M" => matches!(small_number(part), Some(1..=12)),
        "MMM" => part.len() == 3 && month_named(part).is_some(),
        _ => part.len() == 2 && small_number(part).is_some(),
    };
    let layouts = [["M", "d", "yy"], ["d", "M", "yy"], ["yy", "M", "d"], ["d", "MMM", "yy"]];
    let fitting = layouts.iter().filter(|fields| parts.len() == fields.len() && fields.iter().zip(&parts).all(fits));
    fitting.map(|fields| fields.join(&separator.to_string()) + &time).collect()
}

/// Returns the Java pattern of a time such as `2:05 PM`, with a leading space.
fn time_pattern(text: &str) -> Option<String> {
    let twelve_hours = text.strip_suffix(" AM").or(text.strip_suffix(" PM"));
    let numbers = twelve_hours.unwrap_or(text).split(':').map(small_number).collect::<Option<Vec<_>>>()?;
    let rest = [":mm", ":mm:ss"].get(numbers.len().checked_sub(2)?)?;
    Some(if twelve_hours.is_some() { format!(" h{rest} a") } else { format!(" H{rest}") })
}

/// Converts the part after a date, such as `, 2:05 PM`.
fn iso_time(text: &str) -> Option<String> {
    let (hour, rest) = [", ", " ", "T"].iter().find_map(|separator| text.strip_prefix(separator))?.split_once(':')?;
    let hour = small_number(hour)?;
    let upper = rest.to_ascii_uppercase();
    let (rest, hour) = match (upper.strip_suffix("AM"), upper.strip_suffix("PM")) {
        (None, None) => (rest, hour),
        _ if !(1..=12).contains(&hour) => return None,
        (Some(rest), _) => (rest, hour % 12),
        (_, Some(rest)) => (rest, hour % 12 + 12),
    };
    Some(format!("{hour:02}:{}", rest.trim_end()))
}

/// Splits off the leading letters and digits.
fn word(text: &str) -> Option<(&str, &str)> {
    let length = text.bytes().take_while(u8::is_ascii_alphanumeric).count();
    (length > 0).then(|| text.split_at(length))
}

fn small_number(text: &str) -> Option<u8> {
    if text.len() <= 2 && text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}

/// Returns the number of a month from its English name, or the first three letters of it.
fn month_named(name: &str) -> Option<u8> {
    let matches = |month: &str| name.eq_ignore_ascii_case(month) || name.eq_ignore_ascii_case(&month[..3]);
    (1..).zip(MONTHS).find_map(|(number, month)| matches(month).then_some(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_numeric_day_and_month_depend_on_the_order() {
        let read = |text| DateOrder::ALL.map(|order| order.to_iso(text).unwrap_or_default());
        for text in ["2026/1/2", "2026.01.02", "02-JAN-2026", "2 January 2026", "Jan 2, 2026", "2026-Jan-02"] {
            assert_eq!(read(text), ["2026-01-02"; 3], "{text}");
        }
        assert_eq!(read("1.2.2026"), ["", "2026-02-01", "2026-01-02"]);
        assert_eq!(read("1/2/2026 12:05 am"), ["", "2026-02-01 00:05", "2026-01-02 00:05"]);
        assert_eq!(read("Jan 2, 2026, 2:05:09 PM")[0], "2026-01-02 14:05:09");
        for text in
            ["01/02/26", "2026.1.2", "1/2-2026", "10.0.2026.1", "1234-5-6", "May 2 2026x", "1/2/2026 13:00 PM", "ä"]
        {
            assert_eq!(read(text), [""; 3], "{text}");
        }
    }

    #[test]
    fn a_date_with_a_short_year_has_the_patterns_that_its_numbers_allow() {
        for (text, patterns) in [
            ("12/31/25", &["M/d/yy"][..]),
            ("1/5/26 2:05 PM", &["M/d/yy h:mm a", "d/M/yy h:mm a"]),
            ("31.01.26 14:05:09", &["d.M.yy H:mm:ss", "yy.M.d H:mm:ss"]),
            ("31-JAN-26", &["d-MMM-yy"]),
            ("1.2.26", &[]),
            ("1/5/2026", &[]),
            ("1/5/26 x", &[]),
        ] {
            assert_eq!(short_year_patterns(text), patterns, "{text}");
        }
    }
}
