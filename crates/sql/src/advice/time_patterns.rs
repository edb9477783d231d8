//! Translates the date and time patterns of `strftime` and PostgreSQL into Java's.
//!
//! Most of them are valid Java patterns with another meaning, so they cannot be rejected: `%m` gives a percent sign and
//! the minute, and `DD` gives the day of the year.

/// The pattern that is proposed if there is no translation, as a SQL literal.
pub(crate) const EXAMPLE: &str = "'yyyy-MM-dd HH:mm:ss'";

/// The directives of `strftime`, and MySQL's `%i` and `%s`.
const STRFTIME: &[(&str, &str)] = &[
    ("%Y", "yyyy"),
    ("%y", "yy"),
    ("%m", "MM"),
    ("%-m", "M"),
    ("%B", "MMMM"),
    ("%b", "MMM"),
    ("%d", "dd"),
    ("%-d", "d"),
    ("%j", "DDD"),
    ("%A", "EEEE"),
    ("%a", "EEE"),
    ("%H", "HH"),
    ("%I", "hh"),
    ("%M", "mm"),
    ("%i", "mm"),
    ("%S", "ss"),
    ("%s", "ss"),
    ("%f", "SSSSSS"),
    ("%p", "a"),
    ("%z", "Z"),
    ("%F", "yyyy-MM-dd"),
    ("%T", "HH:mm:ss"),
    ("%%", "%"),
    ("T", "''T''"),
    ("Z", "''Z''"),
];

/// The fields of PostgreSQL in upper case, longest first. Minutes and fractions also have the spelling of JavaScript.
const POSTGRESQL: &[(&str, &str)] = &[
    ("MONTH", "MMMM"),
    ("HH24", "HH"),
    ("HH12", "hh"),
    ("YYYY", "yyyy"),
    ("\"T\"", "''T''"),
    (":MM", ":mm"),
    ("MON", "MMM"),
    ("DAY", "EEEE"),
    ("DDD", "DDD"),
    ("SSS", "SSS"),
    ("YY", "yy"),
    ("MM", "MM"),
    ("DD", "dd"),
    ("DY", "EEE"),
    ("HH", "HH"),
    ("MI", "mm"),
    ("SS", "ss"),
    ("MS", "SSS"),
    ("US", "SSSSSS"),
    ("AM", "a"),
    ("PM", "a"),
];

/// Returns whether a pattern that a Java function has received was probably written for another system.
pub(crate) fn is_foreign(pattern: &str) -> bool {
    let upper = pattern.to_uppercase();
    let has_day_of_year_with_month = pattern.contains("DD") && !pattern.contains("DDD") && pattern.contains("MM");
    has_directives(pattern)
        || has_day_of_year_with_month
        || ["HH24", "HH12", ":MI"].iter().any(|field| upper.contains(field))
        || ["yy-mm-dd", "dd/mm/yy", "mm/dd/yy"].iter().any(|date| pattern.contains(date))
}

fn has_directives(pattern: &str) -> bool {
    STRFTIME.iter().any(|(directive, java)| directive.starts_with('%') && *java != "%" && pattern.contains(directive))
}

/// Returns the Java pattern as a SQL literal, or `None` if a field has no equivalent.
pub(crate) fn translated(pattern: &str) -> Option<String> {
    let upper = pattern.to_uppercase();
    let (mut rest, fields) = if has_directives(pattern) { (pattern, STRFTIME) } else { (upper.as_str(), POSTGRESQL) };
    let mut java = String::new();
    while let Some(first) = rest.chars().next() {
        match fields.iter().find(|(field, _)| rest.starts_with(field)) {
            Some((field, equivalent)) => {
                java += equivalent;
                rest = &rest[field.len()..];
            }
            None if first.is_ascii_alphabetic() || "%'[]".contains(first) => return None,
            None => {
                java.push(first);
                rest = &rest[first.len_utf8()..];
            }
        }
    }
    Some(format!("'{java}'"))
}

/// Returns a Java pattern with the year and the day of the month in place of the week's year and the day of
/// the year. Quoted text is unchanged.
fn with_calendar_fields(pattern: &str) -> String {
    let has_month = pattern.contains('M');
    let parts = pattern.split('\'').enumerate().map(|(index, part)| match index % 2 {
        0 if has_month => part.replace('Y', "y").replace("DD", "dd"),
        0 => part.replace('Y', "y"),
        _ => part.to_owned(),
    });
    Vec::from_iter(parts).join("'")
}

/// Returns the remedy for a pattern of `function` that is invalid or foreign.
pub(crate) fn remedy(function: &str, pattern: &str) -> String {
    let corrected = with_calendar_fields(pattern);
    let is_usable = !is_foreign(&corrected) && weir_functions::check_time_pattern(function, &corrected).is_ok();
    let corrected = is_usable.then(|| format!("'{}'", corrected.replace('\'', "''")));
    let java = translated(pattern).filter(|_| is_foreign(pattern)).or(corrected);
    format!("Use a Java date-time pattern: {}.", java.as_deref().unwrap_or(EXAMPLE))
}
