//! The transactions of a session, and its changes of settings.
//!
//! A transaction can write one table. Its cursors and its local settings end with it, a rollback restores the settings, and at
//! the levels REPEATABLE READ and SERIALIZABLE all of its statements read the same versions.

use std::sync::Arc;

use weir_pg_types::SqlState;
use weir_pg_types::time::Timestamp;
use weir_types::{Code, Error};

use super::command::TransactionCommand;
use super::session::Session;
use crate::error::{StatementError, StatementResult, state};
use crate::sql::session_settings::{ISOLATION, ISOLATION_LEVELS, READ_ONLY, is_transaction_mode};
use crate::sql::write::PendingChanges;
use crate::sql::{SessionSettings, SettingChange};

const SAVEPOINTS_MAX: usize = 1000;

#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) has_failed: bool,
    settings_before: Arc<SessionSettings>,
    /// The current settings without the local changes.
    settings_after: Arc<SessionSettings>,
    savepoints: Vec<Savepoint>,
}

#[derive(Debug)]
struct Savepoint {
    name: String,
    settings: Arc<SessionSettings>,
    settings_after: Arc<SessionSettings>,
    pending: Option<Arc<PendingChanges>>,
}

impl Transaction {
    fn savepoint(&self, name: &str) -> StatementResult<usize> {
        let position = self.savepoints.iter().rposition(|savepoint| savepoint.name == name);
        position.ok_or_else(|| state::UNDEFINED_SAVEPOINT.error(format!("savepoint \"{name}\" does not exist")))
    }
}

impl Session<'_> {
    /// Executes a statement, and returns its command tag.
    pub(super) fn control_transaction(&mut self, command: &TransactionCommand) -> StatementResult<&'static str> {
        Ok(match (command, &mut self.transaction) {
            (TransactionCommand::Begin(modes, tag), _) => self.begin(modes).map(|()| tag)?,
            (TransactionCommand::Commit, _) => self.end_transaction(true),
            (TransactionCommand::Rollback, _) => self.end_transaction(false),
            (_, None) => {
                return Err(state::NO_ACTIVE_TRANSACTION.error("savepoints can only be used in transaction blocks"));
            }
            (TransactionCommand::Savepoint(name), Some(transaction)) => {
                if transaction.savepoints.len() >= SAVEPOINTS_MAX {
                    let message = format!("the transaction has {SAVEPOINTS_MAX} savepoints");
                    return Err(SqlState::PROGRAM_LIMIT_EXCEEDED.error(message).with_hint("RELEASE some."));
                }
                transaction.savepoints.push(Savepoint {
                    name: name.clone(),
                    settings: Arc::clone(&self.scope.settings),
                    settings_after: Arc::clone(&transaction.settings_after),
                    pending: self.scope.pending.clone(),
                });
                "SAVEPOINT"
            }
            (TransactionCommand::Release(name), Some(transaction)) => {
                transaction.savepoints.truncate(transaction.savepoint(name)?);
                "RELEASE"
            }
            (TransactionCommand::RollbackTo(name), Some(transaction)) => {
                let position = transaction.savepoint(name)?;
                transaction.savepoints.truncate(position + 1);
                self.scope.settings = Arc::clone(&transaction.savepoints[position].settings);
                transaction.settings_after = Arc::clone(&transaction.savepoints[position].settings_after);
                self.writer.roll_back(&mut self.scope, transaction.savepoints[position].pending.clone());
                transaction.has_failed = false;
                "ROLLBACK"
            }
        })
    }

    /// Executes `COMMIT`, and returns its command tag. The transaction ends even if its writes cannot be committed.
    pub(super) async fn commit(&mut self) -> StatementResult<&'static str> {
        let has_failed = self.transaction.as_ref().is_some_and(|transaction| transaction.has_failed);
        let committed = if has_failed { Ok(()) } else { self.commit_write().await };
        let command = if committed.is_ok() { TransactionCommand::Commit } else { TransactionCommand::Rollback };
        committed.and(self.control_transaction(&command))
    }

    fn begin(&mut self, modes: &[SettingChange]) -> StatementResult<()> {
        if self.transaction.is_some() {
            return Ok(());
        }
        let settings = Arc::clone(&self.scope.settings);
        self.scope.transaction_time = Some(Timestamp::now());
        self.transaction = Some(Transaction {
            has_failed: false,
            settings_before: Arc::clone(&settings),
            settings_after: Arc::clone(&settings),
            savepoints: Vec::new(),
        });
        // A later change of the defaults does not affect this transaction.
        let defaults = [ISOLATION, READ_ONLY].map(|name| SettingChange {
            name: name.to_owned(),
            value: settings.get(name).map(str::to_owned),
            is_local: true,
        });
        self.change_settings(&defaults)?;
        self.change_settings(modes)
    }

    /// Ends the transaction, and returns the command tag.
    fn end_transaction(&mut self, wants_commit: bool) -> &'static str {
        let transaction = self.transaction.take();
        let commits = wants_commit && !transaction.as_ref().is_some_and(|transaction| transaction.has_failed);
        if let Some(Transaction { settings_before, settings_after, .. }) = transaction {
            self.scope.settings = if commits { settings_after } else { settings_before };
        }
        self.scope.transaction_time = None;
        self.scope.pinned = None;
        self.writer.roll_back(&mut self.scope, None);
        self.portals.retain(|_, portal| portal.outlives_transaction);
        self.leader_session.discard_set();
        if commits { "COMMIT" } else { "ROLLBACK" }
    }

    pub(super) fn change_settings(&mut self, changes: &[SettingChange]) -> StatementResult<()> {
        for SettingChange { name, value, is_local } in changes {
            let is_local = *is_local || is_transaction_mode(name);
            let mut settings = SessionSettings::clone(&self.scope.settings);
            settings.set(name, value.as_deref())?;
            match &mut self.transaction {
                None if is_local => continue,
                Some(transaction) if !is_local => {
                    Arc::make_mut(&mut transaction.settings_after).set(name, value.as_deref())?;
                }
                Some(_) if name == ISOLATION => {
                    let is_repeatable = ISOLATION_LEVELS[..2].iter().any(|level| settings.get(name) == Some(level));
                    self.scope.pinned = is_repeatable.then(|| self.scope.pinned.take().unwrap_or_default());
                }
                _ => {}
            }
            self.scope.settings = Arc::new(settings);
        }
        Ok(())
    }

    pub(super) fn check_not_read_only(&self) -> StatementResult<()> {
        if self.scope.settings.get(READ_ONLY) != Some("on") {
            return Ok(());
        }
        let error = Error::new(Code::FailedPrecondition, "cannot execute this statement in a read-only transaction");
        Err(StatementError::new(state::READ_ONLY_TRANSACTION, error))
    }
}
