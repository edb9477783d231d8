//! Adds the shadow operators of a rebuild to the combined graph.
//!
//! A stateful shadow either starts with a copy of old state and needs only further changes, or starts empty and needs its
//! whole input. A stateless operator or source that feeds both kinds is added twice.
//!
//! # Example
//! A join of kept totals with the orders is new. The totals send their current results along a seeded edge.
//! ```text
//! orders (from the current positions) ──▶ totals (copied) ══seeded══▶ join (empty)
//! orders (from the start) ──────────────────────────────────────────▶
//! ```

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::function::FunctionId;
use weir_types::graph::{Edge, ExpiryRules, JobGraph, Operator, OperatorSpec, RowChanges, join_side};
use weir_types::ids::OperatorId;
use weir_types::migration::{JOB_PARAMETERS, StateMigration};
use weir_types::update::{ResultPath, SHADOW_SUFFIX, ShadowRole, UpdateRecipe};

use super::operators::{
    expressions, holds_keyed_results, holds_results, holds_unexpired_results, is_materializer, is_stateful,
    needs_history, pads, uid, upstream,
};
use super::{UpdateInput, obstacle, resync, window_cuts};

/// The prefix of the job options that permit a job to run user-defined functions.
const WORKER_IDENTITY: &str = "$functions.";

/// The part of its input that an operator needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Demand {
    Changes,
    Everything,
    /// The rows since the update that a rollback undoes.
    Missed,
}

/// The joins that keep the stored rows of one input while they are rebuilt, with that input and the conversion of its rows.
pub(super) type KeptInputs = BTreeMap<OperatorId, (usize, StateMigration)>;

/// Returns the inputs that joins could keep in a rebuild, because their stored rows are those that a replay would yield.
pub(super) fn intact_inputs(input: &UpdateInput<'_>) -> KeptInputs {
    let intact = |operator: &Operator| {
        let (number, migration) = input.comparison.operator(uid(operator))?.intact_input.clone()?;
        let from = migration.from.as_ref()?;
        let has_other_rows =
            input.was_partial(from) || input.output.former_sources.iter().any(|former| former.consumers.contains(from));
        (!has_other_rows && input.strategy.savepoint.is_none()).then_some((operator.id, (number, migration)))
    };
    input.graph.operators.iter().filter_map(intact).collect()
}

fn is_temporal_filter(operator: &Operator) -> bool {
    matches!(operator.spec, OperatorSpec::TemporalFilter(_))
}

/// One version of the query, of which a part runs in the combined graph.
#[derive(Debug)]
pub(super) struct Branch {
    /// The version's graph, in which collectors have replaced some sinks.
    pub(super) graph: JobGraph,
    /// The stateful operators that start empty.
    pub(super) rebuilt: BTreeSet<OperatorId>,
    /// The sinks that collectors have replaced.
    pub(super) collectors: BTreeSet<OperatorId>,
    /// The collectors that need only the rows which their sinks have missed.
    pub(super) resumed: BTreeSet<OperatorId>,
    pub(super) kept_inputs: KeptInputs,
    /// Whether rebuilt state may differ from that of a run from the start; see [`super::state_reuse`].
    pub(super) is_approximate: bool,
    role: ShadowRole,
    /// The ids of the shadows in the combined graph.
    shadows: BTreeMap<(OperatorId, Demand), OperatorId>,
}

impl Branch {
    pub(super) fn new(graph: &JobGraph, role: ShadowRole) -> Self {
        Self {
            graph: graph.clone(),
            rebuilt: BTreeSet::new(),
            collectors: BTreeSet::new(),
            resumed: BTreeSet::new(),
            kept_inputs: KeptInputs::new(),
            is_approximate: false,
            role,
            shadows: BTreeMap::new(),
        }
    }

    fn is_kept(&self, edge: &Edge) -> bool {
        self.kept_inputs.get(&edge.to).is_some_and(|(input, _)| *input == edge.input)
    }

    /// Returns whether a rebuilt join starts with rows that have no match yet, and so must emit them.
    pub(super) fn pads_kept_rows(&self, id: OperatorId) -> bool {
        self.kept_inputs.get(&id).zip(self.graph.operator(id)).is_some_and(|((input, _), join)| pads(join, *input))
    }

    /// Returns the graph without the edges that need to carry no past rows, because a join has kept these.
    pub(super) fn without_kept_inputs(&self) -> JobGraph {
        let mut graph = self.graph.clone();
        graph.edges.retain(|edge| !self.is_kept(edge));
        graph
    }

    /// Extends the rebuild, and gives up the kept inputs that would receive their past rows again.
    pub(super) fn settle_rebuild(&mut self, is_saved: bool) {
        loop {
            self.extend_rebuild(is_saved);
            let is_replayed = |edge: &&Edge| {
                let feeders = upstream(&self.graph, edge.from, |_| false).into_iter().map(|feeder| feeder.id);
                self.is_kept(edge) && feeders.chain([edge.from]).any(|feeder| self.rebuilt.contains(&feeder))
            };
            let Some(join) = self.graph.edges.iter().find(is_replayed).map(|edge| edge.to) else { return };
            self.kept_inputs.remove(&join);
        }
    }

    /// Also rebuilds the operators that cannot fill a rebuilt one from state, and all that are downstream of a rebuilt one.
    /// Saved state already includes the past results of its feeders, so these start from the savepoint too.
    fn extend_rebuild(&mut self, is_saved: bool) {
        let needed = self.without_kept_inputs();
        loop {
            let before = self.rebuilt.len();
            for operator in self.graph.operators.iter().filter(|operator| is_stateful(operator)) {
                let feeders = upstream(&needed, operator.id, is_stateful);
                if feeders.iter().any(|feeder| self.rebuilt.contains(&feeder.id)) {
                    self.rebuilt.insert(operator.id);
                }
                if !self.rebuilt.contains(&operator.id) {
                    continue;
                }
                // A copy would read the clock at other times than its original, and so disagree with it at the switch.
                let filters =
                    upstream(&self.graph, operator.id, |_| false).into_iter().filter(|it| is_temporal_filter(it));
                self.rebuilt.extend(filters.map(|filter| filter.id));
                // A collector of upserts receives one row per key, whereas one of inserts must find the last.
                let has_inserts =
                    matches!(&operator.spec, OperatorSpec::Rank(rank) if rank.input == RowChanges::Inserts);
                let needs_order = needs_history(operator) && !(self.is_approximate && is_materializer(operator));
                let is_ordered = is_saved || (needs_order && (has_inserts || !self.collectors.contains(&operator.id)));
                let holds = if self.is_approximate { holds_keyed_results } else { holds_results };
                let accepts_unexpired = self.accepts_unexpired_results(operator);
                let can_fill = |feeder: &Operator| {
                    holds(&self.graph, feeder) || (accepts_unexpired && holds_unexpired_results(&self.graph, feeder))
                };
                let feeders = if is_ordered { upstream(&needed, operator.id, |_| false) } else { feeders };
                for feeder in feeders.into_iter().filter(|feeder| is_stateful(feeder)) {
                    if is_ordered || !can_fill(feeder) {
                        self.rebuilt.insert(feeder.id);
                    }
                }
            }
            if self.rebuilt.len() == before {
                return;
            }
        }
    }

    /// Returns whether an operator can be filled without the expired results of its feeders, which a replay would revive.
    /// Without a TTL of its own, it would be taken for complete, and its sinks would lose those results.
    fn accepts_unexpired_results(&self, operator: &Operator) -> bool {
        self.is_approximate
            && is_materializer(operator)
            && self.graph.has_ttl(operator)
            && !self.graph.downstream(operator.id).into_iter().any(is_stateful)
    }

    /// Returns the variant of an operator that serves a consumer with this demand.
    fn variant(&self, id: OperatorId, demand: Demand) -> (OperatorId, Demand) {
        match self.graph.operator(id).is_some_and(is_stateful) {
            true if self.resumed.contains(&id) => (id, Demand::Missed),
            true if self.rebuilt.contains(&id) => (id, Demand::Everything),
            true => (id, Demand::Changes),
            false => (id, demand),
        }
    }

    /// Returns the demand on one input of an operator whose own variant has `demand`.
    fn demand_on(&self, edge: &Edge, demand: Demand) -> Demand {
        if self.is_kept(edge) { Demand::Changes } else { demand }
    }

    /// Returns the variants that must run. The new version needs all of its state, and the old one only its collectors.
    fn variants(&self) -> BTreeSet<(OperatorId, Demand)> {
        let is_needed = |operator: &&Operator| match self.role {
            ShadowRole::Past => self.collectors.contains(&operator.id),
            _ => is_stateful(operator),
        };
        let needed = self.graph.operators.iter().filter(is_needed);
        let mut pending: Vec<_> = needed.map(|operator| self.variant(operator.id, Demand::Changes)).collect();
        let mut variants = BTreeSet::new();
        while let Some((id, demand)) = pending.pop() {
            if variants.insert((id, demand)) {
                pending.extend(self.graph.inputs(id).map(|edge| self.variant(edge.from, self.demand_on(edge, demand))));
            }
        }
        variants
    }

    /// Appends the branch's shadows to the combined graph.
    pub(super) fn append_to(
        &mut self,
        combined: &mut JobGraph,
        input: &UpdateInput<'_>,
        recipe: &mut UpdateRecipe,
    ) -> Result<()> {
        if self.role == ShadowRole::Past {
            self.rebuilt = self
                .graph
                .operators
                .iter()
                .filter(|operator| is_stateful(operator))
                .map(|operator| operator.id)
                .collect();
        } else {
            self.settle_rebuild(input.strategy.savepoint.is_some());
            window_cuts::inherit(input, &mut self.graph, &self.rebuilt);
        }
        for (original, demand) in self.variants() {
            let Some(operator) = self.graph.operator(original) else { continue };
            self.check_repeatable(operator, demand, input)?;
            let id = self.push_shadow(operator, demand, input, combined)?;
            for edge in self.graph.inputs(original) {
                let demand = self.demand_on(edge, demand);
                let feeder = self.variant(edge.from, demand);
                if feeder.1 != demand || self.pads_kept_rows(edge.from) {
                    recipe.seeded_edges.push(combined.edges.len() as u32);
                }
                combined.edges.extend(self.shadows.get(&feeder).map(|from| Edge {
                    from: *from,
                    to: id,
                    ..edge.clone()
                }));
            }
            self.shadows.insert((original, demand), id);
        }
        Ok(())
    }

    /// Appends a shadow that starts empty and has no inputs yet, for a table of a group. It need not repeat past results.
    pub(super) fn append_empty(
        &mut self,
        operator: &Operator,
        input: &UpdateInput<'_>,
        combined: &mut JobGraph,
    ) -> Result<OperatorId> {
        self.check_parameters(operator, input)?;
        self.check_lateness(operator, input)?;
        let id = self.push_shadow(operator, Demand::Everything, input, combined)?;
        self.shadows.insert((operator.id, Demand::Everything), id);
        Ok(id)
    }

    /// Appends one variant of an operator, with its TTLs, functions and state, but without its inputs.
    fn push_shadow(
        &self,
        operator: &Operator,
        demand: Demand,
        input: &UpdateInput<'_>,
        combined: &mut JobGraph,
    ) -> Result<OperatorId> {
        let id = OperatorId(combined.operators.last().map_or(0, |last| last.id.0 + 1));
        let role = match (&operator.spec, demand) {
            (OperatorSpec::Source(_), Demand::Everything) if self.role == ShadowRole::Next => ShadowRole::Replay,
            (OperatorSpec::Source(_), Demand::Missed) => ShadowRole::Missed,
            _ => self.role,
        };
        let mut shadow = Operator {
            id,
            uid: operator.uid.as_ref().map(|uid| role.uid(uid)),
            name: format!("{}{SHADOW_SUFFIX}", operator.name),
            ..operator.clone()
        };
        if is_stateful(operator) {
            self.copy_ttls(operator, uid(&shadow), demand, combined);
            let migration = match demand {
                Demand::Changes => {
                    input.comparison.operator(uid(operator)).and_then(|compared| compared.migration.clone())
                }
                Demand::Everything | Demand::Missed => {
                    self.kept_inputs.get(&operator.id).map(|(_, migration)| migration.clone())
                }
            };
            if let Some(migration) = migration {
                combined.options.state_migrations.insert(uid(&shadow).to_owned(), migration);
            }
        }
        self.copy_functions(&mut shadow.spec, combined)?;
        combined.operators.push(shadow);
        Ok(id)
    }

    /// Registers the user-defined functions of a shadow under ids that the old version does not use.
    fn copy_functions(&self, spec: &mut OperatorSpec, combined: &mut JobGraph) -> Result<()> {
        // The old version has no permission to run functions unless it calls some itself.
        for (key, value) in self.graph.options.other.iter().filter(|(key, _)| key.starts_with(WORKER_IDENTITY)) {
            combined.options.other.entry(key.clone()).or_insert_with(|| value.clone());
        }
        let functions = &mut combined.options.functions;
        let copy = |id: &mut FunctionId| -> Result<()> {
            let function = self.graph.function(*id)?.clone();
            *id = (0..u32::MAX)
                .map(FunctionId)
                .find(|id| functions.get(id).is_none_or(|known| *known == function))
                .unwrap_or(*id);
            functions.insert(*id, function);
            Ok(())
        };
        spec.user_functions_mut().into_iter().try_for_each(copy)
    }

    /// Gives a shadow the TTLs of the state that it continues. Rebuilt state has none until the switch, because inputs are replayed at
    /// different speeds, and a row could expire before its match arrives.
    fn copy_ttls(&self, original: &Operator, shadow: &str, demand: Demand, combined: &mut JobGraph) {
        let kept_input = self.kept_inputs.get(&original.id).map(|(input, _)| *input);
        if let Some(rules) = self.graph.expiry_rules(original).filter(|_| demand == Demand::Changes) {
            // The results of a shadow are compared as whole rows.
            let rules = ExpiryRules { inputs: Default::default(), ..rules.clone() };
            combined.options.expiry_rules.insert(shadow.to_owned(), rules);
        }
        for input in [None, Some(0), Some(1)] {
            let key = |uid: &str| input.map_or_else(|| uid.to_owned(), |input| join_side(uid, input));
            let is_continued = demand == Demand::Changes || (input.is_some() && input == kept_input);
            let ttl_ms = self.graph.options.state_ttl_ms(&key(uid(original))).filter(|_| is_continued);
            combined.options.state_ttls.insert(key(shadow), ttl_ms.unwrap_or(0));
        }
    }

    /// Rejects an operator whose results depend on when it runs.
    fn check_repeatable(&self, operator: &Operator, demand: Demand, input: &UpdateInput<'_>) -> Result<()> {
        let name = &operator.name;
        let replaces_original = self.role != ShadowRole::Past && self.rebuilt.contains(&operator.id);
        if operator.spec.uses_clock() || (is_temporal_filter(operator) && !replaces_original) {
            return Err(obstacle(format!("{name} depends on processing time")));
        }
        self.check_parameters(operator, input)?;
        // A resync evaluates the rows of its copies as a new job would, and does not need their earlier results.
        let is_new_input = input.strategy.resync.is_some()
            && (self.role == ShadowRole::Past || !resync::copied_origins(input, operator.id).contains(&false));
        if demand == Demand::Changes || is_new_input {
            return Ok(());
        }
        self.check_lateness(operator, input)?;
        if self.is_approximate { Ok(()) } else { self.check_deterministic(operator, input) }
    }

    fn check_parameters(&self, operator: &Operator, input: &UpdateInput<'_>) -> Result<()> {
        let name = &operator.name;
        let [old, new] = [&input.job.graph, &self.graph].map(|graph| graph.options.other.get(JOB_PARAMETERS));
        if old != new && !operator.spec.user_functions().is_empty() {
            return Err(obstacle(format!("{name} would run with the old job parameters during the rebuild")));
        }
        Ok(())
    }

    fn check_lateness(&self, operator: &Operator, input: &UpdateInput<'_>) -> Result<()> {
        let name = &operator.name;
        let [old, new] = [&input.job.graph, &self.graph].map(|graph| graph.options.event_time.has_partition_lateness);
        if old != new && operator.spec.is_timed() {
            return Err(obstacle(format!("{name} would be rebuilt with the old rule for late rows")));
        }
        Ok(())
    }

    /// Rejects an operator that can give past rows other results than it has given them at their time.
    pub(super) fn check_deterministic(&self, operator: &Operator, input: &UpdateInput<'_>) -> Result<()> {
        let name = &operator.name;
        if self.graph.has_ttl(operator) {
            return Err(obstacle(format!("the state of {name} has a TTL, and past expiries cannot be repeated")));
        }
        if matches!(operator.spec, OperatorSpec::LookupJoin(_)) {
            return Err(obstacle(format!("{name} would need the past contents of its table")));
        }
        for id in operator.spec.user_functions() {
            let function = self.graph.function(id)?;
            if !function.signature.is_deterministic {
                return Err(obstacle(format!("function {} is not deterministic", function.definition.name)));
            }
        }
        match expressions(operator).into_iter().find(|expr| (input.is_volatile)(expr)) {
            Some(expr) => Err(obstacle(format!("{} would have other values for past rows", expr.text))),
            None => Ok(()),
        }
    }

    /// Returns the id of each shadow's original, and its own id in the combined graph.
    pub(super) fn shadows(&self) -> impl Iterator<Item = (OperatorId, OperatorId)> {
        self.shadows.iter().map(|((original, _), shadow)| (*original, *shadow))
    }

    /// Makes the paths that start at a collector refer to its shadow.
    pub(super) fn locate_collectors(&self, paths: &mut [ResultPath]) {
        for path in paths.iter_mut().filter(|path| self.collectors.contains(&path.origin)) {
            path.origin =
                self.shadows.get(&self.variant(path.origin, Demand::Everything)).copied().unwrap_or(path.origin);
        }
    }
}
