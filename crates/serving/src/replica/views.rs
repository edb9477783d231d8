//! The plain views of a namespace, as the JobManager announces them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sqlparser::dialect::GenericDialect;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, Tokenizer};
use weir_pg_sql::syntax::is_word;
use weir_types::declared::Declaration;

/// A stored view, which may read any kind of table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewDeclaration {
    /// The name and the statement.
    pub declaration: Declaration,
    /// The user who has created the view.
    pub owner: String,
}

/// The views of a namespace, by name.
pub(crate) type Views = BTreeMap<String, View>;

#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(crate) declaration: Declaration,
    pub(crate) owner: String,
    /// The names in the statement that have upper-case letters, which are significant in Flink's dialect.
    pub(super) cased_names: Vec<String>,
    /// Whether jobs too read the view by PostgreSQL's rules.
    pub(crate) has_postgres_dialect: bool,
}

impl View {
    pub(super) fn new(ViewDeclaration { declaration, owner }: ViewDeclaration) -> Self {
        let mut tokens = Tokenizer::new(&GenericDialect {}, &declaration.text).tokenize().unwrap_or_default();
        // The only options that a view can have are those of PostgreSQL's dialect.
        let head_end = tokens.iter().position(|token| is_word(token, "as") || is_word(token, "with"));
        let options = head_end.filter(|end| is_word(&tokens[*end], "with"));
        tokens.truncate(options.unwrap_or(tokens.len()));
        let names = tokens.into_iter().filter_map(|token| match token {
            Token::Word(word) if word.keyword == Keyword::NoKeyword => Some(word.value),
            _ => None,
        });
        let cased_names = names.filter(|name| name.chars().any(char::is_uppercase)).collect();
        Self { declaration, owner, cased_names, has_postgres_dialect: options.is_some() }
    }
}
