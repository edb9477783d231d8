//! Translates between the names and the ids of objects, for `regclass` and the other aliases of `oid`.

use weir_pg_types::strings::quote_identifier;
use weir_pg_types::{Error, ObjectNames, Result, Scalar, SqlState};

use crate::objects::{CATALOG_SCHEMA, Relation};
use crate::routines::{FUNCTIONS, OPERATORS, Routine, Routines};
use crate::types::{TypeDescription, type_name};
use crate::{SystemCatalog, oids};

impl ObjectNames for SystemCatalog {
    fn oid(&self, alias: Scalar, name: &str) -> Result<u32> {
        match alias {
            Scalar::RegClass => Ok(self.relation_named(name)?.oid),
            Scalar::RegType => Ok(TypeDescription::named(name)?.oid),
            Scalar::RegNamespace => self.schema_oid(&single_identifier(name)?),
            Scalar::RegRole => self.role_oid(&single_identifier(name)?),
            Scalar::RegProc => routine_oid(&FUNCTIONS, "function", name),
            Scalar::RegOper => routine_oid(&OPERATORS, "operator", name),
            Scalar::RegProcedure => signature_oid(&FUNCTIONS, "function", name),
            Scalar::RegOperator => signature_oid(&OPERATORS, "operator", name),
            _ => Err(Error::internal(format!("{alias:?} is not an alias of oid"))),
        }
    }

    fn name(&self, alias: Scalar, oid: u32) -> Option<String> {
        match alias {
            Scalar::RegClass => Some(self.shortest_name(self.objects().relation(oid)?)),
            Scalar::RegType => Some(TypeDescription::with_oid(oid)?.standard_name.clone()),
            Scalar::RegNamespace => Some(quote_identifier(self.objects().schemas.get(&oid)?)),
            Scalar::RegRole => Some(quote_identifier(self.objects().roles.get(&oid)?)),
            Scalar::RegProc => routine_name(&FUNCTIONS, oid, quote_identifier),
            Scalar::RegOper => routine_name(&OPERATORS, oid, str::to_owned),
            Scalar::RegProcedure => {
                let function = FUNCTIONS.with_oid(oid)?;
                Some(format!("{}({})", quote_identifier(&function.name), type_list(function)))
            }
            Scalar::RegOperator => {
                let operator = OPERATORS.with_oid(oid)?;
                let left = if operator.parameter_oids.len() == 1 { "NONE," } else { "" };
                Some(format!("{}({left}{})", operator.name, type_list(operator)))
            }
            _ => None,
        }
    }
}

impl SystemCatalog {
    /// Returns the relation that SQL calls `text`.
    pub(crate) fn relation_named(&self, text: &str) -> Result<&Relation> {
        let parts = identifiers(text)?;
        let found = match &parts[..] {
            [name] => self.visible_relation(name),
            [database, _, _] if database != self.session.database() => {
                let message = format!("cross-database references are not implemented: \"{}\"", parts.join("."));
                return Err(SqlState::FEATURE_NOT_SUPPORTED.error(message));
            }
            [schema, name] | [_, schema, name] => {
                self.schema_oid(schema)?;
                self.objects().relation_named(schema, name)
            }
            _ => return Err(SqlState::SYNTAX_ERROR.error(format!("improper relation name: {text}"))),
        };
        found.ok_or_else(|| SqlState::UNDEFINED_TABLE.error(format!("relation \"{}\" does not exist", parts.join("."))))
    }

    /// Returns the name of a relation in SQL, with its schema only if the search path does not find it.
    pub(crate) fn shortest_name(&self, relation: &Relation) -> String {
        if self.is_visible(relation) { quote_identifier(relation.name()) } else { relation.qualified_name() }
    }

    pub(crate) fn schema_oid(&self, name: &str) -> Result<u32> {
        if !self.objects().has_schema(name) {
            return Err(SqlState::INVALID_SCHEMA_NAME.error(format!("schema \"{name}\" does not exist")));
        }
        Ok(oids::schema_oid(name))
    }

    pub(crate) fn role_oid(&self, name: &str) -> Result<u32> {
        let found = self.objects().roles.iter().find(|(_, role)| *role == name).map(|(oid, _)| *oid);
        found.ok_or_else(|| SqlState::UNDEFINED_OBJECT.error(format!("role \"{name}\" does not exist")))
    }

    pub(crate) fn database_oid(&self, name: &str) -> Result<u32> {
        const INVALID_CATALOG_NAME: SqlState = SqlState("3D000");
        if name != self.session.database() {
            return Err(INVALID_CATALOG_NAME.error(format!("database \"{name}\" does not exist")));
        }
        Ok(oids::database_oid(name))
    }
}

fn invalid_name() -> Error {
    SqlState::INVALID_NAME.error("invalid name syntax")
}

/// Splits a qualified name. The parts without quotes are folded to lower case.
fn identifiers(text: &str) -> Result<Vec<String>> {
    let mut parts = Vec::new();
    let mut rest = text.trim();
    loop {
        let mut part = String::new();
        if rest.starts_with('"') {
            // A doubled quote continues the identifier.
            while let Some(quoted) = rest.strip_prefix('"') {
                let (content, after) = quoted.split_once('"').ok_or_else(invalid_name)?;
                part.push_str(content);
                part.extend(after.starts_with('"').then_some('"'));
                rest = after;
            }
        } else {
            let end = rest.find(|next: char| next == '.' || next.is_whitespace()).unwrap_or(rest.len());
            if end == 0 {
                return Err(invalid_name());
            }
            part = rest[..end].to_ascii_lowercase();
            rest = &rest[end..];
        }
        parts.push(part);
        if rest.is_empty() {
            return Ok(parts);
        }
        rest = rest.trim_start().strip_prefix('.').ok_or_else(invalid_name)?.trim_start();
    }
}

fn single_identifier(text: &str) -> Result<String> {
    let [name] = identifiers(text)?.try_into().map_err(|_| invalid_name())?;
    Ok(name)
}

/// Returns the routines that have a name, which may be qualified.
fn candidates<'a>(routines: &'a Routines, text: &str) -> Result<Vec<&'a Routine>> {
    let parts = identifiers(text)?;
    let (schema, name) = match &parts[..] {
        [name] => (CATALOG_SCHEMA, name),
        [schema, name] => (schema.as_str(), name),
        _ => return Ok(Vec::new()),
    };
    Ok(routines.named(name).iter().filter(|routine| routine.schema() == schema).collect())
}

fn undefined_routine(noun: &str, text: &str) -> Error {
    SqlState::UNDEFINED_FUNCTION.error(format!("{noun} \"{text}\" does not exist"))
}

fn routine_oid(routines: &Routines, noun: &str, text: &str) -> Result<u32> {
    match candidates(routines, text)?[..] {
        [] => Err(undefined_routine(noun, text)),
        [routine] => Ok(routine.oid),
        _ => Err(SqlState::AMBIGUOUS_FUNCTION.error(format!("more than one {noun} named \"{text}\""))),
    }
}

fn signature_oid(routines: &Routines, noun: &str, text: &str) -> Result<u32> {
    let Some((name, list)) = text.trim().strip_suffix(')').and_then(|text| text.split_once('(')) else {
        return Err(SqlState::INVALID_TEXT_REPRESENTATION.error("expected a list of argument types in parentheses"));
    };
    let types = list.split(',').map(str::trim).filter(|name| !name.is_empty() && !name.eq_ignore_ascii_case("none"));
    let oids = types.map(|name| Ok(TypeDescription::named(name)?.oid)).collect::<Result<Vec<_>>>()?;
    let found = candidates(routines, name)?.into_iter().find(|routine| routine.declared_oids() == oids);
    found.map(|routine| routine.oid).ok_or_else(|| undefined_routine(noun, text))
}

/// Returns the name of a routine, with its schema if the name alone would not be read as this routine.
fn routine_name(routines: &Routines, oid: u32, quote: fn(&str) -> String) -> Option<String> {
    let routine = routines.with_oid(oid)?;
    let name = quote(&routine.name);
    let is_unique = routine.schema() == CATALOG_SCHEMA && routines.named(&routine.name).len() == 1;
    Some(if is_unique { name } else { format!("{}.{name}", routine.schema()) })
}

fn type_list(routine: &Routine) -> String {
    routine.declared_oids().into_iter().map(type_name).collect::<Vec<_>>().join(",")
}
