//! Compares windows over locally pre-aggregated rows with the same windows over the original rows.

use weir_operators::local_aggregate::LocalAggregate;
use weir_testkit::size::sized;
use weir_types::graph::{OperatorSpec, Phases};

use super::*;

/// The one-phase and two-phase forms of the same window aggregation.
struct Ways {
    spec: WindowAggregateSpec,
    output: SchemaRef,
    phases: Phases,
    local: LocalAggregate,
    whole: WindowAggregate,
    combined: WindowAggregate,
}

impl Ways {
    fn new(window: WindowSpec, keys: &[usize]) -> Self {
        let all = spec(window, keys);
        let split = |aggregates| {
            let spec = WindowAggregateSpec { aggregates, emit_late_rows: false, ..all.clone() };
            OperatorSpec::WindowAggregate(spec).in_phases(&input_schema())
        };
        let calls: Vec<_> = aggregates().into_iter().filter(|(call, _)| split(vec![call.clone()]).is_some()).collect();
        assert_eq!(calls.len(), 13);
        let mut fields: Vec<Field> = keys.iter().map(|&key| input_schema().field(key).clone()).collect();
        fields.extend(calls.iter().enumerate().map(|(i, (_, kind))| Field::new(format!("a{i}"), kind.clone(), true)));
        fields.extend(["start", "end", "time"].map(|name| Field::new(name, time_type(), false)));
        let output = Arc::new(Schema::new(fields));
        let aggregates: Vec<AggregateSpec> = calls.into_iter().map(|(call, _)| call).collect();
        let phases = split(aggregates.clone()).unwrap();
        let spec = WindowAggregateSpec { aggregates, emit_late_rows: false, ..all };
        let local = LocalAggregate::new(&phases.local, &input_schema(), Arc::new(phases.schema.clone())).unwrap();
        let whole = Self::whole(&spec, &output);
        let combined = Self::combined(&phases, &output);
        Self { spec, output, phases, local, whole, combined }
    }

    fn whole(spec: &WindowAggregateSpec, output: &SchemaRef) -> WindowAggregate {
        WindowAggregate::new(spec, input_schema(), Arc::clone(output), KeyRange::FULL, 5).unwrap()
    }

    fn combined(phases: &Phases, output: &SchemaRef) -> WindowAggregate {
        let OperatorSpec::WindowAggregate(spec) = &phases.global else { unreachable!() };
        let input = Arc::new(phases.schema.clone());
        WindowAggregate::new(spec, input, Arc::clone(output), KeyRange::FULL, 5).unwrap()
    }

    fn process(&mut self, rows: &[Row]) {
        let mut out = Emitted::default();
        self.whole.process(Batch::inserts(batch_of(rows)), &mut out).unwrap();
        let mut combined = Rows::default();
        self.local.process(Batch::inserts(batch_of(rows)), &mut combined).unwrap();
        for rows in combined.0 {
            self.combined.process(Batch::inserts(rows), &mut out).unwrap();
        }
        assert!(out.rows.is_empty() && out.late.is_empty());
        assert_eq!(self.whole.late_rows(), self.combined.late_rows());
    }

    fn advance(&mut self, watermark: i64) {
        let both = [&mut self.whole, &mut self.combined].map(|operator| {
            let mut out = Emitted::default();
            while operator.advance(Watermark(watermark), &mut out).unwrap() == Progress::More {}
            out.rows.sort_unstable();
            out.rows
        });
        assert_eq!(both[0], both[1]);
    }

    /// Restores each form from the state of the other.
    fn swap(&mut self, watermark: i64) {
        let store = Snapshots::new().store();
        let mut restored = [Self::combined(&self.phases, &self.output), Self::whole(&self.spec, &self.output)];
        for (index, (from, to)) in [&mut self.whole, &mut self.combined].into_iter().zip(&mut restored).enumerate() {
            let tables = from.freeze(Since::Start, &uncounted()).unwrap().tables;
            let parts = [part(write_tables(tables, &store, &format!("s{index}")).unwrap(), watermark)];
            restore(to, &store, &parts, KeyRange::FULL).unwrap();
        }
        [self.combined, self.whole] = restored;
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(16, 64)))]

    #[test]
    fn combined_rows_give_the_same_windows_and_the_same_state(
        window in window(), events in events(),
        keys in prop::sample::select(vec![vec![], vec![NAME], vec![NAME, CITY], vec![ID]]),
    ) {
        prop_assume!(!matches!(window, WindowSpec::Session { .. }));
        let mut ways = Ways::new(window, &keys);
        let mut watermark = -70;
        for event in &events {
            match event {
                Event::Rows(rows) => ways.process(rows),
                Event::Watermark(by) => {
                    watermark += by;
                    ways.advance(watermark);
                }
                Event::Restore(..) => ways.swap(watermark),
                Event::Checkpoint(_) | Event::Change(_) => {}
            }
        }
        ways.advance(i64::MAX);
    }
}

#[test]
fn earliest_timestamp_gets_its_window_in_two_phase_aggregation() {
    // The week-long slice that contains this row starts before the earliest timestamp.
    let mut ways = Ways::new(WindowSpec::Tumble { size_ms: 604_800_000, offset_ms: 1 }, &[NAME]);
    let row = Row {
        id: 1,
        ts: -8_640_000_000_000_000,
        name: None,
        city: 0,
        int: Some(1),
        big: 1,
        dec: None,
        text: None,
        float: 0.0,
        flag: None,
    };
    ways.process(&[row]);
    ways.advance(i64::MAX);
}
