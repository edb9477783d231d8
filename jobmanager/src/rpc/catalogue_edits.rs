//! Renames and replaces the objects of the catalogue, together with the groups that depend on them.
//!
//! A statement takes the turns of these groups, changes the declarations, and updates one group after another. If an update
//! fails, it restores the declarations and the groups that it has changed.
//!
//! Invariant: no other statement updates these groups in between, so none applies a change that is not its own. The work
//! continues if the client disconnects. If the leader stops, `RESUME` applies a replaced declaration.

use std::collections::{BTreeMap, BTreeSet};

use weir_access::CallContext;
use weir_coordination::metadata::{CatalogueObject, Declare, JobRecord, State};
use weir_proto::pb::client::v1 as pb;
use weir_sql::{CatalogueNames, Planned, TableGroup, TableUse};
use weir_types::declared::{Declaration, DeclarationChange, ObjectKind, Session};
use weir_types::ids::{JobId, RequestId};
use weir_types::quota::or_default;
use weir_types::{Code, Error, Result};

use super::ask;
use super::group_tables::frozen_tables;
use super::group_turns::{GroupKey, GroupTurn};
use super::session_names::catalogue_names;
use super::statements::Statements;
use super::table_statements::{Holder, ScriptEdit, keeps_definitions};
use crate::access::idempotency::DECLARATION_PREFIX;
use crate::cluster::metadata::Machine;
use crate::event::{Event, Request};

const JOINT_CHANGE_HINT: &str = "To change the address or the login of several tables, `weir suspend` the job of their \
    group, alter each table, and run ALTER MATERIALIZED TABLE … RESUME.";

/// A change of the catalogue that groups must follow.
#[derive(Default)]
struct CatalogueEdit {
    /// The changes of declarations, each list with the owner of its objects.
    changes: Vec<(String, Vec<DeclarationChange>)>,
    /// See [`Planned::stored_tables`].
    stored_tables: Vec<TableUse>,
    /// The jobs of the groups, each after those whose tables it reads.
    groups: Vec<(JobId, GroupKey)>,
    renaming: Option<Renaming>,
}

#[derive(Clone)]
struct Renaming {
    from: String,
    to: String,
    /// The names before the statement.
    names: CatalogueNames,
}

impl Renaming {
    /// Returns a group with the new name in its definitions.
    fn applied_to(&self, mut group: TableGroup) -> Result<TableGroup> {
        for old in group.definitions().to_vec() {
            let mut new = self.names.table_after_rename(&old, &self.from, &self.to).unwrap_or_else(|| old.clone());
            if old.name == self.from {
                new.name.clone_from(&self.to);
            }
            group.replace(&old.name, new)?;
        }
        Ok(group)
    }
}

impl Statements {
    /// Stores the changes that a planned statement makes to the catalogue, and applies them to their dependants.
    pub(super) async fn change_catalogue(
        &self,
        context: &CallContext,
        submission: &pb::SubmitRequest,
        planned: &mut Planned,
    ) -> Result<()> {
        let mut changes = std::mem::take(&mut planned.changes);
        if changes.is_empty() && planned.removal.tables.is_empty() {
            return Ok(());
        }
        let namespace = or_default(submission.namespace.clone());
        let owner = self.owner_after(submission, &changes, planned.statements)?;
        let mut done = pb::StatementDone::default();
        let mut edit = match (changes.as_slice(), planned.statements) {
            ([DeclarationChange::Drop { kind, name }, DeclarationChange::Create(new)], 1) => {
                let old = CatalogueObject::Declared(*kind, name.clone());
                self.renaming(context, submission, old, name, &new.name).await?
            }
            _ => {
                Box::pin(self.drop_dependants(context, submission, (&planned.removal, &mut changes), &mut done))
                    .await?;
                self.replacement(context, &namespace, &changes, &mut done).await?
            }
        };
        if edit.groups.is_empty() && edit.changes.is_empty() && !changes.is_empty() {
            let declare = Declare { request: Some(request_id(submission)?), namespace, owner, changes };
            self.declare(context, declare, &planned.stored_tables).await?;
        } else {
            edit.changes.splice(..0, (!changes.is_empty()).then_some((owner, changes)));
            edit.stored_tables.clone_from(&planned.stored_tables);
            done.warnings.extend(self.apply_detached(context, submission, edit).await?);
        }
        planned.shown += &done.text;
        planned.warnings.extend(done.warnings);
        Ok(())
    }

    /// Executes `ALTER MATERIALIZED TABLE from RENAME TO to`.
    pub(super) async fn rename_table(
        &self,
        context: &CallContext,
        submission: &pb::SubmitRequest,
        from: &str,
        to: &str,
    ) -> Result<()> {
        let edit = self.renaming(context, submission, CatalogueObject::Materialized(from.to_owned()), from, to).await?;
        self.apply_detached(context, submission, edit).await.map(drop)
    }

    /// Updates a job whose tables were planned with declarations that have been replaced since. A group's job needs its
    /// `turn`. If the update fails, the job runs on, and `done` gets a warning.
    pub(super) async fn apply_declarations(
        &self,
        context: &CallContext,
        job: &JobId,
        turn: Option<&GroupTurn>,
        submission: &pb::SubmitRequest,
        done: &mut pb::StatementDone,
    ) -> Result<()> {
        let Some(job) = self.read_job(job, JobRecord::clone) else { return Ok(()) };
        if self.node.read(|Machine(state)| state.outdated_tables(&job).is_empty()) {
            return Ok(());
        }
        let submission = &pb::SubmitRequest { request_id: String::new(), ..submission.clone() };
        let updated = match turn {
            Some(turn) => {
                let edited = self.edit_in_turn((context, turn), &job.id, submission, done, &|_| Ok(())).await;
                edited.map(drop).map_err(Error::from)
            }
            None => {
                let holder = self.node.read(|Machine(state)| Holder::of(state, &job, ""));
                let edit = ScriptEdit { sql: job.sql.clone(), drops_table: false };
                self.replace_script(context, &holder, edit, submission, done).await
            }
        };
        match updated {
            Err(error) if !error.code.is_retryable() => {
                done.warnings.push(keeps_definitions(&error));
                Ok(())
            }
            updated => updated,
        }
    }

    /// Rejects an update of a running job that would apply a replaced declaration to a table other than the `edited` ones.
    /// A suspended table shows the change only when it is resumed.
    pub(super) fn check_up_to_date(&self, job: &JobId, edited: &[String]) -> Result<()> {
        let Some(job) = self.read_job(job, JobRecord::clone).filter(|job| !job.state.is_terminal()) else {
            return Ok(());
        };
        let mut outdated = self.node.read(|Machine(state)| state.outdated_tables(&job));
        outdated.retain(|table| !edited.contains(table) && !frozen_tables(&job).contains(table));
        let Some(table) = outdated.first() else { return Ok(()) };
        let message =
            format!("the statement would also change materialized table {table}, whose inputs have been redefined");
        Err(Error::new(Code::FailedPrecondition, message).with_hint(format!(
            "Apply that change first with ALTER MATERIALIZED TABLE {table} RESUME. If an input has been renamed, \
             rename it back."
        )))
    }

    /// Finds the plain views and the groups that must follow when the object `old` changes its name.
    async fn renaming(
        &self,
        context: &CallContext,
        submission: &pb::SubmitRequest,
        old: CatalogueObject,
        from: &str,
        to: &str,
    ) -> Result<CatalogueEdit> {
        let namespace = &or_default(submission.namespace.clone());
        let (names, views, mut objects) = self.node.read(|Machine(state)| {
            let views = state.declarations(namespace).filter(|declared| declared.kind == ObjectKind::View);
            let dependants: Vec<_> = state.dependencies(namespace).dependants(&old).cloned().collect();
            (catalogue_names(state, namespace, &Session::default()), Vec::from_iter(views.cloned()), dependants)
        });
        if names.contains(to) {
            return Err(Error::new(Code::AlreadyExists, format!("table {to} already exists"))
                .with_hint("Rename or drop it first."));
        }
        let renaming = Renaming { from: from.to_owned(), to: to.to_owned(), names };
        let Renaming { from, to, names } = renaming.clone();
        // The views of earlier releases have no edges in the graph, so all views are examined.
        let follow = move || {
            let others = views.iter().filter(|view| view.name != from);
            Ok(Vec::from_iter(others.filter_map(|view| names.view_after_rename(view, &from, &to))))
        };
        let views: Vec<Declaration> = self.planner.run(&submission.owner, follow).await?;
        objects.insert(0, old.clone());
        objects.extend(views.iter().map(|view| CatalogueObject::Declared(view.kind, view.name.clone())));
        self.check_owners(context, namespace, &objects).await?;
        self.node.read(|Machine(state)| {
            let fixed = |job: String| {
                let message = format!("{old} cannot be renamed, because the script of {job} names it");
                Error::new(Code::FailedPrecondition, message)
                    .with_hint("Only the jobs of groups follow a new name. End that job first.")
            };
            if let Some(job) = objects.iter().find(|object| matches!(object, CatalogueObject::Job(..))) {
                return Err(fixed(job.to_string()));
            }
            let group = |(job, _): (&JobRecord, _)| match GroupKey::of(job) {
                Some(key) => Ok((job.id.clone(), key)),
                None => Err(fixed(format!("job {} ({})", job.id, job.name))),
            };
            let groups = jobs_of(state, namespace, &objects).map(group).collect::<Result<_>>()?;
            let mut changes = BTreeMap::<String, Vec<_>>::new();
            for view in views {
                let owner = state.declared.owner(namespace, view.kind, &view.name).unwrap_or_default();
                changes.entry(owner).or_default().push(DeclarationChange::Replace(view));
            }
            Ok(CatalogueEdit {
                changes: changes.into_iter().collect(),
                groups,
                renaming: Some(renaming),
                ..CatalogueEdit::default()
            })
        })
    }

    /// Finds the running groups that read or call a replaced object, and warns of the other jobs that do.
    async fn replacement(
        &self,
        context: &CallContext,
        namespace: &str,
        changes: &[DeclarationChange],
        done: &mut pb::StatementDone,
    ) -> Result<CatalogueEdit> {
        let replaced = changes.iter().filter_map(|change| match change {
            DeclarationChange::Replace(new) => Some(CatalogueObject::Declared(new.kind, new.name.clone())),
            _ => None,
        });
        let replaced: Vec<_> = replaced.collect();
        let mut edit = CatalogueEdit::default();
        if replaced.is_empty() {
            return Ok(edit);
        }
        let mut updated = Vec::new();
        self.node.read(|Machine(state)| {
            let dependencies = state.dependencies(namespace);
            let dependants: Vec<_> = replaced.iter().flat_map(|object| dependencies.dependants(object)).cloned().collect();
            for (job, tables) in jobs_of(state, namespace, &dependants) {
                if let Some(key) = GroupKey::of(job).filter(|_| !job.state.is_terminal()) {
                    edit.groups.push((job.id.clone(), key));
                    updated.extend(tables.into_iter().map(CatalogueObject::Materialized));
                } else if let Some(table) = tables.first() {
                    done.warnings.push(format!(
                        "job {} ({}) keeps the earlier definition until you run ALTER MATERIALIZED TABLE {table} RESUME",
                        job.id, job.name
                    ));
                }
            }
        });
        self.check_owners(context, namespace, &updated).await.map(|()| edit)
    }

    /// Applies an edit in a task of its own, and returns its warnings.
    async fn apply_detached(
        &self,
        context: &CallContext,
        submission: &pb::SubmitRequest,
        edit: CatalogueEdit,
    ) -> Result<Vec<String>> {
        let statements = self.clone();
        let context = context.clone();
        let submission = submission.clone();
        let applied = tokio::spawn(async move { Box::pin(statements.apply_edit(&context, &submission, edit)).await });
        applied
            .await
            .unwrap_or_else(|error| Err(Error::internal("a statement was interrupted").with_detail(error.to_string())))
    }

    async fn apply_edit(
        &self,
        context: &CallContext,
        submission: &pb::SubmitRequest,
        edit: CatalogueEdit,
    ) -> Result<Vec<String>> {
        // All statements take turns in the order of their keys, so none waits for another that waits for it.
        let keys: BTreeSet<GroupKey> = edit.groups.iter().map(|(_, key)| key.clone()).collect();
        let mut turns = BTreeMap::new();
        for key in keys {
            let turn = self.group_turns.take(&key, "a change of its inputs".to_owned()).await?;
            turns.insert(key, turn);
        }
        let namespace = or_default(submission.namespace.clone());
        let declaration = |owner: &String, changes| Declare {
            request: None,
            namespace: namespace.clone(),
            owner: owner.clone(),
            changes,
        };
        let mut earlier_declarations = Vec::new();
        let mut earlier_groups = Vec::new();
        let mut done = pb::StatementDone::default();
        let applied = async {
            for (owner, changes) in &edit.changes {
                let undo = self.node.read(|Machine(state)| inverse(state, &namespace, changes));
                self.declare(context, declaration(owner, changes.clone()), &edit.stored_tables).await?;
                earlier_declarations.push(declaration(owner, undo));
            }
            for (job, key) in &edit.groups {
                let Some((record, turn)) = self.idle_job(job).await?.zip(turns.get(key)) else { continue };
                let old = self.definitions_of(&record.sql, &submission.owner).await?;
                let new = old.clone();
                let renaming = edit.renaming.clone();
                let rename = move || renaming.map_or(Ok(new.clone()), |renaming| renaming.applied_to(new));
                let new = self.planner.run(&submission.owner, rename).await?;
                self.set_definitions((context, turn), job, submission, &mut done, &new).await?;
                earlier_groups.push((job, turn, old));
            }
            Ok::<_, Error>(())
        };
        let Err(error) = applied.await else {
            // A retry finds this entry. The warnings of a rename are about its intermediate states.
            let recorded =
                Declare { request: Some(request_id(submission)?), ..declaration(&submission.owner, Vec::new()) };
            let _has_taken_effect = self.store_declarations(recorded).await;
            return Ok(if edit.renaming.is_some() { Vec::new() } else { done.warnings });
        };
        let restored = async {
            for declare in earlier_declarations.into_iter().rev() {
                self.store_declarations(declare).await?;
            }
            for (job, turn, old) in earlier_groups {
                self.set_definitions((context, turn), job, submission, &mut done, &old).await?;
            }
            Ok::<_, Error>(())
        };
        Err(match restored.await {
            Ok(()) if edit.renaming.is_none() && error.code != Code::InvalidSql => {
                let advice = error.hint.as_ref().map(|hint| format!("{hint} ")).unwrap_or_default();
                error.with_hint(format!("{advice}{JOINT_CHANGE_HINT}"))
            }
            Ok(()) => error,
            Err(cause) => Error::new(Code::FailedPrecondition, format!("the statement has taken partial effect: {}", error.message))
                .with_detail(format!("it could not be undone: {}", cause.message))
                .with_hint("Check the definitions with SHOW CREATE. ALTER MATERIALIZED TABLE … RESUME applies those of the inputs."),
        })
    }

    async fn set_definitions(
        &self,
        caller: (&CallContext, &GroupTurn),
        job: &JobId,
        submission: &pb::SubmitRequest,
        done: &mut pb::StatementDone,
        definitions: &TableGroup,
    ) -> Result<()> {
        let replace = |group: &mut TableGroup| {
            group.clone_from(definitions);
            Ok(())
        };
        Box::pin(self.edit_in_turn(caller, job, submission, done, &replace)).await?;
        Ok(())
    }

    /// Commits changes for which the caller's rights have been checked.
    async fn store_declarations(&self, declare: Declare) -> Result<()> {
        ask(&self.leader, |answer| Event::Request(Request::Declare(Box::new(declare), answer))).await
    }
}

/// Returns the id under which the log records that a statement has changed the catalogue.
pub(super) fn request_id(submission: &pb::SubmitRequest) -> Result<RequestId> {
    RequestId::new(format!("{DECLARATION_PREFIX}{}", submission.request_id))
}

/// Returns the jobs of the materialized tables among `objects`, each after those whose tables it reads.
fn jobs_of<'a>(
    state: &'a State,
    namespace: &str,
    objects: &[CatalogueObject],
) -> impl Iterator<Item = (&'a JobRecord, Vec<String>)> + use<'a> {
    let tables = objects.iter().filter_map(|object| match object {
        CatalogueObject::Materialized(name) => Some(name.as_str()),
        _ => None,
    });
    state.jobs_of_tables(namespace, tables).into_iter().rev()
}

/// Returns the changes that restore the current declarations after `changes`.
fn inverse(state: &State, namespace: &str, changes: &[DeclarationChange]) -> Vec<DeclarationChange> {
    let current =
        |kind, name: &str| state.declarations(namespace).find(|old| old.kind == kind && old.name == name).cloned();
    let inverted = changes.iter().rev().filter_map(|change| match change {
        DeclarationChange::Create(new) => Some(DeclarationChange::Drop { kind: new.kind, name: new.name.clone() }),
        DeclarationChange::Replace(new) => current(new.kind, &new.name).map(DeclarationChange::Replace),
        DeclarationChange::Drop { kind, name } => current(*kind, name).map(DeclarationChange::Create),
    });
    inverted.collect()
}
