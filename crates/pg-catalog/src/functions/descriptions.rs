//! The functions that return the ids, the definitions and the properties of objects.

use weir_pg_types::params::{BOOL, INT2, INT4, INT8, NAME, OID, REGCLASS, TEXT, TEXT_ARRAY};
use weir_pg_types::strings::quote_identifier;
use weir_pg_types::{Call, Datum, Param, Result, Scalar, SqlState, io};

use super::{Library, oid, record, relation};
use crate::SystemCatalog;
use crate::objects::{CATALOG_SCHEMA, DEFAULT_SCHEMA_COMMENT, Relation, index_definition};
use crate::oids::BTREE_OID;
use crate::oids::DEFAULT_SCHEMA_OID;
use crate::routines::{FUNCTIONS, OPERATORS, RoutineKind};
use crate::types::{TypeDescription, type_name};

const NODE_TREE: Param = Param::Scalar(Scalar::NodeTree);

const LOOKUPS: [(&str, Scalar); 8] = [
    ("to_regclass", Scalar::RegClass),
    ("to_regnamespace", Scalar::RegNamespace),
    ("to_regoper", Scalar::RegOper),
    ("to_regoperator", Scalar::RegOperator),
    ("to_regproc", Scalar::RegProc),
    ("to_regprocedure", Scalar::RegProcedure),
    ("to_regrole", Scalar::RegRole),
    ("to_regtype", Scalar::RegType),
];

/// The functions that return NULL, because they describe objects or statistics that Weir does not have.
const ABSENT_OBJECTS: &[(&str, &[Param], Param)] = &[
    ("col_description", &[OID, INT4], TEXT),
    ("pg_conversion_is_visible", &[OID], BOOL),
    ("pg_get_expr", &[NODE_TREE, OID], TEXT),
    ("pg_get_expr", &[NODE_TREE, OID, BOOL], TEXT),
    ("pg_get_function_sqlbody", &[OID], TEXT),
    ("pg_get_functiondef", &[OID], TEXT),
    ("pg_get_partition_constraintdef", &[OID], TEXT),
    ("pg_get_partkeydef", &[OID], TEXT),
    ("pg_get_ruledef", &[OID], TEXT),
    ("pg_get_ruledef", &[OID, BOOL], TEXT),
    ("pg_get_serial_sequence", &[TEXT, TEXT], TEXT),
    ("pg_get_statisticsobjdef", &[OID], TEXT),
    ("pg_get_statisticsobjdef_columns", &[OID], TEXT),
    ("pg_get_statisticsobjdef_expressions", &[OID], TEXT_ARRAY),
    ("pg_get_triggerdef", &[OID], TEXT),
    ("pg_get_triggerdef", &[OID, BOOL], TEXT),
    ("pg_partition_root", &[REGCLASS], REGCLASS),
    ("pg_relation_filenode", &[REGCLASS], OID),
    ("pg_relation_filepath", &[REGCLASS], TEXT),
    ("pg_sequence_last_value", &[REGCLASS], INT8),
    ("pg_stat_get_numscans", &[OID], INT8),
    ("pg_statistics_obj_is_visible", &[OID], BOOL),
    ("pg_ts_config_is_visible", &[OID], BOOL),
    ("pg_ts_dict_is_visible", &[OID], BOOL),
    ("pg_ts_parser_is_visible", &[OID], BOOL),
    ("pg_ts_template_is_visible", &[OID], BOOL),
    ("shobj_description", &[OID, NAME], TEXT),
];

const PARTITION_COLUMNS: &[(&str, Param)] =
    &[("relid", REGCLASS), ("parentrelid", REGCLASS), ("isleaf", BOOL), ("level", INT4)];
const EXTENSION_COLUMNS: &[(&str, Param)] = &[("name", NAME), ("default_version", TEXT), ("comment", TEXT)];
const SEQUENCE_COLUMNS: &[(&str, Param)] = &[("last_value", INT8), ("is_called", BOOL)];

pub(super) fn register(library: &mut Library) {
    for (name, alias) in LOOKUPS {
        library.scalar(name, &[TEXT], Param::Scalar(alias), move |_, call| {
            match io::input(call.text(0)?, &alias.into(), call.context) {
                Err(error) if error.state() != SqlState::SYNTAX_ERROR => Ok(Datum::Null),
                result => result,
            }
        });
    }
    for (name, parameters, result) in ABSENT_OBJECTS {
        library.constant(name, parameters, *result, Datum::Null);
    }
    library.set("pg_available_extensions", &[], EXTENSION_COLUMNS, |_, _| Ok(Vec::new()));
    library.set("pg_partition_ancestors", &[REGCLASS], &[("relid", REGCLASS)], |_, _| Ok(Vec::new()));
    library.set("pg_partition_tree", &[REGCLASS], PARTITION_COLUMNS, |_, _| Ok(Vec::new()));
    library.set("pg_get_sequence_data", &[REGCLASS], SEQUENCE_COLUMNS, |_, _| {
        Ok(vec![record([Datum::Null, Datum::Null])])
    });
    library.set("pg_options_to_table", &[TEXT_ARRAY], &[("option_name", TEXT), ("option_value", TEXT)], options);
    for parameters in [&[OID][..], &[OID, NAME]] {
        library.scalar("obj_description", parameters, TEXT, |_, call| {
            let is_schema = call.get(1).as_text().is_none_or(|class| class == "pg_namespace");
            Ok((is_schema && oid(call, 0)? == DEFAULT_SCHEMA_OID).then_some(DEFAULT_SCHEMA_COMMENT).into())
        });
    }
    library.constant("pg_tablespace_location", &[OID], TEXT, "".into());
    library.scalar("pg_get_userbyid", &[OID], NAME, |catalog, call| {
        let oid = oid(call, 0)?;
        Ok(catalog.objects().roles.get(&oid).cloned().unwrap_or_else(|| format!("unknown (OID={oid})")).into())
    });
    register_relations(library);
    register_routines(library);
    register_visibility(library);
}

fn register_relations(library: &mut Library) {
    for parameters in [&[OID][..], &[OID, BOOL], &[OID, INT4], &[TEXT], &[TEXT, BOOL]] {
        library.scalar("pg_get_viewdef", parameters, TEXT, |catalog, call| {
            Ok(relation(catalog, call, 0)?.and_then(Relation::query).into())
        });
    }
    for parameters in [&[OID][..], &[OID, BOOL]] {
        library.scalar("pg_get_constraintdef", parameters, TEXT, |catalog, call| {
            Ok(catalog.objects().constraints.get(&oid(call, 0)?).map(|constraint| &*constraint.definition).into())
        });
    }
    library.scalar("pg_get_indexdef", &[OID], TEXT, index_text);
    library.scalar("pg_get_indexdef", &[OID, INT4, BOOL], TEXT, index_text);
    library.scalar("_pg_index_position", &[OID, INT2], INT4, |catalog, call| {
        let index = relation(catalog, call, 0)?.filter(|index| catalog.objects().indexed_table(index).is_some());
        let number = call.int(1)?;
        let mut columns = index.into_iter().flat_map(|index| &index.index_columns).zip(1..);
        Ok(columns.find(|(column, _)| column.position as i64 + 1 == number).map(|(_, rank): (_, i32)| rank).into())
    });
    library.scalar("pg_indexam_has_property", &[OID, TEXT], BOOL, |_, call| {
        Ok((oid(call, 0)? == BTREE_OID && ["can_order", "can_multi_col"].contains(&call.text(1)?)).into())
    });
    library.scalar("pg_index_has_property", &[REGCLASS, TEXT], BOOL, |_, call| {
        Ok(["index_scan", "backward_scan"].contains(&call.text(1)?).into())
    });
    library.scalar("pg_index_column_has_property", &[REGCLASS, INT4, TEXT], BOOL, column_property);
    library.constant("pg_relation_is_publishable", &[REGCLASS], BOOL, false.into());
    library.constant("pg_relation_is_updatable", &[REGCLASS, BOOL], INT4, 0.into());
    library.constant("pg_column_is_updatable", &[REGCLASS, INT2, BOOL], BOOL, false.into());
    library.constant("row_security_active", &[OID], BOOL, false.into());
    library.constant("row_security_active", &[TEXT], BOOL, false.into());
}

fn register_routines(library: &mut Library) {
    for (name, has_defaults) in [("pg_get_function_arguments", true), ("pg_get_function_identity_arguments", false)] {
        library.scalar(name, &[OID], TEXT, move |_, call| {
            Ok(FUNCTIONS.with_oid(oid(call, 0)?).map(|function| function.parameter_list(has_defaults)).into())
        });
    }
    library.scalar("pg_get_function_result", &[OID], TEXT, |_, call| {
        let Some(function) = FUNCTIONS.with_oid(oid(call, 0)?) else { return Ok(Datum::Null) };
        let prefix = if function.kind == RoutineKind::Set { "SETOF " } else { "" };
        Ok(format!("{prefix}{}", type_name(function.result_oid)).into())
    });
}

fn register_visibility(library: &mut Library) {
    library.scalar("pg_table_is_visible", &[OID], BOOL, |catalog, call| {
        Ok(relation(catalog, call, 0)?.map(|relation| catalog.is_visible(relation)).into())
    });
    library.scalar("pg_function_is_visible", &[OID], BOOL, |_, call| {
        Ok(FUNCTIONS.with_oid(oid(call, 0)?).map(|function| function.schema() == CATALOG_SCHEMA).into())
    });
    library.scalar("pg_operator_is_visible", &[OID], BOOL, |_, call| {
        Ok(OPERATORS.with_oid(oid(call, 0)?).map(|_| true).into())
    });
    for name in ["pg_type_is_visible", "pg_opclass_is_visible", "pg_opfamily_is_visible"] {
        library.scalar(name, &[OID], BOOL, |_, call| Ok(TypeDescription::with_oid(oid(call, 0)?).map(|_| true).into()));
    }
    library.constant("pg_collation_is_visible", &[OID], BOOL, true.into());
}

/// Returns the definition of an index, or the name of the column whose number is the second argument.
fn index_text(catalog: &SystemCatalog, call: &Call<'_>) -> Result<Datum> {
    let Some(index) = relation(catalog, call, 0)? else { return Ok(Datum::Null) };
    let Some(table) = catalog.objects().indexed_table(index) else { return Ok(Datum::Null) };
    let text = match call.get(1).as_int().unwrap_or(0) {
        0 if *call.get(2) == Datum::Bool(true) => index_definition(index, &catalog.shortest_name(table)),
        0 => index_definition(index, &table.qualified_name()),
        number => {
            let column = usize::try_from(number - 1).ok().and_then(|position| index.columns().get(position));
            column.map(|column| quote_identifier(&column.name)).unwrap_or_default()
        }
    };
    Ok(text.into())
}

fn column_property(catalog: &SystemCatalog, call: &Call<'_>) -> Result<Datum> {
    let place = usize::try_from(call.int(1)? - 1).ok();
    let column = relation(catalog, call, 0)?.zip(place).and_then(|(index, place)| index.index_columns.get(place));
    let Some(column) = column else { return Ok(Datum::Null) };
    let has_property = match call.text(2)? {
        "asc" => !column.is_descending,
        "desc" => column.is_descending,
        "nulls_first" => column.has_nulls_first,
        "nulls_last" => !column.has_nulls_first,
        property => ["orderable", "search_array", "search_nulls"].contains(&property),
    };
    Ok(has_property.into())
}

fn options(_catalog: &SystemCatalog, call: &Call<'_>) -> Result<Vec<Datum>> {
    let row = |option: &str| match option.split_once('=') {
        Some((name, value)) => record([name.into(), value.into()]),
        None => record([option.into(), Datum::Null]),
    };
    Ok(call.array(0)?.elements.iter().filter_map(Datum::as_text).map(row).collect())
}
