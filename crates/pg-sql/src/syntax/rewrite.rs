//! Repairs the tokens that sqlparser splits differently from PostgreSQL, and rewrites the clauses that it lacks.

use sqlparser::ast::{Expr, Ident, Value, WindowSpec};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};
use weir_pg_types::{Error, Result};

use super::Form;
use super::dialect::is_listed;
use crate::plan::FrameExclusion;

/// The words that start clauses of other dialects in sqlparser, and are names in PostgreSQL.
const ORDINARY_WORDS: &str = "asof cluster connect connect_by_root distribute global match_recognize minus openjson \
    pivot sample settings sort start straight_join top unnest unpivot value";

/// Matches every word in a pattern of tokens.
const ANY_WORD: &str = "*";

/// The clauses of PostgreSQL that Weir lacks, each with the words by which it is recognised, and a hint.
const MISSING_CLAUSES: [(&str, &[&str], &str); 8] = [
    ("GROUP BY DISTINCT", &["group", "by", "distinct"], "List each grouping set once."),
    ("SEARCH", &[")", "search", "breadth depth", "first"], "Compute the path or the depth in a column."),
    ("CYCLE", &[")", "cycle", ANY_WORD, "set ,"], "Collect the visited keys in an array, and test it with ANY."),
    ("JSON_TABLE", &["json_table", "("], "Use jsonb_path_query or jsonb_to_recordset in FROM."),
    ("JSON_ARRAY of a query", &["json_array", "(", "select with"], "Use JSON_ARRAYAGG in a subquery."),
    (
        "XML",
        &["xmlelement xmlexists xmlforest xmlparse xmlpi xmlroot xmlserialize xmltable", "("],
        "Use text or jsonb.",
    ),
    ("type bit varying", &["bit", "varying"], "Use the bitwise operators of integers, or bytea."),
    ("COLLATION FOR", &["collation", "for", "("], "All strings have the same collation."),
];

/// The values that can be the only item in `FROM`, where the parser needs parentheses after them.
const SESSION_VALUES: &str = "current_catalog current_date current_role current_schema current_time current_timestamp \
    current_user localtime localtimestamp session_user";

/// The words with which a query can begin.
const QUERY_WORDS: &str = "select table values with";

/// Stands in `FETCH` for a count in parentheses, which has moved to `LIMIT`.
const MOVED_COUNT: &str = "$limit";

/// Separates the name of a window from the `EXCLUDE` clause that has moved there. No text of a statement contains it.
const EXCLUSION_MARK: char = '\0';

/// Returns the name of the window that a definition copies, or an empty one, and the rows that its frame excludes.
pub(crate) fn base_and_exclusion(window: &WindowSpec) -> (&str, Option<FrameExclusion>) {
    let name = window.window_name.as_ref().map_or("", |name| &name.value);
    let (base, clause) = name.split_once(EXCLUSION_MARK).unwrap_or((name, ""));
    let exclusion = match clause {
        "current row" => Some(FrameExclusion::CurrentRow),
        "group" => Some(FrameExclusion::Group),
        "ties" => Some(FrameExclusion::Ties),
        _ => None,
    };
    (base, exclusion)
}

/// Returns whether a part of a table's name is the savepoint of `AS OF SAVEPOINT`.
pub(super) fn is_savepoint(part: &Ident) -> bool {
    part.quote_style == Some('\'')
}

/// Returns whether the count of `FETCH` is in the `LIMIT` clause.
pub(crate) fn is_moved_count(count: &Expr) -> bool {
    matches!(count, Expr::Value(value) if matches!(&value.value, Value::Placeholder(name) if name == MOVED_COUNT))
}

pub(super) fn rewrite(tokens: Vec<TokenWithSpan>) -> Result<Vec<TokenWithSpan>> {
    let mut rewriter = Rewriter::default();
    for token in tokens {
        if let Some(token) = rewriter.merge(token) {
            rewriter.push(token)?;
        }
    }
    rewriter.rewrite_before(&Token::EOF);
    Ok(rewriter.tokens)
}

#[derive(Default)]
struct Rewriter {
    tokens: Vec<TokenWithSpan>,
    /// The positions of the parentheses that are still open.
    open: Vec<usize>,
    /// The position of the parenthesis that was closed last.
    last_closed: usize,
    /// Whether the next comma ends the `TABLE name` of a window table function.
    is_in_table_argument: bool,
}

impl Rewriter {
    /// Appends a token to the previous one if both are one in PostgreSQL, and otherwise returns it.
    fn merge(&mut self, next: TokenWithSpan) -> Option<TokenWithSpan> {
        let Some(last) = self.tokens.last_mut() else { return Some(next) };
        let is_adjacent = last.span.end == next.span.start;
        match (&mut last.token, &next.token) {
            (Token::Number(digits, _), Token::Word(word)) if is_adjacent && word.quote_style.is_none() => {
                digits.push_str(&word.value);
            }
            (Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text), Token::SingleQuotedString(more))
                if last.span.end.line < next.span.start.line =>
            {
                text.push_str(more);
            }
            (Token::Question, Token::Pipe) if is_adjacent => last.token = Token::QuestionPipe,
            (Token::Question, Token::Ampersand) if is_adjacent => last.token = Token::QuestionAnd,
            _ => return Some(next),
        }
        last.span.end = next.span.end;
        None
    }

    fn push(&mut self, mut next: TokenWithSpan) -> Result<()> {
        let width = next.span.end.column.saturating_sub(next.span.start.column);
        match &mut next.token {
            Token::Placeholder(name) if name == "?" => next.token = Token::Question,
            // `0x1F` is one character shorter than `X'1F'`.
            Token::HexStringLiteral(digits) if width == digits.len() as u64 + 2 => {
                next.token = Token::Number(format!("0x{digits}"), false);
            }
            Token::Word(word) if is_listed(ORDINARY_WORDS, &word.value) => word.keyword = Keyword::NoKeyword,
            // The parser takes no key word for the name of a window.
            Token::Word(word)
                if self.ends_with(&["over", "("]) && !is_listed("groups order partition range rows", &word.value) =>
            {
                word.keyword = Keyword::NoKeyword;
            }
            _ => {}
        }
        self.rewrite_before(&next.token);
        match next.token {
            Token::LParen => self.open.push(self.tokens.len()),
            Token::RParen => self.last_closed = self.open.pop().unwrap_or_default(),
            _ => {}
        }
        self.tokens.push(next);
        self.move_exclusion();
        match MISSING_CLAUSES.iter().find(|(_, words, _)| self.ends_with(words)) {
            Some((clause, _, hint)) => Err(Error::unsupported(clause).with_hint(*hint)),
            None => Ok(()),
        }
    }

    /// Rewrites the last tokens if they form a clause together with the `next` one.
    fn rewrite_before(&mut self, next: &Token) {
        let keyword = Token::make_keyword;
        let select_all = || [keyword("SELECT"), Token::Mul, keyword("FROM")];
        if !matches!(next, Token::LParen | Token::Period) && self.ends_with(&["from join", SESSION_VALUES]) {
            self.replace(0, [Token::LParen, Token::RParen]);
        }
        match next {
            // The parser accepts `table.'savepoint'` as a name.
            Token::SingleQuotedString(_) if self.ends_with(&["as", "of", "savepoint"]) => {
                self.replace(3, [Token::Period]);
            }
            // Before a subquery, `rows` is the last column of a select list.
            Token::Word(word)
                if self.ends_with(&["from join lateral , (", "rows", "from", "("])
                    && !is_listed(QUERY_WORDS, &word.value) =>
            {
                self.replace(3, [name(Form::RowsFrom.name()), Token::LParen]);
                self.open.pop();
                self.open.push(self.tokens.len() - 1);
            }
            Token::Comma if std::mem::take(&mut self.is_in_table_argument) => self.replace(0, [Token::RParen]),
            Token::Word(_) if self.ends_with(&["tumble hop cumulate", "(", "table"]) => {
                self.replace(1, [Token::LParen].into_iter().chain(select_all()));
                self.is_in_table_argument = true;
            }
            Token::Word(_) if self.ends_with(&["table"]) && self.is_query_start(self.tokens.len() - 1) => {
                self.replace(1, select_all());
            }
            Token::Word(_) if self.ends_with(&["from join", "only"]) => self.replace(1, []),
            Token::Word(word) if is_listed("row rows", &word.value) && self.ends_with(&[")"]) => self.move_count(),
            Token::Word(_) => self.name_column_definitions(),
            _ => {}
        }
    }

    fn is_query_start(&self, position: usize) -> bool {
        position == 0
            || self.matches_before(position, &["( ) all analyze distinct except explain intersect union verbose"])
    }

    /// Rewrites `FETCH FIRST (count)` as `LIMIT (count) FETCH FIRST $limit`, because the parser expects a literal
    /// there.
    fn move_count(&mut self) {
        if self.matches_before(self.last_closed, &["fetch", "first next"]) {
            let limit = TokenWithSpan::wrap(Token::make_keyword("LIMIT"));
            let fetch: Vec<_> = self.tokens.splice(self.last_closed - 2..self.last_closed, [limit]).collect();
            self.tokens.extend(fetch);
            self.replace(0, [Token::Placeholder(MOVED_COUNT.to_owned())]);
        }
    }

    /// Appends the `EXCLUDE` clause of a frame to the name of the window that it copies, which may be empty.
    fn move_exclusion(&mut self) {
        let ends_frame = |words: &&[&str]| {
            self.ends_with(words)
                && self.matches_before(self.tokens.len() - words.len(), &["following preceding row", "exclude"])
        };
        let clauses: [&[&str]; 4] = [&["current", "row"], &["group"], &["ties"], &["no", "others"]];
        let (Some(words), Some(start)) = (clauses.into_iter().find(ends_frame), self.open.last().map(|open| open + 1))
        else {
            return;
        };
        self.replace(words.len() + 1, []);
        let suffix = format!("{EXCLUSION_MARK}{}", words.join(" "));
        match &mut self.tokens[start].token {
            Token::Word(word) if word.keyword == Keyword::NoKeyword => word.value.push_str(&suffix),
            _ => self.tokens.insert(start, TokenWithSpan::wrap(name(&suffix))),
        }
    }

    /// Inserts an empty alias in `function() AS (column type)`, before the type.
    fn name_column_definitions(&mut self) {
        if let [.., TokenWithSpan { token: Token::Word(_), .. }] = self.tokens.as_slice()
            && !self.ends_with(&[QUERY_WORDS])
            && self.matches_before(self.tokens.len() - 1, &[")", "as", "("])
        {
            self.tokens.insert(self.tokens.len() - 2, TokenWithSpan::wrap(name("")));
        }
    }

    fn ends_with(&self, pattern: &[&str]) -> bool {
        self.matches_before(self.tokens.len(), pattern)
    }

    /// Returns whether each of the tokens before `end` is one of the alternatives at its place in `pattern`.
    fn matches_before(&self, end: usize, pattern: &[&str]) -> bool {
        let tokens = end.checked_sub(pattern.len()).and_then(|start| self.tokens.get(start..end));
        let is_match = |(token, alternatives): (&TokenWithSpan, &&str)| match &token.token {
            Token::Word(_) if *alternatives == ANY_WORD => true,
            Token::Word(word) => word.quote_style.is_none() && is_listed(alternatives, &word.value),
            Token::LParen => is_listed(alternatives, "("),
            Token::RParen => is_listed(alternatives, ")"),
            Token::Comma => is_listed(alternatives, ","),
            _ => false,
        };
        tokens.is_some_and(|tokens| tokens.iter().zip(pattern).rev().all(is_match))
    }

    /// Replaces the last `count` tokens.
    fn replace(&mut self, count: usize, replacement: impl IntoIterator<Item = Token>) {
        self.tokens.truncate(self.tokens.len() - count);
        self.tokens.extend(replacement.into_iter().map(TokenWithSpan::wrap));
    }
}

fn name(text: &str) -> Token {
    Token::Word(Word { value: text.to_owned(), quote_style: None, keyword: Keyword::NoKeyword })
}
