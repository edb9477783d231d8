//! Text with placeholders for the values of a row.
//!
//! The place of each placeholder is determined when the template is parsed, and its value is escaped for that place. A
//! value therefore cannot change the server, the path's structure, another parameter or header, or the structure of JSON.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::IgnoredAny;
use weir_types::{Code, Error, Result};

/// All characters except the unreserved ones of RFC 3986.
const URL_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const HEADER_ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// A server would trim the spaces around a header's value.
const PADDED_HEADER_ESCAPED: &AsciiSet = &HEADER_ESCAPED.add(b' ');

/// The length limit of a URL or a header. Servers rarely accept more.
const LINE_BYTES_MAX: usize = 32 << 10;

/// Returns the index of the column that a placeholder names.
pub(super) type Resolve<'a> = &'a mut dyn FnMut(&str) -> Result<usize>;

/// A parsed template.
#[derive(Clone, Debug, Default)]
pub struct Template(Vec<Part>);

#[derive(Clone, Debug)]
enum Part {
    Text(String),
    Value { name: String, column: usize, place: Place },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Path,
    Query,
    Header,
    JsonValue,
    JsonString,
}

impl Template {
    /// Parses a URL. The older notation `{name}` is accepted too, because a URL has no braces of its own. Errors do not
    /// repeat the text, which may be a secret.
    pub(super) fn of_url(text: &str, resolve: Resolve<'_>) -> Result<Self> {
        let text = text.trim().replace("{{", "{").replace("}}", "}");
        let address = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
        let authority = address.and_then(|address| address.split(['/', '?']).next()).unwrap_or_default();
        if text.starts_with('{') || authority.contains('{') {
            return Err(Error::invalid("the server of a URL cannot be a placeholder")
                .with_hint("Use placeholders only in the path and the query, and declare one table for each server."));
        }
        if authority.contains('@') {
            return Err(Error::invalid("a URL cannot contain a login")
                .with_hint("Give the login in the options 'username' and 'password'."));
        }
        let malformed = || {
            Error::invalid("the URL must have the form http[s]://HOST[:PORT][/PATH][?QUERY]")
                .with_hint("Write a placeholder as {{column}}, and percent-encode spaces, '#' and other braces.")
        };
        let template =
            Self::parse(
                &text,
                ["{", "}"],
                resolve,
                |before| {
                    if before.contains('?') { Place::Query } else { Place::Path }
                },
            )?;
        let is_invalid = |character: char| character <= ' ' || "{}#\\".contains(character);
        if authority.is_empty() || template.texts().any(|text| text.contains(is_invalid)) {
            return Err(malformed());
        }
        Ok(template)
    }

    /// Parses the value of a header.
    pub(super) fn of_header(text: &str, resolve: Resolve<'_>) -> Result<Self> {
        let template = Self::parse(text, ["{{", "}}"], resolve, |_| Place::Header)?;
        if template.texts().any(|text| text.contains(|character: char| character.is_control() && character != '\t')) {
            return Err(Error::invalid("a header cannot contain line breaks or other control characters"));
        }
        Ok(template)
    }

    /// Parses a JSON body, in which a placeholder is a value or a part of a string.
    pub(super) fn of_json(text: &str, resolve: Resolve<'_>) -> Result<Self> {
        let mut scanned = 0;
        let mut is_in_string = false;
        let mut is_escaped = false;
        let template = Self::parse(text, ["{{", "}}"], resolve, |before| {
            for byte in before[scanned..].bytes() {
                is_in_string ^= byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
            }
            scanned = before.len();
            if is_in_string { Place::JsonString } else { Place::JsonValue }
        })?;
        // An array is valid wherever any value is, but not as a member's name. No escape sequence continues with `x`.
        let sample = template.0.iter().map(|part| match part {
            Part::Text(text) => text,
            Part::Value { place: Place::JsonValue, .. } => "[]",
            Part::Value { .. } => "x",
        });
        serde_json::from_str::<IgnoredAny>(&sample.collect::<String>()).map_err(|error| {
            Error::invalid("the body template is not valid JSON").with_detail(error.to_string()).with_hint(
                r#"Use a placeholder as a value or within a string, as in {"id": {{id}}, "text": "Hello {{name}}"}."#,
            )
        })?;
        Ok(template)
    }

    /// Creates a JSON object that has a member for each column.
    pub(super) fn of_members(names: &[&str], resolve: Resolve<'_>) -> Result<Self> {
        let mut parts = vec![Part::Text("{".to_owned())];
        for (index, name) in names.iter().enumerate() {
            parts.push(Part::Text(format!("{}{}:", if index == 0 { "" } else { "," }, serde_json::Value::from(*name))));
            parts.push(Part::Value { name: (*name).to_owned(), column: resolve(name)?, place: Place::JsonValue });
        }
        parts.push(Part::Text("}".to_owned()));
        Ok(Self(parts))
    }

    /// Appends a query parameter to a URL.
    pub(super) fn add_parameter(&mut self, name: &str, column: usize) {
        let separator = if self.texts().any(|text| text.contains('?')) { '&' } else { '?' };
        self.0.push(Part::Text(format!("{separator}{}=", utf8_percent_encode(name, URL_ESCAPED))));
        self.0.push(Part::Value { name: name.to_owned(), column, place: Place::Query });
    }

    /// Splits `text` at its placeholders. `place_after` receives all text before each of them.
    fn parse(
        text: &str,
        [open, close]: [&str; 2],
        resolve: Resolve<'_>,
        mut place_after: impl FnMut(&str) -> Place,
    ) -> Result<Self> {
        let mut parts = Vec::new();
        let mut consumed = 0;
        for (start, _) in text.match_indices('{') {
            let Some(rest) = text[start..].strip_prefix(open).filter(|_| start >= consumed) else { continue };
            let length = rest.find(['{', '}', '"']).unwrap_or(0);
            if length == 0 || !rest[length..].starts_with(close) {
                continue;
            }
            let name = rest[..length].trim();
            parts.push(Part::Text(text[consumed..start].to_owned()));
            parts.push(Part::Value {
                name: name.to_owned(),
                column: resolve(name)?,
                place: place_after(&text[..start]),
            });
            consumed = start + open.len() + length + close.len();
        }
        parts.push(Part::Text(text[consumed..].to_owned()));
        Ok(Self(parts))
    }

    /// Returns the constant parts.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| if let Part::Text(text) = part { Some(text.as_str()) } else { None })
    }

    /// Returns whether the result depends on the row.
    pub fn has_placeholders(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Value { .. }))
    }

    /// Fills the template. `values` has the JSON text of each column.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` if a value cannot be expressed in its place.
    pub fn render(&self, values: &[&str]) -> Result<String> {
        let mut out = String::new();
        let mut path_values = Vec::new();
        for part in &self.0 {
            let (name, json, place) = match part {
                Part::Text(text) => {
                    out.push_str(text);
                    continue;
                }
                Part::Value { name, column, place } => (name, values[*column], *place),
            };
            let escaped = match place {
                Place::JsonValue => {
                    out.push_str(json);
                    continue;
                }
                Place::JsonString => {
                    let quoted = serde_json::Value::from(text_of(json)).to_string();
                    out.push_str(&quoted[1..quoted.len() - 1]);
                    continue;
                }
                _ if json == "null" => return Err(unfit(name, "is NULL")),
                _ if json.len() > LINE_BYTES_MAX => return Err(unfit(name, "is too long")),
                Place::Header if json.starts_with("\" ") || json.ends_with(" \"") => PADDED_HEADER_ESCAPED,
                Place::Header => HEADER_ESCAPED,
                Place::Path | Place::Query => URL_ESCAPED,
            };
            path_values.extend((place == Place::Path).then_some((name, out.len())));
            out.extend(utf8_percent_encode(&text_of(json), escaped));
            if out.len() > LINE_BYTES_MAX {
                return Err(unfit(name, "is too long"));
            }
        }
        for (name, position) in path_values {
            let start = out[..position].rfind('/').map_or(0, |slash| slash + 1);
            // Servers resolve dot segments even if they are encoded, and an empty segment names another resource.
            if matches!(out[start..].split(['/', '?']).next(), Some("" | "." | "..")) {
                return Err(unfit(name, "makes a path segment empty, '.' or '..'"));
            }
        }
        Ok(out)
    }
}

/// Returns the contents of a JSON string, or any other JSON value as it is written.
fn text_of(json: &str) -> Cow<'_, str> {
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(plain) if !plain.contains('\\') => plain.into(),
        Some(_) => serde_json::from_str::<String>(json).map_or(json.into(), Cow::Owned),
        None => json.into(),
    }
}

fn unfit(name: &str, problem: &str) -> Error {
    Error::new(Code::MalformedRecord, format!("the value for '{name}' in a URL or a header {problem}"))
        .with_hint("Filter or replace such values in the query, or send them in the body.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(parse: fn(&str, Resolve<'_>) -> Result<Template>, text: &str, json: &str) -> Result<String, Code> {
        parse(text, &mut |_| Ok(0)).and_then(|template| template.render(&[json])).map_err(|error| error.code)
    }

    #[test]
    fn values_are_escaped_for_their_place() {
        let value = r#""../a?b=c&d#\"\\\r\nä%{{v}}""#;
        let encoded = "..%2Fa%3Fb%3Dc%26d%23%22%5C%0D%0A%C3%A4%25%7B%7Bv%7D%7D";
        let url = render(Template::of_url, "http://h/{{v}}?q={v}", value);
        assert_eq!(url.unwrap(), format!("http://h/{encoded}?q={encoded}"));
        assert_eq!(render(Template::of_header, "k-{{v}}", value).unwrap(), r#"k-../a?b=c&d#"\%0D%0A%C3%A4%25{{v}}"#);
        assert_eq!(render(Template::of_header, "{{v}}", r#""a b ""#).unwrap(), "a%20b%20");
        let body = render(Template::of_json, r#"{"\"":{"a":{{v}}},"b":"\\{{ v }}"}"#, value).unwrap();
        assert_eq!(body, format!(r#"{{"\"":{{"a":{value}}},"b":"\\{}}}"#, &value[1..]));
        assert_eq!(render(Template::of_json, r#"["{{v}}",{{v}}]"#, r#"{"a":1}"#).unwrap(), r#"["{\"a\":1}",{"a":1}]"#);
    }

    #[test]
    fn values_that_would_name_another_resource_are_rejected() {
        let long = format!("\"{}\"", " ".repeat(LINE_BYTES_MAX / 2));
        for (url, json) in [
            ("{v}", r#""..""#),
            ("{v}/a", r#"".""#),
            (".{v}?a", r#"".""#),
            ("{v}", r#""""#),
            ("?{v}", "null"),
            ("{v}", &long),
        ] {
            assert_eq!(render(Template::of_url, &format!("http://h/{url}"), json), Err(Code::MalformedRecord), "{url}");
        }
        assert_eq!(render(Template::of_url, "http://h/{v}.json?a={v}", r#"".""#).unwrap(), "http://h/..json?a=.");
    }

    #[test]
    fn templates_whose_structure_would_depend_on_a_value_are_rejected() {
        for url in [
            "{{v}}",
            "http://{{v}}/a",
            "http://h{{v}}",
            "http://u:p@h",
            "h/a",
            "http://h/{v",
            "http://h/a b",
            "http://",
        ] {
            assert_eq!(render(Template::of_url, url, "1"), Err(Code::InvalidArgument), "{url}");
        }
        for body in [r#"{"a": 1{{v}}}"#, r#"{ {{v}}: 1}"#, r#""\{{v}}""#, r#""\u00{{v}}""#, "a={{v}}"] {
            assert_eq!(render(Template::of_json, body, "1"), Err(Code::InvalidArgument), "{body}");
        }
        assert_eq!(render(Template::of_header, "a\r\nb: c", "1"), Err(Code::InvalidArgument));
    }
}
