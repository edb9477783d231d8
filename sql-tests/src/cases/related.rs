//! Generates random queries over several tables of [`super::random`]: joins in any order, and correlated subqueries in
//! any position that allows them.

use super::inputs::Noise;

const COMPARISONS: [&str; 7] = ["=", "=", "=", "<>", "<", ">=", ">"];

/// Generates a join of three to five relations. Returns the query and its number of columns.
pub fn joins(seed: u64) -> (String, usize) {
    let mut writer = Writer::new(seed);
    let mut from = writer.relation();
    let mut conditions = Vec::new();
    // An ON clause cannot refer to the relations before a comma.
    let count = 2 + writer.noise.below(3);
    let has_commas = writer.noise.below(2) == 0;
    for _ in 0..count {
        let before = writer.scope.len();
        let relation = writer.relation();
        let tie = writer.tie(before);
        if has_commas {
            from =
                if writer.noise.below(2) == 0 { format!("{from}, {relation}") } else { format!("{relation}, {from}") };
            conditions.push(tie);
        } else {
            let join = writer.one_of(&["JOIN", "JOIN", "JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN"]);
            from = format!("{from} {join} {relation} ON {tie}");
        }
    }
    conditions.extend((0..writer.noise.below(3)).map(|_| writer.filter(0)));
    let filter = if conditions.is_empty() { String::new() } else { format!(" WHERE {}", conditions.join(" AND ")) };
    let one = writer.column(0);
    let other = writer.column(0);
    let inner = match writer.noise.below(3) {
        0 => format!("SELECT {one} AS k, SUM({other}) AS n FROM {from}{filter} GROUP BY {one}"),
        _ => format!("SELECT {one} AS k, {other} AS n FROM {from}{filter}"),
    };
    let around = writer.one_of(&["TRUE", "k > 0", "k IS NULL OR n < 2", "k = n", "k IN (1, 2) AND n <> 3"]);
    (format!("SELECT k, n, COUNT(*) FROM ({inner}) AS q WHERE {around} GROUP BY k, n"), 3)
}

/// Generates a query with subqueries. Returns the query and its number of columns.
pub fn subqueries(seed: u64) -> (String, usize) {
    let mut writer = Writer::new(seed);
    let from = writer.table();
    let depth = 1 + writer.noise.below(2);
    let id = writer.scope[0][0].clone();
    let key = writer.scope[0][1].clone();
    match writer.noise.below(10) {
        0 | 1 => (format!("SELECT {id} FROM {from} WHERE {}", writer.asking(depth)), 1),
        2 => (format!("SELECT {id} FROM {from} WHERE {} OR {}", writer.asking(depth), writer.filter(0)), 1),
        3 => (format!("SELECT {id}, {} FROM {from}", writer.asking(depth)), 2),
        4 => (format!("SELECT {id}, {} FROM {from}", writer.scalar(depth)), 2),
        5 => (format!("SELECT {key}, SUM(CASE WHEN {} THEN {id} END) FROM {from} GROUP BY {key}", writer.asking(1)), 2),
        6 => {
            writer.scope[0] = [key.clone(), key.clone(), key.clone()];
            let value = writer.scalar(1);
            let having = writer.asking(1);
            (format!("SELECT {key}, COUNT(*), {value} FROM {from} GROUP BY {key} HAVING {having}"), 3)
        }
        7 => {
            let other = writer.table();
            let tie = writer.tie(1);
            let second = writer.scope[1][0].clone();
            let asking = writer.asking(1);
            (format!("SELECT {id}, {second} FROM {from} JOIN {other} ON {tie} AND {asking}"), 2)
        }
        8 => {
            let op = writer.one_of(&["<", "<=", ">", ">="]);
            let value = writer.scalar(1);
            let compared = format!("{key} {op} {value}");
            (
                format!(
                    "SELECT {id}, {compared}, CASE WHEN NOT {compared} THEN 1 WHEN {compared} THEN 2 END FROM {from}"
                ),
                3,
            )
        }
        _ => {
            let join = writer.one_of(&["JOIN", "LEFT JOIN"]);
            let rows = writer.rows(depth);
            (format!("SELECT {id}, l.v FROM {from} {join} LATERAL ({rows}) AS l (v) ON TRUE"), 2)
        }
    }
}

struct Writer {
    noise: Noise,
    /// The numeric columns of each relation in scope, outermost relation first. The first column is a unique key.
    scope: Vec<[String; 3]>,
    aliases: usize,
}

impl Writer {
    fn new(seed: u64) -> Self {
        let mut noise = Noise(seed);
        // Discard the first values, which are similar for adjacent seeds.
        for _ in 0..8 {
            noise.below(2);
        }
        Self { noise, scope: Vec::new(), aliases: 0 }
    }

    fn one_of<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.noise.below(choices.len())]
    }

    fn named(&mut self, relation: &str, columns: [&str; 3]) -> String {
        self.aliases += 1;
        self.scope.push(columns.map(|column| format!("r{}.{column}", self.aliases)));
        format!("{relation} AS r{}", self.aliases)
    }

    fn table(&mut self) -> String {
        if self.noise.below(2) == 0 { self.named("t", ["id", "a", "b"]) } else { self.named("u", ["id", "c", "d"]) }
    }

    fn relation(&mut self) -> String {
        let derived = match self.noise.below(10) {
            0 => "(SELECT a AS x, MAX(b) AS y, MIN(id) AS z FROM t GROUP BY a)",
            1 => "(SELECT t.id AS x, a + 1 AS y, d AS z FROM t JOIN u ON t.id = u.id WHERE b <> 1)",
            2 => "(SELECT id AS x, c AS y, d AS z FROM u WHERE p UNION ALL SELECT id, a, b FROM t WHERE NOT p)",
            3 => "(SELECT id AS x, c AS y, ROW_NUMBER() OVER (PARTITION BY c ORDER BY id) AS z FROM u)",
            _ => return self.table(),
        };
        self.named(derived, ["x", "y", "z"])
    }

    /// Returns a random column of a relation at index `first` or later.
    fn column(&mut self, first: usize) -> String {
        let relation = first + self.noise.below(self.scope.len() - first);
        self.scope[relation][self.noise.below(3)].clone()
    }

    /// Returns a random column of a relation before index `first`.
    fn outer(&mut self, first: usize) -> String {
        let relation = self.noise.below(first);
        self.scope[relation][self.noise.below(3)].clone()
    }

    fn filter(&mut self, first: usize) -> String {
        let column = self.column(first);
        match self.noise.below(6) {
            0 => format!("{column} IN (0, 1, 3)"),
            1 => format!("{column} IS NOT NULL"),
            2 => format!("{column} <= {}", self.column(first)),
            _ => format!("{column} {} {}", self.one_of(&["<>", "<", ">=", ">"]), self.noise.below(4)),
        }
    }

    /// Generates a join condition between the last relation and an earlier one, with few matches per earlier row.
    fn tie(&mut self, last: usize) -> String {
        let own = self.scope[last][0].clone();
        let other = self.outer(last);
        match self.noise.below(8) {
            0 => format!("(({own} = {other} AND {}) OR ({} AND {other} = {own}))", self.filter(last), self.filter(0)),
            1 => format!("({own} = {other} OR ({own} IS NULL AND {other} IS NULL))"),
            2 => format!("{own} IS NOT DISTINCT FROM {other}"),
            3 => format!("CAST({own} AS BIGINT) = {other} + 1"),
            4 => format!("{} = {} AND {own} < 20", self.column(last), self.scope[last - 1][0]),
            _ => format!("{own} = {other}"),
        }
    }

    /// Generates a subquery's `FROM … WHERE …`. Its relations stay in scope, starting at the returned index.
    fn from(&mut self, depth: usize, is_correlated: bool) -> (String, usize) {
        let first = self.scope.len();
        let mut from = self.table();
        if self.noise.below(4) == 0 {
            let join = self.one_of(&["JOIN", "LEFT JOIN"]);
            let other = self.table();
            let id = self.scope[first][0].clone();
            let column = self.column(first + 1);
            from = format!("{from} {join} {other} ON {id} = {column}");
            if join == "JOIN" && self.noise.below(2) == 0 {
                from = format!("{from} AND {} >= {}", self.column(first), self.outer(first));
            }
        }
        let mut conditions = Vec::new();
        for _ in 0..self.noise.below(2) + usize::from(is_correlated) {
            conditions.push(format!("{} {} {}", self.column(first), self.one_of(&COMPARISONS), self.outer(first)));
        }
        conditions.extend((0..self.noise.below(2)).map(|_| self.filter(first)));
        if depth > 1 {
            conditions.push(self.asking(depth - 1));
        }
        let by = self.one_of(&[" AND ", " AND ", " AND ", " OR "]);
        (if conditions.is_empty() { from } else { format!("{from} WHERE {}", conditions.join(by)) }, first)
    }

    fn aggregate(&mut self, first: usize) -> String {
        match self.one_of(&["COUNT", "COUNT(*)", "SUM", "MIN", "MAX"]) {
            "COUNT(*)" => "COUNT(*)".to_owned(),
            function => format!("{function}({})", self.column(first)),
        }
    }

    /// Generates a subquery with one column.
    fn rows(&mut self, depth: usize) -> String {
        let form = self.noise.below(9);
        // An aggregate over empty input yields a row only in a correlated subquery.
        let (from, first) = self.from(depth, form < 3);
        let value = self.column(first);
        let id = self.scope[first][0].clone();
        let rows = match form {
            0 => format!("SELECT {} FROM {from}", self.aggregate(first)),
            1 => format!("SELECT {} FROM {from} HAVING COUNT(*) < 4", self.aggregate(first)),
            2 => format!("SELECT {value} + {} FROM {from}", self.outer(first)),
            3 => format!("SELECT {} FROM {from} GROUP BY {value} HAVING COUNT(*) > 1", self.aggregate(first)),
            4 => format!("SELECT {value} FROM {from} ORDER BY {value} DESC NULLS LAST, {id} LIMIT 2"),
            5 => {
                format!("SELECT {value} FROM {from} {} SELECT c FROM u", self.one_of(&["UNION", "EXCEPT", "INTERSECT"]))
            }
            6 => format!("SELECT DISTINCT {value} FROM {from}"),
            _ => format!("SELECT {value} FROM {from}"),
        };
        self.scope.truncate(first);
        rows
    }

    fn scalar(&mut self, depth: usize) -> String {
        let is_correlated = self.noise.below(4) > 0;
        let (from, first) = self.from(depth, is_correlated);
        let value = self.column(first);
        let rows = match self.noise.below(5) {
            0 => format!("SELECT {value} FROM {from} ORDER BY {value} NULLS LAST LIMIT 1"),
            1 => format!("SELECT {} + {} FROM {from}", self.aggregate(first), self.outer(first)),
            _ => format!("SELECT {} FROM {from}", self.aggregate(first)),
        };
        self.scope.truncate(first);
        format!("({rows})")
    }

    fn asking(&mut self, depth: usize) -> String {
        let value = self.column(0);
        let not = self.one_of(&["", "NOT "]);
        let op = self.one_of(&COMPARISONS);
        match self.noise.below(6) {
            0 | 1 => format!("{not}EXISTS ({})", self.rows(depth)),
            2 => format!("({value} {not}IN ({}))", self.rows(depth)),
            3 | 4 => format!("({value} {op} {} ({}))", self.one_of(&["ANY", "ALL"]), self.rows(depth)),
            _ => format!("({value} {op} {})", self.scalar(depth)),
        }
    }
}
