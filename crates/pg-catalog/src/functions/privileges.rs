//! The functions on privileges.
//!
//! A session sees only the objects that it may read, and it can change none of them as PostgreSQL would. It does not know
//! the privileges of other users, so inquiries about those return NULL.

use weir_pg_types::params::{BOOL, CHAR, INT2, NAME, OID, TEXT};
use weir_pg_types::strings::quote_identifier;
use weir_pg_types::{Call, Datum, ObjectNames, Param, Result, Scalar, SqlState};

use super::{Library, oid, record, relation};
use crate::{SystemCatalog, oids};

const ACL: Param = Param::Array(Scalar::AclItem);
const GRANT_COLUMNS: &[(&str, Param)] =
    &[("grantor", OID), ("grantee", OID), ("privilege_type", TEXT), ("is_grantable", BOOL)];

/// The letters of the privileges in an `aclitem`, in their order.
const PRIVILEGES: [(char, &str); 15] = [
    ('a', "INSERT"),
    ('r', "SELECT"),
    ('w', "UPDATE"),
    ('d', "DELETE"),
    ('D', "TRUNCATE"),
    ('x', "REFERENCES"),
    ('t', "TRIGGER"),
    ('X', "EXECUTE"),
    ('U', "USAGE"),
    ('C', "CREATE"),
    ('T', "TEMPORARY"),
    ('c', "CONNECT"),
    ('s', "SET"),
    ('A', "ALTER SYSTEM"),
    ('m', "MAINTAIN"),
];

/// The letter of each kind of object, with the default privileges of all users and those of the owner.
const DEFAULT_PRIVILEGES: [(&str, &str, &str); 13] = [
    ("c", "", ""),
    ("d", "Tc", "CTc"),
    ("f", "X", "X"),
    ("F", "", "U"),
    ("l", "U", "U"),
    ("L", "", "rw"),
    ("n", "", "UC"),
    ("p", "", "sA"),
    ("r", "", "arwdDxtm"),
    ("s", "", "rwU"),
    ("S", "", "U"),
    ("t", "", "C"),
    ("T", "U", "U"),
];

/// A function such as `has_table_privilege`.
struct Inquiry {
    name: &'static str,
    /// The letters of the privileges that apply to the kind of object.
    valid: &'static str,
    /// The letters of the privileges that the session has.
    held: &'static str,
    /// Returns whether the object in an argument exists. An unknown name is an error.
    exists: fn(&SystemCatalog, &Call<'_>, usize) -> Result<bool>,
}

const INQUIRIES: &[Inquiry] = &[
    Inquiry { name: "has_any_column_privilege", valid: "arwx", held: "r", exists: has_relation },
    Inquiry { name: "has_database_privilege", valid: "CTc", held: "c", exists: has_database },
    Inquiry { name: "has_foreign_data_wrapper_privilege", valid: "U", held: "", exists: |_, _, _| Ok(false) },
    Inquiry {
        name: "has_function_privilege",
        valid: "X",
        held: "X",
        exists: |catalog, call, index| has_object(catalog, Scalar::RegProcedure, call, index),
    },
    Inquiry { name: "has_language_privilege", valid: "U", held: "", exists: |_, _, _| Ok(true) },
    Inquiry { name: "has_schema_privilege", valid: "UC", held: "U", exists: has_schema },
    Inquiry { name: "has_sequence_privilege", valid: "rwU", held: "", exists: |_, _, _| Ok(false) },
    Inquiry { name: "has_server_privilege", valid: "U", held: "", exists: |_, _, _| Ok(false) },
    Inquiry { name: "has_table_privilege", valid: "arwdDxtm", held: "r", exists: has_relation },
    Inquiry { name: "has_tablespace_privilege", valid: "C", held: "", exists: |_, _, _| Ok(true) },
    Inquiry {
        name: "has_type_privilege",
        valid: "U",
        held: "U",
        exists: |catalog, call, index| has_object(catalog, Scalar::RegType, call, index),
    },
];
const COLUMN_INQUIRY: Inquiry = Inquiry { name: "has_column_privilege", valid: "arwx", held: "r", exists: has_column };

pub(super) fn register(library: &mut Library) {
    for user in [&[][..], &[NAME], &[OID]] {
        let has_user = !user.is_empty();
        for object in [TEXT, OID] {
            for inquiry in INQUIRIES {
                let parameters = [user, &[object, TEXT]].concat();
                library.scalar(inquiry.name, &parameters, BOOL, move |catalog, call| {
                    inquiry.answer(catalog, call, has_user)
                });
            }
            for column in [TEXT, INT2] {
                let parameters = [user, &[object, column, TEXT]].concat();
                library.scalar(COLUMN_INQUIRY.name, &parameters, BOOL, move |catalog, call| {
                    COLUMN_INQUIRY.answer(catalog, call, has_user)
                });
            }
        }
        for role in [NAME, OID] {
            // No role is a member of another.
            library.scalar("pg_has_role", &[user, &[role, TEXT]].concat(), BOOL, move |catalog, call| {
                Ok((subject(catalog, call, has_user)? == role_argument(catalog, call, has_user.into())?).into())
            });
        }
    }
    library.scalar("acldefault", &[CHAR, OID], ACL, default_privileges);
    library.set("aclexplode", &[ACL], GRANT_COLUMNS, grants);
}

impl Inquiry {
    fn answer(&self, catalog: &SystemCatalog, call: &Call<'_>, has_user: bool) -> Result<Datum> {
        let is_own = subject(catalog, call, has_user)? == oids::role_oid(catalog.session.user());
        let exists = (self.exists)(catalog, call, has_user.into())?;
        let mut has_any = false;
        for privilege in call.text(call.arguments.len() - 1)?.split(',') {
            has_any |= self.is_held(privilege.trim())?;
        }
        Ok((is_own && exists).then_some(has_any).into())
    }

    fn is_held(&self, privilege: &str) -> Result<bool> {
        let upper_case = privilege.to_ascii_uppercase();
        let grantable = upper_case.strip_suffix(" WITH GRANT OPTION");
        let name = grantable.unwrap_or(&upper_case);
        let name = if name == "TEMP" { "TEMPORARY" } else { name };
        match PRIVILEGES.iter().find(|(letter, known)| *known == name && self.valid.contains(*letter)) {
            Some((letter, _)) => Ok(grantable.is_none() && self.held.contains(*letter)),
            None => {
                Err(SqlState::INVALID_PARAMETER_VALUE.error(format!("unrecognized privilege type: \"{privilege}\"")))
            }
        }
    }
}

/// Returns the id of the role about which a call asks.
fn subject(catalog: &SystemCatalog, call: &Call<'_>, has_user: bool) -> Result<u32> {
    if has_user { role_argument(catalog, call, 0) } else { Ok(oids::role_oid(catalog.session.user())) }
}

fn role_argument(catalog: &SystemCatalog, call: &Call<'_>, index: usize) -> Result<u32> {
    match call.get(index).as_text() {
        Some("public") => Ok(0),
        Some(name) => catalog.role_oid(name),
        None => oid(call, index),
    }
}

fn has_relation(catalog: &SystemCatalog, call: &Call<'_>, index: usize) -> Result<bool> {
    Ok(relation(catalog, call, index)?.is_some())
}

fn has_column(catalog: &SystemCatalog, call: &Call<'_>, index: usize) -> Result<bool> {
    let Some(table) = relation(catalog, call, index)? else { return Ok(false) };
    match call.get(index + 1).as_text() {
        Some(name) if table.columns().iter().any(|column| &*column.name == name) => Ok(true),
        Some(name) => {
            let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name());
            Err(SqlState::UNDEFINED_COLUMN.error(message))
        }
        None => Ok((1..=table.columns().len() as i64).contains(&call.int(index + 1)?)),
    }
}

fn has_schema(catalog: &SystemCatalog, call: &Call<'_>, index: usize) -> Result<bool> {
    match call.get(index).as_text() {
        Some(name) => catalog.schema_oid(name).map(|_| true),
        None => Ok(catalog.objects().schemas.contains_key(&oid(call, index)?)),
    }
}

fn has_database(catalog: &SystemCatalog, call: &Call<'_>, index: usize) -> Result<bool> {
    match call.get(index).as_text() {
        Some(name) => catalog.database_oid(name).map(|_| true),
        None => Ok(oid(call, index)? == oids::database_oid(catalog.session.database())),
    }
}

fn has_object(catalog: &SystemCatalog, alias: Scalar, call: &Call<'_>, index: usize) -> Result<bool> {
    match call.get(index).as_text() {
        Some(name) => catalog.oid(alias, name).map(|_| true),
        None => Ok(catalog.name(alias, oid(call, index)?).is_some()),
    }
}

fn default_privileges(catalog: &SystemCatalog, call: &Call<'_>) -> Result<Datum> {
    let kind = call.text(0)?;
    let Some((_, public, own)) = DEFAULT_PRIVILEGES.iter().find(|(letter, ..)| *letter == kind) else {
        return Err(SqlState::INVALID_PARAMETER_VALUE.error(format!("unrecognized object type abbreviation: {kind}")));
    };
    let owner_oid = oid(call, 1)?;
    let owner =
        catalog.objects().roles.get(&owner_oid).map_or_else(|| owner_oid.to_string(), |name| quote_identifier(name));
    let items = [("", public), (&owner, own)].into_iter().filter(|(_, letters)| !letters.is_empty());
    Ok(Datum::array(items.map(|(grantee, letters)| format!("{grantee}={letters}/{owner}"))))
}

/// Returns a row for each privilege in items of the form `grantee=letters/grantor`.
fn grants(catalog: &SystemCatalog, call: &Call<'_>) -> Result<Vec<Datum>> {
    let role = |name: &str| match name {
        "" => Ok(0),
        _ => name.parse().or_else(|_| catalog.oid(Scalar::RegRole, name)),
    };
    let mut rows = Vec::new();
    for item in call.array(0)?.elements.iter().filter_map(Datum::as_text) {
        let malformed = || SqlState::INVALID_TEXT_REPRESENTATION.error(format!("invalid aclitem: \"{item}\""));
        let (grantee, rest) = item.split_once('=').ok_or_else(malformed)?;
        let (letters, grantor) = rest.split_once('/').ok_or_else(malformed)?;
        for (letter, name) in PRIVILEGES {
            if let Some((_, after)) = letters.split_once(letter) {
                rows.push(record([
                    role(grantor)?.into(),
                    role(grantee)?.into(),
                    name.into(),
                    after.starts_with('*').into(),
                ]));
            }
        }
    }
    Ok(rows)
}
