//! Resolves a writer schema against a table's columns once, and uses the resulting plan to decode each record directly
//! into Arrow columns.
//!
//! This follows Avro's schema resolution. Fields are matched by name, fields without a column are skipped, columns
//! without a field get their default or NULL, and numbers may be promoted to wider types.

use std::borrow::Cow;
use std::io::Write as _;

use arrow_schema::{DataType, TimeUnit};
use weir_functions::time::per_second;
use weir_functions::types;
use weir_types::Result;

use super::super::columns::{Count, Values};
use super::super::row_filter::Verdict;
use super::super::rows::Misfits;
use super::super::scalars::power;
use super::super::{Column, Columns, DecodeError};
use super::input::Input;
use super::json;
use super::schema::{Field, Id, Kind, Logical, Schema, Type};

const SECONDS_A_DAY: i64 = 86_400;

const ASSUMED_UNIT: &str = "a long without a logical type is read as microseconds or nanoseconds, because its column is a TIMESTAMP \
    with a precision above 3. If it counts milliseconds, declare TIMESTAMP(3)";

const DOUBTFUL_UNIT: &str = "a number without a logical type gives an implausible date in the unit of its column, so it may count \
    another unit. Declare the column as BIGINT, and convert it in the query";
const ROUNDED_INTEGER: &str = "an integer was rounded, because its FLOAT or DOUBLE column cannot hold it exactly. Declare the column \
    as BIGINT";
const UNMATCHED_NAMES: &str = "columns are read as NULL, because the records have none of them, or spell them in another letter \
    case. Declare the columns with the names of the fields, and check that the table has the right format";

/// The plan for decoding the records of one writer schema.
pub(super) struct Plan {
    schema: Schema,
    root: Root,
}

enum Root {
    Record(Row),
    /// The plan or resolution error of each branch. A topic with several event types has one record branch per type.
    Union(Vec<Result<Row, DecodeError>>),
}

/// The plan for decoding one record type into columns.
struct Row {
    /// One step per field, in field order.
    steps: Vec<Step>,
    /// The columns that no field fills.
    absent: Vec<Absent>,
    /// Whether the name of an absent column differs from a field's name only in case.
    has_misspelt_column: bool,
}

/// The decoding step for one field of a record.
struct Step {
    of: Id,
    /// The index of its column and how it is read, or `None` if it is skipped.
    target: Option<(usize, How)>,
}

struct Absent {
    place: usize,
    /// The column's default, or `None` for NULL.
    default: Option<Fallback>,
}

/// A default from the reader schema, as an encoded Avro value and its conversion.
struct Fallback {
    schema: Schema,
    bytes: Vec<u8>,
    how: How,
}

/// The conversion of an Avro value to its column's type.
enum How {
    Null,
    Boolean,
    /// An integer, converted to the column's unit with this multiplier and divisor.
    Integer(i64, i64),
    /// An integer without a logical type in a column of dates or timestamps. It is read like a number in JSON.
    PlainTime(Count),
    /// An integer in a column of floating-point numbers.
    IntegerAsFloat,
    /// An integer in a decimal column, multiplied by this power of ten.
    IntegerAsDecimal(i128),
    Float,
    Double,
    /// A string, parsed as the column's type.
    Text,
    /// Bytes of this fixed length, or length-prefixed if `None`.
    Bytes(Option<usize>),
    BytesAsText(Option<usize>),
    /// The unscaled value of a decimal, with its optional fixed length and its scale.
    Decimal(Option<usize>, i64),
    /// Avro's `big-decimal`: bytes that hold the unscaled value and then the scale.
    BigDecimal,
    /// Debezium's `VariableScaleDecimal`: a record of the scale and the unscaled value.
    VariableScaleDecimal,
    Symbol(Vec<String>),
    Uuid,
    Row(Row),
    List(Box<How>),
    Map(Box<How>),
    /// One conversion per branch, with `None` for the null branch.
    Union(Vec<Option<How>>),
    /// A union branch whose type does not match the column.
    Misfit(Id),
    /// A union branch that is a record with a field that does not fit the ROW column.
    Unfit(DecodeError),
}

impl Plan {
    /// Resolves a writer schema against the columns, applying the defaults and aliases of the optional `reader` schema.
    ///
    /// # Errors
    /// Names the column that cannot be read, and the reason.
    pub(super) fn new(schema: Schema, columns: &Columns, reader: Option<&Schema>) -> Result<Self, DecodeError> {
        let row = |id: Id| match &schema.of(id).kind {
            Kind::Record(fields) => {
                let reader = counterpart(reader.map(|reader| (reader, reader.root)), schema.of(id));
                Row::new(&schema, fields, columns, reader).map_err(DecodeError::of_table)
            }
            other => Err(DecodeError::of(format!("the data is of type {}, not a record", other.name()))),
        };
        let Kind::Union(branches) = &schema.of(schema.root).kind else {
            return Ok(Self { root: Root::Record(row(schema.root)?), schema });
        };
        let rows: Vec<_> = branches.iter().map(|branch| row(*branch)).collect();
        if rows.iter().all(Result::is_err) {
            let unfit_record = rows.into_iter().filter_map(Result::err).find(|flaw| flaw.0.is_of_table);
            return Err(unfit_record.unwrap_or_else(|| DecodeError::of("the schema is a union without a record")));
        }
        Ok(Self { schema, root: Root::Union(rows) })
    }

    /// Resolves a writer schema that describes a single value. There is no column if the query does not read the value.
    ///
    /// # Errors
    /// If the value does not fit the column.
    pub(super) fn of_value(schema: Schema, columns: &Columns, reader: Option<&Schema>) -> Result<Self, DecodeError> {
        let target = match columns.all.first() {
            None => None,
            Some(only) => {
                let reader = reader.map(|reader| (reader, reader.but_null(reader.root)));
                Some((0, How::new(&schema, schema.root, only, reader).map_err(|flaw| flaw.within(only.name()))?))
            }
        };
        // A value has the same encoding as a record with that value as its only field.
        let row = Row { steps: vec![Step { of: schema.root, target }], absent: Vec::new(), has_misspelt_column: false };
        Ok(Self { schema, root: Root::Record(row) })
    }

    /// Returns the writer schema.
    pub(super) fn schema(&self) -> &Schema {
        &self.schema
    }

    /// Returns a warning if the plan relies on a doubtful assumption.
    pub(super) fn warning(&self) -> Option<&'static str> {
        let rows: Vec<&Row> = match &self.root {
            Root::Record(row) => vec![row],
            Root::Union(rows) => rows.iter().flatten().collect(),
        };
        if rows.iter().any(|row| row.has_misspelt_column) || rows.iter().all(|row| row.fills_no_column()) {
            return Some(UNMATCHED_NAMES);
        }
        rows.iter().any(|row| row.assumes_unit()).then_some(ASSUMED_UNIT)
    }

    /// Skips the next record if it is the null of a union, which is a tombstone. Returns whether it was.
    #[inline]
    pub(super) fn skip_null(&self, input: &mut Input<'_>) -> bool {
        let Root::Union(_) = self.root else { return false };
        let mut next = Input::new(input.rest);
        let branch = next.branch(&self.schema, self.schema.root);
        let is_null = branch.is_ok_and(|branch| matches!(self.schema.of(branch).kind, Kind::Null));
        if is_null {
            input.rest = next.rest;
        }
        is_null
    }

    /// Decodes a record into row `at`, which must be the current length of the columns.
    pub(super) fn read(
        &self,
        input: &mut Input<'_>,
        columns: &mut Columns,
        at: usize,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        misfits.verdict = Verdict::Open;
        self.row(input)?.read(&self.schema, input, columns, at, misfits)
    }

    /// Appends one field of a record to its column. Returns false if the record has no such field.
    pub(super) fn read_column(
        &self,
        input: &mut Input<'_>,
        columns: &mut Columns,
        column: usize,
        misfits: &mut Misfits,
    ) -> Result<bool, DecodeError> {
        for step in &self.row(input)?.steps {
            match &step.target {
                Some((index, how)) if *index == column => {
                    return how.read(&self.schema, input, &mut columns.all[column], misfits).map(|()| true);
                }
                _ => input.skip(&self.schema, step.of, 0)?,
            }
        }
        Ok(false)
    }

    #[inline]
    fn row(&self, input: &mut Input<'_>) -> Result<&Row, DecodeError> {
        match &self.root {
            Root::Record(row) => Ok(row),
            Root::Union(rows) => rows[input.choice(rows.len())?].as_ref().map_err(DecodeError::clone),
        }
    }
}

/// Returns the type in the reader schema that corresponds to a writer's type.
fn counterpart<'a>(reader: Option<(&'a Schema, Id)>, writer: &Type) -> Option<(&'a Schema, Id)> {
    let (schema, id) = reader?;
    Some((schema, schema.counterpart(id, writer)?))
}

impl Row {
    fn new(
        schema: &Schema,
        fields: &[Field],
        columns: &Columns,
        reader: Option<(&Schema, Id)>,
    ) -> Result<Self, DecodeError> {
        let reader_fields = match reader.map(|(schema, id)| &schema.of(id).kind) {
            Some(Kind::Record(fields)) => fields.as_slice(),
            _ => &[],
        };
        let names: Vec<&str> = fields.iter().map(|field| current_name(field, fields, reader_fields)).collect();
        let mut steps: Vec<Step> = fields.iter().map(|field| Step { of: field.of, target: None }).collect();
        let mut absent = Vec::new();
        for (place, column) in columns.all.iter().enumerate() {
            let expected =
                reader.map(|(schema, _)| schema).zip(reader_fields.iter().find(|field| field.name == column.name()));
            let found = names.iter().position(|name| *name == column.name());
            let within = |flaw: DecodeError| flaw.within(column.name());
            if let Some(found) = found {
                let reader = expected.map(|(schema, field)| (schema, schema.but_null(field.of)));
                steps[found].target =
                    Some((place, How::new(schema, fields[found].of, column, reader).map_err(within)?));
                continue;
            }
            let default = match expected {
                Some((schema, Field { of, default: Some(value), .. })) => {
                    let mut bytes = Vec::new();
                    json::write_default(schema, *of, value, &mut bytes).map_err(within)?;
                    let how = How::new(schema, *of, column, None).map_err(within)?;
                    Some(Fallback { schema: schema.clone(), bytes, how })
                }
                _ if column.is_nullable() => None,
                _ => {
                    return Err(within(DecodeError::of("the record has no such field, and the column is NOT NULL"))
                        .with_hint(
                            "Field names are case-sensitive. Correct the name of the column, or make it nullable.",
                        ));
                }
            };
            absent.push(Absent { place, default });
        }
        let is_misspelt = |absent: &Absent| {
            let column = columns.all[absent.place].name().to_lowercase();
            names.iter().any(|name| name.to_lowercase() == column)
        };
        Ok(Self { has_misspelt_column: absent.iter().any(is_misspelt), steps, absent })
    }

    /// Returns whether the query reads several columns and all of them would be NULL. A single absent column may have
    /// been added to the schema later.
    fn fills_no_column(&self) -> bool {
        let is_filled = self.steps.iter().any(|step| step.target.is_some());
        !is_filled && self.absent.len() > 1 && self.absent.iter().all(|absent| absent.default.is_none())
    }

    fn assumes_unit(&self) -> bool {
        self.steps.iter().filter_map(|step| step.target.as_ref()).any(|(_, how)| how.assumes_unit())
    }

    fn read(
        &self,
        schema: &Schema,
        input: &mut Input<'_>,
        columns: &mut Columns,
        at: usize,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        for step in &self.steps {
            match &step.target {
                None => input.skip(schema, step.of, 0)?,
                Some((place, how)) => {
                    let column = &mut columns.all[*place];
                    how.read(schema, input, column, misfits).map_err(|flaw| flaw.of_column(column.name()))?;
                    column.apply_filter(&mut misfits.verdict);
                }
            }
        }
        for Absent { place, default } in &self.absent {
            let column = &mut columns.all[*place];
            match default {
                Some(Fallback { schema, bytes, how }) => how.read(schema, &mut Input::new(bytes), column, misfits)?,
                None if column.len() == at => column.push_nothing(),
                None => {}
            }
        }
        Ok(())
    }
}

/// Returns the name of a writer's field in the reader schema. An alias renames the field even if the reader has since
/// reused the old name, but not if the writer already has the new name.
fn current_name<'a>(field: &'a Field, writer_fields: &[Field], reader_fields: &'a [Field]) -> &'a str {
    let is_written = |name: &str| writer_fields.iter().any(|field| field.name == name);
    let renamed = reader_fields.iter().find(|reader| reader.aliases.contains(&field.name) && !is_written(&reader.name));
    &renamed.unwrap_or(field).name
}

/// Returns whether a record has the fields of Debezium's `VariableScaleDecimal`.
pub(super) fn is_variable_scale_decimal(schema: &Schema, fields: &[Field]) -> bool {
    let [scale, value] = fields else { return false };
    matches!(
        (scale.name.as_str(), &schema.of(scale.of).kind, value.name.as_str(), &schema.of(value.of).kind),
        ("scale", Kind::Int, "value", Kind::Bytes)
    )
}

impl How {
    fn new(schema: &Schema, id: Id, column: &Column, reader: Option<(&Schema, Id)>) -> Result<Self, DecodeError> {
        let of = schema.of(id);
        let reader = if matches!(of.kind, Kind::Union(_)) { reader } else { counterpart(reader, of) };
        let misfit = || {
            let column = types::name(column.data_type());
            DecodeError::of(format!("Avro type {} cannot be read as {column}", of.kind.name()))
                .with_hint("Declare the column with a type that matches the field.")
        };
        let size = if let Kind::Fixed(size) = &of.kind { Some(*size) } else { None };
        // The table's own schema can supply the logical type that the writer left out.
        let logical = match (of.logical, reader) {
            (Logical::Plain, Some((reader, id))) => reader.of(id).logical,
            (logical, _) => logical,
        };
        let takes_decimals = column.is_numeric() || column.is_text();
        Ok(match (&of.kind, &column.values) {
            (Kind::Union(branches), _) => {
                let of = |branch: &Id| match schema.of(*branch).kind {
                    Kind::Null => Ok(None),
                    _ => Self::new(schema, *branch, column, reader).map(Some),
                };
                let all: Vec<_> = branches.iter().map(|branch| (*branch, of(branch))).collect();
                if !all.iter().any(|(_, how)| matches!(how, Ok(Some(_)))) {
                    all.into_iter().find_map(|(_, how)| how.err()).map_or(Ok(()), Err)?;
                    return Ok(Self::Union(branches.iter().map(|_| None).collect()));
                }
                let unfit = |id: Id, flaw: DecodeError| match (&schema.of(id).kind, &column.values) {
                    (Kind::Record(_), Values::Rows(_)) => Self::Unfit(flaw.within(column.name()).of_table()),
                    _ => Self::Misfit(id),
                };
                Self::Union(all.into_iter().map(|(id, how)| how.unwrap_or_else(|flaw| Some(unfit(id, flaw)))).collect())
            }
            (Kind::Null, _) => Self::Null,
            (Kind::Boolean, Values::Booleans(_)) => Self::Boolean,
            (Kind::Int | Kind::Long, Values::Integers(_, count @ (Count::Days | Count::Instants(_))))
                if logical == Logical::Plain =>
            {
                Self::PlainTime(*count)
            }
            (Kind::Int | Kind::Long, Values::Integers(_, count)) => {
                let (times, per) = ratio(*count, logical).ok_or_else(misfit)?;
                Self::Integer(times, per)
            }
            (Kind::Int | Kind::Long, Values::Floats(_)) => Self::IntegerAsFloat,
            (Kind::Int | Kind::Long, Values::Decimals(_)) => Self::IntegerAsDecimal(power(scale(column))),
            (Kind::Float, Values::Floats(_)) => Self::Float,
            (Kind::Double, Values::Floats(_)) => Self::Double,
            (Kind::String, Values::Bytes(..)) => Self::Bytes(None),
            (Kind::String, Values::Rows(_) | Values::Lists(..) | Values::Maps(..)) => return Err(misfit()),
            (Kind::String, _) => Self::Text,
            (Kind::Enum(symbols), Values::Texts(..)) => Self::Symbol(symbols.clone()),
            (Kind::Bytes | Kind::Fixed(_), Values::Bytes(..)) => Self::Bytes(size),
            (Kind::Bytes | Kind::Fixed(_), _) if takes_decimals => match logical {
                Logical::Decimal { scale, .. } => Self::Decimal(size, scale),
                Logical::BigDecimal if size.is_none() => Self::BigDecimal,
                Logical::Uuid if column.is_text() && size == Some(16) => Self::Uuid,
                _ if column.is_text() => Self::BytesAsText(size),
                _ => {
                    return Err(DecodeError::of("the records have bytes without the logical type decimal, so their scale is unknown")
                        .with_hint(
                            "Declare the column as BYTES. With a schema registry, the format's option 'schema' can give the \
                             field a decimal type and a scale.",
                        ));
                }
            },
            (Kind::Record(fields), _) if takes_decimals && is_variable_scale_decimal(schema, fields) => {
                Self::VariableScaleDecimal
            }
            (Kind::Record(fields), Values::Rows(columns)) => Self::Row(Row::new(schema, fields, columns, reader)?),
            (Kind::Array(inner), Values::Lists(elements, _)) => {
                Self::List(Box::new(Self::new(schema, *inner, elements, within(reader))?))
            }
            (Kind::Map(inner), Values::Maps(entries, _)) => {
                Self::Map(Box::new(Self::new(schema, *inner, &entries[1], within(reader))?))
            }
            _ => return Err(misfit()),
        })
    }

    /// Returns whether a long without a logical type is read as microseconds or nanoseconds, although most writers mean
    /// milliseconds.
    fn assumes_unit(&self) -> bool {
        match self {
            Self::PlainTime(Count::Instants(unit)) => *unit > TimeUnit::Millisecond,
            Self::Row(row) => row.assumes_unit(),
            Self::List(how) | Self::Map(how) => how.assumes_unit(),
            Self::Union(branches) => branches.iter().flatten().any(Self::assumes_unit),
            _ => false,
        }
    }

    /// Appends the next value. Most are nullable or strings, which need no call.
    #[inline(always)]
    fn read(
        &self,
        schema: &Schema,
        input: &mut Input<'_>,
        column: &mut Column,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        let how = match self {
            Self::Union(branches) => match &branches[input.choice(branches.len())?] {
                Some(how) => how,
                None => return column.push_null(),
            },
            how => how,
        };
        if matches!(how, Self::Text) && push_ascii(input, column, misfits.verdict) {
            return Ok(());
        }
        how.read_any(schema, input, column, misfits)
    }

    #[inline(never)]
    fn read_any(
        &self,
        schema: &Schema,
        input: &mut Input<'_>,
        column: &mut Column,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        let fits = match self {
            Self::Null => return column.push_null(),
            Self::Integer(1, 1) => {
                let value = input.long()?;
                if column.push_integer(value) {
                    return Ok(());
                }
                return misfits.handle(column, &value.to_string());
            }
            Self::Integer(times, per) => {
                let value = input.long()?;
                let scaled = value.checked_mul(*times);
                if column.is_strict && scaled.is_some_and(|scaled| scaled % *per != 0) {
                    return misfits.handle(column, "a time with more fractional digits");
                }
                scaled.is_some_and(|scaled| column.push_integer(scaled.div_euclid(*per)))
            }
            Self::PlainTime(_) => return push_plain_time(input.long()?, column, misfits),
            Self::IntegerAsFloat => {
                let value = input.long()?;
                let float =
                    if *column.data_type() == DataType::Float32 { f64::from(value as f32) } else { value as f64 };
                if float as i128 != i128::from(value) {
                    if column.is_strict {
                        return misfits.handle(column, &value.to_string());
                    }
                    misfits.warning = Some(ROUNDED_INTEGER);
                }
                column.push_float(float)
            }
            Self::IntegerAsDecimal(power) => {
                let value = input.long()?;
                i128::from(value).checked_mul(*power).is_some_and(|digits| column.push_digits(digits))
            }
            Self::Float => {
                let value = input.float()?;
                column.push_float(value.into())
            }
            Self::Double => {
                let value = input.double()?;
                let is_narrowed = *column.data_type() == DataType::Float32;
                if column.is_strict && is_narrowed && value.is_finite() && f64::from(value as f32) != value {
                    return misfits.handle(column, &value.to_string());
                }
                // Reject a finite value that would overflow to infinity in a FLOAT column.
                let fits = !is_narrowed || (value as f32).is_finite() || !value.is_finite();
                fits && column.push_float(value)
            }
            Self::Boolean => {
                let value = input.boolean()?;
                column.push_boolean(value)
            }
            Self::Text => return push_text(input.bytes()?, column, misfits),
            Self::BytesAsText(size) => return push_text(input.sized(*size)?, column, misfits),
            Self::Bytes(size) => {
                let bytes = input.sized(*size)?;
                column.push_bytes(bytes)
            }
            Self::Decimal(size, scale) => column.push_unscaled(input.sized(*size)?, *scale),
            Self::BigDecimal => {
                let mut parts = Input::new(input.bytes()?);
                let unscaled = parts.bytes()?;
                column.push_unscaled(unscaled, parts.long()?)
            }
            Self::VariableScaleDecimal => {
                let scale = input.long()?;
                column.push_unscaled(input.bytes()?, scale)
            }
            Self::Symbol(symbols) => {
                let symbol = input.choice(symbols.len())?;
                column.push_text(&symbols[symbol])
            }
            Self::Uuid => column.push_text(&uuid(input.take(16)?)),
            Self::Union(_) => return self.read(schema, input, column, misfits),
            Self::Misfit(id) => {
                input.skip(schema, *id, 0)?;
                let value = format!("a value of type {}", schema.of(*id).kind.name());
                return misfits.handle(column, &value);
            }
            Self::Unfit(flaw) => return Err(flaw.clone()),
            Self::Row(_) | Self::List(_) | Self::Map(_) => return self.read_nested(schema, input, column, misfits),
        };
        if fits { Ok(()) } else { misfits.handle(column, "an out-of-range value") }
    }

    fn read_nested(
        &self,
        schema: &Schema,
        input: &mut Input<'_>,
        column: &mut Column,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        let at = column.len();
        let read = match (self, &mut column.values) {
            (Self::Row(row), Values::Rows(columns)) => {
                columns.pad(at);
                row.read(schema, input, columns, at, misfits)
            }
            (Self::List(how), Values::Lists(elements, _)) => {
                input.elements(|input| how.read(schema, input, elements, misfits))
            }
            (Self::Map(how), Values::Maps(entries, _)) => {
                let [keys, values] = entries.as_mut();
                input.elements(|input| {
                    if !push_ascii(input, keys, Verdict::Open) {
                        let key = String::from_utf8_lossy(input.bytes()?);
                        if !keys.push_text(&key) {
                            return Err(keys.misfit(&key));
                        }
                    }
                    how.read(schema, input, values, misfits)
                })
            }
            _ => Err(DecodeError::of("a value does not fit its column")),
        };
        read.map_err(|flaw| flaw.within(column.name()))?;
        column.end_nested();
        Ok(())
    }
}

/// Appends the next string to a string column if it consists of ASCII characters, and otherwise consumes nothing.
#[inline(always)]
fn push_ascii(input: &mut Input<'_>, column: &mut Column, verdict: Verdict) -> bool {
    matches!(column.values, Values::Texts(..))
        && input.ascii().is_some_and(|(content, length)| column.push_utf8(content, length, verdict))
}

fn push_text(bytes: &[u8], column: &mut Column, misfits: &mut Misfits) -> Result<(), DecodeError> {
    match simdutf8::basic::from_utf8(bytes) {
        Ok(text) if column.push_text(text) => Ok(()),
        Ok(text) => misfits.handle(column, text),
        Err(_) => misfits.handle(column, "non-UTF-8 data"),
    }
}

/// Appends a date or timestamp whose unit the schema does not give. A number that is plausible only in another unit is rejected.
/// It is never read as NULL, because all values of the column would be.
fn push_plain_time(value: i64, column: &mut Column, misfits: &mut Misfits) -> Result<(), DecodeError> {
    let mut buffer = [0_u8; 20];
    let mut unused = buffer.as_mut_slice();
    // The buffer holds any `i64`, so writing cannot fail.
    let _ = write!(unused, "{value}");
    let unused = unused.len();
    let number = String::from_utf8_lossy(&buffer[..buffer.len() - unused]);
    if column.push_number(&number) {
        if column.unit_warning().is_some() {
            misfits.warning = Some(DOUBTFUL_UNIT);
        }
        return Ok(());
    }
    Err(column.misfit(&number).of_table().with_hint(
        "The field has no logical type, so it is read in the unit of the column. Declare TIMESTAMP(3) for milliseconds, \
         TIMESTAMP(6) for microseconds or TIMESTAMP(9) for nanoseconds; or declare BIGINT and use TO_TIMESTAMP_LTZ.",
    ))
}

/// Returns the element type of the reader's array or the value type of its map.
fn within(reader: Option<(&Schema, Id)>) -> Option<(&Schema, Id)> {
    let (schema, id) = reader?;
    match schema.of(id).kind {
        Kind::Array(inner) | Kind::Map(inner) => Some((schema, schema.but_null(inner))),
        _ => None,
    }
}

/// Returns the multiplier and divisor that convert a logical type's unit to the column's unit, or `None` if they are
/// incompatible. A plain time of day is in milliseconds, as in Flink.
fn ratio(count: Count, logical: Logical) -> Option<(i64, i64)> {
    const MS: i64 = 1000;
    let (times, per) = match (count, logical) {
        (Count::Ones(_), _) | (Count::Days, Logical::Date) => (1, 1),
        (Count::Days, Logical::Timestamp(per)) => (1, SECONDS_A_DAY * per),
        (Count::TimeOfDay(unit), Logical::Time(per)) => (per_second(unit), per),
        (Count::TimeOfDay(unit), Logical::Plain) => (per_second(unit), MS),
        (Count::Instants(unit), Logical::Timestamp(per)) => (per_second(unit), per),
        (Count::Instants(unit), Logical::Date) => (SECONDS_A_DAY * per_second(unit), 1),
        _ => return None,
    };
    // Reduce the fraction. All factors are powers of ten, except those for days.
    Some(if times >= per && times % per == 0 {
        (times / per, 1)
    } else if per % times == 0 {
        (1, per / times)
    } else {
        (times, per)
    })
}

fn scale(column: &Column) -> i8 {
    if let DataType::Decimal128(_, scale) = column.data_type() { *scale } else { 0 }
}

fn uuid(bytes: &[u8]) -> Cow<'static, str> {
    let mut text = String::with_capacity(36);
    for (place, byte) in bytes.iter().enumerate() {
        if matches!(place, 4 | 6 | 8 | 10) {
            text.push('-');
        }
        text.push_str(&format!("{byte:02x}"));
    }
    text.into()
}
