//! The rows that describe the built-in types, routines, collations and time zones.

use weir_pg_types::time::{Interval, TimeZone, Timestamp};
use weir_pg_types::{CastContext, Category, Datum, Scalar, Type, Volatility, registry};

use super::{Row, count, vector};
use crate::oids::{
    BTREE_OID, C_COLLATION_OID, CATALOG_SCHEMA_OID, DEFAULT_COLLATION_OID, DEFAULT_TABLESPACE_OID, HEAP_OID,
    INTERNAL_LANGUAGE_OID, SYSTEM_ROLE_OID, schema_oid,
};
use crate::routines::{FUNCTIONS, OPERATORS, Routine, RoutineKind};
use crate::types::{INTERNAL_OID, TypeDescription, parameter_oid};

/// The number of the encoding UTF8.
pub(crate) const UTF8_ENCODING: i32 = 6;
const ANY_ENCODING: i32 = -1;

/// The id, the name, the provider, the encoding and the locale of each collation.
pub(super) const COLLATIONS: [(u32, &str, &str, i32, Option<&str>); 5] = [
    (DEFAULT_COLLATION_OID, "default", "d", ANY_ENCODING, None),
    (811, "pg_c_utf8", "b", UTF8_ENCODING, Some("C.UTF-8")),
    (C_COLLATION_OID, "C", "c", ANY_ENCODING, Some("C")),
    (951, "POSIX", "c", ANY_ENCODING, Some("POSIX")),
    (962, "ucs_basic", "b", UTF8_ENCODING, Some("C")),
];

pub(super) fn types() -> Vec<Row> {
    let row = |entry: &TypeDescription| {
        let routine = |suffix: &str| {
            FUNCTIONS.named(&format!("{}{suffix}", entry.routine_prefix)).first().map_or(0, |routine| routine.oid)
        };
        row! {
            oid: entry.oid, typname: &*entry.name, typnamespace: CATALOG_SCHEMA_OID, typowner: SYSTEM_ROLE_OID,
            typlen: entry.length, typbyval: entry.is_passed_by_value(),
            typtype: if matches!(entry.category, Category::Pseudo | Category::Unknown) { "p" } else { "b" },
            typcategory: char::from(entry.category as u8).to_string(),
            typispreferred: entry.scalar.is_some_and(Scalar::is_preferred), typisdefined: true, typdelim: ",",
            typelem: entry.element_oid, typarray: entry.array_oid,
            typinput: routine("in"), typoutput: routine("out"), typreceive: routine("recv"), typsend: routine("send"),
            typalign: entry.alignment, typstorage: entry.storage(), typtypmod: -1, typcollation: entry.collation_oid,
        }
    };
    TypeDescription::all().map(row).collect()
}

pub(super) fn functions() -> Vec<Row> {
    FUNCTIONS.all().iter().map(function).collect()
}

fn function(routine: &Routine) -> Row {
    let kind = match routine.kind {
        RoutineKind::Scalar | RoutineKind::Set => "f",
        RoutineKind::Aggregate | RoutineKind::OrderedSet => "a",
        RoutineKind::Window => "w",
    };
    let volatility = match routine.volatility {
        Volatility::Immutable => "i",
        Volatility::Stable => "s",
        Volatility::Volatile => "v",
    };
    let inputs = routine.declared_oids();
    let variadic_oid = routine.parameter_oids.last().copied().filter(|_| routine.is_variadic);
    let mut row = row! {
        oid: routine.oid, proname: &*routine.name, pronamespace: schema_oid(routine.schema()),
        proowner: SYSTEM_ROLE_OID, prolang: INTERNAL_LANGUAGE_OID, procost: 1.0, provariadic: variadic_oid.unwrap_or(0),
        prokind: kind, proisstrict: routine.is_strict && kind != "a",
        proretset: routine.kind == RoutineKind::Set,
        provolatile: volatility, proparallel: "s", pronargs: count(inputs.len()),
        pronargdefaults: count(routine.defaults.len()), prorettype: routine.result_oid,
        proargtypes: vector(inputs.iter().copied()), prosrc: &*routine.name,
    };
    let outputs = routine.columns.iter();
    if routine.is_variadic || !routine.columns.is_empty() {
        let mode = |number| if routine.is_variadic && number == inputs.len() { "v" } else { "i" };
        let output_oids = outputs.clone().map(|(_, column)| parameter_oid(*column));
        row.extend(row! {
            proallargtypes: Datum::array(inputs.iter().copied().chain(output_oids)),
            proargmodes: Datum::array((1..=inputs.len()).map(mode).chain(outputs.clone().map(|_| "o"))),
        });
    }
    if !routine.parameter_names.is_empty() || !routine.columns.is_empty() {
        let names = (0..inputs.len()).map(|position| routine.parameter_names.get(position).copied().unwrap_or(""));
        row.extend(row! { proargnames: Datum::array(names.chain(outputs.map(|(name, _)| *name))) });
    }
    row
}

pub(super) fn aggregates() -> Vec<Row> {
    let row = |routine: &Routine| {
        let (kind, direct_arguments) = match routine.kind {
            RoutineKind::Aggregate => ("n", 0),
            RoutineKind::OrderedSet => ("o", routine.parameter_oids.len().saturating_sub(1)),
            _ => return None,
        };
        Some(row! {
            aggfnoid: routine.oid, aggkind: kind, aggnumdirectargs: count(direct_arguments), aggfinalmodify: "r",
            aggmfinalmodify: "r", aggtranstype: INTERNAL_OID,
        })
    };
    FUNCTIONS.all().iter().filter_map(row).collect()
}

pub(super) fn operators() -> Vec<Row> {
    let row = |operator: &Routine| {
        let (right, left) = operator.parameter_oids.split_last()?;
        Some(row! {
            oid: operator.oid, oprname: &*operator.name, oprnamespace: CATALOG_SCHEMA_OID, oprowner: SYSTEM_ROLE_OID,
            oprkind: if left.is_empty() { "l" } else { "b" }, oprleft: left.first().copied().unwrap_or(0),
            oprright: *right, oprresult: operator.result_oid,
        })
    };
    OPERATORS.all().iter().filter_map(row).collect()
}

pub(super) fn casts() -> Vec<Row> {
    const FIRST_OID: u32 = 10_000;
    let mut rows = Vec::new();
    for (((source, target), rule), oid) in registry().casts().zip(FIRST_OID..) {
        let context = match rule.context {
            CastContext::Implicit => "i",
            CastContext::Assignment => "a",
            CastContext::Explicit => "e",
        };
        let is_binary = rule.convert.is_none() && source.entry().length == target.entry().length;
        rows.push(row! {
            oid: oid, castsource: source.entry().oid, casttarget: target.entry().oid, castcontext: context,
            castmethod: if is_binary { "b" } else { "f" },
        });
    }
    rows
}

/// Returns the types that can be part of a key. The operator class and the family of each have the id of the type.
fn ordered_types() -> impl Iterator<Item = (u32, String)> {
    let is_ordered = |entry: &&TypeDescription| Type::with_oid(entry.oid).as_ref().is_some_and(Type::is_comparable);
    TypeDescription::all().filter(is_ordered).map(|entry| (entry.oid, format!("{}_ops", entry.name)))
}

pub(super) fn operator_classes() -> Vec<Row> {
    let row = |(oid, name): (u32, String)| {
        row! {
            oid: oid, opcmethod: BTREE_OID, opcname: name, opcnamespace: CATALOG_SCHEMA_OID, opcowner: SYSTEM_ROLE_OID,
            opcfamily: oid, opcintype: oid, opcdefault: true,
        }
    };
    ordered_types().map(row).collect()
}

pub(super) fn operator_families() -> Vec<Row> {
    let row = |(oid, name): (u32, String)| {
        row! { oid: oid, opfmethod: BTREE_OID, opfname: name, opfnamespace: CATALOG_SCHEMA_OID, opfowner: SYSTEM_ROLE_OID }
    };
    ordered_types().map(row).collect()
}

pub(super) fn collations() -> Vec<Row> {
    let row = |(oid, name, provider, encoding, locale): (u32, &str, &str, i32, Option<&str>)| {
        let library_locale = locale.filter(|_| provider == "c");
        row! {
            oid: oid, collname: name, collnamespace: CATALOG_SCHEMA_OID, collowner: SYSTEM_ROLE_OID,
            collprovider: provider, collisdeterministic: true, collencoding: encoding, collcollate: library_locale,
            collctype: library_locale, colllocale: locale.filter(|_| provider == "b"),
        }
    };
    COLLATIONS.map(row).into()
}

pub(super) fn time_zones(now: Timestamp) -> Vec<Row> {
    let row = |zone: TimeZone| {
        let offset = Interval { microseconds: i64::from(zone.offset_at(now)) * 1_000_000, ..Interval::default() };
        row! {
            name: zone.name(), abbrev: zone.abbreviation_at(now), utc_offset: offset,
            is_dst: zone.is_daylight_saving_at(now),
        }
    };
    TimeZone::regions().map(row).collect()
}

pub(super) fn access_methods() -> Vec<Row> {
    vec![row! { oid: HEAP_OID, amname: "heap", amtype: "t" }, row! { oid: BTREE_OID, amname: "btree", amtype: "i" }]
}

pub(super) fn languages() -> Vec<Row> {
    vec![row! { oid: INTERNAL_LANGUAGE_OID, lanname: "internal", lanowner: SYSTEM_ROLE_OID }]
}

pub(super) fn tablespaces() -> Vec<Row> {
    vec![row! { oid: DEFAULT_TABLESPACE_OID, spcname: "pg_default", spcowner: SYSTEM_ROLE_OID }]
}
