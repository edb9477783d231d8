//! Takes the columns of a table from the latest schemas of its subjects in a registry.

use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::formats::{RegistryOptions, SchemaType};
use weir_connector_kinds::kafka::{KEY_PREFIX, VALUE_FIELDS, is_without_key, of_format_with_subject};
use weir_formats::SchemaText;
use weir_types::connector::KEY_FIELDS;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::column_type::{Fields, OnConflict, unsupported};
use super::{avro, json_schema, override_types, protobuf, set_columns};
use crate::schema_registry::Registry;
use crate::{blocking, bounds, secrets};

/// The maximum number of subjects of a table's keys or values.
const SUBJECTS_MAX: usize = 32;

/// The schemas from which a table takes its columns. It holds the values of the table's secrets, so it must not be displayed.
pub struct SubjectSchemas {
    table: ConnectorSpec,
    values: Subjects,
    keys: Option<Subjects>,
    /// The prefix that the options of the value format have in the table's definition.
    value_prefix: &'static str,
}

/// The options of the key or value format, and the name and the latest schema of each of its subjects.
struct Subjects {
    format: ConnectorSpec,
    schemas: Vec<(String, Vec<SchemaText>)>,
}

impl SubjectSchemas {
    /// Fetches the schemas of a table, and waits while the registry is unreachable. Returns `None` if the format of its values
    /// uses no registry.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the table has no subject; `NOT_FOUND` if the registry lacks one.
    pub async fn fetch(table: &ConnectorSpec) -> Result<Option<Self>> {
        if table.text("format").or_else(|| table.text("value.format")).and_then(SchemaType::of_format).is_none() {
            return Ok(None);
        }
        let table = table.clone();
        let mut table = blocking(move || bounds::check(&table).and_then(|()| secrets::resolved(&table))).await?;
        // The planner removes the prefix of value options only when it knows the columns.
        let unprefixed = |(key, value): (&String, &String)| {
            let plain = key.strip_prefix("value.").filter(|_| key != VALUE_FIELDS);
            (plain.unwrap_or(key).to_owned(), value.clone())
        };
        let value_prefix = if table.text("format").is_some() { "" } else { "value." };
        table.options = table.options.iter().map(unprefixed).collect();
        let Some(values) = Subjects::fetch(of_format_with_subject(&table, false)).await? else { return Ok(None) };
        let keys = Subjects::fetch(of_format_with_subject(&table, true)).await?;
        Ok(Some(Self { table, values, keys, value_prefix }))
    }

    /// Converts the schemas to columns. This call blocks.
    ///
    /// # Errors
    /// `UNSUPPORTED` for schemas that have no equivalent in SQL.
    pub fn infer(&self) -> Result<FileSchema> {
        let table = &self.table;
        let mut schema = FileSchema::default();
        let values = self.values.fields("value")?;
        let mut fields = Fields::default();
        schema.options.extend(self.values.sink_option(self.value_prefix));
        if let Some(keys) = &self.keys {
            schema.options.extend(keys.sink_option("key."));
            let prefix = table.text(KEY_PREFIX).unwrap_or_default();
            let mut names = Vec::new();
            for (name, column) in keys.fields("key")?.iter() {
                let name = format!("{prefix}{name}");
                if !values.contains(&name) {
                    fields.add(&name, column.clone(), OnConflict::Fail)?;
                }
                names.push(name);
            }
            if !fields.is_empty() && !is_without_key(table) {
                if table.text(VALUE_FIELDS).is_some() {
                    return Err(Error::invalid("the schema of the keys has fields that the values lack")
                        .with_hint(format!("Set '{VALUE_FIELDS}' = 'EXCEPT_KEY', or declare the columns.")));
                }
                schema.options.insert(VALUE_FIELDS.to_owned(), "EXCEPT_KEY".to_owned());
            }
            if table.kind.descriptor().option(KEY_FIELDS).is_some() && table.text(KEY_FIELDS).is_none() {
                schema.options.insert(KEY_FIELDS.to_owned(), names.join(";"));
            }
        }
        fields.merge(values, OnConflict::Fail)?;
        set_columns(&fields, table, &mut schema)?;
        override_types(table, table.text("format").unwrap_or_default(), &mut schema)?;
        Ok(schema)
    }
}

impl Subjects {
    async fn fetch(format: ConnectorSpec) -> Result<Option<Self>> {
        let Some(options) = RegistryOptions::of(&format) else { return Ok(None) };
        options.check()?;
        let registry = Registry::new(&format, options.format)?;
        let subjects = options.subjects();
        let remedy = format!("Name the subject in '{}.subject', or declare the columns.", options.format);
        if !(1..=SUBJECTS_MAX).contains(&subjects.len()) {
            let what = format!("a table without columns needs 1 to {SUBJECTS_MAX} subjects, not {}", subjects.len());
            return Err(Error::invalid(what).with_hint(remedy));
        }
        let mut schemas = Vec::new();
        for subject in subjects {
            let Some(latest) = registry.version(subject, None, options.schema_type).await? else {
                return Err(
                    Error::not_found(format!("the schema registry has no subject '{subject}'")).with_hint(remedy)
                );
            };
            schemas.push((subject.to_owned(), latest.texts));
        }
        Ok(Some(Self { format, schemas }))
    }

    /// Returns the option that makes a sink write with the subject's schema, instead of registering one that is derived from the
    /// columns. Returns `None` if the table decides that by itself.
    fn sink_option(&self, prefix: &str) -> Option<(String, String)> {
        const DECIDING: [&str; 4] = [".use.latest.version", ".auto.register.schemas", ".schema", ".schema-file"];
        let format = self.format.text("format")?;
        let is_decided = self.format.options.keys().any(|key| DECIDING.iter().any(|option| key.ends_with(option)));
        (!is_decided).then(|| (format!("{prefix}{format}.use.latest.version"), "true".to_owned()))
    }

    /// Returns the fields of all subjects, merged by name. A schema of a single value has the field `value_name`.
    fn fields(&self, value_name: &str) -> Result<Fields> {
        let mut all = Fields::default();
        let Some(options) = RegistryOptions::of(&self.format) else { return Ok(all) };
        for (subject, texts) in &self.schemas {
            let fields = match options.schema_type {
                SchemaType::Avro => avro::registered_fields(texts, self.format.has_change_format(), value_name),
                SchemaType::Json => json_schema::fields(texts, value_name),
                SchemaType::Protobuf => protobuf::fields(texts, options.text("message-class-name")),
            };
            let merged = fields.and_then(|fields| match fields.is_empty() {
                true => Err(unsupported("the schema has no fields")),
                false => all.merge(fields, OnConflict::Fail),
            });
            merged.map_err(|error| Error { message: format!("subject '{subject}': {}", error.message), ..error })?;
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use weir_connector_kinds::kafka::KIND;

    use super::*;

    fn subjects(format: &str, schemas: &[&str]) -> Subjects {
        let format = ConnectorSpec { kind: KIND, options: [("format".to_owned(), format.to_owned())].into() };
        Subjects { format, schemas: schemas.iter().map(|text| ("s".to_owned(), vec![SchemaText::of(*text)])).collect() }
    }

    fn infer(values: Subjects, keys: Option<Subjects>) -> Result<FileSchema> {
        SubjectSchemas { table: values.format.clone(), values, keys, value_prefix: "" }.infer()
    }

    fn columns(format: &str, schemas: &[&str]) -> Result<String> {
        let columns = infer(subjects(format, schemas), None)?.columns;
        Ok(columns.iter().map(|(name, sql_type)| format!("{name} {sql_type}")).collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn json_values_without_a_single_type_are_strings() {
        let schema = r##"{"properties":{
            "kind":{"enum":["a",null]}, "either":{"type":["integer","string"]}, "any":{}, "parent":{"$ref":"#"},
            "counts":{"type":"object","additionalProperties":{"type":"integer"}},
            "event":{"oneOf":[{"type":"null"},{"properties":{"a":{"type":"number"}}},{"properties":{"b":{"const":true}}}]}}}"##;
        let expected = "kind STRING, either STRING, any STRING, parent STRING, counts MAP<STRING, BIGINT>, \
            event ROW<`a` DOUBLE, `b` BOOLEAN>";
        assert_eq!(columns("json-registry", &[schema]).unwrap(), expected);
    }

    #[test]
    fn primitive_schemas_give_the_columns_key_and_value() {
        let decimal = r#"{"type":"string","title":"org.apache.kafka.connect.data.Decimal",
            "connect.parameters":{"scale":"2","connect.decimal.precision":"10"}}"#;
        for (format, key, value, expected) in [
            ("avro-registry", r#""string""#, r#"["null","long"]"#, "BIGINT"),
            ("json-registry", r#"{"type":"string"}"#, decimal, "DECIMAL(10, 2)"),
        ] {
            let inferred = infer(subjects(format, &[value]), Some(subjects(format, &[key]))).unwrap();
            let expected = [("key", "STRING"), ("value", expected)];
            assert_eq!(inferred.columns, expected.map(|(name, of)| (name.to_owned(), of.to_owned())));
        }
    }

    #[test]
    fn protobuf_subjects_are_merged_and_recursive_ones_are_rejected() {
        let first = "syntax = 'proto3'; import 'google/protobuf/wrappers.proto';
            message A { uint64 big = 2; oneof o { uint32 n = 1; google.protobuf.BoolValue ok = 3; } }";
        let second = "syntax = 'proto3'; import 'confluent/type/decimal.proto';
            message B { int32 n = 1; map<int32, confluent.type.Decimal> prices = 2; }";
        let expected = "big DECIMAL(20, 0), n BIGINT, ok BOOLEAN, prices MAP<INT, STRING>";
        assert_eq!(columns("proto-registry", &[first, second]).unwrap(), expected);
        let error = columns("proto-registry", &["syntax = 'proto3'; message T { T next = 1; }"]).unwrap_err();
        assert_eq!(error.message, "subject 's': field next: the type T is recursive");
        let error = columns("proto-registry", &[&"message T {".repeat(100_000)]).unwrap_err();
        assert!(error.message.ends_with("is nested more than 100 levels deep"), "{error}");
    }

    #[test]
    fn the_fields_of_keys_become_columns_and_options() {
        let schema = |name: &str| format!(r#"{{"properties":{{"{name}":{{"type":"integer"}}}}}}"#);
        let keys = subjects("json-registry", &[&schema("id")]);
        let inferred = infer(subjects("json-registry", &[&schema("n")]), Some(keys)).unwrap();
        assert_eq!(inferred.columns.iter().map(|(name, _)| name).collect::<Vec<_>>(), ["id", "n"]);
        let expected = [
            ("json-registry.use.latest.version", "true"),
            ("key.fields", "id"),
            ("key.json-registry.use.latest.version", "true"),
            ("value.fields-include", "EXCEPT_KEY"),
        ];
        assert_eq!(inferred.options, expected.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
    }
}
