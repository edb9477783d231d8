//! Parses the part of `CREATE VIEW` and `ALTER VIEW` that follows the name and the columns.

use sqlparser::ast::Query;
use weir_types::Result;

use super::reader::Reader;
use crate::error::invalid;

/// The clause that records the dialect of a plain view.
pub const POSTGRES_VIEW: &str = "WITH ('dialect' = 'postgresql')";

/// The clause of a plain view whose query only the query server can compute.
pub const QUERY_ONLY_VIEW: &str = "WITH ('dialect' = 'postgresql', 'query-only' = 'true')";

/// The query of a plain view.
#[derive(Debug)]
pub(crate) enum ViewBody {
    /// Jobs read the query in Flink's dialect, whereas queries and materialized views read it in PostgreSQL's.
    Flink { flink: Box<Query>, postgres: Result<Box<Query>> },
    /// See [`POSTGRES_VIEW`].
    Postgres(Box<Query>),
    /// See [`QUERY_ONLY_VIEW`].
    QueryOnly,
}

impl ViewBody {
    /// Returns the clause that selects this kind of body, if it needs one.
    pub(crate) fn clause(&self) -> Option<&'static str> {
        match self {
            Self::Flink { .. } => None,
            Self::Postgres(_) => Some(POSTGRES_VIEW),
            Self::QueryOnly => Some(QUERY_ONLY_VIEW),
        }
    }

    pub(super) fn queries_mut(&mut self) -> Vec<&mut Box<Query>> {
        match self {
            Self::Flink { flink, postgres } => std::iter::once(flink).chain(postgres).collect(),
            Self::Postgres(query) => vec![query],
            Self::QueryOnly => Vec::new(),
        }
    }
}

impl Reader<'_> {
    /// Parses `[WITH (…)] AS query`, and returns the query with its source text.
    pub(super) fn view_body(&mut self) -> Result<(ViewBody, String)> {
        let at = self.here();
        let options = if self.word("WITH") { self.options()? } else { Vec::new() };
        let mut options: Vec<_> = options.iter().map(|(option, value)| (option.key.as_str(), value.reveal())).collect();
        options.sort_unstable();
        let parse: fn(&mut Self) -> Result<ViewBody> = match options[..] {
            [] => |reader| {
                let postgres = reader.peek_postgres_query();
                Ok(ViewBody::Flink { flink: reader.query()?, postgres })
            },
            [("dialect", "postgresql")] => |reader| {
                let query = reader.peek_postgres_query()?;
                reader.skip_statement();
                Ok(ViewBody::Postgres(query))
            },
            [("dialect", "postgresql"), ("query-only", "true")] => |reader| {
                reader.skip_statement();
                Ok(ViewBody::QueryOnly)
            },
            _ => {
                let hint = format!("Write {POSTGRES_VIEW}, or omit the clause for Flink's dialect.");
                return Err(invalid(at, "a view cannot have these options").with_hint(hint));
            }
        };
        self.expect_word("AS")?;
        let (body, written, _) = self.with_text(parse)?;
        Ok((body, written))
    }
}
