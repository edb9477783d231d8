//! Parses JAAS login configurations, such as `org.apache.kafka.…Module required username="ann" password="…";`.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use super::Secret;

/// A JAAS login module and its options.
pub(super) struct Jaas {
    /// The module's class name without the package, which differs when Kafka's classes are shaded.
    pub(super) module: String,
    pub(super) options: BTreeMap<String, Secret>,
}

#[derive(PartialEq)]
enum Token {
    Word(String),
    Equals,
    End,
}

impl Jaas {
    /// Parses the first module. Returns `None` on a syntax error.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut rest = text.chars().peekable();
        let Some(Token::Word(module)) = token(&mut rest)? else { return None };
        // Ignore the control flag, such as `required`, because only one module is used.
        let Some(Token::Word(_)) = token(&mut rest)? else { return None };
        let mut options = BTreeMap::new();
        loop {
            match token(&mut rest)? {
                Some(Token::Word(name)) => {
                    let (Some(Token::Equals), Some(Token::Word(value))) = (token(&mut rest)?, token(&mut rest)?) else {
                        return None;
                    };
                    options.insert(name, Secret(value));
                }
                Some(Token::End) | None => break,
                Some(Token::Equals) => return None,
            }
        }
        Some(Self { module: module.rsplit('.').next().unwrap_or_default().to_owned(), options })
    }
}

/// Returns the next token, `Some(None)` at the end of the input, or `None` for an unclosed quote.
fn token(rest: &mut Peekable<Chars<'_>>) -> Option<Option<Token>> {
    skip_blanks(rest);
    let Some(first) = rest.next() else { return Some(None) };
    let mut word = String::new();
    match first {
        '=' => return Some(Some(Token::Equals)),
        ';' => return Some(Some(Token::End)),
        '"' | '\'' => loop {
            match rest.next()? {
                quote if quote == first => break,
                '\\' => word.push(match rest.next()? {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                }),
                other => word.push(other),
            }
        },
        first => {
            word.push(first);
            while let Some(next) = rest.next_if(|c| !c.is_whitespace() && !matches!(c, '=' | ';' | '"' | '\'')) {
                word.push(next);
            }
        }
    }
    Some(Some(Token::Word(word)))
}

/// Skips whitespace, `// line comments` and `/* block comments */`.
fn skip_blanks(rest: &mut Peekable<Chars<'_>>) {
    loop {
        while rest.next_if(|c| c.is_whitespace()).is_some() {}
        let mut ahead = rest.clone();
        match (ahead.next(), ahead.next()) {
            (Some('/'), Some('/')) => while ahead.next().is_some_and(|c| c != '\n') {},
            (Some('/'), Some('*')) => {
                while ahead.next().is_some_and(|c| c != '*' || ahead.next_if_eq(&'/').is_none()) {}
            }
            _ => return,
        }
        *rest = ahead;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_are_read_as_java_reads_them() {
        let text = "org.apache.flink.kafka.shaded.org.apache.kafka.common.security.scram.ScramLoginModule  required\n \
                    username=\"a=b;\"\tpassword='x\\\\\\'\"' /* a **/ n=1 // b\n;";
        let jaas = Jaas::parse(text).unwrap();
        assert_eq!(jaas.module, "ScramLoginModule");
        let options: Vec<_> =
            jaas.options.iter().map(|(name, Secret(value))| (name.as_str(), value.as_str())).collect();
        assert_eq!(options, [("n", "1"), ("password", "x\\'\""), ("username", "a=b;")]);
        for broken in ["", "Module", "Module required a", "Module required a=", "Module required a=\"b", "= required;"]
        {
            assert!(Jaas::parse(broken).is_none(), "{broken}");
        }
    }
}
