//! Rewrites the text of a `.proto` file in an edition so that a parser of `proto2` accepts it. Line numbers do not change.
//!
//! The grammars differ in little: the first statement, fields without a label, reserved names without quotes, and, in edition
//! 2024, `export`, `local` and `import option`. Features have the syntax of ordinary options.

use std::ops::Range;

/// A word, string literal or punctuation character.
struct Token<'a> {
    text: &'a str,
    start: usize,
}

impl Token<'_> {
    fn range(&self) -> Range<usize> {
        self.start..self.start + self.text.len()
    }

    /// The content of a string literal.
    fn unquoted(&self) -> &str {
        self.text.trim_matches(['"', '\''])
    }
}

/// Returns the rewritten text, or the reason why its edition is not supported. Returns `None` if it has no edition.
pub(super) fn to_proto2(text: &str) -> Option<Result<String, String>> {
    let mut tokens = tokens(text).peekable();
    tokens.peek().filter(|first| first.text == "edition")?;
    let tokens: Vec<Token<'_>> = tokens.collect();
    let edition = tokens.get(2)?;
    if !matches!(edition.unquoted(), "2023" | "2024") {
        return Some(Err(format!("edition {} is not supported, only 2023 and 2024 are", edition.text)));
    }
    let mut edits = vec![(tokens[0].range(), "syntax"), (edition.range(), "\"proto2\"")];
    // For each open block: whether its fields need a label.
    let mut blocks: Vec<bool> = Vec::new();
    let mut rest = &tokens[3..];
    while !rest.is_empty() {
        let (statement, after) = rest.split_at(statement_length(rest));
        rest = after;
        let words: Vec<&str> = statement.iter().map(|token| token.text).collect();
        let remove = |tokens: &[Token<'_>]| tokens.iter().map(|token| (token.range(), "")).collect::<Vec<_>>();
        match words[..] {
            [.., "}"] => _ = blocks.pop(),
            ["export" | "local", keyword @ ("message" | "enum"), _, "{"] => {
                edits.extend(remove(&statement[..1]));
                blocks.push(keyword == "message");
            }
            [keyword, .., "{"] => blocks.push(matches!(keyword, "message" | "extend")),
            ["import", .., _, ";"] if defines_features(statement[statement.len() - 2].unquoted()) => {
                edits.extend(remove(statement));
            }
            ["import", "option", ..] => edits.extend(remove(&statement[1..2])),
            ["reserved", name, ..] if name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') => {
                edits.extend(remove(statement));
            }
            [";"] | ["option" | "reserved" | "extensions" | "repeated", ..] | ["map", "<", ..] => {}
            _ if blocks.last() == Some(&true) => edits.push((statement[0].start..statement[0].start, "optional ")),
            _ => {}
        }
    }
    let mut rewritten = String::with_capacity(text.len());
    let mut copied = 0;
    for (range, replacement) in edits {
        rewritten.push_str(&text[copied..range.start]);
        rewritten.push_str(replacement);
        copied = range.end;
    }
    Some(Ok(rewritten + &text[copied..]))
}

/// Whether an import is one of the files that ship with `protoc` to define the features of a language.
fn defines_features(import: &str) -> bool {
    import.starts_with("google/protobuf/") && import.ends_with("_features.proto")
}

/// The number of tokens up to and including the `;` that ends a statement, or the brace that opens or closes a block.
fn statement_length(tokens: &[Token<'_>]) -> usize {
    let is_option = tokens[0].text == "option";
    // Braces in the value of an option do not open a block.
    let mut depth = 0_usize;
    let end = tokens.iter().position(|token| {
        match token.text {
            "[" => depth += 1,
            "{" if is_option || depth > 0 => depth += 1,
            "]" | "}" if depth > 0 => depth -= 1,
            ";" | "{" | "}" => return depth == 0,
            _ => {}
        }
        false
    });
    end.map_or(tokens.len(), |end| end + 1)
}

/// Returns the greatest depth of the blocks and option values in a text.
pub(in super::super) fn depth(text: &str) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    for token in tokens(text) {
        match token.text {
            "{" | "<" | "[" => depth += 1,
            "}" | ">" | "]" => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// The tokens of a text, without its comments.
fn tokens(text: &str) -> impl Iterator<Item = Token<'_>> {
    let is_word = |character: char| character.is_ascii_alphanumeric() || matches!(character, '_' | '.');
    let mut rest = text;
    std::iter::from_fn(move || {
        loop {
            rest = rest.trim_start();
            if rest.starts_with("//") {
                rest = rest.split_once('\n')?.1;
            } else if let Some(comment) = rest.strip_prefix("/*") {
                rest = comment.split_once("*/")?.1;
            } else {
                break;
            }
        }
        let length = match rest.chars().next()? {
            quote @ ('"' | '\'') => string_length(rest, quote),
            first if is_word(first) => rest.find(|next| !is_word(next)).unwrap_or(rest.len()),
            other => other.len_utf8(),
        };
        let token = Token { text: &rest[..length], start: text.len() - rest.len() };
        rest = &rest[length..];
        Some(token)
    })
}

/// The length of the string literal at the start of `text`, with its quotes.
fn string_length(text: &str, quote: char) -> usize {
    let mut is_escaped = false;
    let closing = text[1..].find(|character| {
        let closes = character == quote && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        closes
    });
    closing.map_or(text.len(), |closing| closing + 2)
}
