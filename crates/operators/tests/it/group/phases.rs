//! Compares two-phase aggregation with single-phase aggregation.

use super::*;

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(12, 48), ..ProptestConfig::default() })]

    #[test]
    fn combined_rows_give_the_same_results_and_the_same_state(
        batches in prop::collection::vec((prop::collection::vec(row(), 1..40), 0usize..4), 1..12),
        keys in prop_oneof![Just(vec![]), Just(vec![CITY]), Just(vec![NAME, CITY]), Just(vec![BIG])],
        update_before in any::<bool>(),
    ) {
        let splits = |call: &AggregateSpec| {
            let alone = GroupAggregateSpec { aggregates: vec![call.clone()], ..spec(&[], false, false) };
            OperatorSpec::GroupAggregate(alone).in_phases(&input_schema()).is_some()
        };
        let mut spec = spec(&keys, false, update_before);
        spec.aggregates.retain(splits);
        prop_assert_eq!(spec.aggregates.len(), 15);
        let mut subtasks = Subtasks::in_phases(spec.clone(), 1);
        let mut folded = Folded::new(&spec);
        let mut live = Vec::new();
        for (rows, p) in batches {
            let changes: Vec<(u8, Row)> = rows.iter().map(|row| (RowOp::Insert as u8, row.clone())).collect();
            live.extend(rows);
            subtasks.process(&changes, &mut folded);
            prop_assert_eq!(&folded.rows, &expected(&spec, &live));
            // From two phases to one, and back.
            let p = if keys.is_empty() { p.min(1) } else { p };
            if p > 0 {
                let build = if subtasks.local.is_some() { Subtasks::new } else { Subtasks::in_phases };
                subtasks = subtasks.into(build(spec.clone(), p), p == 1);
            }
        }
    }
}

#[test]
fn ineffective_local_aggregation_is_bypassed_but_small_batches_do_not_decide_for_large_ones() {
    let (mut local, _) = Subtasks::in_phases(distinct_names(false), 1).local.unwrap();
    let mut passed = |names: &[String]| {
        let rows: Vec<Row> = names.iter().map(|name| plain(name, 1)).collect();
        passed_through(&mut local, Batch::inserts(batch_of(&rows.iter().collect::<Vec<_>>()))).len()
    };
    let equal = vec!["a".to_owned(); 40];
    let different = (0..40).map(|name| name.to_string()).collect::<Vec<_>>();
    assert_eq!([passed(&equal[..1]), passed(&equal)], [1, 1]);
    assert_eq!([passed(&different), passed(&equal)], [40, 40]);
}

#[test]
fn a_sum_is_kept_alike_in_one_phase_and_in_two_where_its_result_wraps() {
    let mut spec = spec(&[NAME], false, false);
    let is_sum =
        |call: &AggregateSpec| call.function == AggregateFunction::Sum && call.argument == Some(INT) && !call.distinct;
    spec.aggregates.retain(is_sum);
    let changes = vec![(RowOp::Insert as u8, plain("a", i32::MAX)); 3];
    let state = |mut subtasks: Subtasks| {
        subtasks.process(&changes, &mut Folded::new(&subtasks.spec));
        let tables = subtasks.list[0].freeze(Since::Start, &uncounted()).unwrap().tables;
        write_tables(tables, &subtasks.snapshots.store(), "s").unwrap()
    };
    assert_eq!(state(Subtasks::new(spec.clone(), 1)), state(Subtasks::in_phases(spec, 1)));
}
