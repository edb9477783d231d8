//! Sends Weir's own statements to the leader, and keeps the part of the session that they change.

use std::sync::Arc;

use serde_json::{Map, Value};
use weir_functions::postgres::foreign::zone_name;
use weir_pg_types::{Context, Datum};
use weir_sql::VIEW_TIME_ZONE;
use weir_types::declared;
use weir_types::{Code, Error};

use super::output;
use super::session::Session;
use crate::error::StatementResult;
use crate::leader::Executed;
use crate::sql::session_settings::SEARCH_PATH;
use crate::sql::{Rows, SettingChange, search_path_of};

/// The maximum length of a statement set, which is that of a script.
const SET_BYTES_MAX: usize = 1 << 20;

/// The session as the leader knows it.
#[derive(Debug, Default)]
pub(super) struct LeaderSession {
    session: declared::Session,
    /// The text of the statement set that is being collected. Clients such as psql send its statements one by one.
    statement_set: Option<String>,
}

impl LeaderSession {
    pub(super) fn is_in_set(&self) -> bool {
        self.statement_set.is_some()
    }

    pub(super) fn temporary_names(&self) -> Vec<String> {
        self.session.temporary.iter().map(|declared| declared.name.clone()).collect()
    }

    pub(super) fn discard_set(&mut self) {
        self.statement_set = None;
    }

    /// Begins a statement set, and returns the command tag.
    pub(super) fn begin_set(&mut self, text: &str) -> StatementResult<&'static str> {
        if self.statement_set.replace(format!("{text}\n;")).is_some() {
            self.statement_set = None;
            return Err(Error::new(Code::InvalidSql, "a statement set has no END").with_hint("Begin it again.").into());
        }
        Ok("BEGIN STATEMENT SET")
    }
}

impl Session<'_> {
    /// Executes a statement, or adds it to the current statement set.
    pub(super) async fn forward(&mut self, text: &str) -> StatementResult<()> {
        self.check_not_read_only()?;
        if let Some(set) = &mut self.leader_session.statement_set {
            // A set that is too long keeps its mark, so that its END fails and none of its statements runs alone.
            if set.len() <= SET_BYTES_MAX {
                *set += &format!("\n{text}\n;");
            }
            return Ok(());
        }
        let executed = Box::pin(self.execute_in_dialect(text)).await?;
        executed.job.iter().for_each(|(id, name)| self.notify(&format!("job {id} ({name}) submitted")));
        executed.text.lines().for_each(|line| self.notify(line));
        // The session's next read must see the effect.
        let grant = self.engine.leader.open_tables(&self.scope.login, &self.scope.namespace);
        let grant = output::interruptible(self.wire, &self.cancellation, async { Ok(grant.await?) }).await?;
        self.scope.log_index = grant.log_index;
        self.scope.pinned = self.scope.pinned.as_ref().map(|_| Arc::default());
        Ok(())
    }

    /// Executes the collected statement set, and returns the command tag.
    pub(super) async fn end_statement_set(&mut self) -> StatementResult<&'static str> {
        let set = self.leader_session.statement_set.take().unwrap_or_default();
        self.forward(&format!("{set}\nEND")).await.map(|()| "END")
    }

    /// Returns the result of a SHOW, DESCRIBE or EXPLAIN. All of its columns are strings.
    pub(super) async fn describe_at_leader(&mut self, text: &str) -> StatementResult<Rows> {
        let is_list = text.trim_start().get(..4).is_some_and(|word| word.eq_ignore_ascii_case("show"));
        let Executed { text, rows, .. } = self.execute_at_leader(text).await?;
        let objects: Vec<Map<String, Value>> = rows.iter().filter_map(|row| serde_json::from_str(row).ok()).collect();
        let Some(first) = objects.first() else {
            // The text of an empty list is its header.
            return Ok(Rows::of_text(&["result"], text.lines().filter(|_| !is_list).map(Datum::from).collect()));
        };
        // The members of an object have no order, so put those first that identify the row.
        let mut names: Vec<&str> = first.keys().map(String::as_str).collect();
        names.sort_by_key(|name| (!name.ends_with("name"), !["type", "status"].contains(name)));
        let cell = |value: Option<&Value>| match value {
            None | Some(Value::Null) => Datum::Null,
            Some(Value::String(text)) => text.as_str().into(),
            Some(other) => other.to_string().into(),
        };
        let values = objects.iter().flat_map(|object| names.iter().map(|name| cell(object.get(*name))));
        Ok(Rows::of_text(&names, values.collect()))
    }

    pub(super) async fn execute_at_leader(&mut self, text: &str) -> StatementResult<Executed> {
        let database = self.scope.database().to_owned();
        let mut session = declared::Session { database: database.clone(), ..self.leader_session.session.clone() };
        let time_zone = zone_name(&Context { time_zone: self.scope.settings.time_zone.clone(), ..Context::default() });
        let adds_time_zone =
            &*time_zone != "UTC" && may_create_view(text) && !session.settings.contains_key(VIEW_TIME_ZONE);
        session.settings.extend(adds_time_zone.then(|| (VIEW_TIME_ZONE.to_owned(), time_zone.to_string())));
        let call = self.engine.leader.execute(
            &self.scope.login,
            &self.scope.namespace,
            session,
            self.scope.databases(),
            text.to_owned(),
        );
        let mut executed =
            output::interruptible(self.wire, &self.cancellation, async { Ok(Box::pin(call).await?) }).await?;
        executed.warnings.iter().for_each(|warning| self.warn(warning));
        if let Some(mut session) = executed.session.take() {
            session.settings.retain(|key, _| !adds_time_zone || key != VIEW_TIME_ZONE);
            let path = search_path_of(&session.database);
            // The search path may name schemas that do not exist, so only `USE` changes it.
            let is_use = text.split_whitespace().next().is_some_and(|word| word.eq_ignore_ascii_case("use"));
            if is_use && path != search_path_of(&database) {
                let change = SettingChange { name: SEARCH_PATH.to_owned(), value: Some(path), is_local: false };
                self.change_settings(&[change])?;
            }
            self.leader_session.session = session;
        }
        Ok(executed)
    }
}

/// Other statements must not store the client's time zone with their jobs.
fn may_create_view(text: &str) -> bool {
    ["materialized", "view"].iter().all(|wanted| text.split_whitespace().any(|word| word.eq_ignore_ascii_case(wanted)))
}
