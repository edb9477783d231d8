//! The functions that describe the session and the server.

use weir_pg_types::params::{BOOL, CHAR, INT4, INT8, NAME, OID, TEXT};
use weir_pg_types::strings::{Keyword, KeywordCategory};
use weir_pg_types::{Call, Datum, Param, Result, Scalar, SqlState, Volatility};

use super::{Library, record};
use crate::relations::UTF8_ENCODING;
use crate::{POSTGRES_VERSION, SystemCatalog};

const KEYWORD_COLUMNS: &[(&str, Param)] =
    &[("word", TEXT), ("catcode", CHAR), ("barelabel", BOOL), ("catdesc", TEXT), ("baredesc", TEXT)];

pub(super) fn register(library: &mut Library) {
    library.scalar("version", &[], TEXT, |catalog, _| {
        let version = catalog.session.setting("server_version");
        let version = version.as_deref().unwrap_or(POSTGRES_VERSION);
        Ok(format!("PostgreSQL {version} on {}-{}, 64-bit", std::env::consts::ARCH, std::env::consts::OS).into())
    });
    for name in ["current_database", "current_catalog"] {
        library.scalar(name, &[], NAME, |catalog, _| Ok(catalog.session.database().into()));
    }
    for name in ["current_user", "current_role", "session_user", "user", "getpgusername"] {
        library.scalar(name, &[], NAME, |catalog, _| Ok(catalog.session.user().into()));
    }
    library
        .scalar("current_schema", &[], NAME, |catalog, _| Ok(catalog.session.search_path().into_iter().next().into()));
    library.scalar("current_schemas", &[BOOL], Param::Array(Scalar::Name), |catalog, call| {
        Ok(Datum::array(if call.bool(0)? { catalog.effective_search_path() } else { catalog.session.search_path() }))
    });
    library.scalar("pg_backend_pid", &[], INT4, |catalog, _| Ok(catalog.session.backend_pid().into()));

    library.scalar("current_setting", &[TEXT], TEXT, current_setting);
    library.scalar("current_setting", &[TEXT, BOOL], TEXT, current_setting);
    library
        .scalar("set_config", &[TEXT, TEXT, BOOL], TEXT, set_config)
        .accepts_nulls()
        .with_volatility(Volatility::Volatile);

    library.constant("pg_client_encoding", &[], NAME, "UTF8".into());
    library.constant("getdatabaseencoding", &[], NAME, "UTF8".into());
    library.scalar("pg_encoding_to_char", &[INT4], NAME, |_, call| {
        Ok(if call.int(0)? == i64::from(UTF8_ENCODING) { "UTF8" } else { "" }.into())
    });
    library.scalar("pg_char_to_encoding", &[NAME], INT4, |_, call| {
        Ok(if call.text(0)?.replace('-', "").eq_ignore_ascii_case("utf8") { UTF8_ENCODING } else { -1 }.into())
    });
    library.set("pg_get_keywords", &[], KEYWORD_COLUMNS, |_, _| {
        let mut keywords: Vec<Keyword> = Keyword::all().collect();
        keywords.sort_by_key(|keyword| keyword.word);
        Ok(keywords.into_iter().map(keyword_row).collect())
    });
    register_absent_features(library);
}

/// Defines the functions about recovery, temporary schemas, transaction ids and addresses.
fn register_absent_features(library: &mut Library) {
    library.constant("pg_is_in_recovery", &[], BOOL, false.into());
    library.constant("pg_jit_available", &[], BOOL, false.into());
    library.constant("pg_my_temp_schema", &[], OID, 0.into());
    library.constant("pg_is_other_temp_schema", &[OID], BOOL, false.into());
    library.constant("pg_advisory_unlock_all", &[], Param::Scalar(Scalar::Void), "".into());
    library.constant("pg_last_xact_replay_timestamp", &[], Param::Scalar(Scalar::TimestampTz), Datum::Null);
    for name in ["txid_current_if_assigned", "pg_current_xact_id_if_assigned"] {
        library.constant(name, &[], INT8, Datum::Null);
    }
    // Transactions have no ids. Their start time also is constant within one, and increases from one to the next.
    for name in ["txid_current", "pg_current_xact_id"] {
        library.scalar(name, &[], INT8, |_, call| Ok(call.context.transaction_time.microseconds.into()));
    }
    // PostgreSQL also returns NULL from the functions on addresses, if a client uses a Unix-domain socket.
    for name in
        ["system_user", "inet_client_addr", "inet_server_addr", "pg_last_wal_receive_lsn", "pg_last_wal_replay_lsn"]
    {
        library.constant(name, &[], TEXT, Datum::Null);
    }
    for name in ["inet_client_port", "inet_server_port"] {
        library.constant(name, &[], INT4, Datum::Null);
    }
}

fn current_setting(catalog: &SystemCatalog, call: &Call<'_>) -> Result<Datum> {
    let name = call.text(0)?;
    match catalog.session.setting(&name.to_lowercase()) {
        None if *call.get(1) != Datum::Bool(true) => {
            Err(SqlState::UNDEFINED_OBJECT.error(format!("unrecognized configuration parameter \"{name}\"")))
        }
        value => Ok(value.into()),
    }
}

fn set_config(catalog: &SystemCatalog, call: &Call<'_>) -> Result<Datum> {
    let Some(name) = call.get(0).as_text() else {
        return Err(SqlState::NULL_VALUE_NOT_ALLOWED.error("SET requires parameter name"));
    };
    let is_local = *call.get(2) == Datum::Bool(true);
    Ok(catalog.session.set_config(&name.to_lowercase(), call.get(1).as_text(), is_local)?.into())
}

fn keyword_row(keyword: Keyword) -> Datum {
    let (code, category) = match keyword.category {
        KeywordCategory::Unreserved => ("U", "unreserved"),
        KeywordCategory::ColumnName => ("C", "unreserved (cannot be function or type name)"),
        KeywordCategory::TypeOrFunctionName => ("T", "reserved (can be function or type name)"),
        KeywordCategory::Reserved => ("R", "reserved"),
    };
    let is_bare_label = keyword.is_bare_label();
    let label = if is_bare_label { "can be bare label" } else { "requires AS" };
    record([keyword.word.into(), code.into(), is_bare_label.into(), category.into(), label.into()])
}
