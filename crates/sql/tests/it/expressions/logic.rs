//! Tests predicates over NULLs by comparing planned expressions with a reference evaluator for three-valued logic.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Float64Array, Int32Array, RecordBatch, StringArray};
use arrow::datatypes::{Field, Schema};
use weir_functions::decode_expr;
use weir_sql::{PlanContext, plan};
use weir_testkit::size::sized;
use weir_types::graph::{CalcSpec, OperatorSpec};

const TABLE: &str = "CREATE TABLE t (a INT, k INT NOT NULL, s STRING, d DOUBLE, b BOOLEAN, f BOOLEAN NOT NULL)
    WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json');\n";

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Value {
    Int(i32),
    Text(&'static str),
    Float(f64),
    Bool(bool),
}

/// A row as pairs of column name and value. `None` is NULL.
type Row = [(&'static str, Option<Value>); 6];

const KINDS: [(&str, [Option<Value>; 3]); 6] = [
    ("a", [None, Some(Value::Int(1)), Some(Value::Int(2))]),
    ("k", [Some(Value::Int(1)), Some(Value::Int(2)), Some(Value::Int(3))]),
    ("s", [None, Some(Value::Text("x")), Some(Value::Text("y"))]),
    ("d", [None, Some(Value::Float(1.5)), Some(Value::Float(f64::NAN))]),
    ("b", [None, Some(Value::Bool(true)), Some(Value::Bool(false))]),
    ("f", [Some(Value::Bool(false)), Some(Value::Bool(true)), Some(Value::Bool(true))]),
];

/// Every combination of the columns' values.
fn rows() -> Vec<Row> {
    (0..3_usize.pow(6))
        .map(|number| {
            std::array::from_fn(|column| (KINDS[column].0, KINDS[column].1[number / 3_usize.pow(column as u32) % 3]))
        })
        .collect()
}

fn batch(rows: &[Row]) -> RecordBatch {
    let column = |index: usize| rows.iter().map(move |row| row[index].1);
    let ints = |index| -> ArrayRef {
        Arc::new(
            column(index)
                .map(|value| if let Some(Value::Int(value)) = value { Some(value) } else { None })
                .collect::<Int32Array>(),
        )
    };
    let bools = |index| -> ArrayRef {
        Arc::new(
            column(index)
                .map(|value| if let Some(Value::Bool(value)) = value { Some(value) } else { None })
                .collect::<BooleanArray>(),
        )
    };
    let texts: StringArray =
        column(2).map(|value| if let Some(Value::Text(value)) = value { Some(value) } else { None }).collect();
    let floats: Float64Array =
        column(3).map(|value| if let Some(Value::Float(value)) = value { Some(value) } else { None }).collect();
    let columns = [ints(0), ints(1), Arc::new(texts), Arc::new(floats), bools(4), bools(5)];
    let fields = KINDS
        .iter()
        .zip(&columns)
        .map(|((name, values), column)| Field::new(*name, column.data_type().clone(), values[0].is_none()));
    RecordBatch::try_new(Arc::new(Schema::new(fields.collect::<Vec<_>>())), columns.to_vec()).unwrap()
}

/// A seeded pseudo-random number generator.
struct Draws(u64);

impl Draws {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        ((self.0 >> 33) as usize) % bound
    }
}

/// A function that evaluates an expression for a row.
type Compute = dyn Fn(&Row) -> Option<Value>;

/// An expression's SQL text and its reference implementation.
struct Term {
    sql: String,
    value: Box<Compute>,
}

impl Term {
    fn new(sql: String, value: impl Fn(&Row) -> Option<Value> + 'static) -> Self {
        Self { sql, value: Box::new(value) }
    }

    fn truth(&self, row: &Row) -> Option<bool> {
        match (self.value)(row) {
            Some(Value::Bool(value)) => Some(value),
            _ => None,
        }
    }
}

fn truth(sql: String, value: impl Fn(&Row) -> Option<bool> + 'static) -> Term {
    Term::new(sql, move |row| value(row).map(Value::Bool))
}

fn and(left: Option<bool>, right: Option<bool>) -> Option<bool> {
    match (left, right) {
        (Some(false), _) | (_, Some(false)) => Some(false),
        (Some(true), Some(true)) => Some(true),
        _ => None,
    }
}

fn or(left: Option<bool>, right: Option<bool>) -> Option<bool> {
    and(left.map(|left| !left), right.map(|right| !right)).map(|neither| !neither)
}

fn literal(value: Value) -> Term {
    let sql = match value {
        Value::Int(value) => value.to_string(),
        Value::Text(value) => format!("'{value}'"),
        Value::Float(value) => format!("CAST('{value}' AS DOUBLE)"),
        Value::Bool(value) => value.to_string().to_uppercase(),
    };
    Term::new(sql, move |_| Some(value))
}

/// Generates an operand of this column's type: the column itself, a constant, or a computed expression.
fn operand(draws: &mut Draws, column: usize, depth: usize) -> Term {
    let (name, values) = KINDS[column];
    match draws.below(if depth == 0 { 8 } else { 10 }) {
        0..5 => Term::new(name.to_owned(), move |row| row[column].1),
        5..7 => literal(values[1 + draws.below(2)].unwrap()),
        7 => Term::new(format!("NULLIF({name}, {name})"), move |row| match row[column].1 {
            Some(Value::Float(value)) if value.is_nan() => row[column].1,
            _ => None,
        }),
        8 => {
            let first = operand(draws, column, depth - 1);
            let second = operand(draws, column, depth - 1);
            let sql = format!("COALESCE({}, {})", first.sql, second.sql);
            Term::new(sql, move |row| (first.value)(row).or_else(|| (second.value)(row)))
        }
        _ => {
            let when = predicate(draws, depth - 1);
            let then = operand(draws, column, depth - 1);
            let otherwise = operand(draws, column, depth - 1);
            let sql = format!("CASE WHEN {} THEN {} ELSE {} END", when.sql, then.sql, otherwise.sql);
            Term::new(
                sql,
                move |row| {
                    if when.truth(row) == Some(true) { (then.value)(row) } else { (otherwise.value)(row) }
                },
            )
        }
    }
}

type Compare = fn(&Value, &Value) -> bool;

const COMPARISONS: [(&str, Compare); 6] = [
    ("=", |left, right| left == right),
    ("<>", |left, right| left != right),
    ("<", |left, right| left < right),
    ("<=", |left, right| left <= right),
    (">", |left, right| left > right),
    (">=", |left, right| left >= right),
];

fn compared(left: Option<Value>, compare: Compare, right: Option<Value>) -> Option<bool> {
    Some(compare(&left?, &right?))
}

fn comparison(draws: &mut Draws, depth: usize) -> Term {
    let column = draws.below(4);
    let subject = operand(draws, column, depth);
    let not = ["", "NOT "][draws.below(2)];
    let negate = move |value: Option<bool>| value.map(|value| value != (not == "NOT "));
    match draws.below(8) {
        0..3 => {
            let (symbol, compare) = COMPARISONS[draws.below(6)];
            let other = operand(draws, column, depth);
            let sql = format!("{} {symbol} {}", subject.sql, other.sql);
            truth(sql, move |row| compared((subject.value)(row), compare, (other.value)(row)))
        }
        3..6 => {
            let items: Vec<Term> = (0..=draws.below(4))
                .map(|_| match draws.below(12) {
                    0 => Term::new("NULL".to_owned(), |_| None),
                    1 => operand(draws, column, 0),
                    _ => literal(KINDS[column].1[1 + draws.below(2)].unwrap()),
                })
                .collect();
            let list: Vec<&str> = items.iter().map(|item| item.sql.as_str()).collect();
            let sql = format!("{} {not}IN ({})", subject.sql, list.join(", "));
            truth(sql, move |row| {
                let subject = (subject.value)(row);
                let equal = |item: &Term| compared(subject, |left, right| left == right, (item.value)(row));
                negate(items.iter().map(equal).fold(Some(false), or))
            })
        }
        6 => {
            let low = operand(draws, column, 0);
            let high = operand(draws, column, 0);
            let sql = format!("{} {not}BETWEEN {} AND {}", subject.sql, low.sql, high.sql);
            truth(sql, move |row| {
                let subject = (subject.value)(row);
                let above = compared(subject, |left, right| left >= right, (low.value)(row));
                negate(and(above, compared(subject, |left, right| left <= right, (high.value)(row))))
            })
        }
        _ => {
            let other = operand(draws, column, depth);
            let sql = format!("{} IS {not}DISTINCT FROM {}", subject.sql, other.sql);
            truth(sql, move |row| negate(Some((subject.value)(row) != (other.value)(row))))
        }
    }
}

fn predicate(draws: &mut Draws, depth: usize) -> Term {
    if depth == 0 {
        return match draws.below(8) {
            0 => Term::new("b".to_owned(), |row| row[4].1),
            1 => Term::new("f".to_owned(), |row| row[5].1),
            _ => comparison(draws, 0),
        };
    }
    match draws.below(12) {
        choice @ 0..7 => {
            let (symbol, join) =
                if choice % 2 == 0 { ("AND", and as fn(_, _) -> _) } else { ("OR", or as fn(_, _) -> _) };
            let left = predicate(draws, depth - 1);
            let right = predicate(draws, depth - 1);
            let sql = format!("({}) {symbol} ({})", left.sql, right.sql);
            truth(sql, move |row| join(left.truth(row), right.truth(row)))
        }
        7 | 8 => {
            let operand = predicate(draws, depth - 1);
            truth(format!("NOT ({})", operand.sql), move |row| operand.truth(row).map(|value| !value))
        }
        9 | 10 => {
            let operand = predicate(draws, depth - 1);
            let (wanted, name) =
                [(Some(true), "TRUE"), (Some(false), "FALSE"), (None, "NULL"), (None, "UNKNOWN")][draws.below(4)];
            let not = ["", "NOT "][draws.below(2)];
            let sql = format!("({}) IS {not}{name}", operand.sql);
            truth(sql, move |row| Some((operand.truth(row) == wanted) != (not == "NOT ")))
        }
        _ => comparison(draws, depth - 1),
    }
}

/// Returns the calc after the source, if the plan has one, and its input schema.
fn calc(query: &str) -> (Option<CalcSpec>, Arc<Schema>) {
    let script = format!("{TABLE}CREATE TABLE o (x BOOLEAN) WITH ('connector' = 'print');\nINSERT INTO o {query};");
    let graph = plan(&script, &PlanContext::default()).expect(query).graph.unwrap();
    let calc = match &graph.operators[1].spec {
        OperatorSpec::Calc(calc) => Some(calc.clone()),
        _ => None,
    };
    (calc, Arc::clone(&graph.operators[0].schema))
}

/// Evaluates a planned projection or filter expression on `rows`.
fn planned(spec: &weir_types::graph::ScalarExpr, input: &Arc<Schema>, rows: &RecordBatch) -> BooleanArray {
    let columns = input.fields().iter().map(|field| rows.column_by_name(field.name()).unwrap().clone()).collect();
    let rows = RecordBatch::try_new(Arc::clone(input), columns).unwrap();
    let value = decode_expr(spec, input).unwrap().evaluate(&rows).unwrap();
    value.into_array(rows.num_rows()).unwrap().as_boolean().clone()
}

/// `WEIR_SEED` sets the first seed, and `WEIR_SEEDS` the number of seeds.
#[test]
fn planned_expressions_follow_three_valued_logic() {
    let setting = |name, default| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let first: u64 = setting("WEIR_SEED", 1);
    let rows = rows();
    let batch = batch(&rows);
    for seed in first..first + setting("WEIR_SEEDS", sized(50, 400)) {
        let term = predicate(&mut Draws(seed), 3);
        let sql = &term.sql;
        // The filter makes the query read a column even if the expression is constant.
        let (selected, input) = calc(&format!("SELECT {sql} FROM t WHERE k > 0"));
        let found = planned(&selected.unwrap().projection[0], &input, &batch);
        let (filtered, input) = calc(&format!("SELECT f FROM t WHERE {sql}"));
        let passed = filtered.and_then(|calc| calc.predicate).map(|predicate| planned(&predicate, &input, &batch));
        for (index, row) in rows.iter().enumerate() {
            let expected = term.truth(row);
            let found = found.is_valid(index).then(|| found.value(index));
            assert_eq!(found, expected, "seed {seed}, SELECT {sql}\nof {row:?}");
            let passes = passed.as_ref().is_none_or(|passed| passed.is_valid(index) && passed.value(index));
            assert_eq!(passes, expected == Some(true), "seed {seed}, WHERE {sql}\nof {row:?}");
        }
    }
}
