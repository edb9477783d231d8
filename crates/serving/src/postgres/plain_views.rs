//! Chooses the dialect of a plain view that a PostgreSQL client declares.
//!
//! Invariant: if the view's SELECT is a valid query of tables, the view has PostgreSQL's dialect. Any other view keeps Flink's, in
//! which scripts are written, unless only PostgreSQL's accepts it.

use std::collections::BTreeSet;

use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_pg_sql::syntax;
use weir_pg_types::SqlState;
use weir_sql::{POSTGRES_VIEW, QUERY_ONLY_VIEW};
use weir_types::Code;

use super::output;
use super::session::Session;
use super::words::Words;
use crate::error::{StatementError, StatementResult};
use crate::leader::Executed;
use crate::sql::{Plan, routing};

/// `CREATE VIEW` or `ALTER VIEW` with a query, and without options.
struct ViewStatement<'a> {
    /// The text before `AS`.
    head: &'a str,
    /// The text from `AS` on.
    tail: &'a str,
    is_temporary: bool,
    /// The number of names in the list of columns.
    name_count: usize,
    query: &'a [TokenWithSpan],
}

impl<'a> ViewStatement<'a> {
    fn parse(text: &'a str, tokens: &'a [TokenWithSpan]) -> Option<Self> {
        let mut words = Words(tokens);
        let declares = words.take_any(&["create", "alter"]);
        words.take_all(&["or", "replace"]);
        let is_temporary = words.take("temporary");
        if !declares || !words.take("view") {
            return None;
        }
        let mut name_count = 0;
        while !words.is_at("as") && !words.is_at("with") {
            name_count += usize::from(matches!(words.next()?, Token::LParen | Token::Comma));
        }
        let (keyword, query) = words.0.split_first().filter(|_| words.is_at("as"))?;
        let tail = syntax::text_from(text, keyword);
        Some(Self { head: text.strip_suffix(tail)?, tail, is_temporary, name_count, query })
    }

    fn with(&self, clause: &str) -> String {
        format!("{}{clause} {}", self.head, self.tail)
    }

    /// Applies the rules for the names of a view's columns.
    fn check_columns(&self, Plan { columns, .. }: &Plan) -> StatementResult<()> {
        let Some(unlisted) = columns.get(self.name_count..) else {
            return Err(SqlState::SYNTAX_ERROR.error("CREATE VIEW specifies more column names than columns"));
        };
        let mut seen = BTreeSet::new();
        unlisted.iter().find(|column| !seen.insert(&column.name)).map_or(Ok(()), |repeated| {
            Err(SqlState("42701").error(format!("column \"{}\" specified more than once", repeated.name)))
        })
    }
}

fn is_rejection(error: &StatementError) -> bool {
    matches!(error.report().code, Code::InvalidSql | Code::InvalidArgument | Code::Unsupported)
}

impl Session<'_> {
    /// Executes a statement at the leader. If it declares a plain view, the statement receives the view's dialect.
    pub(super) async fn execute_in_dialect(&mut self, text: &str) -> StatementResult<Executed> {
        let statements = self.split(text).await?;
        let Some(view) = statements.first().and_then(|statement| ViewStatement::parse(text, &statement.tokens)) else {
            return self.execute_at_leader(text).await;
        };
        let scope = self.scope.unpinned();
        let query = routing::served_query(&self.engine, &scope, view.query);
        let query = output::interruptible(self.wire, &self.cancellation, query).await?;
        let Some(query) = query.filter(|_| !view.is_temporary) else {
            return match self.execute_at_leader(text).await {
                Err(error) if is_rejection(&error) => {
                    self.execute_at_leader(&view.with(POSTGRES_VIEW)).await.map_err(|_| error)
                }
                executed => executed,
            };
        };
        if query.reads_no_table() {
            match self.execute_at_leader(text).await {
                Err(error) if is_rejection(&error) => {}
                executed => return executed,
            }
        }
        let reason = match self.execute_at_leader(&view.with(POSTGRES_VIEW)).await {
            Err(error) if is_rejection(&error) => error,
            executed => return executed,
        };
        let plan = Box::pin(self.engine.plan(&scope, &query, &[]));
        let plan = output::interruptible(self.wire, &self.cancellation, plan).await;
        match plan.and_then(|plan| view.check_columns(&plan)) {
            Ok(()) => {
                let executed = self.execute_at_leader(&view.with(QUERY_ONLY_VIEW)).await?;
                self.notify(&format!("only queries can read the view, but not jobs: {}", reason.report().message));
                Ok(executed)
            }
            Err(error) if is_rejection(&error) => self.execute_at_leader(text).await.map_err(|_| error),
            Err(error) => Err(error),
        }
    }
}
