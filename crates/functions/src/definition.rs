//! The definition of a scalar function: its name, its signature and its vectorised implementation.
//!
//! The signature is resolved before evaluation, so the implementation receives arguments of exactly the declared types.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, StringArray};
use arrow::datatypes::{ArrowPrimitiveType, DataType, Field, FieldRef, TimeUnit};
use datafusion::common::{Result, ScalarValue, exec_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDFImpl, Signature as UdfSignature, Volatility,
};

use crate::types;

/// A kind of parameter, which determines the accepted argument types and their implicit casts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Param {
    /// STRING.
    Text,
    /// TINYINT, SMALLINT or INT, cast to INT.
    Int,
    /// Any integer, cast to BIGINT.
    Long,
    /// Any number, cast to DOUBLE.
    Double,
    /// Any number, without a cast.
    Number,
    /// BOOLEAN.
    Bool,
    /// BYTES.
    Bytes,
    /// STRING or BYTES, without a cast.
    Octets,
    /// TIMESTAMP or TIMESTAMP_LTZ without a cast, or DATE cast to TIMESTAMP(3).
    Timestamp,
    /// DATE. A TIMESTAMP is not accepted.
    Date,
    /// DATE, TIME, TIMESTAMP or TIMESTAMP_LTZ, without a cast.
    Temporal,
    /// Any type, without a cast.
    Any,
}

impl Param {
    /// Returns the type to which an argument of type `given` is cast, or `None` if it is not accepted.
    pub fn accept(self, given: &DataType) -> Option<DataType> {
        let is_null = *given == DataType::Null;
        match self {
            Param::Text => (is_null || *given == DataType::Utf8).then_some(DataType::Utf8),
            Param::Bytes => (is_null || *given == DataType::Binary).then_some(DataType::Binary),
            Param::Octets if is_null => Some(DataType::Utf8),
            Param::Octets => matches!(given, DataType::Utf8 | DataType::Binary).then(|| given.clone()),
            Param::Bool => (is_null || *given == DataType::Boolean).then_some(DataType::Boolean),
            Param::Int => (is_null || matches!(given, DataType::Int8 | DataType::Int16 | DataType::Int32))
                .then_some(DataType::Int32),
            Param::Long => (is_null || given.is_signed_integer()).then_some(DataType::Int64),
            Param::Double => (is_null || types::is_numeric(given)).then_some(DataType::Float64),
            Param::Number if is_null => Some(DataType::Int32),
            Param::Number => types::is_numeric(given).then(|| given.clone()),
            Param::Timestamp => match given {
                DataType::Timestamp(..) => Some(given.clone()),
                DataType::Date32 | DataType::Null => Some(DataType::Timestamp(TimeUnit::Millisecond, None)),
                _ => None,
            },
            Param::Date => (is_null || *given == DataType::Date32).then_some(DataType::Date32),
            Param::Temporal if is_null => Some(DataType::Timestamp(TimeUnit::Millisecond, None)),
            Param::Temporal => types::is_temporal(given).then(|| given.clone()),
            Param::Any => Some(given.clone()),
        }
    }

    /// Describes the parameter for error messages.
    pub fn describe(self) -> &'static str {
        match self {
            Param::Text => "STRING",
            Param::Int => "INT",
            Param::Long => "BIGINT",
            Param::Double => "DOUBLE",
            Param::Number => "a number",
            Param::Bool => "BOOLEAN",
            Param::Bytes => "BYTES",
            Param::Octets => "STRING or BYTES",
            Param::Timestamp => "TIMESTAMP",
            Param::Date => "DATE",
            Param::Temporal => "a date or time",
            Param::Any => "anything",
        }
    }
}

/// The rule for a function's return type.
pub enum Returns {
    /// Always this type.
    Always(DataType),
    /// The type of the argument at this index.
    Argument(usize),
    /// Computed from the argument types after casting. The function returns `None` if they are incompatible.
    Computed(fn(&[DataType]) -> Option<DataType>),
}

/// The parameters and the return type of a function.
pub struct Signature {
    /// The parameters, in order.
    pub params: &'static [Param],
    /// The number of required parameters.
    pub required: usize,
    /// Whether the last parameter may be repeated.
    pub variadic: bool,
    /// The return type.
    pub returns: Returns,
}

impl Signature {
    /// Returns the types to which the arguments are cast and the return type, or `None` if the arguments do not match.
    pub fn resolve(&self, given: &[DataType]) -> Option<(Vec<DataType>, DataType)> {
        if given.len() < self.required || (!self.variadic && given.len() > self.params.len()) {
            return None;
        }
        let param = |index: usize| self.params.get(index).or(self.params.last());
        let cast: Vec<DataType> = given
            .iter()
            .enumerate()
            .map(|(index, data_type)| param(index)?.accept(data_type))
            .collect::<Option<_>>()?;
        let result = match &self.returns {
            Returns::Always(data_type) => data_type.clone(),
            Returns::Argument(index) => cast.get(*index)?.clone(),
            Returns::Computed(compute) => compute(&cast)?,
        };
        Some((cast, result))
    }

    /// Formats the parameters for error messages, for example `(STRING, INT [, INT])`.
    pub fn describe(&self) -> String {
        let mut text = String::from("(");
        for (index, param) in self.params.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            if index < self.required {
                text.push_str(&format!("{separator}{}", param.describe()));
            } else {
                text.push_str(&format!(" [{separator}{}]", param.describe()));
            }
        }
        if self.variadic {
            text.push_str(", …");
        }
        text.push(')');
        text
    }
}

/// When a result can be null.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nulls {
    /// If an argument is null, and only then.
    Propagate,
    /// Even if no argument is null, for example for a string that does not parse.
    Maybe,
    /// Never.
    Never,
}

/// Whether input values can make a function fail. A function is assumed to be fallible unless it is marked otherwise.
///
/// Optimisations that move or share subexpressions check this, so that a fallible call stays guarded by its conditions.
#[derive(Clone, Copy)]
pub enum Fails {
    /// The function may fail for some values.
    Maybe,
    /// The function never fails.
    Never,
    /// The function may fail unless this predicate holds for its constant arguments. For example, the planner has
    /// already validated a constant pattern.
    Unless(fn(&[Option<&ScalarValue>]) -> bool),
}

/// The implementation of a function. Its arguments are already cast according to the signature.
pub type Eval = fn(&Arguments<'_>) -> Result<ColumnarValue>;

/// The definition of a scalar function.
pub struct Definition {
    /// The name, in lower case. Names that begin with `$` are internal to the planner and cannot be called from SQL.
    pub name: &'static str,
    /// Other names, lower case.
    pub aliases: &'static [&'static str],
    /// Arguments and result.
    pub signature: Signature,
    /// When the result can be null.
    pub nulls: Nulls,
    /// Whether the function must be evaluated for every call and is never constant-folded.
    pub volatile: bool,
    /// Whether it can fail.
    pub fails: Fails,
    /// The implementation.
    pub eval: Eval,
}

impl Definition {
    /// Lets the last parameter repeat.
    pub(crate) const fn variadic(mut self) -> Self {
        self.signature.variadic = true;
        self
    }

    /// Marks the function as infallible.
    pub(crate) const fn never_fails(mut self) -> Self {
        self.fails = Fails::Never;
        self
    }

    /// Marks the function as infallible if `harmless` holds for its constant arguments.
    pub(crate) const fn fails_unless(mut self, harmless: fn(&[Option<&ScalarValue>]) -> bool) -> Self {
        self.fails = Fails::Unless(harmless);
        self
    }

    /// Returns whether a call can fail for some input. `constants` has the value of each constant argument, and `None`
    /// for the others.
    pub fn can_fail(&self, constants: &[Option<&ScalarValue>]) -> bool {
        match self.fails {
            Fails::Maybe => true,
            Fails::Never => false,
            Fails::Unless(harmless) => !harmless(constants),
        }
    }
}

/// Returns whether the second argument is a non-empty constant string, which the planner has validated.
pub(crate) fn has_pattern(constants: &[Option<&ScalarValue>]) -> bool {
    let text = |constant: &ScalarValue| constant.try_as_str().flatten().is_some_and(|text| !text.is_empty());
    constants.get(1).copied().flatten().is_some_and(text)
}

/// Arguments of one evaluation.
pub struct Arguments<'a> {
    /// One per argument: a column, or one value for all rows.
    pub values: &'a [ColumnarValue],
    /// The number of rows in the batch.
    pub rows: usize,
    /// Type of the result.
    pub result: &'a DataType,
}

impl Arguments<'_> {
    /// Returns an argument as a column.
    ///
    /// # Errors
    /// If the argument is missing, or a constant cannot be repeated.
    pub fn array(&self, index: usize) -> Result<ArrayRef> {
        match self.values.get(index) {
            Some(value) => crate::bound::to_column(value, self.rows, self.values.len()),
            None => exec_err!("argument {index} is missing"),
        }
    }

    /// Returns a STRING argument.
    ///
    /// # Errors
    /// If the argument is missing or is not a STRING.
    pub fn text(&self, index: usize) -> Result<Text<'_>> {
        match self.values.get(index) {
            Some(ColumnarValue::Scalar(ScalarValue::Utf8(value))) => Ok(Text::Constant(value.as_deref())),
            Some(ColumnarValue::Array(array)) if *array.data_type() == DataType::Utf8 => {
                Ok(Text::Column(array.as_string::<i32>()))
            }
            _ => exec_err!("argument {index} is not a STRING"),
        }
    }

    /// Returns a BYTES argument, or the UTF-8 bytes of a STRING argument.
    ///
    /// # Errors
    /// If the argument is missing or has another type.
    pub fn octets(&self, index: usize) -> Result<Octets<'_>> {
        match self.values.get(index) {
            Some(ColumnarValue::Scalar(ScalarValue::Binary(value))) => Ok(Octets::Constant(value.as_deref())),
            Some(ColumnarValue::Array(array)) if *array.data_type() == DataType::Binary => {
                Ok(Octets::Column(array.as_binary::<i32>()))
            }
            _ => self.text(index).map(Octets::Text),
        }
    }

    /// Returns a numeric, date or timestamp argument of the primitive type `T`.
    ///
    /// # Errors
    /// If the argument is missing or has another type.
    pub fn numbers<T: ArrowPrimitiveType>(&self, index: usize) -> Result<Numbers<'_, T>> {
        match self.values.get(index) {
            Some(ColumnarValue::Array(array)) => match array.as_primitive_opt::<T>() {
                Some(array) => Ok(Numbers::Column(array)),
                None => exec_err!("argument {index} is a {} column", array.data_type()),
            },
            Some(ColumnarValue::Scalar(value)) => {
                let array = value.to_array()?;
                match array.as_primitive_opt::<T>() {
                    Some(array) => Ok(Numbers::Constant(array.is_valid(0).then(|| array.value(0)))),
                    None => exec_err!("argument {index} is a {}", array.data_type()),
                }
            }
            None => exec_err!("argument {index} is missing"),
        }
    }

    /// Returns whether all arguments are constants, in which case the result is a constant too.
    pub fn is_constant(&self) -> bool {
        self.values.iter().all(|value| matches!(value, ColumnarValue::Scalar(_)))
    }

    /// Returns the number of rows to compute, which is one if all arguments are constants.
    pub fn rows_to_compute(&self) -> usize {
        if self.is_constant() { 1 } else { self.rows }
    }

    /// Wraps an array of [`Arguments::rows_to_compute`] rows as the result, which is a scalar if all arguments are
    /// constants.
    ///
    /// # Errors
    /// If the scalar cannot be extracted.
    pub fn finish(&self, array: ArrayRef) -> Result<ColumnarValue> {
        if self.is_constant() {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&array, 0)?));
        }
        Ok(ColumnarValue::Array(array))
    }
}

/// A string argument, which is a column or a constant.
#[derive(Clone, Copy)]
pub enum Text<'a> {
    /// One value for all rows.
    Constant(Option<&'a str>),
    /// One value per row.
    Column(&'a StringArray),
}

impl<'a> Text<'a> {
    /// Returns the string of a row, or `None` if it is null.
    #[inline]
    pub fn get(&self, row: usize) -> Option<&'a str> {
        match self {
            Text::Constant(value) => *value,
            Text::Column(array) => array.is_valid(row).then(|| array.value(row)),
        }
    }
}

/// A binary argument, which is a column or a constant.
#[derive(Clone, Copy)]
pub enum Octets<'a> {
    /// One value for all rows.
    Constant(Option<&'a [u8]>),
    /// One value per row.
    Column(&'a BinaryArray),
    /// The UTF-8 bytes of a string argument.
    Text(Text<'a>),
}

impl<'a> Octets<'a> {
    /// Returns the bytes of a row, or `None` if it is null.
    #[inline]
    pub fn get(&self, row: usize) -> Option<&'a [u8]> {
        match self {
            Octets::Constant(value) => *value,
            Octets::Column(array) => array.is_valid(row).then(|| array.value(row)),
            Octets::Text(text) => text.get(row).map(str::as_bytes),
        }
    }
}

/// An argument of a primitive type, which is a column or a constant.
pub enum Numbers<'a, T: ArrowPrimitiveType> {
    /// One value for all rows.
    Constant(Option<T::Native>),
    /// One value per row.
    Column(&'a arrow::array::PrimitiveArray<T>),
}

impl<T: ArrowPrimitiveType> Numbers<'_, T> {
    /// Returns the value of a row, or `None` if it is null.
    #[inline]
    pub fn get(&self, row: usize) -> Option<T::Native> {
        match self {
            Numbers::Constant(value) => *value,
            Numbers::Column(array) => array.is_valid(row).then(|| array.value(row)),
        }
    }
}

/// Adapts a [`Definition`] to DataFusion's scalar UDF interface. Functions with the same name are equal.
#[derive(Clone)]
pub struct Function {
    /// The wrapped definition.
    pub definition: &'static Definition,
    signature: UdfSignature,
}

impl Function {
    /// Wraps a definition.
    pub fn new(definition: &'static Definition) -> Self {
        let volatility = if definition.volatile { Volatility::Volatile } else { Volatility::Immutable };
        Self { definition, signature: UdfSignature::user_defined(volatility) }
    }
}

impl std::fmt::Debug for Function {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.definition.name)
    }
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.definition.name == other.definition.name
    }
}

impl Eq for Function {}

impl Hash for Function {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.definition.name.hash(state);
    }
}

impl ScalarUDFImpl for Function {
    fn name(&self) -> &str {
        self.definition.name
    }

    fn signature(&self) -> &UdfSignature {
        &self.signature
    }

    fn return_type(&self, arg_types: &[DataType]) -> Result<DataType> {
        match self.definition.signature.resolve(arg_types) {
            Some((_, result)) => Ok(result),
            None => plan_err!("{} does not take {}", self.definition.name, types::list(arg_types)),
        }
    }

    fn coerce_types(&self, arg_types: &[DataType]) -> Result<Vec<DataType>> {
        match self.definition.signature.resolve(arg_types) {
            Some((arguments, _)) => Ok(arguments),
            None => plan_err!("{} does not take {}", self.definition.name, types::list(arg_types)),
        }
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let given: Vec<DataType> = args.arg_fields.iter().map(|field| field.data_type().clone()).collect();
        let nullable = match self.definition.nulls {
            Nulls::Propagate => args.arg_fields.iter().any(|field| field.is_nullable()),
            Nulls::Maybe => true,
            Nulls::Never => false,
        };
        Ok(Arc::new(Field::new(self.definition.name, self.return_type(&given)?, nullable)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let result = args.return_field.data_type();
        let arguments = Arguments { values: &args.args, rows: args.number_rows, result };
        crate::bound::metered(&args.args, || (self.definition.eval)(&arguments))
    }
}

#[cfg(test)]
mod tests;
