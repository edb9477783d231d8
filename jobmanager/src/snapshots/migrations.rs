//! Stores a job's plan in its snapshots, and compares it with the plan of a job that replaces it.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use weir_migration::FilterScope;
use weir_proto::convert::graph::{decode_graph, encode_graph};
use weir_state::manifest::Manifest;
use weir_types::function;
use weir_types::graph::JobGraph;
use weir_types::migration::{Tolerance, stored_uid};
use weir_types::{Code, Error, Result};

use super::restore::OpenedSnapshot;
use crate::planning::{Planner, check_retractions};

/// Returns the value of [`Manifest::plan`] for a job.
pub(crate) fn stored_plan(graph: &JobGraph) -> Option<String> {
    Some(BASE64_STANDARD.encode(encode_graph(&weir_migration::without_secrets(graph))))
}

/// Returns the plan of a snapshot, if it has one that this release can read. Otherwise, state is matched by uid.
pub(super) fn read_plan(manifest: &Manifest) -> Option<JobGraph> {
    let bytes = BASE64_STANDARD.decode(manifest.plan.as_ref()?).map_err(|error| Error::invalid(error.to_string()));
    let plan = bytes.and_then(|bytes| decode_graph(&bytes));
    plan.inspect_err(
        |error| tracing::warn!(snapshot = %manifest.snapshot, %error, "the snapshot's plan cannot be read"),
    )
    .ok()
}

/// Returns a warning if the code of user-defined functions differs, even if no state depends on them.
fn changed_functions(old: &JobGraph, new: &JobGraph) -> Option<String> {
    let [old, new] = [old, new].map(|graph| function::versions(&graph.options.functions));
    let changed = new.into_iter().filter(|(name, version)| old.get(name).is_some_and(|old| old != version));
    let names: Vec<String> = changed.map(|(name, _)| name).collect();
    (!names.is_empty())
        .then(|| format!("the code of these functions has changed since the snapshot: {}", names.join(", ")))
}

/// Rejects a restore in which groups from before a cut would stay in an aggregation that cannot assign rows to them.
fn check_cuts(old: &JobGraph, new: &JobGraph, manifest: &Manifest) -> Result<()> {
    for operator in new.operators.iter().filter(|operator| new.windows_of(operator).is_none()) {
        let Some(uid) = operator.uid.as_ref().and_then(|uid| stored_uid(&new.options.state_migrations, uid)) else {
            continue;
        };
        let before = old.operators.iter().find(|before| before.uid.as_ref() == Some(uid));
        let Some(last) = before.and_then(|before| old.windows_of(before)?.former_windows.last()) else { continue };
        if manifest.operators.iter().any(|part| part.uid == *uid && part.watermark_ms < last.until_ms.saturating_sub(1))
        {
            let message = format!("{} still has windows from before the last change of its windows", operator.name);
            return Err(Error::new(Code::FailedPrecondition, message)
                .with_hint("Restore with the script that took the snapshot, and edit it when they have closed."));
        }
    }
    Ok(())
}

/// Describes a sink that a restore does not fill.
pub(crate) fn unfilled_warning(table: &str) -> String {
    format!(
        "table {table} is not known to be one that the snapshot's job wrote, so it may lack the results of earlier rows; \
         a sink that `weir update` adds is filled"
    )
}

impl Planner {
    /// Compares a job with the plan of the snapshot that it restores. Stores the migrations in `graph`, and the
    /// comparison in `held`. Returns warnings if the restore must proceed without them, or if functions or sinks have
    /// changed.
    pub(crate) async fn migrate(
        &self,
        owner: &str,
        held: &mut OpenedSnapshot,
        graph: &mut JobGraph,
    ) -> Result<Vec<String>> {
        let Some(mut old) = held.plan.take() else { return Ok(Vec::new()) };
        let mut warnings = Vec::from_iter(changed_functions(&old, graph));
        held.unfilled_sinks = weir_migration::unfilled_sinks(&old, graph);
        warnings.extend(held.unfilled_sinks.iter().map(|table| unfilled_warning(table)));
        weir_migration::relocate_for_restore(&mut old, graph);
        Box::pin(self.adopt_restored_addresses(&mut old, &held.manifest.operators, graph)).await;
        held.plan = Some(old.clone());
        let [old_uids, new_uids] = [&old, &*graph]
            .map(|graph| graph.operators.iter().filter_map(|operator| operator.uid.clone()).collect::<Vec<_>>());
        let mut compared = self.compare_plans(owner, (&old, graph), held, FilterScope::AllRows).await;
        if held.tolerance == Tolerance::FromNow && check_retractions(graph, held).is_err() {
            // A changelog keeps the results of the rows that a filter removes from state.
            compared = self.compare_plans(owner, (&old, graph), held, FilterScope::NewRows).await;
        }
        match compared {
            Ok(()) => {}
            // The limits of a comparison must not prevent the restore of an unchanged script.
            Err(error) if old_uids == new_uids => {
                warnings.push(format!(
                    "state is matched by uid alone, because the comparison of the plans failed: {}",
                    error.message
                ));
            }
            Err(error) => return Err(error),
        }
        let migrations = graph.options.state_migrations.clone();
        graph.inherit_former_windows(&old, |operator| stored_uid(&migrations, operator.uid.as_ref()?).cloned());
        check_cuts(&old, graph, &held.manifest)?;
        Ok(warnings)
    }

    /// Stores the migrations from `old` in `new`, and the comparison in `held`.
    async fn compare_plans(
        &self,
        owner: &str,
        (old, new): (&JobGraph, &mut JobGraph),
        held: &mut OpenedSnapshot,
        scope: FilterScope,
    ) -> Result<()> {
        let OpenedSnapshot { may_discard, tolerance, .. } = *held;
        let graphs = Box::new((old.clone(), new.clone()));
        let compare = move || weir_migration::compare_for_restore(&graphs.0, &graphs.1, may_discard, tolerance, scope);
        let (comparison, migrations) = self.run(owner, compare).await?;
        held.comparison = Some(comparison);
        new.options.state_migrations = migrations;
        Ok(())
    }
}
