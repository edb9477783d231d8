//! Snapshots whose state has the narrower decimals of earlier releases: a job that goes on from one keeps these types.
//!
//! Types are in uids, in the hashes of keys and in what is summed, so that state cannot be widened: the script is planned as it was.

use std::collections::BTreeMap;

use weir_coordination::restore::Restoring;
use weir_functions::types;
use weir_proto::pb::client::v1 as pb;
use weir_sql::LEGACY_TYPES;
use weir_state::schema::kept_tables;
use weir_types::ids::OperatorUid;
use weir_types::restore::{StateColumn, StateTable};

use super::restore;
use super::roots::Roots;
use crate::planning::Planner;

type Tables = BTreeMap<OperatorUid, Vec<StateTable>>;

/// Sets the option in a request whose snapshot fits better with it, unless the user has decided; returns what that one is told.
/// What is wrong with script or snapshot is said by whoever goes on with them.
pub(crate) async fn keep_types(
    planner: &Planner,
    request: &mut pb::SubmitRequest,
    restoring: Option<&(Restoring, Roots)>,
) -> Option<String> {
    let (restoring, roots) = restoring?;
    if request.options.contains_key(LEGACY_TYPES) || request.sql.contains(LEGACY_TYPES) {
        return None;
    }
    let held = restore::read(restoring, roots).await.ok()?.tables;
    let lost_today = lost_with(planner, request, &held).await.filter(|lost| *lost > 0)?;
    let mut legacy = request.clone();
    legacy.options.insert(LEGACY_TYPES.to_owned(), "true".to_owned());
    lost_with(planner, &legacy, &held).await.filter(|lost| *lost < lost_today)?;
    *request = legacy;
    Some(format!("the job keeps the narrower decimals that its snapshot has, as with SET '{LEGACY_TYPES}' = 'true'"))
}

async fn lost_with(planner: &Planner, request: &pb::SubmitRequest, held: &Tables) -> Option<usize> {
    let graph = planner.plan(request).await.ok()?.graph?;
    Some(lost(held, &kept_tables(&graph, &types::name)))
}

/// How many columns of a snapshot's state a job would not take.
fn lost(held: &Tables, kept: &Tables) -> usize {
    let lost_of = |uid: &OperatorUid, table: &StateTable| {
        let own = kept.get(uid).into_iter().flatten().find(|own| own.table == table.table);
        let own = own.map_or(&[][..], |own| own.columns.as_slice());
        let is_taken = |held: &StateColumn| own.iter().any(|own| own.id == held.id && own.data_type == held.data_type);
        table.columns.iter().filter(|column| !is_taken(column)).count()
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
