//! Parses the templates of `to_char` and `to_number`.

use crate::{Result, SqlState, check_size};

/// An element of a template.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pattern {
    Digit,
    Zero,
    Point,
    Separator,
    Currency,
    /// A sign next to the digits.
    AnchoredSign,
    Minus,
    Plus,
    Sign,
    Brackets,
    Roman {
        is_upper: bool,
    },
    Ordinal {
        is_upper: bool,
    },
    Shift,
    Exponent,
    FillMode,
    /// A pattern that PostgreSQL accepts, and that has no effect.
    Ignored,
    Literal(char),
}

/// The keywords, which are written entirely in upper or in lower case. None is a prefix of a later one.
const KEYWORDS: &[(&[&str], Pattern)] = &[
    (&["9"], Pattern::Digit),
    (&["0"], Pattern::Zero),
    (&[".", "D", "d"], Pattern::Point),
    (&[",", "G", "g"], Pattern::Separator),
    (&["L", "l"], Pattern::Currency),
    (&["MI", "mi"], Pattern::Minus),
    (&["PL", "pl"], Pattern::Plus),
    (&["SG", "sg"], Pattern::Sign),
    (&["PR", "pr"], Pattern::Brackets),
    (&["RN"], Pattern::Roman { is_upper: true }),
    (&["rn"], Pattern::Roman { is_upper: false }),
    (&["TH"], Pattern::Ordinal { is_upper: true }),
    (&["th"], Pattern::Ordinal { is_upper: false }),
    (&["V", "v"], Pattern::Shift),
    (&["EEEE", "eeee"], Pattern::Exponent),
    (&["FM", "fm"], Pattern::FillMode),
    (&["B", "b", "C", "c", "SP", "sp"], Pattern::Ignored),
    (&["S", "s"], Pattern::AnchoredSign),
];

/// The patterns of a template, and the properties that they give the whole number.
#[derive(Default)]
pub(super) struct Template {
    pub(super) patterns: Vec<Pattern>,
    pub(super) integer_digits: usize,
    pub(super) fraction_digits: usize,
    /// The digits after `V`, each of which multiplies the value by ten.
    pub(super) shift_digits: usize,
    /// The position of the first `0` before the point, from which leading zeros are written.
    pub(super) first_zero: Option<usize>,
    /// The number of digits up to the last `0`, which the fill mode does not remove.
    pub(super) fixed_digits: usize,
    /// The number of integer digits before `S`, if it precedes the point.
    pub(super) digits_before_sign: Option<usize>,
    pub(super) has_point: bool,
    pub(super) has_anchored_sign: bool,
    pub(super) has_minus: bool,
    pub(super) has_plus: bool,
    pub(super) has_brackets: bool,
    pub(super) has_shift: bool,
    pub(super) is_roman: bool,
    pub(super) is_scientific: bool,
    /// Whether padding is suppressed.
    pub(super) is_fill_mode: bool,
}

impl Template {
    pub(super) fn parse(text: &str) -> Result<Self> {
        check_size(text.len() * size_of::<Pattern>())?;
        let mut template = Self::default();
        let mut characters = text.chars();
        let mut is_quoted = false;
        loop {
            let rest = characters.as_str();
            let keyword = KEYWORDS
                .iter()
                .find_map(|(names, pattern)| Some((names.iter().find_map(|name| rest.strip_prefix(name))?, *pattern)));
            if let Some((rest, pattern)) = keyword.filter(|_| !is_quoted) {
                template.add(pattern)?;
                characters = rest.chars();
                continue;
            }
            match characters.next() {
                None => return Ok(template),
                Some('"') => is_quoted = !is_quoted,
                Some('\\') if is_quoted || characters.as_str().starts_with('"') => {
                    template.patterns.push(Pattern::Literal(characters.next().unwrap_or('\\')));
                }
                Some(character) => template.patterns.push(Pattern::Literal(character)),
            }
        }
    }

    /// Returns whether the template has any pattern for a sign.
    fn has_sign(&self) -> bool {
        self.has_anchored_sign || self.has_minus || self.has_plus || self.has_brackets
    }

    /// Returns why a pattern cannot follow the previous ones.
    fn conflict(&self, pattern: Pattern) -> Option<&'static str> {
        Some(match pattern {
            _ if self.is_scientific => r#""EEEE" must be the last pattern used"#,
            Pattern::Digit | Pattern::Zero if self.has_brackets => r#"digits must be ahead of "PR""#,
            Pattern::Point if self.has_point => "multiple decimal points",
            Pattern::Point if self.has_shift => r#"cannot use "V" and decimal point together"#,
            Pattern::Shift if self.has_point => r#"cannot use "V" and decimal point together"#,
            Pattern::AnchoredSign if self.has_sign() => r#"cannot use "S" together with another sign"#,
            Pattern::Minus | Pattern::Plus | Pattern::Sign | Pattern::Brackets if self.has_anchored_sign => {
                r#"cannot use "S" together with another sign"#
            }
            Pattern::Brackets if self.has_minus || self.has_plus => r#"cannot use "PR" together with another sign"#,
            Pattern::Roman { .. } if self.is_roman => r#"cannot use "RN" twice"#,
            Pattern::Exponent if self.has_sign() || self.is_fill_mode || self.is_roman || self.has_shift => {
                r#""EEEE" is incompatible with other formats"#
            }
            _ => return None,
        })
    }

    fn add(&mut self, pattern: Pattern) -> Result<()> {
        if let Some(message) = self.conflict(pattern) {
            return Err(SqlState::SYNTAX_ERROR.error(message));
        }
        match pattern {
            Pattern::Digit if self.has_shift => self.shift_digits += 1,
            Pattern::Digit | Pattern::Zero if self.has_point => self.fraction_digits += 1,
            Pattern::Digit => self.integer_digits += 1,
            Pattern::Zero => {
                self.first_zero.get_or_insert(self.integer_digits);
                self.integer_digits += 1;
            }
            Pattern::Point => self.has_point = true,
            Pattern::AnchoredSign => {
                self.has_anchored_sign = true;
                self.digits_before_sign = (!self.has_point).then_some(self.integer_digits);
            }
            Pattern::Minus => self.has_minus = true,
            Pattern::Plus => self.has_plus = true,
            Pattern::Sign => (self.has_minus, self.has_plus) = (true, true),
            Pattern::Brackets => self.has_brackets = true,
            Pattern::Roman { .. } => self.is_roman = true,
            Pattern::Shift => self.has_shift = true,
            Pattern::Exponent => self.is_scientific = true,
            Pattern::FillMode => self.is_fill_mode = true,
            _ => {}
        }
        if pattern == Pattern::Zero {
            self.fixed_digits = self.integer_digits + self.fraction_digits;
        }
        if self.is_roman && (self.has_sign() || self.has_point || self.has_shift || self.first_zero.is_some()) {
            return Err(SqlState::SYNTAX_ERROR.error(r#""RN" is incompatible with other formats"#));
        }
        self.patterns.push(pattern);
        Ok(())
    }
}
