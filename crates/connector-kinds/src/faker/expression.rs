//! Parses and evaluates Java Faker expressions, such as `Order #{number.numberBetween '1','1000'}`.
//!
//! Every call compiles to three primitives: string patterns, integers and fractional numbers. A value is a pure
//! function of its seed.

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::str::Chars;

use weir_types::{Error, Result};

use super::words;

/// The maximum size of a generated value.
const VALUE_BYTES_MAX: u64 = 1 << 20;
/// The maximum nesting depth of groups.
const DEPTH_MAX: usize = 32;
/// The maximum number of repetitions for `*` and `+`.
const OPEN_REPEATS_MAX: u32 = 10;

/// A compiled expression that generates strings.
#[derive(Clone, Debug, PartialEq)]
pub struct Expression(Vec<PatternElement>);

#[derive(Clone, Debug, PartialEq)]
enum PatternElement {
    Text(String),
    Class(Vec<char>),
    /// One of several alternatives.
    Choice(Vec<Vec<PatternElement>>),
    /// An element with its minimum and maximum number of repetitions, both inclusive.
    Repeated(Box<PatternElement>, u32, u32),
    /// An integer in a half-open range.
    Integer(i64, i64),
    Fraction {
        digits: usize,
        min: f64,
        max: f64,
    },
}

/// A parsed call: `#{name 'argument','argument'}`.
#[derive(Debug, PartialEq)]
pub(super) struct Call {
    /// The name in lower case, without underscores.
    pub(super) name: String,
    pub(super) arguments: Vec<String>,
}

fn invalid(what: impl Into<String>) -> Error {
    Error::invalid(what)
}

impl Expression {
    /// Parses an expression.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, describing the problem.
    pub fn parse(text: &str) -> Result<Self> {
        let mut parts = Vec::new();
        for piece in pieces(text)? {
            match piece {
                Piece::Text(text) => parts.push(PatternElement::Text(text.to_owned())),
                Piece::Call(call) => parts.extend(made_by(&call)?),
            }
        }
        let expression = Self(parts);
        if expression.bytes() > VALUE_BYTES_MAX {
            return Err(invalid("its values would be larger than 1 mb"));
        }
        Ok(expression)
    }

    /// Estimates the maximum length of a value in bytes.
    pub(super) fn bytes(&self) -> u64 {
        bytes(&self.0)
    }

    /// Appends the string generated from `seed` to `value`.
    pub fn write(&self, seed: u64, value: &mut String) {
        write(&self.0, &mut Dice(seed), value);
    }
}

/// A part of an expression: literal text or a call.
pub(super) enum Piece<'a> {
    Text(&'a str),
    Call(Call),
}

/// Splits an expression into literal text and calls.
pub(super) fn pieces(mut text: &str) -> Result<Vec<Piece<'_>>> {
    let mut pieces = Vec::new();
    while let Some((before, rest)) = text.split_once("#{") {
        if !before.is_empty() {
            pieces.push(Piece::Text(before));
        }
        let (call, rest) = Call::read(rest)?;
        pieces.push(Piece::Call(call));
        text = rest;
    }
    if !text.is_empty() {
        pieces.push(Piece::Text(text));
    }
    Ok(pieces)
}

impl Call {
    /// Parses the text after `#{`. Returns the call and the remaining text.
    fn read(text: &str) -> Result<(Self, &str)> {
        let open = || invalid(format!("'#{{{text}' does not end with a '}}'"));
        let end = text.find(['}', ' ', '\'']).ok_or_else(open)?;
        let name = text[..end].chars().filter(|c| *c != '_').flat_map(char::to_lowercase).collect();
        let mut arguments = Vec::new();
        let mut rest = text[end..].trim_start();
        while let Some(quoted) = rest.strip_prefix('\'') {
            let (argument, behind) = quoted.split_once('\'').ok_or_else(open)?;
            arguments.push(argument.to_owned());
            let behind = behind.trim_start();
            rest = behind.strip_prefix(',').map_or(behind, str::trim_start);
        }
        // The manual of flink-faker has a stray parenthesis here, which Java Faker ignores.
        let rest = rest.strip_prefix(')').unwrap_or(rest).strip_prefix('}').ok_or_else(open)?;
        Ok((Self { name, arguments }, rest))
    }

    /// Parses the argument at `index` as a number.
    pub(super) fn number<T: std::str::FromStr>(&self, index: usize) -> Result<T> {
        let argument = self.arguments.get(index).map_or("", String::as_str);
        let parsed = argument.trim().parse();
        parsed.map_err(|_| invalid(format!("'{}' expects numbers, not '{argument}'", self.name)))
    }
}

fn made_by(call: &Call) -> Result<Vec<PatternElement>> {
    let arguments: Vec<&str> = call.arguments.iter().map(String::as_str).collect();
    match (call.name.as_str(), arguments.as_slice()) {
        ("regexify", [pattern]) => pattern_of(pattern),
        ("options.option", [_, ..]) => Ok(vec![PatternElement::Choice(
            arguments.iter().map(|text| vec![PatternElement::Text((*text).to_owned())]).collect(),
        )]),
        ("number.numberbetween", [_, _]) => {
            let (min, max): (i64, i64) = (call.number(0)?, call.number(1)?);
            if min > max {
                return Err(invalid(format!("'{}' expects the smaller number first", call.name)));
            }
            Ok(vec![PatternElement::Integer(min, max)])
        }
        ("number.randomdouble", [_, _, _]) => {
            let (digits, min, max): (usize, f64, f64) = (call.number(0)?, call.number(1)?, call.number(2)?);
            if digits > 17 || !(min <= max && min.is_finite() && max.is_finite()) {
                return Err(invalid(format!(
                    "'{}' expects at most 17 digits, and the smaller number first",
                    call.name
                )));
            }
            Ok(vec![PatternElement::Fraction { digits, min, max }])
        }
        ("numerify", [template]) => Ok(from_template(template, Some('0'..='9'), None)),
        ("letterify", [template]) => Ok(from_template(template, None, Some('a'..='z'))),
        ("letterify", [template, "true"]) => Ok(from_template(template, None, Some('A'..='Z'))),
        ("bothify", [template] | [template, "false"]) => Ok(from_template(template, Some('0'..='9'), Some('a'..='z'))),
        ("bothify", [template, "true"]) => Ok(from_template(template, Some('0'..='9'), Some('A'..='Z'))),
        ("number.digits", [_]) => pattern_of(&format!("\\d{{{}}}", call.number::<u32>(0)?)),
        ("lorem.characters", [_]) => pattern_of(&format!("[a-z0-9]{{{}}}", call.number::<u32>(0)?)),
        ("number.randomnumber", [_] | [_, "false"]) => Ok(vec![PatternElement::Integer(0, power_of_ten(call, 0)?)]),
        ("number.randomnumber", [_, "true"]) => {
            Ok(vec![PatternElement::Integer(power_of_ten(call, 1)?, power_of_ten(call, 0)?)])
        }
        ("random.nextint" | "random.nextlong", [_]) => {
            Ok(vec![PatternElement::Integer(0, call.number::<i64>(0)?.max(0))])
        }
        ("random.nextint" | "random.nextlong", [_, _]) => {
            let min: i64 = call.number(0)?;
            // Unlike in `number.numberBetween`, the greater number is included.
            match call.number::<i64>(1)?.checked_add(1).filter(|end| min < *end) {
                Some(end) => Ok(vec![PatternElement::Integer(min, end)]),
                None => {
                    Err(invalid(format!("'{}' expects the smaller number first, and both below 2^63 - 1", call.name)))
                }
            }
        }
        ("random.nextdouble", []) => pattern_of("0\\.\\d{15}"),
        ("random.hex", []) => pattern_of("[0-9A-F]{8}"),
        ("random.hex", [_]) => pattern_of(&format!("[0-9A-F]{{{}}}", call.number::<u32>(0)?)),
        ("examplify", [example]) => Ok(example.chars().map(of_same_class).collect()),
        ("lorem.sentence", [_]) => {
            let word = Expression::parse(" #{lorem.word}")?.0;
            let more = call.number::<u32>(0)?.saturating_sub(1);
            let words = PatternElement::Repeated(Box::new(PatternElement::Choice(vec![word])), more, more);
            Ok(vec![PatternElement::Text("Lorem".to_owned()), words, PatternElement::Text(".".to_owned())])
        }
        ("commerce.price", [min, max]) => {
            let arguments = ["2", min, max].map(str::to_owned).into();
            made_by(&Call { name: "number.randomdouble".to_owned(), arguments })
        }
        (name, []) => match words::expression(name) {
            Some(expression) => Expression::parse(&expression).map(|expression| expression.0),
            None => Err(unknown(name)),
        },
        (name, _) => Err(unknown(name)),
    }
}

/// Returns `10^(digits - fewer)`, where `digits` is the call's first argument.
fn power_of_ten(call: &Call, fewer: u32) -> Result<i64> {
    let power = call.number::<u32>(0)?.checked_sub(fewer).and_then(|digits| 10_i64.checked_pow(digits));
    power.ok_or_else(|| invalid(format!("'{}' expects 1 to 18 digits", call.name)))
}

/// Compiles a template in which `#` stands for one of `digits` and `?` for one of `letters`, if these are given.
fn from_template(
    template: &str,
    digits: Option<RangeInclusive<char>>,
    letters: Option<RangeInclusive<char>>,
) -> Vec<PatternElement> {
    let part = |character: char| match (character, &digits, &letters) {
        ('#', Some(class), _) | ('?', _, Some(class)) => PatternElement::Class(class.clone().collect()),
        _ => PatternElement::Text(character.into()),
    };
    template.chars().map(part).collect()
}

/// Maps a digit to a random digit, and a letter to a random letter of the same case. Other characters stay literal.
fn of_same_class(example: char) -> PatternElement {
    match ['0'..='9', 'a'..='z', 'A'..='Z'].into_iter().find(|class| class.contains(&example)) {
        Some(class) => PatternElement::Class(class.collect()),
        None => PatternElement::Text(example.into()),
    }
}

fn unknown(name: &str) -> Error {
    let provider = name.split('.').next();
    let related: Vec<&str> = words::names().filter(|known| known.split('.').next() == provider).collect();
    let related =
        if related.is_empty() { String::new() } else { format!("Available generators: {}. ", related.join(", ")) };
    invalid(format!("no generator '{name}' accepts these arguments"))
        .with_hint(format!("{related}For custom values, use options.option 'a','b' or regexify 'pattern'."))
}

/// Compiles a regular expression.
fn pattern_of(pattern: &str) -> Result<Vec<PatternElement>> {
    let mut rest = pattern.chars();
    let choices = alternatives(&mut rest, DEPTH_MAX)?;
    match rest.next() {
        None => Ok(choices),
        Some(_) => Err(invalid(format!("the pattern '{pattern}' has an unmatched ')'"))),
    }
}

/// Parses alternatives up to the end of the current group or of the pattern.
fn alternatives(rest: &mut Chars<'_>, depth: usize) -> Result<Vec<PatternElement>> {
    let Some(below) = depth.checked_sub(1) else { return Err(invalid("the pattern's groups are nested too deeply")) };
    let mut done = Vec::new();
    let mut parts = Vec::new();
    loop {
        let mut ahead = rest.clone();
        match ahead.next() {
            None | Some(')') => break,
            Some('|') => done.push(std::mem::take(&mut parts)),
            Some('(') => {
                if let Some(inside) = ahead.as_str().strip_prefix("?:") {
                    ahead = inside.chars();
                }
                let group = alternatives(&mut ahead, below)?;
                if ahead.next() != Some(')') {
                    return Err(invalid("the pattern has an unmatched '('"));
                }
                parts.push(PatternElement::Choice(vec![group]));
            }
            Some('[') => parts.push(PatternElement::Class(class(&mut ahead)?)),
            Some('\\') => parts.push(escaped(ahead.next())?),
            Some('{') => repeat(&mut parts, counts(&mut ahead)?)?,
            Some('?') => repeat(&mut parts, (0, 1))?,
            Some('*') => repeat(&mut parts, (0, OPEN_REPEATS_MAX))?,
            Some('+') => repeat(&mut parts, (1, OPEN_REPEATS_MAX))?,
            Some(character) => parts.push(PatternElement::Text(character.into())),
        }
        *rest = ahead;
    }
    if done.is_empty() {
        return Ok(parts);
    }
    done.push(parts);
    Ok(vec![PatternElement::Choice(done)])
}

fn escaped(character: Option<char>) -> Result<PatternElement> {
    Ok(match character {
        Some('d') => PatternElement::Class(('0'..='9').collect()),
        Some('s') => PatternElement::Class(vec![' ']),
        Some('w') => PatternElement::Class(('0'..='9').chain('A'..='Z').chain('a'..='z').chain(['_']).collect()),
        Some(character) if character.is_ascii_alphanumeric() => {
            return Err(invalid(format!("the pattern has the unknown escape '\\{character}'"))
                .with_hint("The supported classes are \\d, \\s and \\w."));
        }
        Some(character) => PatternElement::Text(character.into()),
        None => return Err(invalid("a pattern ends with a '\\'")),
    })
}

/// Parses a character class after its opening bracket.
fn class(rest: &mut Chars<'_>) -> Result<Vec<char>> {
    let mut characters: Vec<char> = Vec::new();
    let is_negated = rest.as_str().starts_with('^');
    if is_negated {
        rest.next();
    }
    loop {
        let character = match rest.next() {
            None => return Err(invalid("the pattern has an unmatched '['")),
            Some(']') => break,
            Some('\\') => match escaped(rest.next())? {
                PatternElement::Class(several) => {
                    characters.extend(several);
                    continue;
                }
                PatternElement::Text(one) => one.chars().next(),
                _ => None,
            },
            character => character,
        };
        let mut ahead = rest.clone();
        let last = (ahead.next() == Some('-')).then(|| ahead.next()).flatten().filter(|last| *last != ']');
        match (character, last) {
            (Some(first), Some(last)) if first <= last => {
                characters.extend(first..=last);
                *rest = ahead;
            }
            (_, Some(_)) => return Err(invalid("the pattern has a reversed character range")),
            (character, None) => characters.extend(character),
        }
    }
    if is_negated && !characters.is_empty() {
        characters = (' '..='~').filter(|printable| !characters.contains(printable)).collect();
    }
    if characters.is_empty() { Err(invalid("a pattern has empty brackets")) } else { Ok(characters) }
}

/// Parses repetition counts after the opening brace: `2}` or `2,5}`.
fn counts(rest: &mut Chars<'_>) -> Result<(u32, u32)> {
    let text = rest.as_str();
    let parse = || {
        let (counts, behind) = text.split_once('}')?;
        let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
        let (min, max): (u32, u32) = (min.trim().parse().ok()?, max.trim().parse().ok()?);
        (min <= max).then_some(((min, max), behind))
    };
    let (counts, behind) = parse().ok_or_else(|| {
        invalid("a repetition count must have the form {2} or {2,5}").with_hint("Write \\{ for a literal brace.")
    })?;
    *rest = behind.chars();
    Ok(counts)
}

fn repeat(parts: &mut Vec<PatternElement>, (min, max): (u32, u32)) -> Result<()> {
    let last = parts.pop().ok_or_else(|| invalid("the pattern has a quantifier with nothing to repeat"))?;
    parts.push(PatternElement::Repeated(Box::new(last), min, max));
    Ok(())
}

/// Estimates the maximum length of a value in bytes.
fn bytes(parts: &[PatternElement]) -> u64 {
    let of = |part: &PatternElement| match part {
        PatternElement::Text(text) => text.len() as u64,
        PatternElement::Class(_) => 4,
        PatternElement::Choice(choices) => choices.iter().map(|parts| bytes(parts)).max().unwrap_or(0),
        PatternElement::Repeated(part, _, max) => {
            bytes(std::slice::from_ref(part)).max(1).saturating_mul((*max).into())
        }
        PatternElement::Integer(..) => 20,
        PatternElement::Fraction { .. } => 330,
    };
    parts.iter().map(of).fold(0, u64::saturating_add)
}

/// A SplitMix64 generator that supplies the random numbers for one value.
struct Dice(u64);

impl Dice {
    /// Returns a uniform value in `0..bound`, or 0 if `bound` is 0.
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^= bits >> 31;
        ((u128::from(bits) * u128::from(bound)) >> 64) as u64
    }
}

fn write(parts: &[PatternElement], dice: &mut Dice, value: &mut String) {
    for part in parts {
        match part {
            PatternElement::Text(text) => value.push_str(text),
            PatternElement::Class(characters) => value.push(characters[dice.below(characters.len() as u64) as usize]),
            PatternElement::Choice(choices) => write(&choices[dice.below(choices.len() as u64) as usize], dice, value),
            PatternElement::Repeated(part, min, max) => {
                for _ in 0..u64::from(*min) + dice.below(u64::from(max - min) + 1) {
                    write(std::slice::from_ref(part), dice, value);
                }
            }
            // Writing to a string cannot fail.
            PatternElement::Integer(min, max) => {
                let _ = write!(value, "{}", min.wrapping_add(dice.below(max.abs_diff(*min)) as i64));
            }
            PatternElement::Fraction { digits, min, max } => {
                let unit = dice.below(1 << 53) as f64 / (1_u64 << 53) as f64;
                let _ = write!(value, "{:.*}", *digits, min * (1.0 - unit) + max * unit);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(expression: &str) -> Vec<String> {
        let expression = Expression::parse(expression).unwrap();
        let value = |seed| {
            let mut value = String::new();
            expression.write(seed, &mut value);
            value
        };
        (0..300).map(value).collect()
    }

    #[test]
    fn regexify_generates_exactly_the_matching_strings() {
        let mut found = values("#{regexify '(GET|PO(S|5)T){1} /a\\.b[x-z]?'}");
        found.sort();
        found.dedup();
        let ends = ["", "x", "y", "z"];
        let expected = ["GET", "PO5T", "POST"].iter().flat_map(|verb| ends.map(|end| format!("{verb} /a.b{end}")));
        assert_eq!(found, expected.collect::<Vec<_>>());
        assert!(values("#{regexify '\\d{2,4}'}").iter().all(|value| value.parse::<u32>().unwrap() < 10_000));
        assert!(values("#{regexify '[\\d]{2}'}").iter().all(|value| value.parse::<u32>().unwrap() < 100));
    }

    #[test]
    fn numbers_stay_in_range_and_number_between_excludes_its_upper_bound() {
        let numbers = values("#{number.numberBetween '-1','2'}");
        assert!(["-1", "0", "1"].iter().all(|number| numbers.iter().any(|found| found == number)));
        assert!(numbers.iter().all(|number| number != "2"));
        let prices = values("#{Number.randomDouble '2','1','1.5'}");
        assert!(prices.iter().all(|price| price.len() == 4 && (1.0..=1.5).contains(&price.parse::<f64>().unwrap())));
    }

    #[test]
    fn templates_and_open_repetitions_keep_their_shape() {
        let shapes = |expression: &str| {
            let shape = |character: char| match character {
                '0'..='9' => '9',
                'a'..='z' => 'a',
                'A'..='Z' => 'A',
                other => other,
            };
            let mut shapes: Vec<String> =
                values(expression).iter().map(|value| value.chars().map(shape).collect()).collect();
            shapes.sort();
            shapes.dedup();
            shapes
        };
        assert_eq!(shapes("#{numerify '##-?'} #{letterify '#??'} #{bothify '?#','true'}"), ["99-? #aa A9"]);
        assert_eq!(shapes("#{number.digits '3'}/#{number.randomNumber '4','true'}"), ["999/9999"]);
        assert_eq!(shapes("#{Options.option 'X','Y')} #{commerce.price '10','99'}"), ["A 99.99"]);
        assert_eq!(shapes("#{examplify 'Ab-1'} #{regexify '(?:x)\\s[^ -/:-~]'}"), ["Aa-9 a 9"]);
        assert_eq!(shapes("#{random.nextInt '9','10'}"), ["9", "99"]);
        assert_eq!(shapes("#{random.nextDouble} #{random.hex '1'}"), ["9.999999999999999 9", "9.999999999999999 A"]);
        assert!(values("#{Lorem.sentence '5'}").iter().all(|sentence| sentence.split(' ').count() == 5));
        assert_eq!(shapes("#{regexify 'x+'}"), (1..=10).map(|count| "a".repeat(count)).collect::<Vec<_>>());
    }

    #[test]
    fn everything_that_has_a_name_can_be_made() {
        for name in words::names() {
            assert!(values(&format!("#{{{name}}}")).iter().all(|value| !value.is_empty()), "{name}");
        }
        assert!(values("<#{Name.first_name}>")[0].ends_with('>'), "however it is written");
    }

    #[test]
    fn invalid_expressions_are_rejected() {
        for (expression, message) in [
            ("#{Internet.uuid", "'#{Internet.uuid' does not end with a '}'"),
            ("#{Internet.uid}", "no generator 'internet.uid' accepts these arguments"),
            ("#{number.numberBetween 'a','2'}", "'number.numberbetween' expects numbers, not 'a'"),
            ("#{number.numberBetween '3','2'}", "'number.numberbetween' expects the smaller number first"),
            ("#{number.randomNumber '19','true'}", "'number.randomnumber' expects 1 to 18 digits"),
            ("#{regexify '(a'}", "the pattern has an unmatched '('"),
            ("#{regexify 'a)'}", "the pattern 'a)' has an unmatched ')'"),
            ("#{regexify '[b-a]'}", "the pattern has a reversed character range"),
            ("#{regexify '{2}'}", "the pattern has a quantifier with nothing to repeat"),
            ("#{regexify '((a{9999}){9999}){9999}'}", "its values would be larger than 1 mb"),
        ] {
            assert_eq!(Expression::parse(expression).unwrap_err().message, message, "{expression}");
        }
        assert!(Expression::parse(&format!("#{{regexify '{}'}}", "(".repeat(100_000))).is_err());
    }
}
