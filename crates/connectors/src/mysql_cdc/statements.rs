//! Finds out what the SQL statements in the binlog do to tables. The server has accepted them, so they are not validated.

mod columns;

use weir_database_client::TableName;

pub(super) use self::columns::order_changes;

/// The words that begin an element of a table other than a column.
const NOT_COLUMNS: [&str; 14] = [
    "INDEX",
    "KEY",
    "PRIMARY",
    "FOREIGN",
    "UNIQUE",
    "CONSTRAINT",
    "CHECK",
    "FULLTEXT",
    "SPATIAL",
    "PARTITION",
    "PERIOD FOR",
    "SYSTEM VERSIONING",
    "VECTOR INDEX",
    "VECTOR KEY",
];

/// The words that begin a clause of `ALTER TABLE` that changes the definition of a column.
const REDEFINING: [&str; 3] = ["ALTER", "MODIFY", "CHANGE"];

/// The effect of a statement on a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// Rows were removed without row events.
    RemovesRows(&'static str),
    /// Rows may have appeared or changed without row events.
    ChangesRows(&'static str),
    /// An online schema tool has replaced the table with its copy.
    SwapsCopy,
    /// A data change that mentions the table was logged as a statement.
    LogsStatement,
    /// A column has got its name by being added or renamed, or has lost it.
    NamesColumn(String),
    /// A column was added with NULL in all rows.
    AddsEmptyColumn(String),
    /// A column has a new definition. `can_convert` is set if that can change its values even in strict SQL mode.
    RedefinesColumn { column: String, can_convert: bool },
    /// List partitions were redefined, which discards the rows that no longer belong to any of them.
    ReorganizesLists,
    /// A column was placed after another one, or first.
    PlacesColumn { column: String, after: Option<String> },
}

#[derive(Clone, Debug)]
struct Token {
    text: String,
    is_quoted: bool,
}

impl Token {
    fn is(&self, keyword: &str) -> bool {
        !self.is_quoted && self.text.eq_ignore_ascii_case(keyword)
    }
}

/// Splits a statement into words, quoted names and punctuation. Strings become empty tokens.
fn tokenize(mut text: &str) -> Vec<Token> {
    let is_word =
        |character: char| character.is_ascii_alphanumeric() || !character.is_ascii() || "_$".contains(character);
    let mut tokens = Vec::new();
    loop {
        text = text.trim_ascii_start();
        let Some(first) = text.chars().next() else { return tokens };
        if let Some(code) = text.strip_prefix("/*!").or(text.strip_prefix("/*M!")) {
            text = code.trim_start_matches(|character: char| character.is_ascii_digit());
        } else if let Some(rest) = text.strip_prefix("*/") {
            text = rest;
        } else if let Some(comment) = text.strip_prefix("/*") {
            text = comment.split_once("*/").map_or("", |(_, rest)| rest);
        } else if first == '#' || text.strip_prefix("--").is_some_and(|rest| rest.starts_with(char::is_whitespace)) {
            text = text.split_once('\n').map_or("", |(_, rest)| rest);
        } else if "`\"'".contains(first) {
            let mut content = String::new();
            let mut characters = text[1..].chars();
            while let Some(character) = characters.next() {
                if character == first && !characters.as_str().starts_with(first) {
                    break;
                }
                let is_escape = character == first || (character == '\\' && first != '`');
                content.extend(if is_escape { characters.next() } else { Some(character) });
            }
            text = characters.as_str();
            tokens.push(Token { text: if first == '\'' { String::new() } else { content }, is_quoted: true });
        } else {
            let (word, rest) = text.split_at(text.find(|character| !is_word(character)).unwrap_or(text.len()).max(1));
            tokens.push(Token { text: word.to_owned(), is_quoted: false });
            text = rest;
        }
    }
}

/// Splits tokens at the commas outside parentheses. The list ends at a semicolon or an unmatched closing parenthesis.
fn list_items(tokens: &[Token]) -> Vec<&[Token]> {
    let mut items = Vec::new();
    let mut start = 0;
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate() {
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
        let is_end = depth < 0 || token.is(";");
        if is_end || (depth == 0 && token.is(",")) {
            items.push(&tokens[start..index]);
            start = index + 1;
        }
        if is_end {
            return items;
        }
    }
    items.push(&tokens[start..]);
    items
}

/// Returns the table of which gh-ost or pt-online-schema-change would make a copy with this name.
pub(super) fn original_of(copy: &str) -> Option<&str> {
    ["_gho", "_new"].iter().find_map(|suffix| copy.strip_prefix('_')?.strip_suffix(suffix))
}

/// Returns the effects of a statement whose default database is `database`. An empty table name stands for all tables
/// of a database.
pub(super) fn effects(database: &str, statement: &str) -> Vec<(TableName, Effect)> {
    let tokens = tokenize(statement);
    let mut parser = Parser { database, tokens: &tokens, effects: Vec::new() };
    parser.statement();
    parser.effects
}

/// The response of a foreign key to a change of the parent row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Restrict,
    Cascade,
    SetNull,
}

/// A foreign key. The names of columns are in lower case.
pub(super) struct ForeignKey {
    pub(super) columns: Vec<String>,
    pub(super) parent: TableName,
    pub(super) referenced: Vec<String>,
    pub(super) on_delete: Action,
    pub(super) on_update: Action,
}

/// Returns the foreign keys in the result of `SHOW CREATE TABLE` for a table of `database`.
pub(super) fn foreign_keys(database: &str, definition: &str) -> Vec<ForeignKey> {
    let tokens = tokenize(definition);
    let mut parser = Parser { database, tokens: &tokens, effects: Vec::new() };
    let mut keys = Vec::new();
    loop {
        parser.skip_past("FOREIGN KEY");
        if parser.tokens.is_empty() {
            return keys;
        }
        let columns = parser.column_list();
        parser.eat("REFERENCES");
        keys.push(ForeignKey {
            columns,
            parent: parser.table(),
            referenced: parser.column_list(),
            on_delete: parser.action("ON DELETE"),
            on_update: parser.action("ON UPDATE"),
        });
    }
}

struct Parser<'a> {
    database: &'a str,
    tokens: &'a [Token],
    effects: Vec<(TableName, Effect)>,
}

impl<'a> Parser<'a> {
    /// Consumes a sequence of keywords if all of them are next.
    fn eat(&mut self, keywords: &str) -> bool {
        let mut rest = self.tokens.iter();
        let is_next = keywords.split(' ').all(|keyword| rest.next().is_some_and(|token| token.is(keyword)));
        if is_next {
            self.tokens = rest.as_slice();
        }
        is_next
    }

    fn eat_any(&mut self, alternatives: &[&str]) -> bool {
        alternatives.iter().any(|keywords| self.eat(keywords))
    }

    fn skip_past(&mut self, keyword: &str) {
        while !self.tokens.is_empty() && !self.eat(keyword) {
            self.word();
        }
    }

    fn word(&mut self) -> &'a str {
        self.tokens.split_off_first().map_or("", |token| &token.text)
    }

    fn table(&mut self) -> TableName {
        self.eat("IF EXISTS");
        let first = self.word();
        let name =
            if self.eat(".") { TableName::new(first, self.word()) } else { TableName::new(self.database, first) };
        if !self.eat("NOWAIT") && self.eat("WAIT") {
            self.word();
        }
        name
    }

    fn column(&mut self) -> String {
        self.eat("COLUMN");
        self.eat_any(&["IF EXISTS", "IF NOT EXISTS"]);
        self.word().to_lowercase()
    }

    fn column_list(&mut self) -> Vec<String> {
        let mut names = Vec::new();
        while self.eat_any(&["(", ","]) {
            names.push(self.column());
        }
        self.eat(")");
        names
    }

    fn action(&mut self, event: &str) -> Action {
        if !self.eat(event) || self.eat_any(&["RESTRICT", "NO ACTION", "SET DEFAULT"]) {
            return Action::Restrict;
        }
        if self.eat("SET NULL") {
            return Action::SetNull;
        }
        self.eat("CASCADE");
        Action::Cascade
    }

    fn has_keyword(&self, keyword: &str) -> bool {
        self.tokens.iter().any(|token| token.is(keyword))
    }

    /// Examines the column definition that is next. `CHAR` removes trailing spaces, `FLOAT(m, d)` rounds, and `AS` computes.
    fn redefinition(&mut self, column: &str) -> Effect {
        let can_convert =
            self.has_keyword("AS") || self.eat_any(&["CHAR", "CHARACTER (", "NCHAR", "FLOAT (", "DOUBLE (", "REAL ("]);
        Effect::RedefinesColumn { column: column.to_owned(), can_convert }
    }

    /// Returns whether the column definition that is next gives NULL to the existing rows. Depending on a setting of the
    /// server, a `TIMESTAMP` is `NOT NULL` by default.
    fn defines_empty_column(&self) -> bool {
        let has_default = self.tokens.windows(2).any(|pair| pair[0].is("DEFAULT") && !pair[1].is("NULL"));
        !has_default
            && !["NOT", "AS", "AUTO_INCREMENT", "SERIAL", "KEY"].iter().any(|keyword| self.has_keyword(keyword))
            && (!self.has_keyword("TIMESTAMP") || self.has_keyword("NULL"))
    }

    fn affect_next_table(&mut self, effect: Effect) {
        let table = self.table();
        if !table.name.is_empty() {
            self.effects.push((table, effect));
        }
    }

    fn statement(&mut self) {
        if self.eat("SET STATEMENT") {
            self.skip_past("FOR");
        }
        if self.eat_any(&["TRUNCATE TABLE", "TRUNCATE"]) {
            self.affect_next_table(Effect::RemovesRows("TRUNCATE"));
        } else if self.eat_any(&["DROP TABLE", "DROP TABLES", "CREATE OR REPLACE TABLE"]) {
            self.affect_next_table(Effect::RemovesRows("DROP TABLE"));
            while self.eat(",") {
                self.affect_next_table(Effect::RemovesRows("DROP TABLE"));
            }
        } else if self.eat_any(&["DROP DATABASE", "DROP SCHEMA", "CREATE OR REPLACE DATABASE"]) {
            let database = self.table().name;
            self.effects.push((TableName::new(&database, ""), Effect::RemovesRows("DROP DATABASE")));
        } else if self.eat_any(&["RENAME TABLE", "RENAME TABLES"]) {
            self.rename();
        } else if self.eat_any(&["ALTER TABLE", "ALTER ONLINE TABLE"]) {
            self.alter();
        } else if self.eat_any(&["ALTER IGNORE TABLE", "ALTER ONLINE IGNORE TABLE"]) {
            self.affect_next_table(Effect::ChangesRows("ALTER IGNORE TABLE"));
        } else if self.eat_any(&["INSERT", "REPLACE"]) {
            while self.eat_any(&["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "IGNORE", "INTO"]) {}
            self.affect_next_table(Effect::LogsStatement);
        } else if self.eat_any(&["UPDATE", "DELETE", "WITH", "LOAD", "SELECT"]) {
            while !self.tokens.is_empty() {
                self.affect_next_table(Effect::LogsStatement);
            }
        }
    }

    fn rename(&mut self) {
        let mut names = vec![self.table()];
        while self.eat_any(&["TO", ","]) {
            names.push(self.table());
        }
        if let [original, _, copy, target] = names.as_slice()
            && original == target
            && original_of(&copy.name) == Some(&target.name)
        {
            self.effects.push((target.clone(), Effect::SwapsCopy));
            names = names[1..3].to_vec();
        }
        self.effects.extend(names.into_iter().map(|name| (name, Effect::ChangesRows("RENAME TABLE"))));
    }

    fn alter(&mut self) {
        let table = self.table();
        if self.has_keyword("REORGANIZE") && self.has_keyword("IN") {
            self.effects.push((table.clone(), Effect::ReorganizesLists));
        }
        let clauses = list_items(self.tokens);
        // Such a clause can give a default to a column that the same statement adds.
        let redefines = |clause: &&[Token]| clause.first().is_some_and(|verb| REDEFINING.iter().any(|it| verb.is(it)));
        let may_fill = clauses.iter().any(redefines);
        for clause in clauses {
            self.tokens = clause;
            for effect in self.alter_clause() {
                let effect = match effect {
                    Effect::AddsEmptyColumn(name) if may_fill => Effect::NamesColumn(name),
                    other => other,
                };
                self.effects.push((table.clone(), effect));
            }
        }
    }

    fn alter_clause(&mut self) -> Vec<Effect> {
        if self.eat_any(&["DROP PARTITION", "TRUNCATE PARTITION"]) {
            return vec![Effect::RemovesRows("DROP or TRUNCATE PARTITION")];
        }
        if self.eat_any(&["EXCHANGE PARTITION", "CONVERT PARTITION", "CONVERT TABLE", "DISCARD", "IMPORT"]) {
            let effect = Effect::ChangesRows("an exchange of partitions or tablespaces");
            self.skip_past("TABLE");
            self.affect_next_table(effect.clone());
            return vec![effect];
        }
        if self.eat_any(&["ENGINE = BLACKHOLE", "ENGINE BLACKHOLE"]) {
            return vec![Effect::RemovesRows("ENGINE = BLACKHOLE")];
        }
        if self.eat("ADD SYSTEM VERSIONING") {
            return vec![Effect::ChangesRows("ADD SYSTEM VERSIONING")];
        }
        let verb = self.word().to_uppercase();
        if self.eat_any(&NOT_COLUMNS) {
            return Vec::new();
        }
        if verb == "RENAME" && !self.eat("COLUMN") {
            self.eat_any(&["TO", "AS"]);
            self.affect_next_table(Effect::ChangesRows("RENAME TABLE"));
            return vec![Effect::ChangesRows("RENAME TABLE")];
        }
        let mut column = self.column();
        let mut effects = Vec::new();
        match verb.as_str() {
            "ADD" if column == "(" => {
                while !self.tokens.is_empty() {
                    effects.push(Effect::NamesColumn(self.column()));
                    self.skip_past(",");
                }
            }
            "ADD" if self.defines_empty_column() => effects.push(Effect::AddsEmptyColumn(column.clone())),
            "ADD" | "DROP" => effects.push(Effect::NamesColumn(column.clone())),
            "CHANGE" | "RENAME" => {
                self.eat("TO");
                let old = std::mem::replace(&mut column, self.column());
                if old == column {
                    effects.push(self.redefinition(&column));
                } else {
                    effects.extend([old, column.clone()].map(Effect::NamesColumn));
                }
            }
            "MODIFY" => effects.push(self.redefinition(&column)),
            _ => return effects,
        }
        match self.tokens {
            [.., keyword, other] if keyword.is("AFTER") => {
                effects.push(Effect::PlacesColumn { column, after: Some(other.text.to_lowercase()) });
            }
            [.., keyword] if keyword.is("FIRST") => effects.push(Effect::PlacesColumn { column, after: None }),
            _ => {}
        }
        effects
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effects_are_found_behind_comments_and_quotes() {
        let names = |column: &str| Effect::NamesColumn(column.to_owned());
        let places = |column: &str, after: Option<&str>| Effect::PlacesColumn {
            column: column.to_owned(),
            after: after.map(str::to_owned),
        };
        let cases = [
            ("/* x */ -- y\n truncate `t`", vec![Effect::RemovesRows("TRUNCATE")]),
            ("/*!40000 DROP TABLE IF EXISTS u, d.t */", vec![Effect::RemovesRows("DROP TABLE")]),
            ("DROP TABLE other.t, `t``x`", vec![]),
            ("DROP /*!40005 TEMPORARY */ TABLE t", vec![]),
            ("rename /* gh-ost */ table d.t to d._t_del, d._t_gho to d.t", vec![Effect::SwapsCopy]),
            ("ALTER TABLE u RENAME TO t", vec![Effect::ChangesRows("RENAME TABLE")]),
            ("ALTER TABLE t ADD KEY (a, b), DROP INDEX a, RENAME KEY a TO b, COMMENT 'it\\'s, DROP a'", vec![]),
            (
                "ALTER TABLE t ADD `key` DECIMAL(5, 2) AFTER B, DROP c",
                vec![Effect::AddsEmptyColumn("key".to_owned()), places("key", Some("b")), names("c")],
            ),
            (
                "ALTER TABLE t ADD a INT NOT NULL, ADD b TEXT DEFAULT 'NULL', ADD c TIMESTAMP, ADD d INT DEFAULT NULL",
                vec![names("a"), names("b"), names("c"), Effect::AddsEmptyColumn("d".to_owned())],
            ),
            ("ALTER TABLE t ADD a INT, ALTER a SET DEFAULT 1", vec![names("a")]),
            (
                "ALTER TABLE t CHANGE a a INT FIRST, RENAME COLUMN b TO ä",
                vec![
                    Effect::RedefinesColumn { column: "a".to_owned(), can_convert: false },
                    places("a", None),
                    names("b"),
                    names("ä"),
                ],
            ),
            ("ALTER TABLE t ADD (a INT, b INT)", vec![names("a"), names("b")]),
            ("INSERT IGNORE INTO u SELECT * FROM t", vec![]),
            ("UPDATE u, t SET a = 't'", vec![Effect::LogsStatement]),
        ];
        for (statement, expected) in cases {
            let of_table = effects("d", statement).into_iter().filter(|(table, _)| *table == TableName::new("d", "t"));
            assert_eq!(of_table.map(|(_, effect)| effect).collect::<Vec<_>>(), expected, "{statement}");
            statement.char_indices().for_each(|(length, _)| drop(effects("d", &statement[..length])));
        }
    }
}
