//! Tests of subtasks whose watermarks differ because some have learned earlier than others that an input is idle.

use weir_testkit::size::sized;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(24, 96)))]

    #[test]
    fn every_key_resumes_from_its_own_watermark_at_any_parallelism(
        window in window(),
        rows in prop::collection::vec(row(), 2..120),
        reached in [-70i64..120, -70i64..120],
        next in -70i64..120,
        restores in prop::collection::vec((1u32..5, any::<bool>()), 1..4),
    ) {
        let rows: Vec<Row> = (0..).zip(rows).map(|(id, row)| Row { id, ..row }).collect();
        let (before, after) = rows.split_at(rows.len() / 2);
        let run = |restores: &[(u32, bool)]| {
            let mut subtasks = Subtasks::new(spec(window, &[NAME, CITY]), 2, 5);
            let mut out = Emitted::default();
            subtasks.process(before, &mut out);
            subtasks.advance_each(&reached, &mut out);
            for &(p, incremental) in restores {
                subtasks = if incremental { subtasks.rescale_incrementally(p) } else { subtasks.rescale(p) };
            }
            subtasks.process(after, &mut out);
            subtasks.advance(next, &mut out);
            subtasks.advance(i64::MAX, &mut out);
            out.rows.sort_unstable();
            out.late.sort_unstable();
            (out.rows, out.late)
        };
        prop_assert_eq!(run(&restores), run(&[]));
    }
}
