//! The rows of `pg_catalog` that describe the database, its schemas, the roles and the session.

use weir_pg_types::Datum;
use weir_pg_types::strings::quote_identifier;

use super::{Row, UTF8_ENCODING};
use crate::SystemCatalog;
use crate::objects::DEFAULT_SCHEMA_COMMENT;
use crate::oids::{DEFAULT_SCHEMA_OID, DEFAULT_TABLESPACE_OID, SCHEMA_CLASS_OID, database_oid, role_oid};

pub(super) fn databases(catalog: &SystemCatalog) -> Vec<Row> {
    let session = &catalog.session;
    vec![row! {
        oid: database_oid(session.database()), datname: session.database(), datdba: role_oid(session.user()),
        encoding: UTF8_ENCODING, datlocprovider: "b", datallowconn: true, datconnlimit: -1,
        dattablespace: DEFAULT_TABLESPACE_OID, datcollate: "C", datctype: "C", datlocale: "C.UTF-8",
    }]
}

pub(super) fn schemas(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |(oid, name): (&u32, &String)| {
        let owner = catalog.schema_owner(name);
        // Without PostgreSQL's initial grants on `public`, `pg_dump` would write a statement that revokes them.
        let grants = (*oid == DEFAULT_SCHEMA_OID).then(|| {
            let owner = quote_identifier(owner);
            Datum::array([format!("{owner}=UC/{owner}"), format!("=U/{owner}")])
        });
        row! { oid: *oid, nspname: name.as_str(), nspowner: role_oid(owner), nspacl: grants }
    };
    catalog.objects().schemas.iter().map(row).collect()
}

pub(super) fn comments() -> Vec<Row> {
    vec![row! { objoid: DEFAULT_SCHEMA_OID, classoid: SCHEMA_CLASS_OID, description: DEFAULT_SCHEMA_COMMENT }]
}

pub(super) fn roles(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |(oid, name): (&u32, &String)| {
        row! {
            rolname: name.as_str(), rolsuper: false, rolinherit: true, rolcreaterole: false, rolcreatedb: false,
            rolcanlogin: true, rolreplication: false, rolconnlimit: -1, rolpassword: "********", rolbypassrls: false,
            oid: *oid,
        }
    };
    catalog.objects().roles.iter().map(row).collect()
}

pub(super) fn users(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |(oid, name): (&u32, &String)| {
        row! {
            usename: name.as_str(), usesysid: *oid, usecreatedb: false, usesuper: false, userepl: false,
            usebypassrls: false, passwd: "********",
        }
    };
    catalog.objects().roles.iter().map(row).collect()
}

pub(super) fn settings(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |(name, value): (String, String)| {
        let value_type = match value.as_str() {
            "on" | "off" => "bool",
            number if number.parse::<i64>().is_ok() => "integer",
            _ => "string",
        };
        row! {
            name: name, setting: value, category: "Client Connection Defaults", short_desc: "",
            context: "user", vartype: value_type, source: "session", pending_restart: false,
        }
    };
    catalog.session.settings().into_iter().map(row).collect()
}

/// Returns the row of the session itself. It cannot see other sessions.
pub(super) fn activity(catalog: &SystemCatalog) -> Vec<Row> {
    let session = &catalog.session;
    vec![row! {
        datid: database_oid(session.database()), datname: session.database(), pid: session.backend_pid(),
        usesysid: role_oid(session.user()), usename: session.user(),
        application_name: session.setting("application_name"), state: "active", backend_type: "client backend",
    }]
}

pub(super) fn database_statistics(catalog: &SystemCatalog) -> Vec<Row> {
    vec![row! { datid: database_oid(catalog.session.database()), datname: catalog.session.database() }]
}
