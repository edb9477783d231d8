//! The errors of queries, which have PostgreSQL's SQLSTATE.

use std::fmt;

use weir_types::Code;

/// The result of parsing, binding or evaluating a query.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error code of five characters. A code that only one module raises is defined there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SqlState(pub &'static str);

#[expect(missing_docs, reason = "the appendix of PostgreSQL's manual defines these names")]
impl SqlState {
    pub const FEATURE_NOT_SUPPORTED: Self = Self("0A000");
    pub const CARDINALITY_VIOLATION: Self = Self("21000");
    pub const DATA_EXCEPTION: Self = Self("22000");
    pub const STRING_DATA_RIGHT_TRUNCATION: Self = Self("22001");
    pub const NUMERIC_VALUE_OUT_OF_RANGE: Self = Self("22003");
    pub const NULL_VALUE_NOT_ALLOWED: Self = Self("22004");
    pub const INVALID_DATETIME_FORMAT: Self = Self("22007");
    pub const DATETIME_FIELD_OVERFLOW: Self = Self("22008");
    pub const INVALID_TIME_ZONE_DISPLACEMENT_VALUE: Self = Self("22009");
    pub const SUBSTRING_ERROR: Self = Self("22011");
    pub const DIVISION_BY_ZERO: Self = Self("22012");
    pub const INVALID_PRECEDING_OR_FOLLOWING_SIZE: Self = Self("22013");
    pub const INVALID_ARGUMENT_FOR_NTILE: Self = Self("22014");
    pub const INTERVAL_FIELD_OVERFLOW: Self = Self("22015");
    pub const INVALID_ARGUMENT_FOR_NTH_VALUE: Self = Self("22016");
    pub const INVALID_REGULAR_EXPRESSION: Self = Self("2201B");
    pub const INVALID_ARGUMENT_FOR_LOGARITHM: Self = Self("2201E");
    pub const INVALID_ARGUMENT_FOR_POWER: Self = Self("2201F");
    pub const INVALID_ARGUMENT_FOR_WIDTH_BUCKET: Self = Self("2201G");
    pub const INVALID_ROW_COUNT_IN_LIMIT: Self = Self("2201W");
    pub const INVALID_ROW_COUNT_IN_OFFSET: Self = Self("2201X");
    pub const CHARACTER_NOT_IN_REPERTOIRE: Self = Self("22021");
    pub const INVALID_PARAMETER_VALUE: Self = Self("22023");
    pub const INVALID_ESCAPE_SEQUENCE: Self = Self("22025");
    pub const ARRAY_SUBSCRIPT_ERROR: Self = Self("2202E");
    pub const INVALID_TEXT_REPRESENTATION: Self = Self("22P02");
    pub const INVALID_BINARY_REPRESENTATION: Self = Self("22P03");
    pub const UNTRANSLATABLE_CHARACTER: Self = Self("22P05");
    pub const INVALID_SCHEMA_NAME: Self = Self("3F000");
    pub const INSUFFICIENT_PRIVILEGE: Self = Self("42501");
    pub const SYNTAX_ERROR: Self = Self("42601");
    pub const INVALID_NAME: Self = Self("42602");
    pub const DUPLICATE_COLUMN: Self = Self("42701");
    pub const AMBIGUOUS_COLUMN: Self = Self("42702");
    pub const UNDEFINED_COLUMN: Self = Self("42703");
    pub const UNDEFINED_OBJECT: Self = Self("42704");
    pub const DUPLICATE_ALIAS: Self = Self("42712");
    pub const AMBIGUOUS_FUNCTION: Self = Self("42725");
    pub const GROUPING_ERROR: Self = Self("42803");
    pub const DATATYPE_MISMATCH: Self = Self("42804");
    pub const WRONG_OBJECT_TYPE: Self = Self("42809");
    pub const CANNOT_COERCE: Self = Self("42846");
    pub const UNDEFINED_FUNCTION: Self = Self("42883");
    pub const UNDEFINED_TABLE: Self = Self("42P01");
    pub const UNDEFINED_PARAMETER: Self = Self("42P02");
    pub const INVALID_COLUMN_REFERENCE: Self = Self("42P10");
    pub const INDETERMINATE_DATATYPE: Self = Self("42P18");
    pub const INVALID_RECURSION: Self = Self("42P19");
    pub const WINDOWING_ERROR: Self = Self("42P20");
    pub const CONFIGURATION_LIMIT_EXCEEDED: Self = Self("53400");
    pub const OUT_OF_MEMORY: Self = Self("53200");
    pub const PROGRAM_LIMIT_EXCEEDED: Self = Self("54000");
    pub const STATEMENT_TOO_COMPLEX: Self = Self("54001");
    pub const QUERY_CANCELED: Self = Self("57014");
    pub const IO_ERROR: Self = Self("58030");
    pub const INTERNAL_ERROR: Self = Self("XX000");

    /// Returns an error with this code.
    pub fn error(self, message: impl Into<String>) -> Error {
        let code = match self.0.get(..2) {
            Some("0A") => Code::Unsupported,
            Some("53") => Code::ResourceExhausted,
            Some("57") => Code::Cancelled,
            Some("58") => Code::Io,
            Some("XX") => Code::Internal,
            _ if self == Self::UNDEFINED_TABLE => Code::NotFound,
            _ if self == Self::INSUFFICIENT_PRIVILEGE => Code::PermissionDenied,
            _ => Code::InvalidSql,
        };
        Error::new(self, weir_types::Error::new(code, message))
    }
}

/// An error of Weir with an SQLSTATE. It is boxed, so that it does not enlarge the result of every function.
#[derive(Clone, Debug)]
pub struct Error(Box<(SqlState, weir_types::Error)>);

impl Error {
    /// Gives an error an SQLSTATE.
    pub fn new(state: SqlState, error: weir_types::Error) -> Self {
        Self(Box::new((state, error)))
    }

    /// Returns the error for a form that PostgreSQL accepts and Weir does not.
    pub fn unsupported(form: impl fmt::Display) -> Self {
        SqlState::FEATURE_NOT_SUPPORTED.error(format!("{form} is not supported"))
    }

    /// Returns the error for a violated invariant.
    pub fn internal(message: impl Into<String>) -> Self {
        SqlState::INTERNAL_ERROR.error(message)
    }

    /// Returns the SQLSTATE.
    pub fn state(&self) -> SqlState {
        self.0.0
    }

    /// Returns the code, the message, the detail and the hint.
    pub fn report(&self) -> &weir_types::Error {
        &self.0.1
    }

    /// Returns the error without its SQLSTATE. As a `From` conversion, it would make the error type of `?` ambiguous in every
    /// crate that depends on this one.
    pub fn into_report(self) -> weir_types::Error {
        self.0.1
    }

    /// Adds a detail.
    #[must_use]
    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.0.1.detail = Some(detail.into());
        self
    }

    /// Adds a hint.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.0.1.hint = Some(hint.into());
        self
    }
}

impl From<weir_types::Error> for Error {
    fn from(error: weir_types::Error) -> Self {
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
        Self::new(SqlState(state), error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.state().0, self.report().message)
    }
}

impl std::error::Error for Error {}
