//! Fetches and registers schemas together with the schemas that they refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use http::Method;
use serde_json::{Value, json};
use tracing::info;
use weir_connector_kinds::formats::SchemaType;
use weir_formats::SchemaText;
use weir_types::{Code, Error, Result};

use super::Registry;

/// The maximum number of schemas that a schema may refer to, directly or transitively.
const REFERENCES_MAX: usize = 256;
/// The maximum size of a schema with those that it refers to.
const SCHEMA_BYTES_MAX: usize = 32 << 20;

/// The identifier by which a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// The number that one registry has assigned.
    Number(u32),
    /// The globally unique identifier that newer registries also assign.
    Guid([u8; 16]),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Guid(bytes) => bytes.iter().enumerate().try_for_each(|(index, byte)| {
                write!(f, "{}{byte:02x}", if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" })
            }),
        }
    }
}

/// A version of a subject.
#[derive(Clone, Debug)]
pub struct RegisteredSchema {
    /// Its id.
    pub id: u32,
    /// Its GUID, if the registry assigns them.
    pub guid: Option<[u8; 16]>,
    /// Its number within the subject, if the registry has reported it.
    pub version: Option<u64>,
    /// The schema, preceded by those that it refers to.
    pub texts: Vec<SchemaText>,
}

impl RegisteredSchema {
    fn new(answer: &Value, texts: Vec<SchemaText>) -> Result<Self> {
        let id = answer["id"].as_i64().and_then(|id| u32::try_from(i32::try_from(id).ok()?).ok());
        let id = id.ok_or_else(|| Error::invalid("the response of the schema registry has no valid schema id"))?;
        let guid = answer["guid"].as_str().and_then(|guid| u128::from_str_radix(&guid.replace('-', ""), 16).ok());
        Ok(Self { id, guid: guid.map(u128::to_be_bytes), version: answer["version"].as_u64(), texts })
    }
}

impl Registry {
    /// Returns the schema with this id, preceded by the schemas that it refers to. Returns `None` if the registry does not have it.
    ///
    /// # Errors
    /// If the registry rejects the request, or the schema is of another type.
    pub async fn schema(&self, id: SchemaId, expected: SchemaType) -> Result<Option<Vec<SchemaText>>> {
        let collection = if matches!(id, SchemaId::Guid(_)) { "guids" } else { "ids" };
        let subject = self.qualified_subject.as_deref().map(|subject| ("subject", subject));
        let answer = self.ask(Method::GET, &["schemas", collection, &id.to_string()], subject, None).await;
        let answer = answer.map_err(|error| match id {
            SchemaId::Guid(_) if error.code == Code::InvalidArgument => error.with_hint(
                "A record names its schema by a GUID. Check the registry's address, and that the registry supports GUIDs.",
            ),
            _ => error,
        })?;
        let Some(answer) = answer else { return Ok(None) };
        check_type(&answer, expected, &format!("schema {id}"))?;
        info!(%id, "schema fetched from the registry");
        self.with_references(&answer, expected).await.map(Some)
    }

    /// Returns a version of a subject, by default the latest. Returns `None` if the registry does not have it.
    ///
    /// # Errors
    /// As [`Registry::schema`].
    pub async fn version(
        &self,
        subject: &str,
        version: Option<u64>,
        expected: SchemaType,
    ) -> Result<Option<RegisteredSchema>> {
        let version = version.map_or_else(|| "latest".to_owned(), |version| version.to_string());
        let path = ["subjects", subject, "versions", &version];
        let Some(answer) = self.ask(Method::GET, &path, None, None).await? else { return Ok(None) };
        check_type(&answer, expected, &format!("subject '{subject}'"))?;
        RegisteredSchema::new(&answer, self.with_references(&answer, expected).await?).map(Some)
    }

    /// Fetches the references depth first, so that each schema follows those that it needs.
    async fn with_references(&self, answer: &Value, schema_type: SchemaType) -> Result<Vec<SchemaText>> {
        let mut texts = Vec::new();
        let mut known = BTreeSet::new();
        let mut open = vec![OpenSchema::new("", answer)];
        let mut bytes = 0;
        while let Some(current) = open.last_mut() {
            let Some(Reference { name, subject, version }) = current.references.pop() else {
                texts.extend(open.pop().map(|done| done.schema));
                continue;
            };
            // Avro names types instead of files, and must not define one twice.
            let file = (schema_type != SchemaType::Avro).then(|| name.clone());
            if !known.insert((file, subject.clone(), version.clone())) {
                continue;
            }
            if known.len() > REFERENCES_MAX || bytes > SCHEMA_BYTES_MAX {
                let what = "a schema of the registry refers to too many others";
                return Err(Error::new(Code::ResourceExhausted, what).with_hint(format!(
                    "It may refer to {REFERENCES_MAX} schemas of {} MiB in total.",
                    SCHEMA_BYTES_MAX >> 20
                )));
            }
            let path = ["subjects", &self.in_context(&subject), "versions", &version];
            let found = match self.ask(Method::GET, &path, None, None).await? {
                // Records can outlive the soft deletion of a version to which their schema refers.
                None => self.ask(Method::GET, &path, Some(("deleted", "true")), None).await?,
                found => found,
            };
            let found =
                found.ok_or_else(|| Error::not_found(format!("the registry has no schema at /{}", path.join("/"))))?;
            bytes += found.to_string().len();
            open.push(OpenSchema::new(&name, &found));
        }
        Ok(texts)
    }

    /// Returns the id of a schema under a subject. If `adds` is set, registers the schema if necessary and permitted. Its imports
    /// come first, each under its own name as the subject. Returns `None` if the registry lacks the schema or an import.
    ///
    /// # Errors
    /// If the registry rejects a schema as invalid, or as incompatible with earlier versions.
    pub async fn register(
        &self,
        subject: &str,
        schema_type: SchemaType,
        texts: Vec<SchemaText>,
        adds: bool,
    ) -> Result<Option<RegisteredSchema>> {
        let mut versions: BTreeMap<&str, Value> = BTreeMap::new();
        for SchemaText { name, text, imports } in &texts {
            let mut body = json!({ "schema": text });
            if schema_type != SchemaType::Avro {
                body["schemaType"] = schema_type.name().into();
            }
            if !imports.is_empty() {
                let reference =
                    |name: &String| json!({"name": name, "subject": name, "version": versions.get(name.as_str())});
                body["references"] = imports.iter().map(reference).collect();
            }
            let subject = &self.in_context(if name.is_empty() { subject } else { name });
            let mut answer = None;
            if adds {
                answer =
                    self.ask(Method::POST, &["subjects", subject, "versions"], None, Some(body.to_string())).await?;
            }
            // The response to a registration need not have the version, which a reference needs.
            if answer.as_ref().is_none_or(|answer| !name.is_empty() && !answer["version"].is_u64()) {
                answer = self.ask(Method::POST, &["subjects", subject], None, Some(body.to_string())).await?;
            }
            let Some(answer) = answer else { return Ok(None) };
            if name.is_empty() {
                let registered = RegisteredSchema::new(&answer, texts.clone())?;
                info!(id = registered.id, subject, "schema registered");
                return Ok(Some(registered));
            }
            versions.insert(name, answer["version"].clone());
        }
        Ok(None)
    }
}

/// A schema whose references are being fetched.
struct OpenSchema {
    schema: SchemaText,
    /// The remaining references, last first.
    references: Vec<Reference>,
}

struct Reference {
    name: String,
    subject: String,
    version: String,
}

impl OpenSchema {
    fn new(name: &str, answer: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let listed = answer["references"].as_array().map(Vec::as_slice).unwrap_or_default();
        let reference = |reference: &Value| Reference {
            name: text(&reference["name"]),
            subject: text(&reference["subject"]),
            version: reference["version"].to_string(),
        };
        let imports = listed.iter().map(|reference| text(&reference["name"])).collect();
        Self {
            schema: SchemaText { name: name.to_owned(), text: text(&answer["schema"]), imports },
            references: listed.iter().rev().map(reference).collect(),
        }
    }
}

fn check_type(answer: &Value, expected: SchemaType, what: &str) -> Result<()> {
    let found = answer["schemaType"].as_str().unwrap_or(SchemaType::Avro.name());
    if found == expected.name() {
        return Ok(());
    }
    let message = format!("{what} of the registry has the type {found:.40}, not {}", expected.name());
    let known =
        [SchemaType::Avro, SchemaType::Json, SchemaType::Protobuf].into_iter().find(|known| known.name() == found);
    let hint = known.map(|known| format!("Use the format '{}' for such schemas.", known.format()));
    Err(Error { hint, ..Error::new(Code::Unsupported, message) })
}
