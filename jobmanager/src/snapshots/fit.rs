//! Finds the plan of a script that best matches a snapshot's state. A fresh plan can differ from that of the snapshot's
//! job, because the script's filters or the planner's rules may have changed.
//!
//! State cannot be converted to another plan: a different join order stores rows of different relations, and data types
//! affect uids, key hashes and accumulated sums. The original plan is therefore reproduced.

use std::collections::BTreeMap;

use weir_functions::types;
use weir_sql::{
    AGGREGATE_STATE, Joins, KEYLESS_TABLES, LEGACY_TYPES, PERCENTILE_PUSHDOWN, Planned, TEMPORAL_FILTERS,
    WINDOW_ASSIGNER,
};
use weir_state::schema::kept_tables;
use weir_types::Result;
use weir_types::function::FunctionKind;
use weir_types::graph::{AggregateFunction, JobGraph, Operator, OperatorSpec};
use weir_types::ids::OperatorUid;
use weir_types::restore::{StateColumn, StateTable};

use super::restore::OpenedSnapshot;

const KEPT_JOINS: &str = "the job keeps the join plan of its snapshot, which differs from that of a new job; SET \
     'execution.state-recovery.joins' = 'PLAN_ANEW' uses the new plan and drops the state of the old joins";

type Tables = BTreeMap<OperatorUid, Vec<StateTable>>;

/// An option that reproduces the plans of earlier releases.
#[derive(Clone, Copy)]
pub(crate) struct EarlierRule {
    key: &'static str,
    value: &'static str,
    /// What a job keeps under this rule.
    kept: &'static str,
}

const NARROW_DECIMALS: EarlierRule = EarlierRule { key: LEGACY_TYPES, value: "true", kept: "the narrower decimals" };

const FILTERS_ON_ARRIVAL: EarlierRule =
    EarlierRule { key: TEMPORAL_FILTERS, value: "NEVER", kept: "the single evaluation of conditions on the clock" };

const DEFERRABLE_KEYS: EarlierRule = EarlierRule { key: KEYLESS_TABLES, value: "", kept: "the primary keys" };

/// User-defined aggregates never merge accumulators, and store their arguments for `DISTINCT` and for all or most frames. The
/// operators after a `PERCENTILE` store its values.
pub(crate) const AGGREGATE_RULES: [EarlierRule; 4] = [
    EarlierRule { key: AGGREGATE_STATE, value: "ROWS", kept: "the state of user-defined aggregates" },
    EarlierRule { key: AGGREGATE_STATE, value: "CUMULATIVE", kept: "the state of user-defined aggregates" },
    EarlierRule { key: PERCENTILE_PUSHDOWN, value: "true", kept: "the copies of the values of PERCENTILE" },
    EarlierRule { key: PERCENTILE_PUSHDOWN, value: "false", kept: "the copies of the values of PERCENTILE" },
];

/// Expressions compute the windows of an aggregation with a group per window. Its state is the same with an assigner, but
/// the comparison of two plans cannot prove that.
pub(crate) const COMPUTED_WINDOWS: EarlierRule =
    EarlierRule { key: WINDOW_ASSIGNER, value: "false", kept: "the fixed window definitions" };

/// Returns whether `new` must be planned with [`COMPUTED_WINDOWS`] to continue `old`.
pub(crate) fn needs_computed_windows(old: &JobGraph, new: &JobGraph) -> bool {
    let has_assigner = |graph: &JobGraph| graph.operators.iter().any(|operator| operator.assigned_windows().is_some());
    let is_grouped = |operator: &&Operator| matches!(&operator.spec, OperatorSpec::GroupAggregate(group) if group.window_end.is_some());
    // Some aggregations have no assigner under either rule.
    let stays_computed =
        |old: &Operator| new.operators.iter().any(|own| own.uid == old.uid && new.windows_of(own).is_none());
    has_assigner(new) && !has_assigner(old) && !old.operators.iter().filter(is_grouped).all(stays_computed)
}

impl EarlierRule {
    /// Returns whether the rule can change `graph`, and the user has not chosen a value for its option.
    pub(crate) fn is_candidate(self, graph: &JobGraph, is_chosen: impl Fn(&str) -> bool) -> bool {
        let mut kinds = graph.options.functions.values().map(|function| function.signature.kind);
        let keeps_lists = |operator: &Operator| {
            let calls = match &operator.spec {
                OperatorSpec::GroupAggregate(group) if self.value == "false" => &group.aggregates,
                OperatorSpec::Over(over) if self.value != "false" => &over.aggregates,
                _ => return false,
            };
            calls.iter().any(|call| call.function == AggregateFunction::ArrayAgg)
        };
        let may_store_times = |operator: &Operator| match &operator.spec {
            OperatorSpec::Rank(rank) => rank.passes_all_rows(),
            spec => matches!(spec, OperatorSpec::TemporalFilter(_)),
        };
        !is_chosen(self.key)
            && match self.key {
                AGGREGATE_STATE => kinds.any(|kind| matches!(kind, FunctionKind::Aggregate { .. })),
                TEMPORAL_FILTERS => graph.operators.iter().any(may_store_times),
                PERCENTILE_PUSHDOWN => graph.operators.iter().any(keeps_lists),
                _ => true,
            }
    }

    /// Returns the key and the value of the rule's option.
    pub(crate) fn option(self) -> (String, String) {
        (self.key.to_owned(), self.value.to_owned())
    }

    pub(crate) fn warning(self) -> String {
        let Self { key, value, kept } = self;
        format!("the job keeps {kept} that its snapshot has, as with SET '{key}' = '{value}'")
    }
}

/// Returns the plan that best matches the snapshot, among the fresh plan and the earlier variants that the user's
/// settings allow. The first plan wins a tie.
///
/// `plan` plans the script with further options, a join strategy and the snapshot's table sizes.
pub(crate) async fn fitted<Planning: Future<Output = Result<Planned>>>(
    held: &OpenedSnapshot,
    is_chosen: impl Fn(&str) -> bool,
    fresh: (Planned, JobGraph),
    plan: impl Fn(Vec<(String, String)>, Joins) -> Planning,
) -> (Planned, JobGraph) {
    let uids = held.uids();
    // `None` is a perfect match: the job uses all of the snapshot's state, and the snapshot has all of the job's state.
    let misfit = |graph: &JobGraph| {
        let kept = kept_tables(graph, &types::name);
        Some(lost(&held.tables, &kept)).filter(|lost| *lost > 0 || !kept.keys().all(|uid| uids.contains(uid)))
    };
    let joins = [Joins::Anew, Joins::Like(uids.clone()), Joins::AsWritten];
    let joins = &joins[..if fresh.0.keeps_joins { joins.len() } else { 1 }];
    let mut rule_sets: Vec<Vec<EarlierRule>> = vec![Vec::new()];
    let rules = [NARROW_DECIMALS, FILTERS_ON_ARRIVAL].into_iter().chain(AGGREGATE_RULES);
    // Unlike the other options, this one is set by the JobManager.
    let keys = is_chosen(KEYLESS_TABLES).then_some(DEFERRABLE_KEYS);
    for rule in rules.filter(|rule| rule.is_candidate(&fresh.1, &is_chosen)).chain(keys) {
        let compatible = rule_sets.iter().filter(|rules| rules.iter().all(|other| other.key != rule.key));
        let with_rule: Vec<_> = compatible.map(|rules| [rules.as_slice(), &[rule]].concat()).collect();
        rule_sets.extend(with_rule);
    }
    let has_same_sizes = fresh.1.options.table_rows() == held.manifest.table_rows;
    let tried = usize::from(has_same_sizes || !fresh.0.keeps_joins);
    let mut least = misfit(&fresh.1);
    let mut best = fresh;
    let earlier: Vec<_> =
        rule_sets.iter().flat_map(|rules| joins.iter().map(move |joins| (joins, rules))).skip(tried).collect();
    for (joins, rules) in earlier {
        if least.is_none() {
            break;
        }
        let options = rules.iter().map(|rule| rule.option()).collect();
        // If the script cannot be planned by the earlier rules, the snapshot cannot have come from such a plan.
        let Ok(mut planned) = plan(options, joins.clone()).await else { continue };
        let Some((misfit, graph)) = planned.graph.take().map(|graph| (misfit(&graph), graph)) else { continue };
        if misfit < least {
            let keeps_joins = *joins != Joins::Anew || (!has_same_sizes && rules.is_empty());
            planned.warnings.extend(keeps_joins.then(|| KEPT_JOINS.to_owned()));
            planned.warnings.extend(rules.iter().map(|rule| rule.warning()));
            (least, best) = (misfit, (planned, graph));
        }
    }
    best
}

/// Like [`lost`], for the state that the graph `old` keeps.
pub(crate) fn lost_columns(old: &JobGraph, new: &JobGraph) -> usize {
    lost(&kept_tables(old, &types::name), &kept_tables(new, &types::name))
}

/// Counts the snapshot's state columns that the job would not restore, plus the columns that the job would miss in the
/// restored tables.
fn lost(held: &Tables, kept: &Tables) -> usize {
    let lost_of = |uid: &OperatorUid, table: &StateTable| {
        let own = kept.get(uid).into_iter().flatten().find(|own| own.table == table.table);
        let own = own.map_or(&[][..], |own| own.columns.as_slice());
        let is_taken = |held: &StateColumn| own.iter().any(|own| own.id == held.id && own.data_type == held.data_type);
        table.columns.iter().filter(|column| !is_taken(column)).count() + own.len().saturating_sub(table.columns.len())
    };
    held.iter().flat_map(|(uid, tables)| tables.iter().map(move |table| lost_of(uid, table))).sum()
}

#[cfg(test)]
mod tests {
    use weir_sql::{PlanContext, plan};

    use super::*;

    fn state(query: &str, legacy: bool) -> Tables {
        let script = format!(
            "SET '{LEGACY_TYPES}' = '{legacy}';
            CREATE TABLE t (k INT, price DECIMAL(10, 2)) WITH ('connector' = 'datagen');
            {query}"
        );
        kept_tables(&plan(&script, &PlanContext::default()).unwrap().graph.unwrap(), &types::name)
    }

    #[test]
    fn only_the_earlier_rule_stores_the_values_of_a_percentile_after_its_aggregation() {
        let stored_lists = |pushdown: &str| {
            let query = format!(
                "SET '{PERCENTILE_PUSHDOWN}' = '{pushdown}';
                SELECT k, RANK() OVER (ORDER BY PERCENTILE(price, 0.9)), PERCENTILE(price, 0.5) FROM t GROUP BY k
                HAVING PERCENTILE(price, 0.5) > (SELECT AVG(price) FROM t)"
            );
            let tables = state(&query, false).into_values().flatten();
            tables.flat_map(|table| table.columns).filter(|column| column.data_type.starts_with("ARRAY")).count()
        };
        assert_eq!(["ALL", "true", "false"].map(stored_lists), [0, 0, 2]);
    }

    #[test]
    fn only_the_earlier_rules_store_the_values_of_a_percentile_after_its_window() {
        let median = "PERCENTILE(price, 0.5) OVER (PARTITION BY k ORDER BY price)";
        for other in [
            "MAX(price) OVER (ORDER BY k ROWS 5 PRECEDING)",
            "RANK() OVER (ORDER BY price)",
            "(SELECT AVG(price) FROM t)",
        ] {
            let stores_lists = |pushdown: &str| {
                let query = format!("SET '{PERCENTILE_PUSHDOWN}' = '{pushdown}'; SELECT {median} + 1, {other} FROM t");
                let mut columns = state(&query, false).into_values().flatten().flat_map(|table| table.columns);
                columns.any(|column| column.data_type.starts_with("ARRAY"))
            };
            assert_eq!(["ALL", "true", "false"].map(stores_lists), [false, true, true], "{other}");
        }
    }

    fn over_changes(query: &str, has_assigner: bool) -> JobGraph {
        let script = format!(
            "SET '{WINDOW_ASSIGNER}' = '{has_assigner}';
            CREATE TABLE t (k INT, v BIGINT NOT NULL, ts TIMESTAMP(3), WATERMARK FOR ts AS ts)
              WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'debezium-json');
            {query}"
        );
        plan(&script, &PlanContext::default()).unwrap().graph.unwrap()
    }

    #[test]
    fn a_window_assigner_changes_no_uid_and_no_state() {
        let windows = [
            "TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR)",
            "HOP(TABLE t, DESCRIPTOR(ts), INTERVAL '2' HOUR, INTERVAL '5' HOUR)",
            "CUMULATE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' MINUTE, INTERVAL '2' HOUR)",
            "TUMBLE(TABLE (SELECT * FROM t UNION ALL SELECT * FROM t), DESCRIPTOR(ts), INTERVAL '1' HOUR)",
        ];
        let queries = [
            "SELECT COUNT(*) FROM $w GROUP BY window_start, window_end",
            "SELECT MAX(ts), SUM(v + 1), MIN(window_end) FROM $w WHERE v > 0 GROUP BY k % 2, window_start, window_end",
            "SELECT COUNT(DISTINCT v) FROM $w GROUP BY window_start, window_end, ROLLUP (k, v)",
            "SELECT AVG(x) FROM (SELECT window_start, window_end, 2 * v AS x FROM $w) GROUP BY window_start, window_end",
        ];
        for query in
            windows.iter().flat_map(|window| queries.map(|query| query.replace("$w", &format!("TABLE({window})"))))
        {
            let [computed, assigned] = [false, true].map(|has_assigner| over_changes(&query, has_assigner));
            assert_eq!(kept_tables(&computed, &types::name), kept_tables(&assigned, &types::name), "{query}");
            assert!(needs_computed_windows(&computed, &assigned), "{query}");
            assert!(!needs_computed_windows(&assigned, &assigned), "{query}");
        }
    }

    #[test]
    fn equal_aggregations_share_their_operator_and_their_window_assigner() {
        let counts = |hours: u32| {
            format!(
                "SELECT COUNT(*) FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '{hours}' HOUR))
                 GROUP BY window_start, window_end"
            )
        };
        let graph = over_changes(&[1, 2, 1].map(counts).join(" UNION ALL "), true);
        assert_eq!(graph.operators.iter().filter(|operator| operator.assigned_windows().is_some()).count(), 2);
    }

    #[test]
    fn state_is_lost_where_a_type_or_a_uid_is_another_one() {
        for (query, columns) in [
            ("SELECT k, SUM(price * 0.5) FROM t GROUP BY k", 0),
            ("SELECT k, MAX(price * 0.5) FROM t GROUP BY k", 1),
            ("SELECT FLOOR(price), COUNT(*) FROM t GROUP BY FLOOR(price)", 2),
        ] {
            let held = state(query, true);
            assert_eq!([lost(&held, &state(query, false)), lost(&held, &held)], [columns, 0], "{query}");
        }
    }
}
