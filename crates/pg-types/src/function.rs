//! The definition of a function, an operator or an aggregate. An operator is a function whose name is its symbol.

use std::fmt;
use std::sync::Arc;

use crate::json::Json;
use crate::numbers::Numeric;
use crate::time::{Date, Interval, Time, TimeTz, Timestamp};
use crate::{Array, Context, Datum, Error, Result, Scalar, Type};

/// The declared type of a parameter or a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Param {
    /// Exactly this type.
    Scalar(Scalar),
    /// An array of exactly this type.
    Array(Scalar),
    /// Any type, independently of the other parameters. A literal stays `unknown`.
    Any,
    /// Any record. As a result, it is the record of [`Function::columns`], or the type of the only argument if that is
    /// a record.
    Record,
    /// Any type, which is the same in all such positions.
    AnyElement,
    /// An array of the type of [`Param::AnyElement`].
    AnyArray,
    /// Like [`Param::AnyElement`], but not an array.
    AnyNonArray,
    /// The common type of the arguments in all such positions.
    AnyCompatible,
    /// An array of the type of [`Param::AnyCompatible`].
    AnyCompatibleArray,
}

/// Abbreviations for the declarations of functions.
#[expect(missing_docs, reason = "the constants abbreviate scalar types")]
pub mod params {
    use super::{Param, Scalar};

    pub const VOID: Param = Param::Scalar(Scalar::Void);
    pub const BOOL: Param = Param::Scalar(Scalar::Bool);
    pub const BYTEA: Param = Param::Scalar(Scalar::Bytea);
    pub const CHAR: Param = Param::Scalar(Scalar::Char);
    pub const NAME: Param = Param::Scalar(Scalar::Name);
    pub const INT2: Param = Param::Scalar(Scalar::Int2);
    pub const INT4: Param = Param::Scalar(Scalar::Int4);
    pub const INT8: Param = Param::Scalar(Scalar::Int8);
    pub const FLOAT4: Param = Param::Scalar(Scalar::Float4);
    pub const FLOAT8: Param = Param::Scalar(Scalar::Float8);
    pub const NUMERIC: Param = Param::Scalar(Scalar::Numeric);
    pub const TEXT: Param = Param::Scalar(Scalar::Text);
    pub const VARCHAR: Param = Param::Scalar(Scalar::Varchar);
    pub const BPCHAR: Param = Param::Scalar(Scalar::Bpchar);
    pub const UUID: Param = Param::Scalar(Scalar::Uuid);
    pub const JSON: Param = Param::Scalar(Scalar::Json);
    pub const JSONB: Param = Param::Scalar(Scalar::Jsonb);
    pub const JSONPATH: Param = Param::Scalar(Scalar::JsonPath);
    pub const DATE: Param = Param::Scalar(Scalar::Date);
    pub const TIME: Param = Param::Scalar(Scalar::Time);
    pub const TIMETZ: Param = Param::Scalar(Scalar::TimeTz);
    pub const TIMESTAMP: Param = Param::Scalar(Scalar::Timestamp);
    pub const TIMESTAMPTZ: Param = Param::Scalar(Scalar::TimestampTz);
    pub const INTERVAL: Param = Param::Scalar(Scalar::Interval);
    pub const OID: Param = Param::Scalar(Scalar::Oid);
    pub const REGCLASS: Param = Param::Scalar(Scalar::RegClass);
    pub const REGTYPE: Param = Param::Scalar(Scalar::RegType);
    pub const TEXT_ARRAY: Param = Param::Array(Scalar::Text);
}

/// When a function can return different results for the same arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Volatility {
    /// The result depends only on the arguments and on the session's formats and time zone.
    Immutable,
    /// The result depends on the statement's start time, or on the session's objects.
    Stable,
    /// The result can differ in every call.
    Volatile,
}

/// A comparison by the order of [`Datum`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the names are those of the operators")]
pub enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// A function that is valid only with `OVER`. The executor implements it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the names are those of the functions")]
pub enum WindowKind {
    RowNumber,
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
    Ntile,
    Lag,
    Lead,
    FirstValue,
    LastValue,
    NthValue,
}

/// The rows of a set-returning function. Each is a record if the function has several [`Function::columns`].
pub type Values = Box<dyn Iterator<Item = Result<Datum>> + Send>;

/// The state of an aggregate function for one group.
pub trait Accumulator: Send {
    /// Adds a row. A strict function receives no row that has a NULL argument.
    fn update(&mut self, call: &Call<'_>) -> Result<()>;

    /// Removes the oldest row, which leaves a window frame. Returns false if the result would not be exact, and the state
    /// must then be discarded.
    fn retract(&mut self, _call: &Call<'_>) -> Result<bool> {
        Ok(false)
    }

    /// Returns the result for the rows so far. More rows may follow. `call` has the types of [`Accumulator::update`], and as
    /// arguments only the direct ones of an ordered-set aggregate.
    fn finish(&mut self, call: &Call<'_>) -> Result<Datum>;

    /// Returns the approximate memory of the state, in constant time.
    fn size_bytes(&self) -> usize {
        size_of_val(self)
    }
}

type Evaluation<T> = Arc<dyn Fn(&Call<'_>) -> Result<T> + Send + Sync>;
type AccumulatorFactory = Arc<dyn Fn() -> Box<dyn Accumulator> + Send + Sync>;

/// The implementation of a function.
#[derive(Clone)]
pub enum Body {
    /// Returns one value.
    Scalar(Evaluation<Datum>),
    /// Compares two values. The optimiser can use it for joins and key lookups.
    Comparison(Comparison),
    /// Returns any number of rows.
    Set(Evaluation<Values>),
    /// Aggregates the rows of a group.
    Aggregate(AccumulatorFactory),
    /// Aggregates rows in the order of `WITHIN GROUP`. The last parameter is the sorted value, which is the only argument of
    /// [`Accumulator::update`]. The other parameters are the direct arguments.
    OrderedSet(AccumulatorFactory),
    /// Computes a value from the rows of a window.
    Window(WindowKind),
}

/// One overload of a function or an operator.
#[derive(Clone)]
pub struct Function {
    /// The name in lower case, or the symbol of an operator.
    pub name: Arc<str>,
    /// The parameters.
    pub parameters: Vec<Param>,
    /// The names by which arguments can be passed, or none.
    pub parameter_names: &'static [&'static str],
    /// The default values of the last parameters, in their text format.
    pub defaults: &'static [&'static str],
    /// Whether the last parameter stands for one or more arguments, which the body receives separately.
    pub is_variadic: bool,
    /// The type of the result, or of each row.
    pub result: Param,
    /// The output parameters.
    pub columns: &'static [(&'static str, Param)],
    /// Whether a NULL argument gives NULL, or no rows, without a call of the body.
    pub is_strict: bool,
    /// When the result can vary.
    pub volatility: Volatility,
    /// Whether PostgreSQL lacks this overload. It is considered only if none of PostgreSQL's matches.
    pub is_extension: bool,
    /// The implementation.
    pub body: Body,
}

impl Function {
    /// Creates a strict and immutable function.
    pub fn new(name: &str, parameters: &[Param], result: Param, body: Body) -> Self {
        Self {
            name: name.into(),
            parameters: parameters.to_vec(),
            parameter_names: &[],
            defaults: &[],
            is_variadic: false,
            result,
            columns: &[],
            is_strict: true,
            volatility: Volatility::Immutable,
            is_extension: false,
            body,
        }
    }

    /// Lets the body receive NULL arguments.
    pub fn accepts_nulls(&mut self) -> &mut Self {
        self.is_strict = false;
        self
    }

    /// Sets [`Function::is_variadic`].
    pub fn variadic(&mut self) -> &mut Self {
        self.is_variadic = true;
        self
    }

    /// Sets [`Function::volatility`].
    pub fn with_volatility(&mut self, volatility: Volatility) -> &mut Self {
        self.volatility = volatility;
        self
    }

    /// Sets [`Function::is_extension`].
    pub fn extension(&mut self) -> &mut Self {
        self.is_extension = true;
        self
    }

    /// Sets [`Function::parameter_names`] and [`Function::defaults`].
    pub fn with_names(&mut self, names: &'static [&'static str], defaults: &'static [&'static str]) -> &mut Self {
        self.parameter_names = names;
        self.defaults = defaults;
        self
    }

    /// Sets [`Function::columns`].
    pub fn with_columns(&mut self, columns: &'static [(&'static str, Param)]) -> &mut Self {
        self.columns = columns;
        self
    }

    /// Returns whether the name is the symbol of an operator.
    pub fn is_operator(&self) -> bool {
        !self.name.starts_with(|first: char| first.is_alphabetic() || first == '_')
    }

    /// Evaluates a function that returns one value.
    pub fn evaluate(&self, call: &Call<'_>) -> Result<Datum> {
        match (&self.body, call.arguments) {
            _ if self.is_strict && call.arguments.iter().any(Datum::is_null) => Ok(Datum::Null),
            (Body::Scalar(body), _) => body(call),
            (Body::Comparison(comparison), [left, right]) => Ok(comparison.holds(left.cmp(right)).into()),
            _ => Err(Error::internal(format!("{} is not a scalar function", self.name))),
        }
    }
}

/// Functions are equal if they have the same signature.
impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.parameters, self.result) == (&other.name, &other.parameters, other.result)
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{:?}", self.name, self.parameters)
    }
}

/// The arguments of a call. An accessor fails if its argument is missing, is NULL or has another type.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// The values, after their casts to the parameters' types.
    pub arguments: &'a [Datum],
    /// The types of the arguments.
    pub types: &'a [Type],
    /// The type of the result.
    pub result_type: &'a Type,
    /// The session's settings.
    pub context: &'a Context,
}

impl<'a> Call<'a> {
    /// Returns an argument, or NULL if there are fewer.
    pub fn get(&self, index: usize) -> &'a Datum {
        self.arguments.get(index).unwrap_or(const { &Datum::Null })
    }

    /// Returns the type of an argument, or `unknown` if there are fewer.
    pub fn type_of(&self, index: usize) -> &'a Type {
        self.types.get(index).unwrap_or(const { &Type::UNKNOWN })
    }

    /// Returns a string, or the text of a `json`. A `character` value keeps its padding.
    pub fn text(&self, index: usize) -> Result<&'a str> {
        self.get(index).as_text().ok_or_else(|| self.mismatch(index))
    }

    /// Returns the value of a [`Datum::Bool`].
    pub fn bool(&self, index: usize) -> Result<bool> {
        if let Datum::Bool(value) = self.get(index) { Ok(*value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::Int`].
    pub fn int(&self, index: usize) -> Result<i64> {
        if let Datum::Int(value) = self.get(index) { Ok(*value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::Float`].
    pub fn float(&self, index: usize) -> Result<f64> {
        if let Datum::Float(value) = self.get(index) { Ok(*value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::Numeric`].
    pub fn numeric(&self, index: usize) -> Result<&'a Numeric> {
        if let Datum::Numeric(value) = self.get(index) { Ok(value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::Bytes`].
    pub fn bytes(&self, index: usize) -> Result<&'a [u8]> {
        if let Datum::Bytes(value) = self.get(index) { Ok(value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::Jsonb`].
    pub fn jsonb(&self, index: usize) -> Result<&'a Json> {
        if let Datum::Jsonb(value) = self.get(index) { Ok(value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::Date`].
    pub fn date(&self, index: usize) -> Result<Date> {
        if let Datum::Date(value) = self.get(index) { Ok(*value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::Time`].
    pub fn time(&self, index: usize) -> Result<Time> {
        if let Datum::Time(value) = self.get(index) { Ok(*value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::TimeTz`].
    pub fn time_tz(&self, index: usize) -> Result<TimeTz> {
        if let Datum::TimeTz(value) = self.get(index) { Ok(*value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::Timestamp`].
    pub fn timestamp(&self, index: usize) -> Result<Timestamp> {
        if let Datum::Timestamp(value) = self.get(index) { Ok(*value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::Interval`].
    pub fn interval(&self, index: usize) -> Result<Interval> {
        if let Datum::Interval(value) = self.get(index) { Ok(*value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::Array`].
    pub fn array(&self, index: usize) -> Result<&'a Array> {
        if let Datum::Array(value) = self.get(index) { Ok(value) } else { Err(self.mismatch(index)) }
    }

    /// Returns the value of a [`Datum::Record`].
    pub fn record(&self, index: usize) -> Result<&'a [Datum]> {
        if let Datum::Record(value) = self.get(index) { Ok(value) } else { Err(self.mismatch(index)) }
    }

    #[cold]
    fn mismatch(&self, index: usize) -> Error {
        Error::internal(format!("argument {index} is not a value of type {}", self.type_of(index)))
    }
}
