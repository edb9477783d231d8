//! Executes a `DROP` according to the catalogue's graph.
//!
//! Invariant: nothing is dropped until the caller's right to every object has been checked. Dependants go before their
//! inputs, so a statement that is interrupted leaves only valid tables, and can be repeated.

use weir_access::{CallContext, Subject};
use weir_coordination::metadata::{CatalogueObject, State};
use weir_proto::pb::client::v1 as pb;
use weir_sql::{Removal, TableAction, TableGroup, TableStatement};
use weir_types::Result;
use weir_types::access::Role;
use weir_types::declared::{DeclarationChange, ObjectKind};
use weir_types::materialized::MaterializedTable;
use weir_types::quota::or_default;

use super::statements::Statements;
use crate::cluster::metadata::Machine;

impl Statements {
    /// Drops the materialized tables that a statement names or cascades to, and adds the drops of the other dependants to
    /// `changes`.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if an object is protected by its dependants.
    pub(super) async fn drop_dependants(
        &self,
        context: &CallContext,
        submission: &pb::SubmitRequest,
        (removal, changes): (&Removal, &mut Vec<DeclarationChange>),
        done: &mut pb::StatementDone,
    ) -> Result<()> {
        let declared = changes.iter().filter_map(|change| match change {
            DeclarationChange::Drop { kind, name } => Some(CatalogueObject::Declared(*kind, name.clone())),
            _ => None,
        });
        let named: Vec<_> = removal.tables.iter().cloned().map(CatalogueObject::Materialized).chain(declared).collect();
        if named.is_empty() {
            return Ok(());
        }
        let namespace = &or_default(submission.namespace.clone());
        self.check_owners(context, namespace, &named).await?;
        let dropped = self.node.read(|Machine(state)| {
            let contents = tables_of_databases(state, namespace, &named).filter(|_| removal.cascades);
            let all: Vec<_> = contents.chain(named.iter().cloned()).collect();
            state.dependencies(namespace).dropped(&all, removal.cascades)
        })?;
        self.check_owners(context, namespace, &dropped).await?;
        let tables = dropped.iter().filter_map(|object| match object {
            CatalogueObject::Materialized(name) => Some(name.as_str()),
            _ => None,
        });
        let jobs: Vec<_> = self.node.read(|Machine(state)| {
            let jobs = state.jobs_of_tables(namespace, tables).into_iter();
            jobs.map(|(job, tables)| (job.id.clone(), job.graph.options.table_group.is_some(), tables)).collect()
        });
        // One statement can make several requests, which must not share an idempotency key.
        let submission = &pb::SubmitRequest { request_id: String::new(), ..submission.clone() };
        for (job, is_group, tables) in jobs {
            if is_group {
                let remove = |group: &mut TableGroup| tables.iter().try_for_each(|table| group.remove(table).map(drop));
                let turn = self.take_turn(&job, format!("the removal of {}", tables.join(", "))).await?;
                self.check_up_to_date(&job, &tables)?;
                Box::pin(self.edit_in_turn((context, &turn), &job, submission, done, &remove)).await?;
                continue;
            }
            for table in tables {
                let statement = TableStatement { table, if_exists: true, action: TableAction::Drop };
                Box::pin(self.control_table(context, statement, submission, done)).await?;
            }
        }
        for object in dropped.iter().rev().filter(|object| !named.contains(object)) {
            done.text += &format!("drop cascades to {object}\n");
            if let CatalogueObject::Declared(kind, name) = object {
                changes.push(DeclarationChange::Drop { kind: *kind, name: name.clone() });
            }
        }
        Ok(())
    }

    /// Checks that the caller may change or drop all of these objects.
    pub(super) async fn check_owners(
        &self,
        context: &CallContext,
        namespace: &str,
        objects: &[CatalogueObject],
    ) -> Result<()> {
        for object in objects {
            let owner = self.node.read(|Machine(state)| match object {
                CatalogueObject::Declared(kind, name) => state.declared.owner(namespace, *kind, name),
                CatalogueObject::Materialized(name) => state.job_of_table(namespace, name).map(|job| job.owner.clone()),
                CatalogueObject::Job(id, _) => state.jobs.get(id).map(|job| job.owner.clone()),
            });
            let subject = Subject { namespace: namespace.to_owned(), target: object.to_string() };
            let checked = context
                .caller
                .check_role(Role::Developer, namespace)
                .and_then(|()| owner.map_or(Ok(()), |owner| context.caller.check_own(&subject.target, Some(&owner))));
            self.authorizer.audit_denial(context, &subject, checked).await?;
        }
        Ok(())
    }
}

/// Returns the materialized tables in the databases among `objects`.
fn tables_of_databases<'a>(
    state: &'a State,
    namespace: &'a str,
    objects: &'a [CatalogueObject],
) -> impl Iterator<Item = CatalogueObject> {
    let jobs = state.table_jobs().filter(move |job| job.namespace == namespace);
    let is_contained = |table: &&str| {
        let database = table.rsplit_once('.').map(|(database, _)| database.to_owned());
        database.is_some_and(|database| objects.contains(&CatalogueObject::Declared(ObjectKind::Database, database)))
    };
    let tables = jobs.flat_map(|job| MaterializedTable::names(&job.graph)).filter(is_contained);
    tables.map(|table| CatalogueObject::Materialized(table.to_owned()))
}
