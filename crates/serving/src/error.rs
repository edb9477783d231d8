//! The errors of statements, which carry PostgreSQL's SQLSTATE in addition to Weir's code.

use arrow::error::ArrowError;
use datafusion::common::{Column, DataFusionError, SchemaError};
use weir_types::{Code, Error};

/// The SQLSTATEs that no error code implies.
pub(crate) mod state {
    pub(crate) const DIVISION_BY_ZERO: &str = "22012";
    pub(crate) const DUPLICATE_CURSOR: &str = "42P03";
    pub(crate) const DUPLICATE_STATEMENT: &str = "42P05";
    pub(crate) const IN_FAILED_TRANSACTION: &str = "25P02";
    pub(crate) const INVALID_BINARY: &str = "22P03";
    pub(crate) const INVALID_TEXT: &str = "22P02";
    pub(crate) const OUT_OF_RANGE: &str = "22003";
    pub(crate) const PROTOCOL_VIOLATION: &str = "08P01";
    pub(crate) const SNAPSHOT_TOO_OLD: &str = "72000";
    pub(crate) const TOO_MANY_CONNECTIONS: &str = "53300";
    pub(crate) const UNDEFINED_COLUMN: &str = "42703";
    pub(crate) const UNDEFINED_CURSOR: &str = "34000";
    pub(crate) const UNDEFINED_FUNCTION: &str = "42883";
    pub(crate) const UNDEFINED_STATEMENT: &str = "26000";
    pub(crate) const READ_ONLY_TRANSACTION: &str = "25006";
    pub(crate) const UNDEFINED_TABLE: &str = "42P01";
}

/// The reason why a statement has failed.
#[derive(Clone, Debug)]
pub(crate) struct StatementError {
    pub(crate) state: &'static str,
    pub(crate) error: Error,
}

pub(crate) type StatementResult<T> = Result<T, StatementError>;

impl StatementError {
    pub(crate) fn new(state: &'static str, error: Error) -> Self {
        Self { state, error }
    }

    pub(crate) fn invalid(state: &'static str, message: impl Into<String>) -> Self {
        Self::new(state, Error::invalid(message))
    }
}

impl From<Error> for StatementError {
    fn from(error: Error) -> Self {
        let state = match error.code {
            Code::InvalidArgument | Code::MalformedRecord => "22023",
            Code::InvalidSql => "42601",
            Code::Unsupported => "0A000",
            Code::NotFound => "42704",
            Code::AlreadyExists => "42P07",
            Code::QuotaExceeded | Code::GroupLimitExceeded => "53400",
            Code::ResourceExhausted => "53000",
            Code::Timeout | Code::Cancelled => "57014",
            Code::Unavailable | Code::NotLeader | Code::Fenced => "57P03",
            Code::Unauthenticated => "28P01",
            Code::PermissionDenied => "42501",
            Code::Io => "58030",
            Code::Corrupt => "XX001",
            Code::Internal => "XX000",
            _ => "55000",
        };
        Self { state, error }
    }
}

impl From<ArrowError> for StatementError {
    fn from(error: ArrowError) -> Self {
        DataFusionError::from(error).into()
    }
}

/// Returns the error for an unknown column. Its hint omits the names that the planner has generated for expressions.
fn unknown_column(name: &str, columns: &[Column]) -> Error {
    let named = columns.iter().filter(|column| !column.name.starts_with("EXPR$"));
    let mut names: Vec<_> = named.map(|column| datafusion::common::utils::quote_identifier(&column.name)).collect();
    let has_unnamed = names.len() < columns.len();
    names.sort();
    names.dedup();
    let list = (!names.is_empty()).then(|| format!("Columns are {}.", names.join(", ")));
    let unnamed = has_unnamed.then(|| "An expression needs a name from AS in the table's definition.".to_owned());
    let hint = list.into_iter().chain(unnamed).reduce(|first, second| format!("{first} {second}"));
    Error { hint, ..Error::new(Code::InvalidSql, format!("column {name} does not exist")) }
}

impl From<DataFusionError> for StatementError {
    fn from(error: DataFusionError) -> Self {
        if let Some(own) = weir_inspect::query::own_error(&error) {
            return own.into();
        }
        let of_sql = |state, message: String| Self::new(state, Error::new(Code::InvalidSql, message));
        match error.find_root() {
            DataFusionError::ResourcesExhausted(detail) => {
                let error = Error::new(Code::ResourceExhausted, "the query exceeds its memory or disk limit");
                let hint = "Select fewer columns or rows, or raise the limits in the configuration section \
                    materialized_tables.";
                Self::new("53200", error.with_detail(detail.clone()).with_hint(hint))
            }
            DataFusionError::IoError(error) => Error::io("the query could not use its temporary files", error).into(),
            DataFusionError::SchemaError(error, _) => match &**error {
                SchemaError::FieldNotFound { field, valid_fields } => {
                    Self::new(state::UNDEFINED_COLUMN, unknown_column(&field.flat_name(), valid_fields))
                }
                other => of_sql(state::UNDEFINED_COLUMN, other.to_string()),
            },
            DataFusionError::NotImplemented(message) => Error::new(Code::Unsupported, message.clone()).into(),
            DataFusionError::Plan(message) if message.starts_with("Invalid function") => {
                of_sql(state::UNDEFINED_FUNCTION, message.clone())
            }
            DataFusionError::Plan(message) => of_sql("42000", message.clone()),
            DataFusionError::ArrowError(error, _) => match &**error {
                ArrowError::DivideByZero => of_sql(state::DIVISION_BY_ZERO, "division by zero".to_owned()),
                ArrowError::CastError(message) | ArrowError::ParseError(message) => {
                    of_sql(state::INVALID_TEXT, message.clone())
                }
                ArrowError::ArithmeticOverflow(message) => of_sql(state::OUT_OF_RANGE, message.clone()),
                other => of_sql("22000", other.to_string()),
            },
            DataFusionError::Internal(message) => Error::internal("the query failed").with_detail(message).into(),
            other => of_sql("22000", other.strip_backtrace()),
        }
    }
}
