//! Plans a script so that it fits the snapshot that it restores.

use std::collections::{BTreeMap, BTreeSet};

use weir_connector_control::Names;
use weir_proto::pb::client::v1 as pb;
use weir_sql::{FileSchemas, Joins, Planned};
use weir_types::graph::{JobGraph, TableRows};
use weir_types::ids::JobId;
use weir_types::{Error, Result};

use super::{Planner, captured_tables, mentions_option};
use crate::snapshots::aliases::{self, UidAliases};
use crate::snapshots::{fit, restore};
use crate::tables::sources;

impl Planner {
    /// Returns the plan of the script that best matches the snapshot. `fresh`, the plan for a new job, is one of the
    /// candidates.
    pub(super) async fn fitted(
        &self,
        held: &restore::OpenedSnapshot,
        request: &pb::SubmitRequest,
        mut fresh: (Planned, JobGraph),
        uid_aliases: UidAliases,
    ) -> Result<(Planned, JobGraph)> {
        let schemas = &fresh.0.file_schemas.clone();
        let computes_windows = !mentions_option(request, weir_sql::WINDOW_ASSIGNER)
            && held.plan.as_ref().is_some_and(|old| fit::needs_computed_windows(old, &fresh.1));
        let mut request = request.clone();
        request.options.extend(computes_windows.then(|| fit::COMPUTED_WINDOWS.option()));
        let request = &request;
        let restored_rules = held.plan.as_deref().into_iter().flat_map(weir_sql::earlier_rules).collect();
        let expired_operators = held.plan.as_ref().map(|old| old.expired_operators()).unwrap_or_default();
        let lacks_expiry_rules = !fresh.1.allows_for_expired(&expired_operators);
        let planner = &Self { restored_rules, expired_operators, ..self.clone() };
        let fresh_rules: BTreeMap<_, _> = weir_sql::earlier_rules(&fresh.1).collect();
        let keeps_dialects = planner.restored_rules.iter().any(|(table, rules)| fresh_rules.get(table) != Some(rules));
        if !uid_aliases.is_empty() || computes_windows || keeps_dialects || lacks_expiry_rules {
            let sizes = fresh.1.options.table_rows();
            let mut planned = planner.plan_with(request, Joins::Anew, sizes, uid_aliases.clone(), schemas).await?;
            let graph = planned.graph.take().ok_or_else(|| Error::internal("the script no longer has a job"))?;
            fresh = (planned, graph);
        }
        let plan = |options: Vec<(String, String)>, joins: Joins| {
            let mut request = request.clone();
            request.options.extend(options);
            let uid_aliases = uid_aliases.clone();
            async move { planner.plan_with(&request, joins, held.manifest.table_rows.clone(), uid_aliases, schemas).await }
        };
        let (mut planned, graph) = fit::fitted(held, |key: &str| mentions_option(request, key), fresh, plan).await;
        planned.warnings.extend(computes_windows.then(|| fit::COMPUTED_WINDOWS.warning()));
        Ok((planned, graph))
    }

    /// Returns the snapshot's uids for the tables of `graph` that were renamed, or whose brokers or topics were edited.
    pub(super) async fn uid_aliases(
        &self,
        held: &restore::OpenedSnapshot,
        request: &pb::SubmitRequest,
        job: &JobId,
        graph: &JobGraph,
        ended: &BTreeSet<JobId>,
    ) -> Result<UidAliases> {
        let wanted = aliases::table_operators(graph);
        let mut recorded = held.manifest.table_operators.clone();
        if recorded.is_empty()
            && !wanted.is_empty()
            && let Some(sql) = held.manifest.query.clone()
        {
            // Earlier releases recorded only the script. If it cannot be planned, operators match by uid alone.
            let earlier = pb::SubmitRequest { sql, session: None, ..request.clone() };
            // The caller did not write that script, so its functions must not run.
            let planner = Self { functions: None, ..self.clone() };
            let planned = planner
                .plan_with(&earlier, Joins::Anew, TableRows::new(), UidAliases::new(), &FileSchemas::new())
                .await;
            recorded =
                planned.ok().and_then(|planned| planned.graph).iter().flat_map(aliases::table_operators).collect();
        }
        // Renaming a table is also the way to discard its positions.
        let renamed = held.plan.as_ref().map(|old| weir_migration::renamed_tables(old, graph, !held.may_discard));
        let mut renamed = renamed.unwrap_or_default();
        if let Some(old) = held.plan.as_ref().filter(|_| !held.may_discard) {
            for (new, old) in captured_tables::in_renamed_databases(old, graph) {
                renamed.entry(new).or_insert(old);
            }
        }
        let candidates = aliases::candidates(&wanted, &recorded);
        renamed.retain(|new, old| candidates.iter().all(|candidate| candidate.0 != new && candidate.1 != old));
        if candidates.is_empty() {
            return Ok(renamed);
        }
        let snapshot = &held.manifest.operators;
        let (sources, _) = sources::enumerate(&self.store, job, graph, Names::LookOver(ended), Some(snapshot)).await?;
        renamed.extend(aliases::choose(&candidates, &sources, snapshot));
        Ok(renamed)
    }
}
