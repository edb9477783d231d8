//! Generates random rows, and random queries in the subset of SQL that Weir and DuckDB share. A seed determines both.

use std::fmt::Write as _;

use super::inputs::Noise;

/// The tables that queries use in both engines. `id` is unique.
pub const TABLES: [(&str, &str); 2] =
    [("t", "id INT, a INT, b INT, s STRING, p BOOLEAN"), ("u", "id INT, c INT, d INT, s STRING, p BOOLEAN")];

/// Rows per table, enough to produce groups and join matches.
const ROWS: usize = 40;
const TEXTS: [&str; 5] = ["x", "y", "xy", "", "zz"];

/// JSON lines of random rows, many of whose values are missing or equal.
pub fn rows(table: usize, seed: u64) -> String {
    let mut noise = Noise(seed.wrapping_mul(31).wrapping_add(table as u64));
    let names = if table == 0 { ["a", "b"] } else { ["c", "d"] };
    let mut lines = String::new();
    for id in 1..=ROWS {
        let mut number = || match noise.below(5) {
            0 => "null".to_owned(),
            _ => (noise.below(7) as i64 - 2).to_string(),
        };
        let one = number();
        let other = number();
        let text = match noise.below(6) {
            5 => "null".to_owned(),
            text => format!("\"{}\"", TEXTS[text]),
        };
        let flag = ["null", "true", "false"][noise.below(3)];
        // Writing to a string cannot fail.
        let _ = writeln!(
            lines,
            "{{\"id\":{id},\"{}\":{one},\"{}\":{other},\"s\":{text},\"p\":{flag}}}",
            names[0], names[1]
        );
    }
    lines
}

/// Generates a query and returns it with its column count.
pub fn query(seed: u64) -> (String, usize) {
    let mut writer = Writer { noise: Noise(seed), scope: Vec::new() };
    // Discard the first numbers, which are similar for adjacent seeds.
    for _ in 0..8 {
        writer.noise.below(2);
    }
    writer.query()
}

struct Column {
    name: String,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Number,
    Text,
    Truth,
}

struct Writer {
    noise: Noise,
    scope: Vec<Column>,
}

impl Writer {
    fn one_of<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.noise.below(choices.len())]
    }

    fn query(&mut self) -> (String, usize) {
        let from = self.from();
        let filter = if self.noise.below(3) > 0 { format!(" WHERE {}", self.truth(3)) } else { String::new() };
        match self.noise.below(6) {
            0 => (format!("SELECT DISTINCT {}, {} FROM {from}{filter}", self.number(1), self.text(1)), 2),
            1 | 2 => self.grouped(&from, &filter),
            3 => self.combined(&from, &filter),
            4 => {
                let inner = format!("SELECT {} AS k, {} AS n FROM {from}{filter}", self.text(1), self.number(2));
                let having = self.one_of(&["", " HAVING COUNT(*) > 2", " HAVING MAX(n) IS NOT NULL"]);
                (format!("SELECT k, COUNT(*), SUM(n), MIN(n) FROM ({inner}) AS q GROUP BY k{having}"), 4)
            }
            _ => (format!("SELECT {}, {}, {} FROM {from}{filter}", self.number(2), self.text(2), self.truth(2)), 3),
        }
    }

    /// Generates a FROM clause over one or both tables, aliased `x` and `y`.
    fn from(&mut self) -> String {
        let columns = |alias: &str, numbers: [&str; 2]| {
            let named = |name: &str, kind| Column { name: format!("{alias}.{name}"), kind };
            let [one, other] = numbers.map(|name| named(name, Kind::Number));
            vec![named("id", Kind::Number), one, other, named("s", Kind::Text), named("p", Kind::Truth)]
        };
        self.scope = columns("x", ["a", "b"]);
        if self.noise.below(2) == 0 {
            return "t AS x".to_owned();
        }
        self.scope.extend(columns("y", ["c", "d"]));
        let join = self.one_of(&["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]);
        let on = self.one_of(&["x.id = y.id", "x.a = y.c", "x.s = y.s AND x.a = y.d", "x.id = y.c"]);
        // Outer joins use only equality conditions, because DuckDB does not support others either.
        let more =
            if join == "JOIN" && self.noise.below(2) == 0 { format!(" AND {}", self.truth(2)) } else { String::new() };
        format!("t AS x {join} u AS y ON {on}{more}")
    }

    fn grouped(&mut self, from: &str, filter: &str) -> (String, usize) {
        let key = if self.noise.below(2) == 0 { self.text(1) } else { self.number(1) };
        let value = self.number(2);
        let call = self.one_of(&["SUM", "MIN", "MAX", "COUNT", "SUM(DISTINCT", "COUNT(DISTINCT"]).to_owned();
        let call = if call.contains('(') { format!("{call} {value})") } else { format!("{call}({value})") };
        let only = if self.noise.below(3) == 0 { format!(" FILTER (WHERE {})", self.truth(2)) } else { String::new() };
        (format!("SELECT {key}, COUNT(*), {call}{only} FROM {from}{filter} GROUP BY {key}"), 3)
    }

    fn combined(&mut self, from: &str, filter: &str) -> (String, usize) {
        let one = format!("SELECT {}, {} FROM {from}{filter}", self.number(1), self.text(1));
        let set = self.one_of(&["UNION", "UNION ALL", "INTERSECT", "EXCEPT"]);
        let from = self.from();
        (format!("{one} {set} SELECT {}, {} FROM {from} WHERE {}", self.number(1), self.text(1), self.truth(2)), 2)
    }

    fn column(&mut self, kind: Kind) -> String {
        let columns: Vec<&Column> = self.scope.iter().filter(|column| column.kind == kind).collect();
        let place = self.noise.below(columns.len());
        columns[place].name.clone()
    }

    fn number(&mut self, depth: usize) -> String {
        match if depth == 0 { 0 } else { self.noise.below(8) } {
            0..=2 => self.column(Kind::Number),
            3 => format!("({} {} {})", self.number(depth - 1), self.one_of(&["+", "-", "*"]), self.noise.below(4)),
            4 => format!("COALESCE({}, {})", self.column(Kind::Number), self.number(depth - 1)),
            5 => format!("NULLIF({}, {})", self.number(depth - 1), self.noise.below(4)),
            6 => format!(
                "CASE WHEN {} THEN {} ELSE {} END",
                self.truth(depth - 1),
                self.number(depth - 1),
                self.column(Kind::Number)
            ),
            _ => format!("ABS({})", self.number(depth - 1)),
        }
    }

    fn text(&mut self, depth: usize) -> String {
        match if depth == 0 { 0 } else { self.noise.below(6) } {
            0..=2 => self.column(Kind::Text),
            3 => format!("({} || {})", self.text(depth - 1), self.text(depth - 1)),
            4 => format!("COALESCE({}, 'none')", self.column(Kind::Text)),
            _ => format!("CASE WHEN {} THEN {} END", self.truth(depth - 1), self.text(depth - 1)),
        }
    }

    fn truth(&mut self, depth: usize) -> String {
        if depth == 0 {
            return self.column(Kind::Truth);
        }
        let below = depth - 1;
        match self.noise.below(14) {
            0 | 1 => format!("({} AND {})", self.truth(below), self.truth(below)),
            2 | 3 => format!("({} OR {})", self.truth(below), self.truth(below)),
            4 => format!("(NOT {})", self.truth(below)),
            5 => format!(
                "({} {} {})",
                self.number(below),
                self.one_of(&["=", "<>", "<", ">=", "IS DISTINCT FROM"]),
                self.number(below)
            ),
            6 => format!("({} {} {})", self.text(below), self.one_of(&["=", "<>", "<", ">="]), self.text(below)),
            7 => format!(
                "({} {}IN ({}, 1, 2))",
                self.column(Kind::Number),
                self.one_of(&["", "NOT "]),
                self.noise.below(5)
            ),
            8 => format!("({} {}IN ('x', 'zz'))", self.column(Kind::Text), self.one_of(&["", "NOT "])),
            9 => {
                format!("({} {}BETWEEN 0 AND {})", self.number(below), self.one_of(&["", "NOT "]), self.noise.below(4))
            }
            10 => format!("({} IS {}NULL)", self.number(below), self.one_of(&["", "NOT "])),
            11 => format!(
                "({} {}LIKE '{}')",
                self.column(Kind::Text),
                self.one_of(&["", "NOT "]),
                self.one_of(&["x%", "%y", "_", "%"])
            ),
            12 => format!("({} IS {})", self.truth(below), self.one_of(&["TRUE", "NOT TRUE", "FALSE", "NOT FALSE"])),
            _ => self.column(Kind::Truth),
        }
    }
}
