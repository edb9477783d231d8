//! Evaluates the subqueries of expressions, and remembers their results.

use weir_pg_types::{Datum, Error, Result, SqlState, check_size};

use super::buffer::KeyTable;
use super::compiler::Compiler;
use super::expression::{Expression, assign_values, truth};
use super::frame::{Dependencies, Frame, Input, is_identical};
use super::resources::Reservation;
use crate::plan::{self, ColumnId, Expr, HashKey, Node, References, Relation, SubqueryKind};

/// The number of results that a correlated subquery remembers.
const MEMO_ENTRIES_MAX: usize = 1 << 16;

/// The state of a subquery.
pub(super) struct Subquery {
    input: Input,
    kind: Kind,
    memo: Option<Memo>,
}

enum Kind {
    Exists,
    Scalar(Expression),
    Array(Expression),
    Any(Expression),
    In(Box<HashedRows>),
}

/// The results for the values of the outer columns that have occurred.
struct Memo {
    common_tables: Dependencies,
    columns: Vec<ColumnId>,
    key: Vec<Datum>,
    keys: KeyTable,
    results: Vec<Datum>,
    results_bytes: usize,
    memory: Reservation,
}

/// The rows of an uncorrelated subquery of `IN`.
struct HashedRows {
    dependencies: Dependencies,
    stored: Vec<Expression>,
    probe: Vec<Expression>,
    key: Vec<Datum>,
    rows: KeyTable,
    /// The numbers of the rows that contain NULL.
    incomplete_rows: Vec<usize>,
    memory: Reservation,
}

impl Compiler {
    /// Compiles the subquery of `expr`, and returns its position in the frame.
    pub(super) fn subquery(&mut self, expr: &Expr, subquery: &plan::Subquery) -> Result<usize> {
        let mut input = &subquery.input;
        let kind = match &subquery.kind {
            SubqueryKind::Exists => Kind::Exists,
            SubqueryKind::Scalar(value) => Kind::Scalar(self.expression(value)?),
            SubqueryKind::Array(value) => Kind::Array(self.expression(value)?),
            SubqueryKind::Any(test) => match hashable_input(input, test) {
                Some((uncached, keys)) => {
                    input = uncached;
                    Kind::In(Box::new(self.hashed_rows(input, &keys)?))
                }
                None => Kind::Any(self.expression(test)?),
            },
        };
        let references = expr.references();
        let is_memoized = match kind {
            Kind::In(_) => false,
            // The test belongs to the outer query, which evaluates it for each row.
            Kind::Any(_) if references.is_volatile => false,
            _ => references.columns.is_empty() || (!references.is_volatile && reads_many_rows(input)),
        };
        let memo = if is_memoized { Some(self.memo(references)?) } else { None };
        let input = self.relation(input)?;
        self.subqueries.push(Some(Box::new(Subquery { input, kind, memo })));
        Ok(self.subqueries.len() - 1)
    }

    fn memo(&self, mut references: References) -> Result<Memo> {
        Ok(Memo {
            columns: std::mem::take(&mut references.columns).into_iter().collect(),
            common_tables: self.dependencies(references)?,
            key: Vec::new(),
            keys: KeyTable::default(),
            results: Vec::new(),
            results_bytes: 0,
            memory: self.reservation(),
        })
    }

    fn hashed_rows(&mut self, input: &Relation, keys: &[HashKey]) -> Result<HashedRows> {
        Ok(HashedRows {
            dependencies: self.dependencies(HashKey::stored_references(input, keys))?,
            stored: self.expressions(keys.iter().map(|key| &key.stored))?,
            probe: self.expressions(keys.iter().map(|key| &key.probe))?,
            key: Vec::new(),
            rows: KeyTable::default(),
            incomplete_rows: Vec::new(),
            memory: self.reservation(),
        })
    }
}

/// Returns the rows and the keys of a subquery of `ANY`, if it is uncorrelated and its test consists of equalities.
fn hashable_input<'a>(input: &'a Relation, test: &Expr) -> Option<(&'a Relation, Vec<HashKey>)> {
    let Relation::Cache { input, keys } = input else { return None };
    let columns = input.output_columns();
    let equalities = test.conjuncts().iter().map(|test| HashKey::new(test, &columns).filter(|key| !key.matches_null));
    Some((&**input, equalities.collect::<Option<_>>().filter(|_| keys.is_empty())?))
}

fn reads_many_rows(input: &Relation) -> bool {
    Node::Relation(input).contains(&|node| match node {
        Node::Relation(Relation::IndexScan { access, .. }) => !access.is_key_lookup(),
        Node::Relation(Relation::Scan { .. } | Relation::CteScan { .. } | Relation::Cache { .. }) => true,
        _ => false,
    })
}

/// Evaluates the subquery at a position of the frame.
pub(super) fn evaluate(position: usize, frame: &mut Frame) -> Result<Datum> {
    let mut subquery =
        frame.subqueries[position].take().ok_or_else(|| Error::internal("a subquery contains itself"))?;
    let result = subquery.evaluate(frame);
    frame.subqueries[position] = Some(subquery);
    result
}

impl Subquery {
    fn evaluate(&mut self, frame: &mut Frame) -> Result<Datum> {
        if let Some(result) = self.memo.as_mut().and_then(|memo| memo.find(frame)) {
            return Ok(result);
        }
        let result = self.compute(frame)?;
        if let Some(memo) = &mut self.memo {
            memo.insert(&result);
        }
        Ok(result)
    }

    fn compute(&mut self, frame: &mut Frame) -> Result<Datum> {
        let input = &mut self.input;
        if !matches!(self.kind, Kind::In(_)) {
            input.open(frame)?;
        }
        match &mut self.kind {
            Kind::Exists => Ok(input.next(frame)?.into()),
            Kind::Scalar(value) => {
                if !input.next(frame)? {
                    return Ok(Datum::Null);
                }
                let result = value.evaluate(frame)?;
                if input.next(frame)? {
                    let message = "more than one row returned by a subquery used as an expression";
                    return Err(SqlState::CARDINALITY_VIOLATION.error(message));
                }
                Ok(result)
            }
            Kind::Array(value) => {
                let mut elements = Vec::new();
                let mut bytes = 0;
                while input.next(frame)? {
                    bytes += elements.push_mut(value.evaluate(frame)?).size_bytes();
                    check_size(bytes)?;
                }
                Ok(Datum::array(elements))
            }
            Kind::Any(test) => {
                let mut result = Datum::Bool(false);
                while input.next(frame)? {
                    match truth(&test.evaluate(frame)?) {
                        Some(true) => return Ok(true.into()),
                        Some(false) => {}
                        None => result = Datum::Null,
                    }
                }
                Ok(result)
            }
            Kind::In(rows) => {
                if rows.dependencies.have_changed(frame) {
                    rows.load(input, frame).inspect_err(|_| rows.dependencies.reset())?;
                }
                rows.contain_probe(frame)
            }
        }
    }
}

impl Memo {
    fn find(&mut self, frame: &Frame) -> Option<Datum> {
        if self.common_tables.have_changed(frame) {
            self.keys = KeyTable::default();
            self.results = Vec::new();
            self.results_bytes = 0;
            self.memory.record(0);
        }
        self.key.clear();
        self.key.extend(frame.read(&self.columns));
        let index = self.keys.find(&self.key)?;
        let is_same = self.keys.key(index).iter().zip(&self.key).all(|(stored, value)| is_identical(stored, value));
        is_same.then(|| self.results[index].clone())
    }

    /// Remembers the result for the key of the last search, if there is room.
    fn insert(&mut self, result: &Datum) {
        if self.results.len() < MEMO_ENTRIES_MAX && !self.memory.exceeds_share() && self.keys.insert(&self.key).1 {
            self.results_bytes += self.results.push_mut(result.clone()).size_bytes();
            self.memory.record(self.keys.size_bytes() + self.results_bytes);
        }
    }
}

impl HashedRows {
    fn load(&mut self, input: &mut Input, frame: &mut Frame) -> Result<()> {
        self.rows = KeyTable::default();
        self.incomplete_rows.clear();
        input.open(frame)?;
        while input.next(frame)? {
            assign_values(&self.stored, frame, &mut self.key)?;
            let (index, is_new) = self.rows.insert(&self.key);
            if is_new && self.key.iter().any(Datum::is_null) {
                self.incomplete_rows.push(index);
            }
            self.memory.require(self.rows.size_bytes())?;
        }
        Ok(())
    }

    /// Returns true if a row equals the probe, and NULL if one differs from it only where either is NULL.
    fn contain_probe(&mut self, frame: &mut Frame) -> Result<Datum> {
        if self.rows.key_count() == 0 {
            return Ok(false.into());
        }
        assign_values(&self.probe, frame, &mut self.key)?;
        let can_match = |index: usize| {
            let mut pairs = self.rows.key(index).iter().zip(&self.key);
            pairs.all(|(stored, value)| stored.is_null() || value.is_null() || stored == value)
        };
        let is_unknown = if self.key.iter().any(Datum::is_null) {
            (0..self.rows.key_count()).any(can_match)
        } else if self.rows.find(&self.key).is_some() {
            return Ok(true.into());
        } else {
            self.incomplete_rows.iter().copied().any(can_match)
        };
        Ok(if is_unknown { Datum::Null } else { false.into() })
    }
}
