//! The functions that describe types, and the helper functions of the information schema.

use weir_pg_types::params::{INT4, OID, REGTYPE, TEXT};
use weir_pg_types::{Call, Datum, Param, Result, Type};

use super::{Library, oid, record};
use crate::SystemCatalog;
use crate::types::{Limits, TypeDescription, decode_modifier};

type Limit = fn(Limits) -> Option<i64>;

const LIMITS: [(&str, Limit); 6] = [
    ("_pg_char_max_length", |limits| limits.characters),
    ("_pg_char_octet_length", |limits| limits.octets),
    ("_pg_datetime_precision", |limits| limits.fractional_digits),
    ("_pg_numeric_precision", |limits| limits.precision),
    ("_pg_numeric_precision_radix", |limits| limits.radix),
    ("_pg_numeric_scale", |limits| limits.scale),
];

pub(super) fn register(library: &mut Library) {
    library.scalar("format_type", &[OID, INT4], TEXT, format_type).accepts_nulls();
    library.scalar("pg_typeof", &[Param::Any], REGTYPE, |_, call| Ok(call.type_of(0).oid().into())).accepts_nulls();
    for (name, limit) in LIMITS {
        library.scalar(name, &[OID, INT4], INT4, move |_, call| {
            let Some(Type::Scalar(scalar)) = Type::with_oid(oid(call, 0)?) else { return Ok(Datum::Null) };
            Ok(limit(Limits::of(&scalar.into(), decode_modifier(scalar, call.int(1)? as i32))).into())
        });
    }
    library.constant("_pg_interval_type", &[OID, INT4], TEXT, Datum::Null);
    // There are no domains, so the type of an attribute is its true type.
    for (name, field, result) in [("_pg_truetypid", "atttypid", OID), ("_pg_truetypmod", "atttypmod", INT4)] {
        library.scalar(name, &[Param::Record, Param::Record], result, move |_, call| {
            let Type::Record(fields) = call.type_of(0) else { return Ok(Datum::Null) };
            let mut values = fields.iter().zip(call.record(0)?);
            Ok(values.find(|(candidate, _)| &*candidate.name == field).map(|(_, value)| value.clone()).into())
        });
    }
    library.set("_pg_expandarray", &[Param::AnyArray], &[("x", Param::AnyElement), ("n", INT4)], |_, call| {
        let elements = call.array(0)?.elements.iter().zip(1..);
        Ok(elements.map(|(element, number)| record([element.clone(), Datum::Int(number)])).collect())
    });
}

fn format_type(_catalog: &SystemCatalog, call: &Call<'_>) -> Result<Datum> {
    if call.get(0).is_null() {
        return Ok(Datum::Null);
    }
    let oid = oid(call, 0)?;
    Ok(match TypeDescription::with_oid(oid) {
        Some(description) => description.format(call.get(1).as_int().map(|modifier| modifier as i32)).into(),
        None => if oid == 0 { "-" } else { "???" }.into(),
    })
}
