//! Compares `MATCH_RECOGNIZE` with the reference implementation, for arbitrary batch boundaries, checkpoints and
//! restores.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::prelude::{Expr, col, lit};
use proptest::prelude::*;
use weir_functions::encode_expr;
use weir_operators::pattern::Matches;
use weir_testkit::size::sized;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, PatternCondition, PatternSpec, PatternValue, PatternVariable, SkipTo, ValueOf,
};

use super::harness::{Event, FLAG, Folded, ID, KEY, Live, PRICE, Row, Subtasks, TIME, events, input_schema, sort};
use super::plain::{Quantifier, first_match};

/// The row condition of a pattern variable.
#[derive(Clone, Copy, Debug)]
enum Asks {
    Nothing,
    Flag,
    /// A price below this.
    Below(i64),
    /// The price is below that of the given variable's last row, or of the previous row for a self-reference.
    Falls(usize),
    /// The given variable has at most this many rows, including the current row.
    Few(usize, i64),
}

fn asks() -> impl Strategy<Value = Asks> {
    prop_oneof![
        1 => Just(Asks::Nothing),
        2 => Just(Asks::Flag),
        2 => (-3i64..4).prop_map(Asks::Below),
        2 => (0usize..4).prop_map(Asks::Falls),
        1 => (0usize..4, 0i64..4).prop_map(|(variable, rows)| Asks::Few(variable, rows)),
    ]
}

/// Generates a pattern whose last variable is reluctant and that cannot match zero rows.
fn pattern() -> impl Strategy<Value = Vec<(Quantifier, Asks)>> {
    let quantifier = (0usize..3, 0usize..4, any::<bool>()).prop_map(|(rows_min, more, greedy)| {
        let rows_max = if more == 3 { usize::MAX } else { (rows_min + more).max(1) };
        Quantifier { rows_min, rows_max, greedy: greedy && rows_min != rows_max }
    });
    prop::collection::vec((quantifier, asks()), 1..5).prop_map(|mut pattern| {
        if let Some((last, _)) = pattern.last_mut() {
            last.greedy = false;
        }
        if pattern.iter().all(|(quantifier, _)| quantifier.rows_min == 0) {
            pattern[0].0 = Quantifier { rows_min: 1, rows_max: 1, greedy: false };
        }
        let width = pattern.len();
        for (_, asks) in &mut pattern {
            if let Asks::Falls(variable) | Asks::Few(variable, _) = asks {
                *variable %= width;
            }
        }
        pattern
    })
}

/// Evaluates a row condition by definition. `rows` starts at the first row of the match.
fn holds(asks: Asks, taker: usize, before: &[usize], rows: &[&Row], row: usize) -> bool {
    let price = rows[row].price;
    match asks {
        Asks::Nothing => true,
        Asks::Flag => rows[row].flag,
        Asks::Below(most) => price.is_some_and(|price| price < most),
        Asks::Falls(variable) => {
            let start: usize = before[..variable].iter().sum();
            let last = before[variable].checked_sub(1).and_then(|last| rows[start + last].price);
            price.zip(last).is_some_and(|(price, last)| price < last)
        }
        Asks::Few(variable, most) => (before[variable] + usize::from(variable == taker)) as i64 <= most,
    }
}

fn condition(expr: Expr, values: Vec<PatternValue>) -> PatternCondition {
    let fields = (0..values.len()).map(|index| Field::new(format!("v{index}"), DataType::Int64, true));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    PatternCondition { expr: encode_expr(&expr, String::new()).unwrap(), schema, values }
}

fn variable(taker: usize, (quantifier, asks): &(Quantifier, Asks)) -> PatternVariable {
    let last = |variable, offset| PatternValue { variable, of: ValueOf::Last { offset, column: PRICE } };
    let condition = match *asks {
        Asks::Nothing | Asks::Flag => None,
        Asks::Below(most) => Some(condition(col("v0").lt(lit(most)), vec![last(None, 0)])),
        Asks::Falls(variable) => {
            let other = last(Some(variable), u64::from(variable == taker));
            Some(condition(col("v0").lt(col("v1")), vec![last(None, 0), other]))
        }
        Asks::Few(variable, most) => {
            let count = PatternValue { variable: Some(variable), of: ValueOf::All(count()) };
            Some(condition(col("v0").lt_eq(lit(most)), vec![count]))
        }
    };
    PatternVariable {
        name: format!("V{taker}"),
        rows_min: quantifier.rows_min as u32,
        rows_max: u32::try_from(quantifier.rows_max).ok(),
        greedy: quantifier.greedy,
        column: matches!(asks, Asks::Flag).then_some(FLAG),
        condition,
    }
}

fn count() -> AggregateSpec {
    AggregateSpec { function: AggregateFunction::Count, argument: None, distinct: false, filter: None }
}

/// Returns a spec that outputs the key, the first row's id, and the row count of each variable.
fn spec(pattern: &[(Quantifier, Asks)], skip: SkipTo, within_ms: i64) -> PatternSpec {
    let counts =
        (0..pattern.len()).map(|variable| PatternValue { variable: Some(variable), of: ValueOf::All(count()) });
    let first = PatternValue { variable: None, of: ValueOf::First { offset: 0, column: ID } };
    PatternSpec {
        keys: vec![KEY],
        order: vec![sort(TIME, false), sort(ID, false)],
        time: Some(TIME),
        variables: pattern.iter().enumerate().map(|(taker, each)| variable(taker, each)).collect(),
        skip,
        within_ms: Some(within_ms),
        values: std::iter::once(first).chain(counts).collect(),
    }
}

fn output(width: usize) -> SchemaRef {
    let number = |name: String| Field::new(name, DataType::Int64, true);
    let key = input_schema().field(KEY).clone();
    let counts = (0..width).map(|variable| number(format!("n{variable}")));
    Arc::new(Schema::new([key, number("first".to_owned())].into_iter().chain(counts).collect::<Vec<_>>()))
}

/// Returns all matches among the rows of one key, in order.
fn matches(pattern: &[(Quantifier, Asks)], rows: &[&Row], skip: SkipTo, within_ms: i64) -> Vec<(i64, Vec<usize>)> {
    let quantifiers: Vec<Quantifier> = pattern.iter().map(|(quantifier, _)| *quantifier).collect();
    let mut found = Vec::new();
    let mut start = 0;
    while start < rows.len() {
        let behind = &rows[start..];
        let length = behind.iter().take_while(|row| row.time - behind[0].time < within_ms).count();
        let test = |taker: usize, before: &[usize], row| holds(pattern[taker].1, taker, before, behind, row);
        let counts = first_match(&quantifiers, length, &test);
        start += match &counts {
            Some(counts) if skip == SkipTo::PastLastRow => counts.iter().sum(),
            _ => 1,
        };
        found.extend(counts.map(|counts| (behind[0].id, counts)));
    }
    found
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(8, 32), ..ProptestConfig::default() })]

    #[test]
    fn every_match_is_found_once(
        pattern in pattern(), all in any::<bool>(), within_ms in 1i64..12, events in events(),
    ) {
        let skip = if all { SkipTo::NextRow } else { SkipTo::PastLastRow };
        let spec = spec(&pattern, skip, within_ms);
        let output = output(pattern.len());
        let mut subtasks = Subtasks::new(
            move |range| Box::new(Matches::new(&spec, &input_schema(), output.clone(), range).unwrap()),
            &[KEY],
            2,
        );
        let mut live = Live::default();
        let mut folded = Folded::default();
        let mut last = i64::MIN;
        for event in events {
            match event {
                Event::Batch(rows, _) if !rows.is_empty() => {
                    let came = live.next;
                    subtasks.process(&live.apply(&rows, &[], false, false), &mut folded);
                    live.rows.retain(|row| row.id <= came || row.time > last);
                }
                Event::Batch(..) => {}
                Event::Watermark(forward) => {
                    last = last.max(-1) + forward;
                    subtasks.advance(last, &mut folded);
                }
                Event::Checkpoint(completes) => subtasks.checkpoint(completes),
                Event::Restore(p, incremental) => subtasks = subtasks.rescale(p, incremental),
            }
        }
        subtasks.advance(1_000, &mut folded);
        let mut expected = BTreeMap::new();
        for (key, mut rows) in live.by_key() {
            rows.sort_by_key(|row| (row.time, row.id));
            for (first, counts) in matches(&pattern, &rows, skip, within_ms) {
                let key = key.map_or("NULL".to_owned(), |key| key.to_string());
                let row = [key, first.to_string()].into_iter().chain(counts.iter().map(ToString::to_string));
                *expected.entry(row.collect::<Vec<_>>()).or_insert(0) += 1;
            }
        }
        prop_assert_eq!(&folded.rows, &expected);
        prop_assert_eq!(subtasks.rows_kept(), 0, "no match can begin any more");
    }
}
