//! Gathers the facts from which `weir_coordination::update` plans an update. Nothing is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_access::Caller;
use weir_connector_control::Names;
use weir_coordination::metadata::{JobRecord, JobVersion, NewUpdate, SourceRecord, UpdatePlan, slots_needed};
use weir_coordination::update::{self, TimeIndex, UpdateDesign, UpdateInput, source_histories};
use weir_functions::codec::decode_logical;
use weir_proto::pb::client::v1 as pb;
use weir_sql::{Joins, Planned};
use weir_store_client::StoreClient;
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec};
use weir_types::ids::RequestId;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Error, Result};

use super::{Planner, STORE_PATIENCE, script, shown_script};
use crate::access::AccessScope;
use crate::tables::{extents, output, sources};

/// A request for an update, with the leader's knowledge of the job.
pub(crate) struct UpdateOrder {
    pub(crate) id: RequestId,
    pub(crate) request: pb::UpdateJobRequest,
    pub(crate) job: JobRecord,
    pub(crate) number: u32,
    pub(crate) caller: Arc<Caller>,
    pub(crate) scope: AccessScope,
    /// The slots that the job can use, including its own.
    pub(crate) slots: usize,
    pub(crate) time_index: TimeIndex,
}

impl Planner {
    /// Plans an update, and returns it with the warnings for the user.
    pub(crate) async fn plan_update(&self, order: UpdateOrder) -> Result<(NewUpdate, Vec<String>)> {
        let UpdateOrder { id, request, job, number, scope, .. } = &order;
        let (mut planned, graph) = Box::pin(self.for_caller(scope).new_version(&order)).await?;
        // The new script runs in the owner's name.
        if request.owner != job.owner {
            order.caller.check_admin("updating the job of another user")?;
        }
        check_slots(&order, &graph)?;
        check_change_capture(&job.graph, &graph)?;
        let mut home = job.store.clone();
        if graph.has_streams() {
            self.store.wait_ready(STORE_PATIENCE).await?;
            scope.check_groups(&self.store, &graph).await?;
            home = home.or(self.store.identity().await?);
        }
        let store = &self.store.only(home.as_ref())?;
        output::check_new(store, &graph, true).await?;
        let sources = enumerate(store, job, &graph).await?;
        let comparison = self.compare(&request.owner, &job.graph, &graph).await?;
        let mut extents = extents::extents(store, &job.graph, &job.sources).await?;
        extents.extend(extents::extents(store, &graph, &sources).await?);
        let histories = self.node.read(|machine| source_histories(&machine.0, job));
        let compactions = extents::compactions(store, job).await?;
        let time_index = order.time_index.clone();
        let old = job.clone();
        let number = *number;
        let design = move || {
            update::plan(&UpdateInput {
                job: &old,
                number,
                graph: &graph,
                sources: &sources,
                comparison: &comparison,
                histories,
                extents,
                compactions,
                time_index,
                column_name: |expr| Some(decode_logical(expr).ok()?.try_as_col()?.name.clone()),
                is_volatile: |expr| decode_logical(expr).is_ok_and(|expr| expr.is_volatile()),
            })
        };
        let UpdateDesign { combined, new, recipe, steps } = self.run(&request.owner, design).await?;
        planned.warnings.extend(self.sampler.missing_columns(&new.graph).await);
        let plan = UpdatePlan {
            sql: shown_script(request.sql.clone(), None),
            explain: planned.explain,
            store: home,
            old: JobVersion { graph: job.graph.clone(), sources: job.sources.clone() },
            combined,
            new,
            recipe,
        };
        Ok((
            NewUpdate { request: id.clone(), job: job.id.clone(), number, plan: Arc::new(plan), steps },
            planned.warnings,
        ))
    }

    /// Plans the new script with the job's name, parallelism, table uids and join order.
    async fn new_version(&self, order: &UpdateOrder) -> Result<(Planned, JobGraph)> {
        let UpdateOrder { request, job, scope, .. } = order;
        let mut options = request.options.clone();
        options.insert("pipeline.name".to_owned(), job.name.clone());
        options.insert("parallelism.default".to_owned(), job.parallelism_wanted.to_string());
        options
            .extend(job.graph.options.parallelism_min.map(|least| ("parallelism.min".to_owned(), least.to_string())));
        let submit = pb::SubmitRequest {
            sql: request.sql.clone(),
            options,
            owner: request.owner.clone(),
            namespace: job.namespace.clone(),
            ..pb::SubmitRequest::default()
        };
        let (_, first, graph) = script(self, &submit, scope).await?;
        let aliases = weir_migration::continued_tables(&job.graph, &graph);
        let sizes = job.graph.options.table_rows();
        if aliases.is_empty() && sizes == graph.options.table_rows() {
            return Ok((first, graph));
        }
        let mut planned = self.plan_with(&submit, Joins::Anew, sizes, aliases, &first.file_schemas).await?;
        let mut graph = planned.graph.take().ok_or_else(|| Error::internal("the script no longer has a job"))?;
        graph.validate()?;
        self.node.read(|machine| scope.check_owners(&machine.0, &planned.tables))?;
        scope.confine(&mut graph).await?;
        Ok((planned, graph))
    }
}

/// Rejects a version for which the job would give up its slots and then wait for more.
fn check_slots(order: &UpdateOrder, graph: &JobGraph) -> Result<()> {
    let parallelism = order.job.graph.options.parallelism;
    let needed = slots_needed(graph, parallelism);
    if needed > slots_needed(&order.job.graph, parallelism).max(order.slots as u64) {
        return Err(Error::new(
            Code::ResourceExhausted,
            format!("the new script needs {needed} slots, but {} are available", order.slots),
        )
        .with_hint("Start more TaskManagers first."));
    }
    Ok(())
}

/// Finds the splits of the new version's sources. The names that the job itself holds count as free.
async fn enumerate(store: &StoreClient, job: &JobRecord, graph: &JobGraph) -> Result<Vec<SourceRecord>> {
    let part = |source: &SourceRecord| OperatorSnapshot {
        uid: source.uid.clone(),
        splits: source.splits.clone(),
        ..OperatorSnapshot::default()
    };
    let known: Vec<_> = job.sources.iter().map(part).collect();
    let own = BTreeSet::from([job.id.clone()]);
    Ok(sources::enumerate(store, &job.id, graph, Names::LookOver(&own), Some(&known)).await?.0)
}

/// Rejects changes to the tables that read a database's log, because their replication slots belong to a job from its submission on.
fn check_change_capture(old: &JobGraph, new: &JobGraph) -> Result<()> {
    fn tables(graph: &JobGraph) -> BTreeMap<Option<&str>, &ConnectorSpec> {
        let tables = graph.operators.iter().filter_map(|operator| match &operator.spec {
            OperatorSpec::Source(source) => Some((operator.uid.as_deref(), &source.connector)),
            _ => None,
        });
        tables.filter(|(_, table)| table.kind.as_str().ends_with("-cdc")).collect()
    }
    if tables(old) == tables(new) {
        return Ok(());
    }
    Err(Error::new(Code::FailedPrecondition, "an update cannot add or remove a CDC table, or change its options")
        .with_hint("Use `weir stop` and `weir run -s SAVEPOINT`."))
}
