//! Gathers the facts from which `weir_coordination::update` plans an update. The job is not changed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use chrono::{DateTime, SecondsFormat};
use weir_access::Caller;
use weir_connector_control::Names;
use weir_connector_kinds::replication::Replication;
use weir_coordination::metadata::{
    JobRecord, JobVersion, NewUpdate, SnapshotEntry, SourceRecord, State, UpdatePlan, slots_needed,
};
use weir_coordination::update::{
    self, RollbackSavepoint, TimeIndex, UpdateCommand, UpdateDesign, UpdateFacts, output_history, source_histories,
};
use weir_functions::codec::decode_logical;
use weir_migration::FilterScope;
use weir_proto::pb::client::v1 as pb;
use weir_service::units::TimeSpan;
use weir_sql::{FileSchemas, Joins, Planned};
use weir_store_client::StoreClient;
use weir_types::connector::TableIdentities;
use weir_types::graph::{JobGraph, Operator, Output};
use weir_types::ids::RequestId;
use weir_types::migration::Tolerance;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::spelling::{agreeing, plural};
use weir_types::update::{OutputHistory, PartialResult, ShadowRole};
use weir_types::version::VersionCause;
use weir_types::{Code, Error, Result};

use super::following::KnownFailures;
use super::resyncs::{self, ResyncOrder};
use super::{Planner, STORE_PATIENCE, UidAliases, captured_tables, replications, script, stored};
use crate::access::AccessScope;
use crate::snapshots::fit::{AGGREGATE_RULES, COMPUTED_WINDOWS, lost_columns, needs_computed_windows};
use crate::tables::renewal::{NewerTables, with_new_login};
use crate::tables::{checks, duplicates, extents, identities, output, sources};

/// The default lifetime of the savepoint that an update takes.
const SAVEPOINT_LIFETIME_MS: u64 = 60 * 60 * 1000;

/// The number of times that the planning of an update is repeated for a job that has discovered further splits.
const REPLANS_MAX: usize = 3;

const FROM_NOW_HINT: &str = "The job is unchanged. Add --from-now to keep all compatible state and apply the edit to new \
    rows only; --plan then shows which state is rebuilt and which results are partial. Or run the script as a new job with new sinks.";

/// A request for an update, with the leader's knowledge of the job.
#[derive(Clone)]
pub(crate) struct UpdateOrder {
    pub(crate) id: RequestId,
    pub(crate) request: pb::UpdateJobRequest,
    pub(crate) job: JobRecord,
    pub(crate) number: u32,
    /// Whether `job` stands for the successor that an ended job would get.
    pub(crate) has_ended: bool,
    pub(crate) caller: Arc<Caller>,
    pub(crate) scope: AccessScope,
    /// The slots that the job can use, including its own.
    pub(crate) slots: usize,
    pub(crate) time_index: TimeIndex,
    pub(crate) stored_rows: update::StoredRowCounts,
    /// The reason why the job's output could not be committed yet, without record data.
    pub(crate) output_error: Option<Error>,
}

/// The new version as it is planned for a new job, with the facts that do not depend on the tolerance.
struct NewScript {
    /// The script, with its secrets masked.
    sql: String,
    graph: JobGraph,
    explain: String,
    warnings: Vec<String>,
    /// The means to plan the script again, or `None` for the stored plan of a rollback.
    submission: Option<(pb::SubmitRequest, FileSchemas)>,
    identities: TableIdentities,
}

impl ResyncOrder {
    fn requested(order: &UpdateOrder, resync: &pb::Resync) -> Result<Self> {
        let UpdateOrder { request, job, .. } = order;
        if !request.sql.is_empty() || !request.options.is_empty() || request.rollback || request.from_now {
            return Err(Error::invalid("a resync takes no script and no options"));
        }
        if request.owner != job.owner {
            order.caller.check_admin("resynchronising the job of another user")?;
        }
        if let Some(cause) = order.output_error.as_ref().filter(|cause| !cause.code.is_retryable()) {
            return Err(blocked_output(job, cause));
        }
        Ok(Self {
            id: order.id.clone(),
            job: job.clone(),
            number: order.number,
            tables: resync.tables.clone(),
            // A user may be repairing a target that was edited by hand.
            resync: update::Resync { prunes: resync.prune, rewrites: true, is_resumed: false },
            is_automatic: false,
            is_plan_only: request.plan_only,
            time_index: order.time_index.clone(),
            failures: KnownFailures::default(),
        })
    }
}

impl NewScript {
    async fn planned(planner: &Planner, order: &UpdateOrder) -> Result<Self> {
        let mut request = submission(order);
        let (_, mut planned, mut graph) = Box::pin(script(planner, &mut request, &order.scope)).await?;
        if let Some(schemas) = replications::schemas_for_update(&order.job.graph, &graph, &planned.file_schemas) {
            let sizes = graph.options.table_rows();
            planned = planner.plan_with(&request, Joins::Anew, sizes, UidAliases::new(), &schemas).await?;
            graph = planned.graph.take().ok_or_else(|| Error::internal("the script no longer has a job"))?;
            order.scope.confine(&mut graph).await?;
            planned.file_schemas = schemas;
        }
        stored::check_unmasked(request.options.iter(), &graph)?;
        if !order.request.plan_only {
            Box::pin(planner.prepare_catalogs(&order.scope, &planned.catalog_changes, Some(&graph), false)).await?;
        }
        Ok(Self {
            sql: stored::shown_script(std::iter::empty(), request.sql.clone()),
            graph,
            explain: planned.explain,
            warnings: planned.warnings,
            submission: Some((request, planned.file_schemas)),
            identities: TableIdentities::default(),
        })
    }

    async fn previous(order: &UpdateOrder) -> Result<Self> {
        let UpdateOrder { request, job, scope, .. } = order;
        if !request.sql.is_empty() || !request.options.is_empty() {
            return Err(Error::invalid("a rollback takes no script and no options"));
        }
        let (version, plan) = job.previous_version()?;
        let mut graph = stored::redeployed(&plan.graph, job.parallelism_wanted)?;
        // The job may have been renamed since.
        graph.name.clone_from(&job.name);
        graph.options.parallelism_min = job.graph.options.parallelism_min;
        stored::withdraw_consent(&mut graph);
        scope.confine(&mut graph).await?;
        Ok(Self {
            sql: version.sql.clone(),
            graph,
            explain: plan.explain.clone(),
            warnings: Vec::new(),
            submission: None,
            identities: TableIdentities::default(),
        })
    }
}

impl Planner {
    /// Returns a planner that sees the materialized tables of `scripts` instead of those that their jobs have now. The
    /// scripts are planned with the caller's rights.
    pub(crate) async fn after(
        &self,
        scripts: &[pb::EarlierScript],
        owner: &str,
        namespace: &str,
        reach: &AccessScope,
    ) -> Result<Self> {
        let mut planner = self.clone();
        for pb::EarlierScript { name, sql, options } in scripts.iter().cloned() {
            let earlier = pb::SubmitRequest {
                name: Some(name.clone()),
                sql,
                options,
                owner: owner.to_owned(),
                namespace: namespace.to_owned(),
                ..Default::default()
            };
            let graph =
                if earlier.sql.is_empty() { None } else { Box::pin(planner.plan(&earlier, reach)).await?.graph };
            planner.assumed_tables.assume(name, graph.as_ref());
        }
        Ok(planner)
    }

    /// Plans an update, and returns it with the warnings for the user.
    ///
    /// A plan has a position for each split of the job, and cannot begin if the job has discovered another split since then.
    /// The planning is repeated in that case.
    pub(crate) async fn plan_update(&self, mut order: UpdateOrder) -> Result<(NewUpdate, Vec<String>)> {
        let replans = if order.request.plan_only { 0 } else { REPLANS_MAX };
        for _ in 0..replans {
            let planned = Box::pin(self.plan_once(order.clone())).await?;
            let has_other_splits =
                |job: &&JobRecord| job.sources != order.job.sources && job.next_update().ok() == Some(order.number);
            match self.node.read(|machine| machine.0.jobs.get(&order.job.id).filter(has_other_splits).cloned()) {
                Some(job) => order.job = job,
                None => return Ok(planned),
            }
        }
        Box::pin(self.plan_once(order)).await
    }

    async fn plan_once(&self, order: UpdateOrder) -> Result<(NewUpdate, Vec<String>)> {
        let UpdateOrder { request, job, scope, .. } = &order;
        if !request.plan_only && !request.earlier_scripts.is_empty() {
            return Err(Error::invalid("only a plan can assume earlier scripts"));
        }
        let planner = Box::pin(self.after(&request.earlier_scripts, &request.owner, &job.namespace, scope)).await?;
        Box::pin(planner.plan_own_update(order)).await.map_err(|error| {
            // Any other check may have failed only because the earlier scripts have not been deployed.
            let is_known = planner.assumed_tables.is_empty() || update::is_obstacle(&error);
            if is_known { error } else { Error { code: Code::Unsupported, ..error } }
        })
    }

    async fn plan_own_update(&self, mut order: UpdateOrder) -> Result<(NewUpdate, Vec<String>)> {
        let UpdateOrder { request, job, scope, .. } = &order;
        if let Some(resync) = &request.resync {
            let planned = Box::pin(self.plan_resync(ResyncOrder::requested(&order, resync)?)).await?;
            return planned.update.ok_or_else(|| Error::unavailable("the database has changed again"));
        }
        resyncs::check_none_pending(job)?;
        let planner = self.for_caller(scope);
        let (mut script, cause) = if request.rollback {
            (Box::pin(NewScript::previous(&order)).await?, VersionCause::Rollback)
        } else {
            (Box::pin(NewScript::planned(&planner, &order)).await?, VersionCause::Update)
        };
        // The new script runs in the owner's name.
        if request.owner != job.owner {
            order.caller.check_admin("updating the job of another user")?;
        }
        if script.graph.options.table_group.is_some() {
            self.node.read(|machine| duplicates::check_slots_are_free(&machine.0, &script.graph, Some(job)))?;
        }
        let mut home = job.store.clone();
        if script.graph.has_streams() {
            self.store.wait_ready(STORE_PATIENCE).await?;
            scope.check_groups(&self.store, &script.graph).await?;
            home = home.or(self.store.identity().await?);
        }
        self.node.read(|machine| crate::changelogs::check_lookup_joins(&machine.0, job, &script.graph))?;
        self.prepare_changelogs(&job.namespace, &script.graph, Some(&job.id)).await?;
        let store = &self.store.only(home.as_ref())?;
        let addresses = Box::pin(self.adopt_addresses(store, &mut order.job, &script.graph)).await;
        let renews_logins = Box::pin(NewerTables::of_update(&script.graph).renew(store, &mut order.job)).await;
        let UpdateOrder { id, request, job, number, .. } = &order;
        // A new login may be all that the commit needs.
        if let Some(cause) = order.output_error.as_ref().filter(|_| !renews_logins) {
            if !request.plan_only && !cause.code.is_retryable() {
                return Err(blocked_output(job, cause));
            }
            script.warnings.push(commit_warning(cause));
        }
        if !request.plan_only {
            script.warnings.extend(Box::pin(replications::prepare(&mut script.graph, Some(&job.graph), None)).await?);
        }
        script.identities = identities::identify(store, &job.graph, &script.graph).await?;
        let mut warnings = std::mem::take(&mut script.warnings);
        warnings.extend(checks::adapt_to_tables(store, &mut script.graph).await);
        warnings.extend(checks::check_tables(store, &script.graph).await?);
        output::check_new(store, &script.graph, true).await?;
        if !(request.plan_only && request.skips_quotas) {
            Box::pin(self.check_new_streams(&job.owner, &script.graph)).await?;
        }
        let design = |tolerance| Box::pin(planner.design(&order, &script, store, tolerance));
        let designed = match design(if request.from_now { Tolerance::FromNow } else { Tolerance::Exact }).await {
            Err(error)
                if !request.from_now
                    && error.code == Code::FailedPrecondition
                    && job.graph.options.table_group.is_none() =>
            {
                Err(if design(Tolerance::FromNow).await.is_ok() { error.with_hint(FROM_NOW_HINT) } else { error })
            }
            designed => designed,
        };
        let (mut design, explain, source_warnings) = designed?;
        warnings.extend(source_warnings);
        if !request.plan_only {
            Box::pin(self.renew_owned_slots(&addresses, &script.graph)).await?;
            Box::pin(self.prepare_captured_tables(store, job, *number, &mut design)).await?;
        }
        let UpdateDesign { combined, mut new, mut recipe, steps } = design;
        recipe.removed_slots = captured_tables::removed_slots(&job.graph, &new.graph);
        warnings.extend(self.node.read(|machine| captured_tables::unread_slot_warnings(&machine.0, &recipe)));
        if let Some((submission, _)) = &script.submission {
            new.graph.options.overrides = stored::shown_overrides(super::settings(submission));
        }
        // A second plan of the script does not know which objects the job has retired.
        Replication::of(&script.graph).iter().for_each(|replication| replication.store_in(&mut new.graph.options));
        new.graph.record_identities(&script.identities);
        recipe.cause = Some(cause);
        recipe.renews_logins = renews_logins || !addresses.is_empty();
        let default_lifetime_ms = if job.graph.options.table_group.is_some() { 0 } else { SAVEPOINT_LIFETIME_MS };
        let lifetime_ms = request.keep_savepoint_ms.unwrap_or(default_lifetime_ms);
        recipe.savepoint_lifetime_ms = Some(lifetime_ms);
        warnings.extend(retention_warning(store, job, lifetime_ms));
        warnings.extend(partial_warnings(&new.graph, &recipe.output));
        warnings.extend(self.node.read(|machine| machine.0.stalled_reader_warnings(job, &new.graph)));
        warnings.extend(combined.as_ref().and_then(|combined| dead_letter_warning(&combined.graph, job)));
        warnings.extend(self.sampler.missing_columns(&new.graph).await);
        let plan = UpdatePlan {
            sql: script.sql.clone(),
            explain,
            store: home,
            old: JobVersion { graph: job.graph.clone(), sources: job.sources.clone() },
            combined,
            new,
            recipe,
        };
        warnings.extend(self.node.read(|machine| restart_loop_warning(&machine.0, job, &plan, *number)));
        warnings.extend(check_held_input(&order, &plan)?);
        Ok((
            NewUpdate { request: id.clone(), job: job.id.clone(), number: *number, plan: Arc::new(plan), steps },
            warnings,
        ))
    }

    /// Returns the design of an update, the `EXPLAIN` text of its new version, and the warnings of its sources.
    async fn design(
        &self,
        order: &UpdateOrder,
        script: &NewScript,
        store: &StoreClient,
        tolerance: Tolerance,
    ) -> Result<(UpdateDesign, String, Vec<String>)> {
        let job = order.job.clone();
        let (graph, explain) = Box::pin(self.new_version(order, script, tolerance)).await?;
        check_slots(order, &graph)?;
        captured_tables::check_edits(&job.graph, &graph)?;
        let (mut sources, mut warnings) = enumerate(store, &job, &graph).await?;
        let mut output = self.node.read(|machine| output_history(&machine.0, &job));
        for table in Box::pin(identities::emptied_tables(store, &graph, &script.identities, &output)).await {
            output.forget_table(&table);
        }
        replications::forget_former_targets(&graph, &mut output);
        let interrupted = if order.request.rollback && tolerance == Tolerance::Exact {
            update::interrupted_captures(&job, &graph, &output, &script.identities)
        } else {
            Vec::new()
        };
        Box::pin(captured_tables::position_added(store, [&job.graph, &graph], &interrupted, &mut sources)).await?;
        // A table that continues is asked at its new address and with its new login.
        let mut reachable = job.clone();
        for operator in &mut reachable.graph.operators {
            if let Some(new) = graph.operators.iter().find(|new| new.uid.is_some() && new.uid == operator.uid) {
                operator.spec = new.spec.clone();
            }
        }
        let compactions = extents::compactions(store, &reachable).await?;
        reachable.sources.retain(|old| sources.iter().all(|source| source.uid != old.uid));
        let mut extents = extents::extents(store, &job.graph, &reachable.sources).await?;
        extents.extend(extents::extents(store, &graph, &sources).await?);
        let is_truncated = |uid: &&String| extents[*uid].values().any(|extent| extent.head > 0);
        let truncated: BTreeSet<String> =
            extents.keys().filter(is_truncated).map(|uid| ShadowRole::Replay.uid(uid)).collect();
        let histories = self.node.read(|machine| source_histories(&machine.0, &job));
        let command = if order.request.rollback {
            UpdateCommand::Rollback(tolerance, self.node.read(|machine| rollback_savepoint(&machine.0, order, &output)))
        } else {
            UpdateCommand::Edit(tolerance)
        };
        let time_index = order.time_index.clone();
        let stored_rows = order.stored_rows.clone();
        let identities = script.identities.clone();
        let number = order.number;
        let design = move || {
            let mut graph = graph;
            let window_changes = update::defer_window_changes(&job.graph, &mut graph, tolerance);
            let old = weir_migration::relocated(&job.graph, &graph, &identities);
            let facts = UpdateFacts {
                job: &job,
                number,
                graph: &graph,
                window_changes,
                fresh_sources: &sources,
                // The tables of a group keep no rows of an earlier version, so it does not matter when these were written.
                timings: match graph.options.table_group {
                    Some(_) if tolerance != Tolerance::FromNow => Default::default(),
                    _ => weir_migration::sink_timings(&old, &graph)?,
                },
                identities: &identities,
                output,
                histories,
                extents,
                compactions,
                time_index,
                stored_rows,
                column_name: |expr| Some(decode_logical(expr).ok()?.try_as_col()?.name.clone()),
                is_volatile: |expr| decode_logical(expr).is_ok_and(|expr| expr.is_volatile()),
            };
            update::plan(&facts, &command, &|strategy| {
                let scope = if strategy.filters_stored_rows { FilterScope::AllRows } else { FilterScope::NewRows };
                weir_migration::compare_with_scope(&old, &graph, strategy.tolerance, scope)
            })
        };
        let design = self.run(&order.request.owner, design).await?;
        if design.combined.is_some() {
            Box::pin(check_restartable(store, &order.job.graph, script)).await?;
        }
        warnings
            .extend(design.combined.iter().flat_map(|combined| expired_input_warnings(order, combined, &truncated)));
        Ok((design, explain, warnings))
    }

    /// Plans the new script with the job's table uids and join order.
    async fn new_version(
        &self,
        order: &UpdateOrder,
        script: &NewScript,
        tolerance: Tolerance,
    ) -> Result<(JobGraph, String)> {
        let UpdateOrder { job, scope, .. } = order;
        let aliases = weir_migration::continued_tables(&job.graph, &script.graph, &script.identities, tolerance);
        let sizes = job.graph.options.table_rows();
        let Some((request, schemas)) = &script.submission else {
            let graph = weir_migration::with_uid_aliases(&script.graph, &aliases);
            return Ok((stored::with_expiry_rules(graph, &job.graph)?, script.explain.clone()));
        };
        let mut rules = AGGREGATE_RULES.to_vec();
        rules.retain(|rule| rule.is_candidate(&script.graph, |key| super::mentions_option(request, key)));
        let computes_windows = !super::mentions_option(request, weir_sql::WINDOW_ASSIGNER)
            && needs_computed_windows(&job.graph, &script.graph);
        let planner = &Self { expired_operators: job.graph.expired_operators(), ..self.clone() };
        let has_rules = rules.is_empty() && script.graph.allows_for_expired(&planner.expired_operators);
        if aliases.is_empty() && sizes == script.graph.options.table_rows() && has_rules && !computes_windows {
            return Ok((script.graph.clone(), script.explain.clone()));
        }
        let mut request = request.clone();
        request.options.extend(computes_windows.then(|| COMPUTED_WINDOWS.option()));
        let request = &request;
        let mut planned = planner.plan_with(request, Joins::Anew, sizes.clone(), aliases.clone(), schemas).await?;
        for rule in rules {
            let mut request = request.clone();
            request.options.extend([rule.option()]);
            let earlier = planner.plan_with(&request, Joins::Anew, sizes.clone(), aliases.clone(), schemas).await?;
            let uids: BTreeSet<_> = job.graph.operators.iter().filter_map(|operator| operator.uid.as_ref()).collect();
            let continued = |planned: &Planned| {
                let operators = planned.graph.iter().flat_map(|graph| &graph.operators);
                let kept = operators.filter(|operator| operator.uid.as_ref().is_some_and(|uid| uids.contains(uid)));
                (kept.count(), Reverse(planned.graph.as_ref().map(|graph| lost_columns(&job.graph, graph))))
            };
            if continued(&earlier) > continued(&planned) {
                planned = earlier;
            }
        }
        let mut graph = planned.graph.take().ok_or_else(|| Error::internal("the script no longer has a job"))?;
        graph.validate()?;
        self.node.read(|machine| scope.check_owners(&machine.0, &planned.tables))?;
        scope.confine(&mut graph).await?;
        // The first plan of the script has given the same warnings.
        checks::adapt_to_tables(&self.store, &mut graph).await;
        Ok((graph, planned.explain))
    }
}

/// Warns that a new table of a group lacks records that its other tables have read. `truncated` are uids of replays.
fn expired_input_warnings(order: &UpdateOrder, combined: &JobVersion, truncated: &BTreeSet<String>) -> Vec<String> {
    let is_replay_of = |replay: &SourceRecord, old: &SourceRecord| replay.uid == ShadowRole::Replay.uid(&old.uid);
    let replays = combined.sources.iter().filter(|source| truncated.contains(&source.uid));
    let replays = replays.filter(|replay| order.job.sources.iter().any(|old| is_replay_of(replay, old)));
    let warning = |replay: &SourceRecord| {
        format!(
            "the oldest records of {} have been deleted, so the new rows can disagree with those of earlier tables; to \
             include these records, read a materialized table that has them",
            replay.table
        )
    };
    replays.filter(|_| combined.graph.options.table_group.is_some()).map(warning).collect()
}

/// Returns the savepoint of the version to which a rollback returns, if it can still be restored.
fn rollback_savepoint(state: &State, order: &UpdateOrder, history: &OutputHistory) -> Option<RollbackSavepoint> {
    let entry = state.snapshots.get(history.previous.as_ref()?.savepoint.as_ref()?)?;
    let is_own = entry.job == order.job.id || state.predecessors(&order.job.id).any(|job| *job == entry.job);
    let SnapshotEntry { id, directory, sources, .. } = entry.clone();
    (is_own && entry.is_complete_and_whole()).then_some(RollbackSavepoint { id, directory, sources })
}

/// Returns a request that submits the new script with the job's name and parallelism.
fn submission(order: &UpdateOrder) -> pb::SubmitRequest {
    let UpdateOrder { request, job, .. } = order;
    let mut options = request.options.clone();
    options.insert("pipeline.name".to_owned(), job.name.clone());
    options.insert("parallelism.default".to_owned(), job.parallelism_wanted.to_string());
    options.extend(job.graph.options.parallelism_min.map(|least| ("parallelism.min".to_owned(), least.to_string())));
    if let Some(tables) = job.graph.options.overrides.get(weir_sql::UPSERT_TABLES) {
        options.entry(weir_sql::UPSERT_TABLES.to_owned()).or_insert_with(|| tables.clone());
    }
    pb::SubmitRequest {
        sql: request.sql.clone(),
        options,
        owner: request.owner.clone(),
        namespace: job.namespace.clone(),
        ..pb::SubmitRequest::default()
    }
}

/// Rejects a rebuild if the old version, which restarts for it, might no longer be able to use its tables.
async fn check_restartable(store: &StoreClient, old: &JobGraph, script: &NewScript) -> Result<()> {
    let obstacle = |reason: String| {
        Error::new(Code::FailedPrecondition, format!("the old version must run during the rebuild, but {reason}"))
            .with_detail("an update that changes only this table needs no rebuild, and the other edits can follow it")
            .with_hint("The job is unchanged. Divide the edit into two updates.")
    };
    for (name, table) in old.operators.iter().filter_map(|operator| operator.spec.table()) {
        if with_new_login(table, &script.graph).is_some() && !script.identities.of(table).is_confirmed() {
            return Err(obstacle(format!("its login for table {name} may no longer be valid")));
        }
    }
    if let Some(name) = identities::unreachable_table(store, old, &script.identities).await {
        return Err(obstacle(format!("its table {name} cannot be reached")));
    }
    match checks::check_tables(store, old).await {
        Ok(_) => Ok(()),
        Err(error) => Err(obstacle(format!("it cannot use {}", error.message))),
    }
}

/// Returns the error for an update of a job whose sink rejects a commit. No version can withdraw a decided commit.
fn blocked_output(job: &JobRecord, cause: &Error) -> Error {
    let id = &job.id;
    Error::new(
        Code::FailedPrecondition,
        format!("job {id} cannot be updated until its output is committed: {}", cause.message),
    )
    .with_hint(format!(
        "The commit is retried until the sink accepts it. Remove the cause there, such as a constraint, or follow the advice \
         of `weir job show {id}`. Then repeat this command."
    ))
}

/// Returns the warning for an update that waits for a commit which has failed with `cause`.
pub(crate) fn commit_warning(cause: &Error) -> String {
    format!("the update waits until the job's output is committed (see `weir job show`): {}", cause.message)
}

/// Returns a warning if an ended job must read input before its update. Rejects that update if the job holds its input.
fn check_held_input(order: &UpdateOrder, plan: &UpdatePlan) -> Result<Option<String>> {
    let obstacle = plan.obstacle_to_held_input(order.number).filter(|_| order.job.graph.options.holds_input);
    let Some(obstacle) = obstacle else { return Ok(None) };
    if order.has_ended {
        return Ok(Some(format!("the old version reads new input until the switch, because {obstacle}")));
    }
    let id = &order.job.id;
    Err(Error::new(Code::FailedPrecondition, format!("job {id} must read its input first, because {obstacle}"))
        .with_hint(format!("Run `weir suspend {id}`, and then repeat the update with --resume.")))
}

/// Describes how a job that keeps failing is updated.
fn restart_loop_warning(state: &State, job: &JobRecord, plan: &UpdatePlan, number: u32) -> Option<String> {
    state.fails_repeatedly(job).then(|| match state.forced_switch_barrier(job, plan, number) {
        Ok(_) => {
            "the job fails repeatedly; if it fails again, the new version starts from its newest snapshot, and no \
                  savepoint is taken"
                .to_owned()
        }
        Err(obstacle) => format!("the job fails repeatedly, and the update needs it to run because {obstacle}"),
    })
}

/// Returns a warning if a rebuild writes dead letters.
fn dead_letter_warning(combined: &JobGraph, job: &JobRecord) -> Option<String> {
    let added = combined.edges.iter().skip(job.graph.edges.len());
    let senders: Vec<_> = added.filter(|edge| edge.output == Output::DeadLetters).map(|edge| edge.from).collect();
    let mut warning =
        "the rebuild writes dead letters for past rows on which the edited parts of the script fail".to_owned();
    if senders.iter().any(|shadow| combined.options.former_steps(*shadow).is_none()) {
        warning.push_str("; a row on which the old version has failed too can appear twice");
    } else if job.update.is_some() || job.restore.is_some() {
        warning.push_str(" and the running version does not, even if an earlier version or update has reported them");
    }
    (!senders.is_empty()).then_some(warning)
}

/// Describes the partial results of a job that runs `graph`.
pub(crate) fn partial_warnings(graph: &JobGraph, history: &OutputHistory) -> Vec<String> {
    let describe = |PartialResult { uid, detail, update, since, .. }: &PartialResult| {
        let name = &graph.operators.iter().find(|operator| operator.uid.as_ref() == Some(uid))?.name;
        let since = since.and_then(|since| DateTime::from_timestamp_millis(i64::try_from(since.0).ok()?));
        let time = since.map(|since| format!(" ({})", since.to_rfc3339_opts(SecondsFormat::Secs, true)));
        let cause = if *update == 0 { "a resume".to_owned() } else { format!("update {update}") };
        Some(format!("{name} is partial from {cause}{} on: {detail}", time.unwrap_or_default()))
    };
    history.partial.iter().filter_map(describe).collect()
}

/// Describes the times at which the aggregations of a job's graph have changed, or will change, their windows.
pub(crate) fn cut_notices(graph: &JobGraph) -> Vec<String> {
    let describe = |operator: &Operator| {
        let cut = DateTime::from_timestamp_millis(graph.windows_of(operator)?.former_windows.last()?.until_ms)?;
        Some(format!(
            "{} writes its previous windows up to {}, and its new ones after that",
            operator.name,
            cut.naive_utc()
        ))
    };
    graph.operators.iter().filter_map(describe).collect()
}

/// Returns a warning if the savepoint of the old version holds back a replication slot.
fn retention_warning(store: &StoreClient, job: &JobRecord, lifetime_ms: u64) -> Option<String> {
    let sources = weir_connector_control::sources(store, &job.graph, &job.sources, |connector| connector.slots);
    let tables: Vec<_> = sources.iter().flat_map(|(_, reads)| reads).map(|reads| reads.source.table.as_str()).collect();
    (!tables.is_empty() && lifetime_ms > 0).then(|| {
        format!(
            "the database of {} retains its WAL for the savepoint of the old version, which expires after {}; \
             --keep-savepoint sets this time",
            tables.join(", "),
            TimeSpan::ms(lifetime_ms)
        )
    })
}

/// Rejects a version for which the job would give up its slots and then wait for more.
fn check_slots(order: &UpdateOrder, graph: &JobGraph) -> Result<()> {
    let parallelism = order.job.graph.options.parallelism;
    let needed = slots_needed(graph, parallelism);
    if needed > slots_needed(&order.job.graph, parallelism).max(order.slots as u64) {
        return Err(Error::new(
            Code::ResourceExhausted,
            format!(
                "the new script needs {}, but {} {} available",
                plural(needed, "slot"),
                order.slots,
                agreeing(order.slots, "is", "are")
            ),
        )
        .with_hint("Start more TaskManagers first."));
    }
    Ok(())
}

/// Finds the splits and the warnings of the new version's sources. The names that the job itself holds count as free.
async fn enumerate(store: &StoreClient, job: &JobRecord, graph: &JobGraph) -> Result<(Vec<SourceRecord>, Vec<String>)> {
    let part = |source: &SourceRecord| OperatorSnapshot {
        uid: source.uid.clone(),
        splits: source.splits.clone(),
        ..OperatorSnapshot::default()
    };
    let known: Vec<_> = job.sources.iter().map(part).collect();
    let own = BTreeSet::from([job.id.clone()]);
    sources::enumerate(store, &job.id, graph, Names::LookOver(&own), Some(&known)).await
}
