//! Executes `CREATE INDEX` and `DROP INDEX`, which require the role developer and the ownership of the table.

use std::collections::BTreeSet;

use weir_access::{CallContext, Subject};
use weir_coordination::metadata::{ChangeIndexes, IndexChange, State};
use weir_proto::pb::client::v1 as pb;
use weir_sql::IndexStatement;
use weir_types::Result;
use weir_types::access::Role;
use weir_types::ids::RequestId;
use weir_types::quota::or_default;

use super::ask;
use super::statements::Statements;
use crate::access::idempotency::DECLARATION_PREFIX;
use crate::cluster::metadata::Machine;
use crate::event::{Event, Request};

impl Statements {
    /// Commits the change, and waits until the queries of this JobManager follow it.
    pub(super) async fn change_indexes(
        &self,
        context: &CallContext,
        statement: IndexStatement,
        submission: &pb::SubmitRequest,
        done: &mut pb::StatementDone,
    ) -> Result<()> {
        let namespace = or_default(submission.namespace.clone());
        let (change, is_conditional) = match statement {
            IndexStatement::Create { index, if_not_exists } => (IndexChange::Create(index), if_not_exists),
            IndexStatement::Drop { names, if_exists } => (IndexChange::Drop(names), if_exists),
        };
        let tables = self.node.read(|Machine(state)| affected_tables(state, &namespace, &change));
        let target = match &change {
            IndexChange::Create(index) => format!("index on materialized table {}", index.table),
            IndexChange::Drop(names) => format!("index {}", names.join(", ")),
        };
        let subject = Subject { namespace: namespace.clone(), target };
        let check_owner = |table: &String| {
            let owner = self.node.read(|Machine(state)| Some(state.job_of_table(&namespace, table)?.owner.clone()));
            owner.map_or(Ok(()), |owner| context.caller.check_own(&format!("materialized table {table}"), Some(&owner)))
        };
        let checked = context
            .caller
            .check_role(Role::Developer, &namespace)
            .and_then(|()| tables.iter().try_for_each(check_owner));
        if let Err(error) = checked {
            return Err(self.authorizer.refuse(context, &subject, error).await);
        }
        let request = Some(RequestId::new(format!("{DECLARATION_PREFIX}{}", submission.request_id))?);
        let command = Box::new(ChangeIndexes { request, namespace: namespace.clone(), change, is_conditional });
        let leader = self.leader.clone();
        let committed =
            async move { ask(&leader, |answer| Event::Request(Request::ChangeIndexes(command, answer))).await };
        self.authorizer.audited(context, subject, committed).await?;
        let log_index = *self.node.applied().borrow();
        for table in tables {
            if let Err(error) = self.query_server.await_indexes(&namespace, &table, log_index).await {
                done.warnings.push(format!(
                    "the indexes of {table} are not ready, and Weir keeps trying to build them: {error}"
                ));
            }
        }
        Ok(())
    }
}

fn affected_tables(state: &State, namespace: &str, change: &IndexChange) -> BTreeSet<String> {
    match change {
        IndexChange::Create(index) => [index.table.clone()].into(),
        IndexChange::Drop(names) => {
            names.iter().filter_map(|name| Some(state.index(namespace, name)?.table.clone())).collect()
        }
    }
}
