//! Splits a script into statements. Parsing them is left to the JobManager.

/// A statement and its position in the script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Statement<'t> {
    /// The statement's text, without the semicolon.
    pub(crate) text: &'t str,
    /// Whether a semicolon follows.
    pub(crate) is_whole: bool,
    /// The zero-based line and column at which the statement starts.
    pub(crate) before: (u32, u32),
}

/// Splits a script into statements, omitting those that have only comments and whitespace.
pub(crate) fn split(script: &str) -> Vec<Statement<'_>> {
    let mut statements = Vec::new();
    let mut begin = 0;
    let mut set = Set::default();
    let mut end = |begin: usize, end: usize, is_whole: bool| {
        let text = &script[begin..end];
        let first = begin + blank(text);
        if first < end {
            let lines = &script[..first];
            let own = lines.rsplit('\n').next().unwrap_or_default();
            let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
            let before = (count(lines.matches('\n').count()), count(own.chars().count()));
            statements.push(Statement { text: script[first..end].trim_end(), is_whole, before });
        }
    };
    for part in Parts::of(script) {
        match part {
            Lexeme::Word(word) => set.take(word),
            Lexeme::Semicolon(at) => {
                if set.goes_on() {
                    continue;
                }
                end(begin, at, true);
                (begin, set) = (at + 1, Set::default());
            }
        }
    }
    end(begin, script.len(), false);
    statements
}

/// Returns the first `count` words of a statement, in upper case.
pub(crate) fn words(statement: &str, count: usize) -> Vec<String> {
    let words = Parts::of(statement).filter_map(|part| match part {
        Lexeme::Word(word) => Some(word.to_uppercase()),
        Lexeme::Semicolon(_) => None,
    });
    words.take(count).collect()
}

/// Returns the contents of the string literals that directly follow one of the keywords.
pub(crate) fn literals_after<'t>(statement: &'t str, keywords: &[&str]) -> Vec<&'t str> {
    let mut literals = Vec::new();
    let mut parts = Parts::of(statement);
    while let Some(part) = parts.next() {
        let rest = &statement[parts.at..];
        if matches!(part, Lexeme::Word(word) if keywords.iter().any(|keyword| word.eq_ignore_ascii_case(keyword)))
            && let Some((literal, _)) = rest[blank(rest)..].strip_prefix('\'').and_then(|rest| rest.split_once('\''))
        {
            literals.push(literal);
        }
    }
    literals
}

/// A detector of statement sets (`EXECUTE STATEMENT SET BEGIN … END`), which contain semicolons.
#[derive(Debug, Default)]
struct Set {
    /// The first few words of the statement.
    words: Vec<String>,
    /// The word after the last semicolon, if there is exactly one.
    alone: Option<String>,
    since: usize,
}

impl Set {
    fn take(&mut self, word: &str) {
        if self.words.len() < 5 {
            self.words.push(word.to_uppercase());
        }
        self.since += 1;
        self.alone = (self.since == 1).then(|| word.to_uppercase());
    }

    /// Handles a semicolon, and returns whether it is inside a statement set.
    fn goes_on(&mut self) -> bool {
        let is_set = self.words.windows(2).any(|pair| pair == ["STATEMENT", "SET"]);
        let has_ended = self.alone.as_deref() == Some("END");
        (self.since, self.alone) = (0, None);
        is_set && !has_ended
    }
}

enum Lexeme<'t> {
    /// Letters and digits outside of quotes and comments.
    Word(&'t str),
    /// A semicolon and its byte offset.
    Semicolon(usize),
}

/// An iterator over the words and semicolons of a script.
struct Parts<'t> {
    text: &'t str,
    at: usize,
}

impl<'t> Parts<'t> {
    fn of(text: &'t str) -> Self {
        Self { text, at: 0 }
    }
}

impl<'t> Iterator for Parts<'t> {
    type Item = Lexeme<'t>;

    fn next(&mut self) -> Option<Lexeme<'t>> {
        loop {
            let rest = &self.text[self.at..];
            let rest = &rest[blank(rest)..];
            self.at = self.text.len() - rest.len();
            let first = rest.chars().next()?;
            if first == ';' {
                self.at += 1;
                return Some(Lexeme::Semicolon(self.at - 1));
            }
            if is_letter(first) {
                let word = &rest[..rest.find(|letter| !is_letter(letter)).unwrap_or(rest.len())];
                self.at += word.len();
                return Some(Lexeme::Word(word));
            }
            self.at += match first {
                // A doubled quote needs no special case, because it scans like two adjacent literals.
                '\'' | '"' | '`' => rest[1..].find(first).map_or(rest.len(), |end| end + 2),
                '$' if rest.starts_with("$$") && !self.text[..self.at].ends_with(is_letter) => {
                    rest[2..].find("$$").map_or(rest.len(), |end| end + 4)
                }
                // The slashes of an unquoted URL do not start a comment.
                ':' if rest.starts_with("://") => rest.len() - rest[1..].trim_start_matches('/').len(),
                other => other.len_utf8(),
            };
        }
    }
}

fn is_letter(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Returns the length in bytes of the leading whitespace and comments.
fn blank(text: &str) -> usize {
    let mut rest = text;
    loop {
        rest = rest.trim_start();
        rest = match rest.get(..2) {
            Some("--" | "//") => rest.find('\n').map_or("", |end| &rest[end..]),
            Some("/*") => &rest[weir_sql::block_comment_length(rest)..],
            _ => return text.len() - rest.len(),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(script: &str) -> Vec<&str> {
        split(script).into_iter().map(|statement| statement.text).collect()
    }

    #[test]
    fn semicolons_end_statements_but_not_within_quotes_comments_and_sets() {
        assert_eq!(
            texts("SELECT 1; SELECT ';'';' -- ; \n;\n/* ; */ SELECT `;`"),
            ["SELECT 1", "SELECT ';'';' -- ;", "SELECT `;`"]
        );
        assert_eq!(texts("t /*+ OPTIONS('path' = 'a/*/b') */; u"), ["t /*+ OPTIONS('path' = 'a/*/b') */", "u"]);
        assert_eq!(texts(" ;; -- nothing\n ; /* open"), [""; 0]);
        assert_eq!(texts("// it's; one\nSET a = file:///x; SELECT 1 // ;\n;"), ["SET a = file:///x", "SELECT 1 // ;"]);
        let set = "EXECUTE STATEMENT SET BEGIN INSERT INTO a SELECT 1; INSERT INTO b SELECT 2; END";
        assert_eq!(texts(&format!("{set}; SELECT 1;")), [set, "SELECT 1"]);
    }

    #[test]
    fn split_reports_position_and_completeness_of_statements() {
        let found = split("SELECT 1;\n\n  -- about it\n  SELECT 'ä");
        assert_eq!(found[0], Statement { text: "SELECT 1", is_whole: true, before: (0, 0) });
        assert_eq!(found[1], Statement { text: "SELECT 'ä", is_whole: false, before: (3, 2) });
    }

    #[test]
    fn a_statement_is_known_by_its_first_words() {
        assert_eq!(words("/* a */ set 'x' = 1", 2), ["SET", "1"]);
    }
}
