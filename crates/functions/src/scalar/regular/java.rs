//! Translates regular expressions from Java's syntax to that of the `regex` crate.
//!
//! The two differ only in details. In Java, `\d`, `\w`, `\s`, `\p{Alpha}` and `(?i)` cover only ASCII, `.` matches no
//! kind of line terminator, `\Q…\E` quotes, and some escapes differ. Syntax that the crate would misinterpret is
//! rejected. A feature that the crate cannot match becomes a marker group, whose name identifies the feature to
//! [`super::backtrack`].

use std::iter::Peekable;
use std::str::Chars;

use super::backtrack::MARK;

/// The reason why a pattern cannot be translated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    /// The pattern is also invalid in Java.
    Malformed,
    /// The pattern is valid in Java, but the `regex` crate does not support it.
    Unknown(&'static str),
}

/// The flags enabled by `(?…)`.
#[derive(Clone, Copy, Default)]
struct Flags {
    /// `s`: `.` also matches line terminators.
    all: bool,
    /// `i`: case-insensitive matching.
    any_case: bool,
    /// `u`: case-insensitive matching also covers non-ASCII characters.
    any_unicode_case: bool,
    /// `x`: whitespace and comments are allowed.
    comments: bool,
}

/// Translates a Java pattern into an equivalent pattern for the `regex` crate.
pub(super) fn translate(java: &str) -> Result<String, Refused> {
    let mut translation = Translation {
        rest: java.chars().peekable(),
        out: String::with_capacity(java.len() + 16),
        flags: Flags::default(),
        outer: Vec::new(),
        last: 0,
        marks: 0,
    };
    translation.run()?;
    Ok(translation.out)
}

struct Translation<'a> {
    rest: Peekable<Chars<'a>>,
    out: String,
    flags: Flags,
    /// For each open group, the enclosing flags and the group's offset in `out`.
    outer: Vec<(Flags, usize)>,
    /// The offset in `out` of the last atom, which a following quantifier would repeat.
    last: usize,
    /// The number of marker groups so far.
    marks: usize,
}

const NO_LINE_BREAK: &str = r"[^\n\r\x{85}\x{2028}\x{2029}]";
const LINE_BREAK: &str = r"(?:\r\n|[\n\x0B\f\r\x{85}\x{2028}\x{2029}])";
const BLANK: &str = r"\t\x20\xA0\x{1680}\x{180E}\x{2000}-\x{200A}\x{202F}\x{205F}\x{3000}";
const BREAK: &str = r"\n\x0B\f\r\x{85}\x{2028}\x{2029}";

impl Translation<'_> {
    fn run(&mut self) -> Result<(), Refused> {
        while let Some(next) = self.rest.next() {
            if !matches!(next, '*' | '+' | '?' | '{') {
                self.last = self.out.len();
            }
            match next {
                '\\' => self.escape(false)?,
                '[' => self.class()?,
                '.' if !self.flags.all => self.out.push_str(NO_LINE_BREAK),
                '(' => self.group()?,
                ')' => {
                    (self.flags, self.last) = self.outer.pop().ok_or(Refused::Malformed)?;
                    self.out.push(')');
                }
                '*' | '+' | '?' => {
                    self.out.push(next);
                    self.quantified()?;
                }
                '{' => {
                    self.out.push('{');
                    for next in self.rest.by_ref() {
                        self.out.push(next);
                        if next == '}' {
                            break;
                        }
                    }
                    self.quantified()?;
                }
                '#' if self.flags.comments => while self.rest.next_if(|next| *next != '\n').is_some() {},
                other => self.literal(other),
            }
        }
        Ok(())
    }

    /// Appends a literal character.
    fn literal(&mut self, character: char) {
        if self.flags.any_case && !self.flags.any_unicode_case && !character.is_ascii() {
            self.out.push_str("(?-i:");
            self.out.push(character);
            self.out.push(')');
        } else {
            self.out.push(character);
        }
    }

    /// Translates the optional suffix of `*`, `+`, `?` or `{n}`: a lazy `?`, or a possessive `+`, which becomes an
    /// atomic group.
    fn quantified(&mut self) -> Result<(), Refused> {
        if self.rest.next_if_eq(&'+').is_some() {
            let mark = self.mark("atomic");
            self.out.insert_str(self.last, &mark);
            self.out.push(')');
        } else if self.rest.next_if_eq(&'?').is_some() {
            self.out.push('?');
        }
        match self.rest.peek() {
            Some('*' | '+' | '?' | '{') => Err(Refused::Malformed),
            _ => Ok(()),
        }
    }

    /// Returns the opening of a new marker group.
    fn mark(&mut self, what: &str) -> String {
        self.marks += 1;
        format!("{MARK}{}_{what}>", self.marks)
    }

    /// Translates `\1` or `\k<name>`. The marker group contains a dummy character, because the crate optimizes away
    /// repetitions of an empty group.
    fn back_reference(&mut self, group: &str) {
        let mark = self.mark(&format!("{}.{group}", if self.flags.any_case { "alike" } else { "same" }));
        self.out.extend([mark.as_str(), ".)"]);
    }

    /// Translates the start of a group, after its `(`.
    fn group(&mut self) -> Result<(), Refused> {
        let around = (self.flags, self.out.len());
        for (written, what) in
            [("?=", "ahead"), ("?!", "not_ahead"), ("?<=", "behind"), ("?<!", "not_behind"), ("?>", "atomic")]
        {
            if self.rest.clone().take(written.len()).eq(written.chars()) {
                self.rest.nth(written.len() - 1);
                let mark = self.mark(what);
                self.out.push_str(&mark);
                self.outer.push(around);
                return Ok(());
            }
        }
        self.out.push('(');
        if self.rest.next_if_eq(&'?').is_none() {
            self.outer.push(around);
            return Ok(());
        }
        // Do not pass on `u` or `U`: the crate needs `u` for its classes, and gives `U` a different meaning.
        let mut switched = [String::new(), String::new()];
        let mut on = true;
        loop {
            let next = self.rest.next().ok_or(Refused::Malformed)?;
            match next {
                '-' => on = false,
                'u' => self.flags.any_unicode_case = on,
                'U' => return Err(Refused::Unknown("the flag U is not supported")),
                'i' | 's' | 'x' | 'm' => {
                    match next {
                        'i' => self.flags.any_case = on,
                        's' => self.flags.all = on,
                        'x' => self.flags.comments = on,
                        _ => {}
                    }
                    switched[usize::from(!on)].push(next);
                }
                // `:` and `)` end the flags. Any other character starts a group name or is rejected by the crate.
                other => {
                    let [on, off] = switched;
                    let off = if off.is_empty() { off } else { format!("-{off}") };
                    let is_empty = other == ')' && on.is_empty() && off.is_empty();
                    self.out.push_str(&format!("?{on}{off}{}{other}", if is_empty { ":" } else { "" }));
                    if other != ')' {
                        self.outer.push(around);
                    }
                    return Ok(());
                }
            }
        }
    }

    /// Translates the start of a character class, after its `[`.
    fn open_class(&mut self) {
        self.out.push('[');
        if self.rest.next_if_eq(&'^').is_some() {
            self.out.push('^');
        }
        if self.rest.next_if_eq(&']').is_some() {
            self.out.push_str(r"\]");
        }
    }

    /// Translates a character class and the classes nested in it, after its `[`.
    fn class(&mut self) -> Result<(), Refused> {
        self.open_class();
        let mut depth = 1_usize;
        let mut before = '[';
        while let Some(next) = self.rest.next() {
            match next {
                ']' => {
                    self.out.push(']');
                    depth -= 1;
                    if depth == 0 {
                        return Ok(());
                    }
                }
                '[' => {
                    self.open_class();
                    depth += 1;
                }
                '\\' => self.escape(true)?,
                // Escape `--`, `~~` and `[:`, which are special in the crate but not in Java.
                '-' | '~' if before == next => {
                    self.out.push('\\');
                    self.out.push(next);
                }
                ':' if before == '[' => self.out.push_str(r"\:"),
                other => self.out.push(other),
            }
            before = next;
        }
        Err(Refused::Malformed)
    }

    /// Translates an escape sequence, after its `\`.
    fn escape(&mut self, in_class: bool) -> Result<(), Refused> {
        let escaped = self.rest.next().ok_or(Refused::Malformed)?;
        match escaped {
            'd' => self.out.push_str("[0-9]"),
            'D' => self.out.push_str("[^0-9]"),
            'w' => self.out.push_str("[0-9A-Za-z_]"),
            'W' => self.out.push_str("[^0-9A-Za-z_]"),
            's' => self.out.push_str(r"[\x20\t\n\x0B\f\r]"),
            'S' => self.out.push_str(r"[^\x20\t\n\x0B\f\r]"),
            'h' => self.out.push_str(&format!("[{BLANK}]")),
            'H' => self.out.push_str(&format!("[^{BLANK}]")),
            'v' => self.out.push_str(&format!("[{BREAK}]")),
            'V' => self.out.push_str(&format!("[^{BREAK}]")),
            'b' if !in_class && self.rest.peek() != Some(&'{') => self.out.push_str(r"(?-u:\b)"),
            'R' if !in_class => self.out.push_str(LINE_BREAK),
            '1'..='9' if !in_class => self.back_reference(escaped.encode_utf8(&mut [0; 4])),
            'k' if !in_class && self.rest.next_if_eq(&'<').is_some() => {
                let name: String = self.rest.by_ref().take_while(|next| *next != '>').collect();
                self.back_reference(&name);
            }
            'e' => self.out.push_str(r"\x1B"),
            'p' | 'P' => self.property(escaped == 'P'),
            'Q' => self.quoted(),
            // The crate would treat `\<` and `\>` as word boundaries.
            '<' | '>' => self.out.push(escaped),
            ' ' => self.out.push_str(r"\x20"),
            other if !other.is_ascii() => self.literal(other),
            other => {
                self.out.push('\\');
                self.out.push(other);
            }
        }
        Ok(())
    }

    /// Translates `\p{…}`. The POSIX classes cover only ASCII.
    fn property(&mut self, negated: bool) {
        let mut name = String::new();
        if self.rest.next_if_eq(&'{').is_some() {
            name.extend(std::iter::from_fn(|| self.rest.next_if(|next| *next != '}')));
            self.rest.next_if_eq(&'}');
        } else {
            name.extend(self.rest.next());
        }
        const POSIX: [&str; 13] = [
            "Alnum", "Alpha", "ASCII", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space", "Upper",
            "XDigit",
        ];
        let written = match (POSIX.contains(&name.as_str()), negated) {
            (true, false) => format!("[[:{}:]]", name.to_ascii_lowercase()),
            (true, true) => format!("[[:^{}:]]", name.to_ascii_lowercase()),
            (false, false) => format!(r"\p{{{name}}}"),
            (false, true) => format!(r"\P{{{name}}}"),
        };
        self.out.push_str(&written);
    }

    /// Translates everything up to `\E` as literal characters.
    fn quoted(&mut self) {
        while let Some(next) = self.rest.next() {
            if next == '\\' && self.rest.next_if_eq(&'E').is_some() {
                return;
            }
            match next.is_ascii() {
                true => self.out.push_str(&regex::escape(next.encode_utf8(&mut [0; 4]))),
                false => self.literal(next),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use regex::Regex;

    use super::*;

    /// The expected values are the results of `Matcher.find` in Java 17.
    #[test]
    fn patterns_match_as_in_java() {
        for (pattern, text, expected) in [
            (".+", "ab\rcd", Some("ab")),
            ("a.b", "a\nb", None),
            ("a.b", "a\u{85}b", None),
            ("a.b", "a\u{2028}b", None),
            ("(?s)a.b", "a\nb", Some("a\nb")),
            ("(?s:a.b).", "a\nb\n", None),
            ("(?s:a.b).", "a\nbc", Some("a\nbc")),
            ("\\p{Alpha}+", "äbc", Some("bc")),
            ("\\p{Lower}+", "éa", Some("a")),
            ("\\P{Alpha}+", "aé1", Some("é1")),
            ("[\\p{Digit}x]+", "٣3x", Some("3x")),
            ("\\p{L}+", "äb1", Some("äb")),
            ("\\pL+", "äb1", Some("äb")),
            ("\\p{IsAlphabetic}+", "äb1", Some("äb")),
            ("\\<b\\>", "a <b>", Some("<b>")),
            ("(?i)müller", "MÜLLER", None),
            ("(?i)müller", "MüLLER", Some("MüLLER")),
            ("(?iu)müller", "MÜLLER", Some("MÜLLER")),
            ("(?i:a)b", "Ab AB", Some("Ab")),
            ("\\h+", "a \u{a0}b", Some(" \u{a0}")),
            ("\\v+", "a\n\u{b}b", Some("\n\u{b}")),
            ("\\H+", " ab", Some("ab")),
            ("\\R", "a\r\nb", Some("\r\n")),
            ("\\e", "a\u{1b}", Some("\u{1b}")),
            ("\\Qa.b\\E+", "a.bbb", Some("a.bbb")),
            ("(?x) a b # c", "ab", Some("ab")),
            ("(?x)a\\ b\\s c", "a b c", Some("a b c")),
            ("[a&&[^b]]+", "ba", Some("a")),
            ("[\\w-.]+", "!a-b.c!", Some("a-b.c")),
            ("[^\\d\\s]+", "1 a2", Some("a")),
            ("[+--]+", "a,-b", Some(",-")),
            ("a{2,}?", "aaaa", Some("aa")),
            ("a+?", "aaa", Some("a")),
            ("(?<year>\\d{4})-", "in 2020-", Some("2020-")),
            ("(?i)(?-i)a", "A a", Some("a")),
            ("^b$", "a\nb", None),
            ("(?m)^b$", "a\nb\nc", Some("b")),
            ("\\u0041", "A", Some("A")),
            ("\\x41", "A", Some("A")),
            ("\\x{1F600}", "😀", Some("😀")),
            ("[\\x{1F600}]", "😀", Some("😀")),
            ("a|", "b", Some("")),
        ] {
            let regex = Regex::new(&translate(pattern).unwrap()).unwrap();
            assert_eq!(regex.find(text).map(|found| found.as_str()), expected, "{pattern} in {text:?}");
        }
    }

    #[test]
    fn patterns_that_the_regex_crate_interprets_differently_are_rejected() {
        for (pattern, reason) in [
            ("(?U)\\w", Refused::Unknown("the flag U is not supported")),
            ("a**", Refused::Malformed),
            ("a)", Refused::Malformed),
            ("[a", Refused::Malformed),
            ("a\\", Refused::Malformed),
        ] {
            assert_eq!(translate(pattern), Err(reason), "{pattern}");
        }
    }

    #[test]
    fn deeply_nested_classes_do_not_overflow_the_stack() {
        assert!(matches!(translate(&"[".repeat(1_000_000)), Err(Refused::Malformed)));
        assert_eq!(translate("[a[^b]c]d").ok().as_deref(), Some("[a[^b]c]d"));
    }
}
