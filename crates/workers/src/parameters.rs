//! Parses job parameters in both of Flink's notations for a map: `a:1,b:2` and `{a: 1, b: 2}`.

use std::collections::BTreeMap;

/// Returns the parameters. Quotes protect the commas and colons of a key, a value or a whole entry.
pub(crate) fn parse(text: &str) -> BTreeMap<String, String> {
    let text = text.trim();
    let braced = text.strip_prefix('{').and_then(|inner| inner.strip_suffix('}'));
    let has_escapes = braced.is_some();
    let mut scanner = Scanner { rest: braced.unwrap_or(text), has_escapes };
    let mut parameters = BTreeMap::new();
    while !scanner.rest.is_empty() {
        let (key, value) = match scanner.entry() {
            (entry, None) => Scanner { rest: &entry, has_escapes }.whole_entry(),
            pair => pair,
        };
        parameters.extend(value.map(|value| (key, value)));
    }
    parameters
}

struct Scanner<'a> {
    rest: &'a str,
    /// Whether a backslash within double quotes is an escape character, as in YAML.
    has_escapes: bool,
}

impl Scanner<'_> {
    /// Consumes an entry and its comma. Returns the key, and the value if there is a colon.
    fn entry(&mut self) -> (String, Option<String>) {
        let key = self.token(&[':', ',']);
        let value = self.consume(':').then(|| self.token(&[',']));
        self.consume(',');
        (key, value)
    }

    /// Like [`Scanner::entry`], for input in which commas separate nothing.
    fn whole_entry(mut self) -> (String, Option<String>) {
        (self.token(&[':']), self.consume(':').then(|| self.token(&[])))
    }

    fn consume(&mut self, separator: char) -> bool {
        self.rest.strip_prefix(separator).map(|rest| self.rest = rest).is_some()
    }

    /// Consumes the input up to one of `separators`. Quotes that do not enclose the whole token are ordinary characters.
    fn token(&mut self, separators: &[char]) -> String {
        let (token, rest) = match unquote(self.rest.trim_start(), self.has_escapes) {
            Some((token, rest)) if rest.is_empty() || rest.starts_with(separators) => (token, rest),
            _ => {
                let (token, rest) = self.rest.split_at(self.rest.find(separators).unwrap_or(self.rest.len()));
                (token.trim().to_owned(), rest)
            }
        };
        self.rest = rest;
        token
    }
}

/// Returns the quoted string at the start of `text`, in which a doubled quote stands for one, and the rest.
fn unquote(text: &str, has_escapes: bool) -> Option<(String, &str)> {
    if has_escapes && text.starts_with('"') {
        let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
        return Some((strings.next()?.ok()?, text[strings.byte_offset()..].trim_start()));
    }
    let quote = text.chars().next().filter(|first| matches!(first, '"' | '\''))?;
    let mut rest = &text[1..];
    let mut unquoted = String::new();
    loop {
        let (part, after) = rest.split_once(quote)?;
        unquoted.push_str(part);
        let Some(after) = after.strip_prefix(quote) else { return Some((unquoted, after.trim_start())) };
        unquoted.push(quote);
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_notations_are_parsed_with_their_quotes() {
        for (text, expected) in [
            ("a:1, url : http://h:1/x,", "a=1 url=http://h:1/x"),
            (r#"{hosts: "a:1,b:2", z: 1}"#, "hosts=a:1,b:2 z=1"),
            (r#"{"a":"x\"y", 'b:c': 'it''s' }"#, "a=x\"y b:c=it's"),
            (r#"'hosts:"a:1,b:2"',z:'1,2'"#, "hosts=a:1,b:2 z=1,2"),
            ("a:'x,b:it's,c", "a='x b=it's"),
            ("{ }", ""),
        ] {
            let pairs: Vec<_> = parse(text).iter().map(|(key, value)| format!("{key}={value}")).collect();
            assert_eq!(pairs.join(" "), expected, "{text}");
        }
    }
}
