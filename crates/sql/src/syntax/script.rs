//! Parses a script into statements. Tokens keep their original locations, so errors point into the user's text.

use sqlparser::ast::{Expr, Ident};
use sqlparser::tokenizer::{Location, Token, Whitespace};
use weir_types::Result;

use super::ConflictAction;
use super::dialect::Dialect;
use super::places::Places;
use super::reader::{Reader, is_word, slice};
use super::statement::{CreateTable, CreateView, Insert, Statement, StatementKind};
use super::{characters, masking, match_recognize, mistakes, table_hints, whole_table};
use crate::error::{invalid, unsupported};

/// The maximum number of tokens in a statement, including whitespace. It bounds the depth of a chain of operators.
const STATEMENT_TOKENS_MAX: usize = 20_000;

/// The maximum number of statements in a script. It bounds the nesting depth of views.
const STATEMENTS_MAX: usize = 1000;

/// Parses a whole script, starting with the databases in `places`.
pub(crate) fn parse(script: &str, places: Places) -> Result<Vec<Statement>> {
    // Convert CR-only line endings, or a line comment would extend to the end of the script.
    let with_breaks = (!script.contains('\n')).then(|| script.replace('\r', "\n"));
    let script = with_breaks.as_deref().unwrap_or(script);
    parse_statements(script, places)
        .map_err(|error| mistakes::with_advice(script, masking::masked_syntax_error(script, error)))
}

fn parse_statements(script: &str, places: Places) -> Result<Vec<Statement>> {
    let start = Location { line: 1, column: 1 };
    let mut tokens = whole_table::written_out(match_recognize::rewrite_tokens(characters::tokens(script)?)?);
    let mut length = 0;
    for token in &tokens {
        length = if token.token == Token::SemiColon { 0 } else { length + 1 };
        if length > STATEMENT_TOKENS_MAX {
            return Err(invalid(
                token.span.start,
                format!("the statement has more than {STATEMENT_TOKENS_MAX} tokens"),
            )
            .with_hint("Split it with views."));
        }
    }
    let hints = table_hints::behind_names(&tokens)?;
    table_hints::quote_hinted_paths(&mut tokens, &hints);
    let parser = Dialect::Flink.parser(tokens);
    let mut reader = Reader { parser, script, last: start, places };
    let mut statements = Vec::new();
    let mut in_set: Option<Location> = None;
    loop {
        while reader.parser.consume_token(&Token::SemiColon) {}
        let location = reader.here();
        if reader.at_end() {
            return match in_set {
                Some(location) => {
                    Err(invalid(location, "the statement set has no END").with_hint("Close it with END;."))
                }
                None => table_hints::attach(hints, statements),
            };
        }
        if reader.begin_set() {
            in_set = Some(location);
            continue;
        }
        if in_set.is_some() && reader.word("END") {
            in_set = None;
        } else {
            let kinds = match reader.drop_list()? {
                Some(drops) => drops,
                None => vec![reader.statement(location)?],
            };
            for mut kind in kinds {
                match &mut kind {
                    StatementKind::Insert(insert) => insert.statement_set = in_set,
                    StatementKind::CreateMaterialized(table) => table.statement_set = in_set,
                    _ if in_set.is_some() => {
                        return Err(invalid(
                            location,
                            "a statement set can contain only INSERT INTO and CREATE MATERIALIZED TABLE",
                        ));
                    }
                    _ => {}
                }
                if statements.len() >= STATEMENTS_MAX {
                    return Err(invalid(location, format!("the script has more than {STATEMENTS_MAX} statements")));
                }
                statements.push(Statement { location, kind, hints: Vec::new() });
            }
        }
        reader.end_of_statement()?;
    }
}

/// Parses a text that consists of one expression.
pub(crate) fn parse_expression(text: &str) -> Result<Expr> {
    let mut reader = Reader::new(text, characters::tokens(text)?);
    let expr = reader.expr()?;
    if reader.at_end() { Ok(expr) } else { reader.expected("the end of the expression") }
}

/// Returns whether a statement creates or drops a TEMPORARY object.
pub(crate) fn is_temporary(statement: &str) -> bool {
    let tokens = characters::tokens(statement).unwrap_or_default();
    let mut tokens = tokens.iter().filter(|token| !matches!(token.token, Token::Whitespace(_)));
    let declares = tokens.next().is_some_and(|first| is_word(first, "CREATE") || is_word(first, "DROP"));
    declares && tokens.take(3).any(|token| is_word(token, "TEMPORARY"))
}

impl Reader<'_> {
    fn begin_set(&mut self) -> bool {
        self.words(&["EXECUTE", "STATEMENT", "SET", "BEGIN"]) || self.words(&["BEGIN", "STATEMENT", "SET"])
    }

    fn end_of_statement(&mut self) -> Result<()> {
        if self.at_end() || self.parser.consume_token(&Token::SemiColon) {
            return Ok(());
        }
        self.expected("the end of the statement (;)")
    }

    fn statement(&mut self, location: Location) -> Result<StatementKind> {
        if self.word("CREATE") {
            return self.create(location);
        }
        if self.words(&["REPLACE", "TABLE"]) {
            return self.table(false, true);
        }
        if self.word("DROP") {
            return self.drop();
        }
        if self.word("SET") {
            return self.set(location);
        }
        if self.word("RESET") {
            let key = if self.at_statement_end() {
                None
            } else {
                Some(self.option_text(|token| *token == Token::SemiColon)?)
            };
            return Ok(StatementKind::Reset { key });
        }
        if self.peek_word("INSERT") {
            return Ok(StatementKind::Insert(self.insert()?));
        }
        self.word("EXECUTE");
        if self.peek_word("INSERT") {
            return Ok(StatementKind::Insert(self.insert()?));
        }
        if self.word("EXPLAIN") {
            return self.explain(location);
        }
        if self.at_query() {
            return Ok(StatementKind::Query(self.query()?));
        }
        if self.word("REPLICATE") {
            return self.replicate().map(StatementKind::Replicate);
        }
        if self.word("ALTER") {
            return self.alter(location);
        }
        if self.word("USE") {
            return self.use_place();
        }
        if self.word("STOP") {
            return self.stop_job().map(StatementKind::Job);
        }
        if self.words(&["WAIT", "FOR"]) {
            return self.wait_for().map(StatementKind::Job);
        }
        if self.word("SHOW") {
            return self.show(location);
        }
        if self.word("DESCRIBE") || self.word("DESC") {
            if self.peek_word("CATALOG") && matches!(self.parser.peek_nth_token_ref(1).token, Token::Word(_)) {
                return self.describe_catalog();
            }
            if self.peek_word("FUNCTION") && matches!(self.parser.peek_nth_token_ref(1).token, Token::Word(_)) {
                return self.describe_function();
            }
            self.word("EXTENDED");
            return Ok(StatementKind::Describe(self.table_name_or_path()?));
        }
        if self.words(&["ADD", "JAR"]) {
            return self.text("a path in single quotes").map(StatementKind::AddJar);
        }
        if self.words(&["REMOVE", "JAR"]) {
            return self.text("a path in single quotes").map(StatementKind::RemoveJar);
        }
        let known = [
            "ANALYZE", "ADD", "REMOVE", "LOAD", "UNLOAD", "DELETE", "UPDATE", "TRUNCATE", "CALL", "MERGE", "COMPILE",
            "REFRESH",
        ];
        let word = self.parser.peek_token_ref().token.to_string().to_uppercase();
        if known.contains(&word.as_str()) {
            return Err(unsupported(location, format!("the statement {word}"), SUPPORTED_STATEMENTS));
        }
        self.expected("a statement").map_err(|error: weir_types::Error| error.with_hint(SUPPORTED_STATEMENTS))
    }

    fn create(&mut self, location: Location) -> Result<StatementKind> {
        if let Some(statement) = self.create_index()? {
            return Ok(statement);
        }
        let here = self.here();
        let replace = self.words(&["OR", "REPLACE"]) || self.words(&["OR", "ALTER"]);
        let is_view = is_word(self.parser.peek_nth_token_ref(1), "VIEW");
        if self.materialized() {
            return self.create_materialized(location, replace, is_view);
        }
        let is_temporary = self.word("TEMPORARY");
        if replace && !self.peek_word("VIEW") && !self.peek_word("TABLE") {
            return Err(unsupported(
                here,
                "CREATE OR REPLACE of anything but a table or view",
                "DROP … IF EXISTS first.",
            ));
        }
        if self.word("CATALOG") {
            return self.create_catalog();
        }
        if self.word("DATABASE") {
            return self.create_database();
        }
        if self.word("SCHEMA") {
            return self.create_schema();
        }
        if self.words(&["SYSTEM", "FUNCTION"]) || self.word("FUNCTION") {
            return Ok(StatementKind::CreateFunction(self.create_function(is_temporary)?));
        }
        if self.word("TABLE") {
            return self.table(is_temporary, replace);
        }
        if self.word("VIEW") {
            let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
            let name = self.table_name()?;
            let columns =
                if self.parser.peek_token_ref().token == Token::LParen { self.identifiers()? } else { Vec::new() };
            if self.word("COMMENT") {
                self.text("the comment's text")?;
            }
            let view = self.view(name, (replace, if_not_exists), columns)?;
            return Ok(StatementKind::CreateView(CreateView { is_temporary, ..view }));
        }
        let what = self.parser.peek_token_ref().token.to_string().to_uppercase();
        Err(unsupported(
            location,
            format!("CREATE {what}"),
            "CREATE TABLE, CREATE VIEW, CREATE FUNCTION and CREATE DATABASE are supported.",
        ))
    }

    /// Parses the rest of a CREATE TABLE or REPLACE TABLE statement, after `TABLE`.
    fn table(&mut self, is_temporary: bool, replaces: bool) -> Result<StatementKind> {
        Ok(StatementKind::CreateTable(Box::new(CreateTable { is_temporary, replaces, ..self.create_table()? })))
    }

    /// Parses the options and the query of a view.
    fn view(&mut self, name: Ident, (replace, if_not_exists): (bool, bool), columns: Vec<Ident>) -> Result<CreateView> {
        let (body, written) = self.view_body()?;
        let body = Box::new(body);
        Ok(CreateView { name, is_temporary: false, replace, altered: false, written, if_not_exists, columns, body })
    }

    /// Parses a query with `parse`, and returns it with its source text and the location of its end.
    pub(super) fn with_text<T>(&mut self, parse: fn(&mut Self) -> Result<T>) -> Result<(T, String, Location)> {
        let from = self.here();
        let query = parse(self)?;
        // A hint after the last table name is a comment to the parser, but belongs to the query.
        let following = (self.parser.index()..).map(|index| self.parser.token_at(index));
        let hints = following.take_while(|token| matches!(token.token, Token::Whitespace(_))).filter(|token| matches!(&token.token, Token::Whitespace(Whitespace::MultiLineComment(text)) if text.starts_with('+')));
        let end = hints.last().unwrap_or(self.parser.get_current_token()).span.end;
        Ok((query, slice(self.script, from, end).trim().to_owned(), end))
    }

    /// Parses the rest of the statement after `ALTER`.
    fn alter(&mut self, location: Location) -> Result<StatementKind> {
        if self.materialized() {
            return self.alter_materialized();
        }
        if self.word("TABLE") {
            return Ok(StatementKind::AlterTable(self.alter_table()?));
        }
        if self.word("DATABASE") {
            return self.alter_database();
        }
        if self.word("VIEW") {
            let name = self.table_name()?;
            if self.words(&["RENAME", "TO"]) {
                return Ok(StatementKind::RenameView { from: name, to: self.table_name()? });
            }
            let view = self.view(name, (true, false), Vec::new())?;
            return Ok(StatementKind::CreateView(CreateView { altered: true, ..view }));
        }
        let what = self.parser.peek_token_ref().token.to_string().to_uppercase();
        Err(unsupported(location, format!("ALTER {what}"), "ALTER TABLE, ALTER VIEW and ALTER DATABASE are supported."))
    }

    fn drop(&mut self) -> Result<StatementKind> {
        if self.word("INDEX") {
            return self.drop_index();
        }
        self.word("TEMPORARY");
        if self.word("CATALOG") {
            return self.drop_catalog();
        }
        if self.word("DATABASE") {
            return self.drop_database();
        }
        if self.words(&["SYSTEM", "FUNCTION"]) || self.word("FUNCTION") {
            return Ok(StatementKind::DropFunction(self.drop_function()?));
        }
        self.expected("TABLE, VIEW, FUNCTION or DATABASE")
    }

    fn set(&mut self, location: Location) -> Result<StatementKind> {
        if self.at_statement_end() {
            return Err(unsupported(location, "SET without a key", "Write SET 'key' = 'value'."));
        }
        let key = self.option_text(|token| *token == Token::Eq)?;
        self.expect(&Token::Eq)?;
        let value = self.option_text(|token| *token == Token::SemiColon)?;
        Ok(StatementKind::Set { key, value })
    }

    /// Parses an option key or value: a string literal, or the raw text up to the first token that `stop` accepts.
    fn option_text(&mut self, stop: impl Fn(&Token) -> bool) -> Result<String> {
        if let Some(text) = self.optional_text() {
            return Ok(text);
        }
        let first = self.here();
        let mut last = None;
        while !self.at_statement_end() && !stop(&self.parser.peek_token_ref().token) {
            last = Some(self.parser.next_token().span.end);
        }
        match last {
            Some(last) => Ok(slice(self.script, first, last).replace(characters::is_invisible, "").trim().to_owned()),
            None => self.expected("a key or value"),
        }
    }

    fn insert(&mut self) -> Result<Insert> {
        let location = self.here();
        self.expect_word("INSERT")?;
        let overwrites = self.word("OVERWRITE");
        if !overwrites {
            self.expect_word("INTO")?;
        }
        self.word("TABLE");
        let table = self.table_name()?;
        let partition = if self.word("PARTITION") { self.partition()? } else { Vec::new() };
        let is_list = self.parser.peek_token_ref().token == Token::LParen
            && !["SELECT", "WITH", "VALUES"].iter().any(|word| is_word(self.parser.peek_nth_token_ref(1), word))
            && self.parser.peek_nth_token_ref(1).token != Token::LParen;
        let columns = if is_list { self.identifiers()? } else { Vec::new() };
        let query = self.query()?;
        let on_conflict = self.on_conflict()?;
        Ok(Insert { location, table, overwrites, partition, columns, query, on_conflict, statement_set: None })
    }

    fn on_conflict(&mut self) -> Result<Option<(ConflictAction, Location)>> {
        let at = self.here();
        if !self.words(&["ON", "CONFLICT"]) {
            return Ok(None);
        }
        let actions = [
            ("DEDUPLICATE", ConflictAction::Deduplicate),
            ("NOTHING", ConflictAction::KeepFirst),
            ("ERROR", ConflictAction::Fail),
        ];
        match actions.into_iter().find(|(word, _)| self.words(&["DO", word])) {
            Some((_, action)) => Ok(Some((action, at))),
            None => Err(invalid(self.here(), "expected DO DEDUPLICATE, DO NOTHING or DO ERROR after ON CONFLICT")
                .with_hint("The table's PRIMARY KEY defines the conflict. To update its row, write ON CONFLICT DO DEDUPLICATE.")),
        }
    }

    /// Parses the `(column = value, …)` list after `PARTITION`.
    fn partition(&mut self) -> Result<Vec<(Ident, Expr)>> {
        self.expect(&Token::LParen)?;
        let mut values = Vec::new();
        loop {
            let column = self.identifier()?;
            self.expect(&Token::Eq)?;
            values.push((column, self.expr()?));
            if !self.parser.consume_token(&Token::Comma) {
                self.expect(&Token::RParen)?;
                return Ok(values);
            }
        }
    }

    fn explain(&mut self, location: Location) -> Result<StatementKind> {
        // Explain details are accepted but ignored, because there is only one plan format.
        while ["ESTIMATED_COST", "CHANGELOG_MODE", "JSON_EXECUTION_PLAN", "PLAN_ADVICE"]
            .iter()
            .any(|detail| self.word(detail))
            && self.parser.consume_token(&Token::Comma)
        {}
        self.words(&["PLAN", "FOR"]);
        self.word("EXECUTE");
        if self.words(&["STATEMENT", "SET"]) {
            self.expect_word("BEGIN")?;
            let mut inserts = Vec::new();
            while !self.word("END") {
                inserts.push(self.insert()?);
                self.expect(&Token::SemiColon)?;
            }
            return Ok(StatementKind::Explain(inserts));
        }
        if self.peek_word("INSERT") {
            return Ok(StatementKind::Explain(vec![self.insert()?]));
        }
        if self.at_statement_end() {
            return Err(invalid(location, "EXPLAIN requires a statement")
                .with_hint("Write EXPLAIN INSERT INTO … or EXPLAIN SELECT …"));
        }
        Ok(StatementKind::ExplainQuery(self.query()?))
    }
}

const SUPPORTED_STATEMENTS: &str = "Statements are CREATE TABLE, CREATE MATERIALIZED TABLE, CREATE VIEW, CREATE FUNCTION, ALTER TABLE, \
    DROP, SET, RESET, INSERT INTO, EXECUTE STATEMENT SET, REPLICATE DATABASE, SELECT, EXPLAIN, DESCRIBE and SHOW.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_ends_with_its_line_however_lines_end() {
        for end in ["\n", "\r\n", "\r"] {
            let script = ["-- first", "SET a = 1;", "-- second", "SET b =", "10\u{200b} s;"].join(end);
            let set = |statement: &Statement| match &statement.kind {
                StatementKind::Set { key, value } => (key.clone(), value.clone(), statement.location.line),
                other => panic!("{other:?}"),
            };
            let expected = [("a".to_owned(), "1".to_owned(), 2), ("b".to_owned(), "10 s".to_owned(), 4)];
            assert_eq!(
                parse(&script, Places::default()).unwrap().iter().map(set).collect::<Vec<_>>(),
                expected,
                "{end:?}"
            );
        }
    }

    #[test]
    fn a_syntax_error_does_not_quote_a_secret() {
        for (options, expected) in [
            ("'password' 'sesame'", "******"),
            ("'password' = \"sesame\"", "******"),
            ("'password' = sesame", "******"),
            ("'password' = 'a'\n'sesame'", "******"),
            ("'url' 'u:sesame@host'", "******"),
            ("'password' =", ")"),
            ("'topic' 'orders'", "'orders'"),
        ] {
            let script = format!("SET 'token' = 'x'; CREATE TABLE t (n INT) WITH ({options})");
            let Err(error) = parse(&script, Places::default()) else { panic!("{options}") };
            assert_eq!(error.message.split_once(", found ").unwrap().1, expected, "{options}");
        }
    }
}
