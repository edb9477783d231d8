//! PostgreSQL's functions that describe the session and the system catalogs.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Array, AsArray, Int64Array, ListArray, StructArray, new_empty_array};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Field, Fields};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};

use super::system::{Described, SystemCatalog};
use crate::postgres::SERVER_VERSION;
use crate::types::PgType;

/// The implementation of a function, by its result type.
#[derive(Clone, Copy, Debug)]
enum Body {
    String(fn(&SystemCatalog, &[ScalarValue]) -> Option<String>),
    Integer(fn(&SystemCatalog, &[ScalarValue]) -> Option<i64>),
    Boolean(fn(&SystemCatalog, &[ScalarValue]) -> Option<bool>),
    Strings(fn(&SystemCatalog, &[ScalarValue]) -> Vec<String>),
    /// Pairs each element of a list of integers with its position.
    NumberedElements,
}

const FUNCTIONS: &[(&[&str], Body)] = &[
    (&["version"], Body::String(|_, _| Some(format!("PostgreSQL {SERVER_VERSION}")))),
    (&["current_database", "current_catalog"], Body::String(|catalog, _| Some(catalog.scope.namespace.to_string()))),
    (&["current_schema"], Body::String(|catalog, _| Some(catalog.scope.schema().to_owned()))),
    (&["current_schemas"], Body::Strings(current_schemas)),
    (&["current_user", "session_user", "user"], Body::String(|catalog, _| Some(catalog.scope.user.to_string()))),
    (
        &["current_setting"],
        Body::String(|catalog, arguments| catalog.scope.settings.get(&string(arguments)?.to_lowercase()).cloned()),
    ),
    // asyncpg switches the JIT compiler off and on, which Weir does not have. Other parameters are rejected earlier.
    (&["set_config"], Body::String(|_, arguments| Some(string(arguments.get(1..)?)?.to_owned()))),
    (&["format_type"], Body::String(format_type)),
    (&["quote_ident"], Body::String(|_, arguments| string(arguments).map(quoted))),
    (&["pg_encoding_to_char"], Body::String(|_, _| Some("UTF8".to_owned()))),
    (
        &["pg_get_userbyid"],
        Body::String(|catalog, arguments| {
            Some(catalog.users().find(|(id, _)| Some(*id) == integer(arguments))?.1.to_owned())
        }),
    ),
    (&["pg_get_indexdef"], Body::String(index_definition)),
    (
        &["pg_get_constraintdef"],
        Body::String(|catalog, arguments| Some(format!("PRIMARY KEY ({})", key_list(&relation(catalog, arguments)?)))),
    ),
    (
        &["weir_relation_name"],
        Body::String(|catalog, arguments| relation(catalog, arguments).map(|table| quoted(table.name))),
    ),
    (
        &[
            "pg_get_expr",
            "pg_get_viewdef",
            "pg_get_partkeydef",
            "pg_get_serial_sequence",
            "obj_description",
            "col_description",
            "shobj_description",
            "pg_size_pretty",
            "pg_tablespace_location",
        ],
        Body::String(|_, _| None),
    ),
    (&["to_regclass"], Body::Integer(relation_oid)),
    (&["to_regtype"], Body::Integer(|_, arguments| PgType::named(string(arguments)?).map(|kind| kind.oid().into()))),
    (&["pg_table_size", "pg_relation_size", "pg_total_relation_size", "pg_database_size"], Body::Integer(|_, _| None)),
    (&["pg_backend_pid", "pg_my_temp_schema"], Body::Integer(|_, _| Some(0))),
    (
        &["pg_table_is_visible"],
        Body::Boolean(|catalog, arguments| Some(relation(catalog, arguments)?.schema == catalog.scope.schema())),
    ),
    (
        &[
            "pg_type_is_visible",
            "pg_collation_is_visible",
            "pg_function_is_visible",
            "has_table_privilege",
            "has_any_column_privilege",
            "has_column_privilege",
            "has_schema_privilege",
            "has_database_privilege",
        ],
        Body::Boolean(|_, _| Some(true)),
    ),
    (&["pg_is_in_recovery", "pg_is_other_temp_schema"], Body::Boolean(|_, _| Some(false))),
    (&["weir_numbered_elements"], Body::NumberedElements),
];

/// Returns the functions for one statement.
pub(super) fn all(catalog: &Arc<SystemCatalog>) -> impl Iterator<Item = ScalarUDF> {
    let named = FUNCTIONS.iter().flat_map(|(names, body)| names.iter().map(move |name| (*name, *body)));
    named.map(|(name, body)| {
        let signature = Signature::one_of(vec![TypeSignature::Nullary, TypeSignature::VariadicAny], Volatility::Stable);
        ScalarUDF::new_from_impl(SystemFunction { name, body, signature, catalog: Arc::clone(catalog) })
    })
}

fn string(arguments: &[ScalarValue]) -> Option<&str> {
    arguments.first()?.try_as_str().flatten()
}

fn integer(arguments: &[ScalarValue]) -> Option<i64> {
    arguments.first()?.cast_to(&DataType::Int64).ok()?.try_into().ok()
}

fn quoted(name: &str) -> String {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    if is_plain && !name.starts_with(|first: char| first.is_ascii_digit()) {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

/// Returns the table that has the id in the first argument, or whose key has it.
fn relation<'a>(catalog: &'a SystemCatalog, arguments: &[ScalarValue]) -> Option<Described<'a>> {
    let id = integer(arguments)?;
    catalog.described().find(|table| [table.oid, table.index_oid(), table.constraint_oid()].contains(&id))
}

fn relation_oid(catalog: &SystemCatalog, arguments: &[ScalarValue]) -> Option<i64> {
    let name = string(arguments)?;
    let parts: Vec<String> = name.split('.').map(|part| part.trim_matches('"').to_owned()).collect();
    name.parse().ok().or_else(|| catalog.relation_oid(&parts))
}

fn key_list(table: &Described<'_>) -> String {
    table.key_columns().map(|name| quoted(name)).collect::<Vec<_>>().join(", ")
}

fn index_definition(catalog: &SystemCatalog, arguments: &[ScalarValue]) -> Option<String> {
    let table = relation(catalog, arguments)?;
    match usize::try_from(integer(&arguments[1..]).unwrap_or(0)).ok()?.checked_sub(1) {
        Some(column) => table.key_columns().nth(column).map(|name| quoted(name)),
        None => Some(format!(
            "CREATE UNIQUE INDEX {} ON {} USING hash ({})",
            quoted(&table.key_name()),
            quoted(table.name),
            key_list(&table)
        )),
    }
}

fn format_type(_catalog: &SystemCatalog, arguments: &[ScalarValue]) -> Option<String> {
    let kind = PgType::with_oid(integer(arguments)?.try_into().ok()?)?;
    Some(kind.format(integer(&arguments[1..]).unwrap_or(-1)))
}

fn current_schemas(catalog: &SystemCatalog, arguments: &[ScalarValue]) -> Vec<String> {
    let implicit = (arguments.first() == Some(&ScalarValue::Boolean(Some(true)))).then_some("pg_catalog");
    implicit.into_iter().chain([catalog.scope.schema()]).map(str::to_owned).collect()
}

fn numbered_fields() -> Fields {
    ["x", "n"].into_iter().map(|name| Field::new(name, DataType::Int64, true)).collect()
}

fn numbered_elements(arguments: &[ScalarValue]) -> Result<ScalarValue> {
    let list = arguments
        .first()
        .unwrap_or(&ScalarValue::Null)
        .cast_to(&DataType::new_list(DataType::Int64, true))?
        .to_array()?;
    let elements = list.as_list::<i32>().value(0);
    let count = elements.len();
    let numbers = Arc::new(Int64Array::from_iter_values((1..).take(count)));
    let pairs = StructArray::try_new(numbered_fields(), vec![elements, numbers], None)?;
    let item = Arc::new(Field::new_list_field(pairs.data_type().clone(), true));
    Ok(ScalarValue::List(Arc::new(ListArray::try_new(
        item,
        OffsetBuffer::from_lengths([count]),
        Arc::new(pairs),
        None,
    )?)))
}

#[derive(Debug)]
struct SystemFunction {
    name: &'static str,
    body: Body,
    signature: Signature,
    catalog: Arc<SystemCatalog>,
}

impl PartialEq for SystemFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for SystemFunction {}

impl Hash for SystemFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl SystemFunction {
    fn evaluate(&self, arguments: &[ScalarValue]) -> Result<ScalarValue> {
        Ok(match self.body {
            Body::String(body) => ScalarValue::Utf8(body(&self.catalog, arguments)),
            Body::Integer(body) => body(&self.catalog, arguments).into(),
            Body::Boolean(body) => body(&self.catalog, arguments).into(),
            Body::Strings(body) => {
                let strings: Vec<ScalarValue> = body(&self.catalog, arguments).into_iter().map(Into::into).collect();
                ScalarValue::List(ScalarValue::new_list_nullable(&strings, &DataType::Utf8))
            }
            Body::NumberedElements => numbered_elements(arguments)?,
        })
    }
}

impl ScalarUDFImpl for SystemFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _argument_types: &[DataType]) -> Result<DataType> {
        Ok(match self.body {
            Body::String(_) => DataType::Utf8,
            Body::Integer(_) => DataType::Int64,
            Body::Boolean(_) => DataType::Boolean,
            Body::Strings(_) => DataType::new_list(DataType::Utf8, true),
            Body::NumberedElements => DataType::new_list(DataType::Struct(numbered_fields()), true),
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if call.number_rows == 0 {
            return Ok(ColumnarValue::Array(new_empty_array(call.return_field.data_type())));
        }
        let row = |index: usize| {
            let value = |argument: &ColumnarValue| match argument {
                ColumnarValue::Scalar(value) => Ok(value.clone()),
                ColumnarValue::Array(values) => ScalarValue::try_from_array(values, index),
            };
            self.evaluate(&call.args.iter().map(value).collect::<Result<Vec<_>>>()?)
        };
        let results = (0..call.number_rows).map(row).collect::<Result<Vec<_>>>()?;
        Ok(ColumnarValue::Array(ScalarValue::iter_to_array(results)?))
    }
}
