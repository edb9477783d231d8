//! Splits a text into statements and tokens, and folds the case of names.

use std::any::TypeId;
use std::collections::{HashMap, HashSet};

use sqlparser::dialect::{Dialect, PostgreSqlDialect};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};
use weir_pg_types::{Result, SqlState};

use super::syntax_error;

/// The maximum length of a text, whose tokens need about a hundred times as much memory.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// The names of tables and columns that have upper-case letters, each with the unqualified names of its tables.
pub type CasedNames = HashMap<String, Vec<String>>;

/// PostgreSQL's lexical rules, with backticks.
#[derive(Debug)]
struct Lexicon;

impl Dialect for Lexicon {
    fn dialect(&self) -> TypeId {
        TypeId::of::<PostgreSqlDialect>()
    }

    fn is_delimited_identifier_start(&self, character: char) -> bool {
        matches!(character, '"' | '`')
    }

    fn is_identifier_start(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_part(character)
    }

    fn supports_nested_comments(&self) -> bool {
        true
    }

    fn supports_numeric_literal_underscores(&self) -> bool {
        true
    }

    fn supports_string_escape_constant(&self) -> bool {
        true
    }

    fn supports_unicode_string_literal(&self) -> bool {
        true
    }
}

/// One statement of a text.
#[derive(Debug)]
pub struct Statement<'a> {
    /// The source text, with its comments and without its semicolon.
    pub text: &'a str,
    /// The tokens without whitespace. Unquoted names are in their final case.
    pub tokens: Vec<TokenWithSpan>,
}

/// Returns the statements of `text` that are not empty.
pub fn split<'a>(text: &'a str, cased_names: &CasedNames) -> Result<Vec<Statement<'a>>> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(SqlState::PROGRAM_LIMIT_EXCEEDED
            .error(format!("the statement is longer than {TEXT_BYTES_MAX} bytes"))
            .with_hint("Pass long lists of values as an array parameter."));
    }
    let tokens = Tokenizer::new(&Lexicon, text).tokenize_with_location().map_err(|error| syntax_error(error.into()))?;
    let mut offsets = Offsets { text, offset: 0, location: Location::new(1, 1) };
    let mut statements = Vec::new();
    let mut start = 0;
    let mut current = Vec::new();
    let mut finish = |range: std::ops::Range<usize>, mut tokens: Vec<TokenWithSpan>| {
        if !tokens.is_empty() {
            fold_case(&mut tokens, cased_names);
            statements.push(Statement { text: text[range].trim(), tokens });
        }
    };
    for token in tokens {
        match token.token {
            Token::Whitespace(_) => {}
            Token::SemiColon => {
                let end = offsets.advance_to(token.span.start);
                finish(start..end, std::mem::take(&mut current));
                start = offsets.advance_to(token.span.end);
            }
            _ => current.push(token),
        }
    }
    finish(start..text.len(), current);
    Ok(statements)
}

/// Returns the rest of a text that has been split, from one of its tokens.
pub fn text_from<'a>(text: &'a str, token: &TokenWithSpan) -> &'a str {
    &text[Offsets { text, offset: 0, location: Location::new(1, 1) }.advance_to(token.span.start)..]
}

/// Converts ascending locations to byte offsets.
struct Offsets<'a> {
    text: &'a str,
    offset: usize,
    location: Location,
}

impl Offsets<'_> {
    fn advance_to(&mut self, target: Location) -> usize {
        for character in self.text[self.offset..].chars() {
            if self.location >= target {
                break;
            }
            self.offset += character.len_utf8();
            let Location { line, column } = self.location;
            self.location =
                if character == '\n' { Location::new(line + 1, 1) } else { Location::new(line, column + 1) };
        }
        self.offset
    }
}

fn fold_case(tokens: &mut [TokenWithSpan], cased_names: &CasedNames) {
    let words =
        tokens.iter().filter_map(|token| if let Token::Word(word) = &token.token { Some(&word.value) } else { None });
    let words: HashSet<String> = words.filter(|_| !cased_names.is_empty()).map(|word| word.to_lowercase()).collect();
    // The spelling in a table that the statement does not name has no effect.
    let is_cased = |name: &String| {
        cased_names.get(name).is_some_and(|tables| tables.iter().any(|table| words.contains(&table.to_lowercase())))
    };
    for index in 0..tokens.len() {
        let is_call = tokens.get(index + 1).is_some_and(|next| next.token == Token::LParen);
        let Token::Word(word) = &mut tokens[index].token else { continue };
        if word.quote_style.is_some() {
            word.quote_style = Some('"');
        } else if is_call || !is_cased(&word.value) {
            word.value.make_ascii_lowercase();
        }
    }
}

/// Returns whether a token is this unquoted word, in any case.
pub fn is_word(token: &Token, wanted: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(wanted))
}

/// Returns whether tokens begin like a [`Read`](super::Read).
pub fn is_read(tokens: &[TokenWithSpan]) -> bool {
    let is_option = |token: &Token| ["explain", "analyze", "verbose"].iter().any(|word| is_word(token, word));
    let first = tokens.iter().map(|token| &token.token).find(|token| !is_option(token));
    let starts =
        |token: &Token| ["select", "with", "values", "table", "subscribe"].iter().any(|word| is_word(token, word));
    first.is_some_and(|token| *token == Token::LParen || starts(token))
}

/// Returns whether `text` may be a query over one of the `tables`. It only looks for words, so it needs little memory
/// for any input.
pub fn may_read_tables<'a>(text: &str, tables: impl Iterator<Item = &'a str>) -> bool {
    !is_change(text) && has_words(text, &["select", "subscribe", "table"], tables)
}

/// Like [`may_read_tables`], for a statement that changes the rows of one of the `tables`.
pub fn may_write_tables<'a>(text: &str, tables: impl Iterator<Item = &'a str>) -> bool {
    has_words(text, &["insert", "update", "delete", "truncate"], tables)
}

fn has_words<'a>(text: &str, verbs: &[&str], tables: impl Iterator<Item = &'a str>) -> bool {
    let words = |text| str::split(text, |character: char| !character.is_alphanumeric() && character != '_');
    let names: HashSet<String> =
        tables.filter_map(|name| words(name).rfind(|word| !word.is_empty())).map(str::to_lowercase).collect();
    let is_verb = |word: &str| verbs.iter().any(|verb| word.eq_ignore_ascii_case(verb));
    !names.is_empty() && words(text).any(is_verb) && words(text).any(|word| names.contains(&word.to_lowercase()))
}

/// Returns whether a text begins like a statement that must work even if the query server does not.
fn is_change(text: &str) -> bool {
    let first = text.lines().filter(|line| !line.trim_start().starts_with("--")).flat_map(str::split_whitespace).next();
    let verbs = ["alter", "begin", "create", "drop", "execute", "insert", "set", "show"];
    first.is_some_and(|first| verbs.iter().any(|verb| first.eq_ignore_ascii_case(verb)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::Read;

    #[test]
    fn statements_end_at_semicolons_outside_strings_and_comments() {
        let text = "SELECT 'ä;' ;\n; -- ;\nCREATE `a;` $$;$$ /*+ h */;SELECT 2";
        let texts: Vec<&str> =
            split(text, &CasedNames::new()).unwrap().iter().map(|statement| statement.text).collect();
        assert_eq!(texts, ["SELECT 'ä;'", "-- ;\nCREATE `a;` $$;$$ /*+ h */", "SELECT 2"]);
    }

    #[test]
    fn an_unquoted_name_keeps_its_case_only_if_a_table_has_it() {
        let names = [("userId", "t"), ("Count", "t"), ("USERID", "elsewhere")];
        let names = CasedNames::from(names.map(|(name, table)| (name.to_owned(), vec![table.to_owned()])));
        let mut statements = split("SELECT userId, USERID, `Other`, Count(Count) FROM T", &names).unwrap();
        let Read::Query(query) = Read::parse(statements.remove(0).tokens).unwrap() else { panic!("not a query") };
        assert_eq!(query.query.to_string(), r#"SELECT userId, userid, "Other", count(Count) FROM t"#);
    }
}
