//! Roman numerals.

/// The length of the longest numeral.
pub(super) const LENGTH_MAX: usize = 15;

const VALUE_MAX: i64 = 3999;

const SYMBOLS: [(&str, i64); 13] = [
    ("M", 1000),
    ("CM", 900),
    ("D", 500),
    ("CD", 400),
    ("C", 100),
    ("XC", 90),
    ("L", 50),
    ("XL", 40),
    ("X", 10),
    ("IX", 9),
    ("V", 5),
    ("IV", 4),
    ("I", 1),
];

/// Returns the numeral in upper case, if the value has one.
pub(super) fn write(mut value: i64) -> Option<String> {
    if !(1..=VALUE_MAX).contains(&value) {
        return None;
    }
    let mut numeral = String::new();
    for (symbol, worth) in SYMBOLS {
        numeral.push_str(&symbol.repeat((value / worth) as usize));
        value %= worth;
    }
    Some(numeral)
}

/// Returns the value of a leading numeral in the standard form, and the remaining text.
pub(super) fn read(text: &str) -> Option<(i64, &str)> {
    let length =
        text.bytes().take(LENGTH_MAX).take_while(|byte| b"MDCLXVI".contains(&byte.to_ascii_uppercase())).count();
    let numeral = text[..length].to_ascii_uppercase();
    let mut rest = numeral.as_str();
    let mut value = 0;
    for (symbol, worth) in SYMBOLS {
        while let Some(tail) = rest.strip_prefix(symbol) {
            value += worth;
            rest = tail;
        }
    }
    (write(value)? == numeral).then_some((value, &text[length..]))
}
