//! PRINTF, which formats strings like Java's `Formatter`. The result is NULL if the format is invalid or does not match
//! its arguments.

use std::fmt::Write;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::kernels::cast::cast;
use arrow::datatypes::{DataType, Float64Type, Int64Type, TimeUnit};
use datafusion::common::Result;
use datafusion::logical_expr::ColumnarValue;

use super::cast::cast as as_flink;
use super::temporal::column;
use super::write::texts;
use crate::bound::evaluation_bytes_max;
use crate::definition::{Arguments, Definition, Fails, Nulls, Param, Returns, Signature};

pub(super) const FUNCTIONS: &[Definition] = &[Definition {
    name: "printf",
    aliases: &[],
    signature: Signature {
        params: &[Param::Text, Param::Any],
        required: 1,
        variadic: true,
        returns: Returns::Always(DataType::Utf8),
    },
    nulls: Nulls::Maybe,
    volatile: false,
    fails: Fails::Never,
    eval: printf,
}];

/// Maximum field width. A larger width is assumed to be a mistake.
const WIDTH_MAX: usize = 10_000;

/// An argument column in every representation that a format specifier may need.
struct Values {
    /// The string representation, for `%s`.
    texts: ArrayRef,
    /// The integer values, and the bit width of their original type.
    integers: Option<(ArrayRef, u32)>,
    doubles: Option<ArrayRef>,
    flags: Option<ArrayRef>,
    /// Whether the values are timestamps, which are printed in Java's format.
    is_time: bool,
}

impl Values {
    fn new(value: ArrayRef) -> Result<Self> {
        let data_type = value.data_type().clone();
        let bits = match data_type {
            DataType::Int8 => Some(8),
            DataType::Int16 => Some(16),
            DataType::Int32 => Some(32),
            DataType::Int64 => Some(64),
            _ => None,
        };
        let integers = bits.map(|bits| Ok::<_, arrow::error::ArrowError>((cast(&value, &DataType::Int64)?, bits)));
        let is_broken = matches!(data_type, DataType::Float32 | DataType::Float64 | DataType::Decimal128(..));
        let doubles = is_broken.then(|| as_flink(&value, &DataType::Float64, false)).transpose()?;
        let texts = match data_type {
            // Flink prints dates and times of day as their internal integer values.
            DataType::Date32 | DataType::Time32(TimeUnit::Millisecond) => {
                cast(&cast(&value, &DataType::Int32)?, &DataType::Utf8)?
            }
            _ => as_flink(&value, &DataType::Utf8, true)?,
        };
        let flags = (data_type == DataType::Boolean).then_some(value);
        let is_time = matches!(data_type, DataType::Timestamp(..));
        Ok(Self { texts, integers: integers.transpose()?, doubles, flags, is_time })
    }
}

fn printf(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let format = arguments.text(0)?;
    let values = (1..arguments.values.len()).map(|index| Values::new(column(arguments, index)?));
    let values = values.collect::<Result<Vec<_>>>()?;
    texts(arguments, |row, out| write(format.get(row)?, &values, row, out))
}

fn write(format: &str, values: &[Values], row: usize, out: &mut String) -> Option<()> {
    let mut rest = format;
    let mut next = 0;
    // The writer rejects a longer string.
    while let Some((plain, after)) = rest.split_once('%')
        && out.len() <= evaluation_bytes_max()
    {
        out.push_str(plain);
        let (spec, after) = Spec::read(after)?;
        rest = after;
        match spec.conversion {
            '%' => spec.pad("%", out),
            'n' => out.push('\n'),
            _ => {
                let index = spec.index.unwrap_or_else(|| {
                    next += 1;
                    next
                });
                spec.write(values.get(index.checked_sub(1)?)?, row, out)?;
            }
        }
    }
    out.push_str(rest);
    Some(())
}

/// A format specifier: `%[index$][flags][width][.precision]conversion`.
#[derive(Debug)]
struct Spec<'f> {
    index: Option<usize>,
    flags: &'f str,
    width: usize,
    precision: Option<usize>,
    conversion: char,
}

impl<'f> Spec<'f> {
    fn read(text: &'f str) -> Option<(Self, &'f str)> {
        let digits = |text: &'f str| text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
        let number = |digits: &str| digits.parse::<usize>().ok().filter(|number| *number <= WIDTH_MAX);
        let (first, behind) = digits(text);
        let (index, text) = match behind.strip_prefix('$').filter(|_| !first.starts_with('0')) {
            Some(behind) => (Some(number(first)?), behind),
            None => (None, text),
        };
        let (flags, text) = text.split_at(text.find(|c: char| !"-#+ 0,(".contains(c)).unwrap_or(text.len()));
        let (width, text) = digits(text);
        let (precision, text) = match text.strip_prefix('.') {
            Some(behind) => {
                let (precision, text) = digits(behind);
                (Some(number(precision)?), text)
            }
            None => (None, text),
        };
        let conversion = text.chars().next()?;
        let width = if width.is_empty() { 0 } else { number(width)? };
        Some((Self { index, flags, width, precision, conversion }, &text[conversion.len_utf8()..]))
    }

    fn has(&self, flag: char) -> bool {
        self.flags.contains(flag)
    }

    fn pad(&self, text: &str, out: &mut String) {
        let blanks = std::iter::repeat_n(" ", self.width.saturating_sub(text.chars().count()));
        if self.has('-') { out.extend([text].into_iter().chain(blanks)) } else { out.extend(blanks.chain([text])) }
    }

    fn write(&self, values: &Values, row: usize, out: &mut String) -> Option<()> {
        let is_null = values.texts.is_null(row);
        // The most common specifiers need no intermediate string.
        match (self.conversion, self.flags, &values.integers) {
            _ if is_null => {}
            ('s', ..) if self.precision.is_none() && values.flags.is_none() && !values.is_time => {
                self.pad(values.texts.as_string::<i32>().value(row), out);
                return Some(());
            }
            ('d', "" | "0", Some((numbers, _))) => {
                let number = numbers.as_primitive::<Int64Type>().value(row);
                let width = self.width;
                return if self.has('0') { write!(out, "{number:0width$}") } else { write!(out, "{number:width$}") }
                    .ok();
            }
            _ => {}
        }
        let cut = |text: &str| text.chars().take(self.precision.unwrap_or(usize::MAX)).collect::<String>();
        let text = match self.conversion {
            'b' | 'B' => cut(match &values.flags {
                Some(flags) => {
                    if !is_null && flags.as_boolean().value(row) {
                        "true"
                    } else {
                        "false"
                    }
                }
                None => {
                    if is_null {
                        "false"
                    } else {
                        "true"
                    }
                }
            }),
            _ if is_null => cut("null"),
            's' | 'S' => cut(&self.shown(values, row)),
            'c' | 'C' => {
                let (numbers, _) = values.integers.as_ref()?;
                char::from_u32(numbers.as_primitive::<Int64Type>().value(row).try_into().ok()?)?.to_string()
            }
            'd' => {
                let number = values.integers.as_ref()?.0.as_primitive::<Int64Type>().value(row);
                self.signed(number < 0, &number.unsigned_abs().to_string())
            }
            'x' | 'X' | 'o' => {
                let (numbers, bits) = values.integers.as_ref()?;
                let number = numbers.as_primitive::<Int64Type>().value(row) as u64 & (u64::MAX >> (64 - bits));
                let digits = if self.conversion == 'o' { format!("{number:o}") } else { format!("{number:x}") };
                self.filled("", &digits)
            }
            'f' | 'e' | 'E' => {
                let number = values.doubles.as_ref()?.as_primitive::<Float64Type>().value(row);
                if !number.is_finite() {
                    return None;
                }
                let precision = self.precision.unwrap_or(6);
                let digits = match self.conversion {
                    'f' => rounded(number.abs(), precision),
                    _ => scientific(number.abs(), precision),
                };
                self.signed(number.is_sign_negative(), &digits)
            }
            _ => return None,
        };
        let text = if self.conversion.is_uppercase() { text.to_uppercase() } else { text };
        self.pad(&text, out);
        Some(())
    }

    fn shown(&self, values: &Values, row: usize) -> String {
        let text = values.texts.as_string::<i32>().value(row);
        match &values.flags {
            Some(_) => text.to_lowercase(),
            None if values.is_time => of_java(text),
            None => text.to_owned(),
        }
    }

    /// Adds the sign, grouping separators and zero padding to a number's digits.
    fn signed(&self, negative: bool, digits: &str) -> String {
        let (whole, fraction) = digits.split_at(digits.find(['.', 'e']).unwrap_or(digits.len()));
        let whole = if self.has(',') { grouped(whole) } else { whole.to_owned() };
        let digits = format!("{whole}{fraction}");
        match (negative, self.has('(')) {
            (true, true) => format!("({digits})"),
            (true, false) => self.filled("-", &digits),
            (false, _) if self.has('+') => self.filled("+", &digits),
            (false, _) if self.has(' ') => self.filled(" ", &digits),
            (false, _) => self.filled("", &digits),
        }
    }

    fn filled(&self, sign: &str, digits: &str) -> String {
        let zeros = if self.has('0') { self.width.saturating_sub(sign.len() + digits.len()) } else { 0 };
        format!("{sign}{}{digits}", "0".repeat(zeros))
    }
}

/// Converts a timestamp to Java's format, which omits a zero fraction and zero seconds: `2024-12-31 00:00:00.000`
/// becomes `2024-12-31T00:00`.
fn of_java(time: &str) -> String {
    let mut text = time;
    while let Some(shorter) = text.strip_suffix("000").filter(|_| text.contains('.')) {
        text = shorter;
    }
    let text = text.strip_suffix('.').unwrap_or(text);
    let text = if text.matches(':').count() == 2 { text.strip_suffix(":00").unwrap_or(text) } else { text };
    text.replace(' ', "T")
}

/// Inserts thousands separators, as in `1,234,567`.
fn grouped(digits: &str) -> String {
    let mut out = String::with_capacity(digits.len() * 4 / 3);
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Formats a number with `precision` decimals. Like Java, rounds its shortest decimal representation half up.
fn rounded(number: f64, precision: usize) -> String {
    let text = number.to_string();
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    if fraction.len() <= precision {
        let zeros = "0".repeat(precision - fraction.len());
        return if precision == 0 { whole.to_owned() } else { format!("{whole}.{fraction}{zeros}") };
    }
    let mut digits: Vec<u8> = whole.bytes().chain(fraction.bytes().take(precision)).collect();
    let mut carry = fraction.as_bytes()[precision] >= b'5';
    for digit in digits.iter_mut().rev() {
        if !carry {
            break;
        }
        (*digit, carry) = if *digit == b'9' { (b'0', true) } else { (*digit + 1, false) };
    }
    let digits: String = carry.then_some('1').into_iter().chain(digits.into_iter().map(char::from)).collect();
    let (whole, fraction) = digits.split_at(digits.len() - precision);
    if precision == 0 { whole.to_owned() } else { format!("{whole}.{fraction}") }
}

fn scientific(number: f64, precision: usize) -> String {
    let text = format!("{number:e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let mantissa = rounded(mantissa.parse().unwrap_or(0.0), precision);
    let exponent = exponent.parse().unwrap_or(0_i32);
    let (mantissa, exponent) =
        if mantissa.starts_with("10") { (rounded(1.0, precision), exponent + 1) } else { (mantissa, exponent) };
    format!("{mantissa}e{exponent:+03}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_as_java_does() {
        assert_eq!(rounded(2.5, 0), "3");
        assert_eq!(rounded(0.125, 2), "0.13");
        assert_eq!(rounded(9.995, 2), "10.00");
        assert_eq!(rounded(1.0, 3), "1.000");
        assert_eq!(scientific(250.0, 6), "2.500000e+02");
        assert_eq!([scientific(1_000_000.5, 6), scientific(0.0999, 1)], ["1.000001e+06", "1.0e-01"]);
        assert_eq!(grouped("1234567"), "1,234,567");
        assert_eq!(of_java("2024-12-31 00:00:00.000"), "2024-12-31T00:00");
        assert_eq!(of_java("2023-02-28 12:30:45.500"), "2023-02-28T12:30:45.500");
    }

    #[test]
    fn specifications_are_taken_apart() {
        let (spec, rest) = Spec::read("2$-,10.3f|").unwrap();
        assert_eq!(
            (spec.index, spec.flags, spec.width, spec.precision, spec.conversion),
            (Some(2), "-,", 10, Some(3), 'f')
        );
        assert_eq!(rest, "|");
        assert!(Spec::read("").is_none());
    }
}
