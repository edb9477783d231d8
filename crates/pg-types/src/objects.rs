//! Booleans, and the types that identify the objects and the rows of system catalogs.

use std::fmt::Write;

use crate::CastContext::{Assignment, Explicit, Implicit};
use crate::io::{invalid_binary, invalid_text, is_space};
use crate::{Call, Codec, Context, Datum, Registry, Result, Scalar, SqlState, Type, io};

pub(crate) fn register(registry: &mut Registry) {
    register_boolean(registry);
    registry.add_codec(Scalar::Xid, OID_CODEC);
    for opaque in [Scalar::Void, Scalar::Tid, Scalar::AclItem, Scalar::NodeTree] {
        registry.add_codec(opaque, OPAQUE_CODEC);
    }
    registry.add_relabelling(Scalar::NodeTree, Scalar::Text, Implicit);
    for alias in Scalar::all().filter(|scalar| *scalar == Scalar::Oid || scalar.is_object_name()) {
        registry.add_codec(alias, OID_CODEC);
        registry.add_cast(Scalar::Int2, alias, Implicit, |call| Ok((call.int(0)? as u32).into()));
        registry.add_cast(Scalar::Int4, alias, Implicit, |call| Ok((call.int(0)? as u32).into()));
        registry.add_cast(Scalar::Int8, alias, Implicit, |call| {
            let oid = u32::try_from(call.int(0)?);
            oid.map(Datum::from).map_err(|_| SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("OID out of range"))
        });
        registry.add_cast(alias, Scalar::Int4, Assignment, |call| Ok((call.int(0)? as i32).into()));
        registry.add_relabelling(alias, Scalar::Int8, Assignment);
        if alias != Scalar::Oid {
            registry.add_relabelling(alias, Scalar::Oid, Implicit);
            registry.add_relabelling(Scalar::Oid, alias, Implicit);
        }
    }
    for (name, signature) in [(Scalar::RegProc, Scalar::RegProcedure), (Scalar::RegOper, Scalar::RegOperator)] {
        registry.add_relabelling(name, signature, Implicit);
        registry.add_relabelling(signature, name, Implicit);
    }
    for string in [Scalar::Text, Scalar::Varchar] {
        registry.add_cast(string, Scalar::RegClass, Implicit, |call| {
            input_name(call.text(0)?, Scalar::RegClass, call.context)
        });
    }
}

fn register_boolean(registry: &mut Registry) {
    let codec = Codec {
        input: |text, _| parse_boolean(text).map(Datum::Bool).ok_or_else(|| invalid_text("boolean", text)),
        output: |value, _, text| text.push(if *value == Datum::Bool(true) { 't' } else { 'f' }),
        receive: |bytes| if let [byte] = bytes { Ok((*byte != 0).into()) } else { Err(invalid_binary()) },
        send: |value, bytes| bytes.push((*value == Datum::Bool(true)).into()),
        apply_modifier: None,
    };
    registry.add_codec(Scalar::Bool, codec);
    let spell: fn(&Call<'_>) -> Result<Datum> =
        |call| io::input(if call.bool(0)? { "true" } else { "false" }, call.result_type, call.context);
    for string in [Scalar::Text, Scalar::Varchar, Scalar::Bpchar] {
        registry.add_cast(Scalar::Bool, string, Assignment, spell);
    }
    registry.add_cast(Scalar::Bool, Scalar::Int4, Explicit, |call| Ok(i32::from(call.bool(0)?).into()));
    registry.add_cast(Scalar::Int4, Scalar::Bool, Explicit, |call| Ok((call.int(0)? != 0).into()));
}

/// Accepts any unambiguous prefix of a word for a Boolean value.
fn parse_boolean(text: &str) -> Option<bool> {
    const WORDS: [(&str, bool); 8] = [
        ("true", true),
        ("yes", true),
        ("on", true),
        ("1", true),
        ("false", false),
        ("no", false),
        ("off", false),
        ("0", false),
    ];
    let prefix = text.trim_matches(is_space).to_ascii_lowercase();
    let mut matching = WORDS.iter().filter(|(word, _)| word.starts_with(&prefix));
    matching.next().filter(|_| matching.next().is_none()).map(|(_, value)| *value)
}

const OID_CODEC: Codec = Codec {
    input: |text, _| parse_oid(text),
    output: |value, _, text| _ = write!(text, "{}", value.as_int().unwrap_or_default()),
    receive: |bytes| Ok(u32::from_be_bytes(bytes.try_into().map_err(|_| invalid_binary())?).into()),
    send: |value, bytes| bytes.extend((value.as_int().unwrap_or_default() as u32).to_be_bytes()),
    apply_modifier: None,
};

/// The codec of the types whose values Weir only passes on.
const OPAQUE_CODEC: Codec = Codec {
    input: |text, _| Ok(text.into()),
    output: |value, _, text| text.push_str(value.as_text().unwrap_or_default()),
    receive: |bytes| Ok(str::from_utf8(bytes).map_err(|_| invalid_binary())?.into()),
    send: |value, bytes| bytes.extend(value.as_text().unwrap_or_default().bytes()),
    apply_modifier: None,
};

/// A negative number stands for the id that has the same bits.
fn parse_oid(text: &str) -> Result<Datum> {
    let number: i128 = text.trim_matches(is_space).parse().map_err(|_| invalid_text("oid", text))?;
    let oid = u32::try_from(number).or_else(|_| i32::try_from(number).map(i32::cast_unsigned));
    let message = || format!("value \"{text}\" is out of range for type {}", Type::OID);
    oid.map(Datum::from).map_err(|_| SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error(message()))
}

pub(crate) fn input_name(text: &str, alias: Scalar, context: &Context) -> Result<Datum> {
    match &context.objects {
        _ if text == "-" => Ok(Datum::Int(0)),
        Some(objects) if !text.bytes().all(|byte| byte.is_ascii_digit()) => objects.oid(alias, text).map(Datum::from),
        _ => parse_oid(text),
    }
}

pub(crate) fn output_name(oid: i64, alias: Scalar, context: &Context, text: &mut String) {
    match context.objects.as_ref().and_then(|objects| objects.name(alias, oid as u32)) {
        Some(name) => text.push_str(&name),
        None if oid == 0 && !matches!(alias, Scalar::RegOper | Scalar::RegOperator) => text.push('-'),
        None => _ = write!(text, "{oid}"),
    }
}
