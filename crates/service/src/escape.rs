//! Escapes control characters, so that untrusted text cannot control a terminal or forge a line of a log.
//!
//! The escapes are those of JSON, so applying [`lines`] to a JSON document does not change its value.

use std::borrow::Cow;

/// Escapes all control characters, including line breaks and tabs.
pub fn one_line(text: &str) -> Cow<'_, str> {
    escape(text, |_| false)
}

/// Escapes control characters other than line breaks and tabs.
pub fn lines(text: &str) -> Cow<'_, str> {
    escape(text, |rest| rest.starts_with(['\n', '\t']) || rest.starts_with("\r\n"))
}

/// Escapes each control character, unless `is_kept` accepts the rest of the text that starts with it.
fn escape(text: &str, is_kept: impl Fn(&str) -> bool) -> Cow<'_, str> {
    let mut escaped = String::new();
    let mut copied = 0;
    for (index, character) in text.char_indices() {
        if !is_control(character) || is_kept(&text[index..]) {
            continue;
        }
        escaped += &text[copied..index];
        match character {
            '\n' | '\r' | '\t' => escaped.extend(character.escape_default()),
            _ => escaped += &format!("\\u{:04x}", u32::from(character)),
        }
        copied = index + character.len_utf8();
    }
    if copied == 0 { Cow::Borrowed(text) } else { Cow::Owned(escaped + &text[copied..]) }
}

/// Also includes Unicode's line separators, and the characters that change the direction of the following text.
fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        let text = "é'\\\x1b[2J\u{9b}\u{202e}\r.\t\r\n.";
        assert_eq!(one_line(text), r"é'\\u001b[2J\u009b\u202e\r.\t\r\n.");
        assert_eq!(lines(text), "é'\\\\u001b[2J\\u009b\\u202e\\r.\t\r\n.");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let value = serde_json::json!({ "text": ('\0'..'\u{2100}').collect::<String>() });
        assert_eq!(serde_json::from_str::<serde_json::Value>(&lines(&format!("{value:#}"))).unwrap(), value);
    }
}
