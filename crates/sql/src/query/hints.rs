//! Query hints, as in `SELECT /*+ STATE_UID('name'), STATE_TTL('t' = '1 h'), JOIN_ORDER(b, a) */ …`. Flink's join
//! strategy hints are ignored with a warning, and any other hint is rejected.

use std::cell::RefCell;
use std::sync::Arc;

use sqlparser::ast::{self, Spanned, TableFactor};
use sqlparser::tokenizer::Location;
use weir_types::{Result, units};

use super::binder::Source;
use crate::error::{invalid, placed, refuse_if, start, unsupported};
use crate::relations::join::region::{Region, Set, Step};
use crate::relations::{Kind, Rel, join};
use crate::syntax::masking::shown_hint;

/// The error hint that shows the syntax of query hints.
pub(crate) const UID_HINT: &str = "SELECT /*+ STATE_UID('name') */ … GROUP BY … names the state of that aggregate; STATE_TTL('t' = '1 h') \
     sets the time to live of the state for table t.";

const RETRY_HINT: &str = "Each row is joined with the lookup table's contents at the time it arrives; the table option \
     'lookup.full-cache.periodic-reload.interval' sets how often they are reloaded.";

/// Flink's join strategy hints, which have no effect in Weir.
const WITHOUT_EFFECT: [&str; 6] = ["BROADCAST", "SHUFFLE_HASH", "SHUFFLE_MERGE", "NEST_LOOP", "LOOKUP", "MULTI_JOIN"];

/// Parses a hint comment into pairs of an uppercase hint name and its raw arguments.
fn calls(hints: &[ast::OptimizerHint], at: Location) -> Result<Vec<(String, String)>> {
    // The hint syntaxes of other databases, `--+ …` and `/*name+ …*/`, are treated as ordinary comments.
    let is_hint =
        |hint: &&ast::OptimizerHint| hint.prefix.is_empty() && hint.style == ast::OptimizerHintStyle::MultiLine;
    let mut hints = hints.iter().filter(is_hint).map(|hint| hint.text.trim());
    let Some(text) = hints.next() else { return Ok(Vec::new()) };
    refuse_if(hints.next().is_some(), at, "more than one query hint", UID_HINT)?;
    let mut calls = Vec::new();
    let mut rest = text;
    loop {
        let call = rest.split_once('(').and_then(|(name, rest)| Some((name, rest.split_once(')')?)));
        let is_known = |name: &str| {
            ["STATE_UID", "STATE_TTL", "JOIN_ORDER"].iter().chain(&WITHOUT_EFFECT).any(|known| *known == name)
        };
        match call {
            Some((name, (arguments, behind))) if is_known(&name.trim().to_uppercase()) => {
                calls.push((name.trim().to_uppercase(), arguments.trim().to_owned()));
                let behind = behind.trim();
                if behind.is_empty() {
                    return Ok(calls);
                }
                rest = behind.strip_prefix(',').unwrap_or(behind);
            }
            _ => return Err(unsupported(at, format!("the query hint {}", shown_hint(text)), UID_HINT)),
        }
    }
}

/// Returns the content of a single-quoted string, if it is not empty and contains no quote.
fn quoted(text: &str) -> Option<&str> {
    let text = text.trim().strip_prefix('\'')?.strip_suffix('\'')?;
    (!text.is_empty() && !text.contains('\'')).then_some(text)
}

/// Returns the name that a `STATE_UID` hint gives to the query's state.
pub(crate) fn uid_hint(hints: &[ast::OptimizerHint], at: Location) -> Result<Option<String>> {
    let Some((_, name)) = calls(hints, at)?.into_iter().find(|(function, _)| function == "STATE_UID") else {
        return Ok(None);
    };
    match quoted(&name) {
        Some(name) => Ok(Some(name.to_owned())),
        None => Err(unsupported(at, format!("the query hint STATE_UID({name})"), UID_HINT)),
    }
}

/// Returns whether a SELECT has a `JOIN_ORDER` hint.
pub(super) fn has_join_order(select: &ast::Select) -> bool {
    let calls = calls(&select.optimizer_hints, select.select_token.0.span.start).unwrap_or_default();
    calls.iter().any(|(function, _)| function == "JOIN_ORDER")
}

/// Reorders the joins of FROM according to a `JOIN_ORDER` hint. The named relations are joined first, from left to
/// right, and then the others in FROM order.
pub(super) fn in_hinted_order(source: &Source, hints: &[ast::OptimizerHint], at: Location) -> Result<Arc<Rel>> {
    let Some((_, names)) = calls(hints, at)?.into_iter().find(|(function, _)| function == "JOIN_ORDER") else {
        return Ok(Arc::clone(&source.rel));
    };
    let region = Region::of(&source.rel, &|rel| matches!(rel.kind, Kind::Join(_)));
    let mut order: Vec<Set> = Vec::new();
    for name in names.split(',').map(|name| name.trim().trim_matches(['\'', '`'])) {
        let relation = source.relations.iter().find(|relation| relation.name.as_deref() == Some(name));
        let Some(first) = relation.and_then(|relation| relation.columns.first()) else {
            return Err(invalid(at, format!("JOIN_ORDER names {name}, which this query does not read"))
                .with_hint("Use the table's name from the FROM clause, or its alias if it has one."));
        };
        let set = region.reads(&region.exprs[*first]);
        if order.contains(&set) || !set.is_power_of_two() {
            return Err(invalid(at, format!("JOIN_ORDER cannot reorder {name}")).with_hint(
                "List each relation once. Only inner joins that are not bounded by event time can be reordered.",
            ));
        }
        order.push(set);
    }
    let others: Vec<Set> = (0..region.relations.len()).map(|at| 1 << at).filter(|set| !order.contains(set)).collect();
    let mut joined = order[0];
    let mut steps = Vec::new();
    for set in order[1..].iter().chain(&others).copied() {
        let sides = if joined.trailing_zeros() < set.trailing_zeros() { [joined, set] } else { [set, joined] };
        steps.push(Step { sides, why: format!("as JOIN_ORDER({names}) says") });
        joined |= set;
    }
    Ok(region.joined(steps))
}

/// The state TTLs that a query's `STATE_TTL` hint sets for its tables.
#[derive(Debug)]
pub(crate) struct StateTtls {
    at: Location,
    /// The TTLs in milliseconds, by table name or alias. An entry is removed once it has been assigned to an operator.
    of: Vec<(String, u64)>,
}

impl StateTtls {
    /// Parses the TTL hints of a SELECT. Adds warnings about ignored hints to `remarks`.
    pub(crate) fn new(select: &ast::Select, remarks: &RefCell<Vec<String>>) -> Result<Self> {
        let at = start(select.select_token.0.span, select.span().start);
        let mut of = Vec::new();
        let calls = calls(&select.optimizer_hints, at)?;
        for (name, arguments) in calls.iter().filter(|(name, _)| WITHOUT_EFFECT.contains(&name.as_str())) {
            // The other LOOKUP options affect only how a lookup runs, but this one changes its results.
            refuse_if(arguments.contains("'retry-predicate'"), at, "LOOKUP with 'retry-predicate'", RETRY_HINT)?;
            let remark = format!("hint {name} has no effect in Weir and is ignored");
            let mut remarks = remarks.borrow_mut();
            if !remarks.contains(&remark) {
                remarks.push(remark);
            }
        }
        let ttls = calls.into_iter().filter(|(function, _)| function == "STATE_TTL");
        for (_, ttls) in ttls {
            let malformed = || unsupported(at, format!("the query hint STATE_TTL({ttls})"), UID_HINT);
            for ttl in ttls.split(',') {
                let (table, time) = ttl.split_once('=').ok_or_else(malformed)?;
                let table = quoted(table).ok_or_else(malformed)?;
                let time = quoted(time).ok_or_else(malformed)?;
                let relations = select.from.iter().flat_map(|from| {
                    std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation))
                });
                if !relations.filter_map(name_of).any(|name| name == table) {
                    return Err(invalid(at, format!("STATE_TTL names {table}, which this query does not read"))
                        .with_hint("Use the table's name from the FROM clause, or its alias if it has one."));
                }
                of.push((table.to_owned(), units::option_duration_ms(time).map_err(|why| placed(at, why))?));
            }
        }
        Ok(Self { at, of })
    }

    /// Assigns each TTL to the join input that it names, if there is one.
    pub(crate) fn give_joins(&mut self, source: &mut Source) {
        self.of.retain(|(table, ttl_ms)| {
            let relation = source.relations.iter().find(|relation| relation.name.as_ref() == Some(table));
            let columns = relation.and_then(|relation| Some(*relation.columns.first()?..relation.columns.last()? + 1));
            let with_ttl = columns.and_then(|columns| join::with_ttl(&source.rel, columns, *ttl_ms));
            let given = with_ttl.is_some();
            source.rel = with_ttl.unwrap_or_else(|| Arc::clone(&source.rel));
            !given
        });
    }

    /// Applies the remaining TTL, if any, to the query's own state.
    pub(crate) fn apply_to(self, rel: Arc<Rel>) -> Result<Arc<Rel>> {
        let at = self.at;
        let columns = rel.columns.clone();
        Ok(match self.rest()? {
            None => rel,
            Some(ttl_ms) => Arc::new(Rel { kind: Kind::StateTtl { input: rel, ttl_ms, at }, columns }),
        })
    }

    /// Returns the TTL that no join has taken. Fails if there are several, because the query has only one state for
    /// them.
    pub(crate) fn rest(self) -> Result<Option<u64>> {
        let Self { at, of } = self;
        match of.as_slice() {
            [] => Ok(None),
            [(_, ttl_ms)] => Ok(Some(*ttl_ms)),
            [(first, _), (second, _), ..] => {
                Err(invalid(at, format!("STATE_TTL names {first} and {second}, which share the same state"))
                    .with_hint("Specify only one of them."))
            }
        }
    }
}

/// Returns the alias or name of a relation in FROM.
fn name_of(relation: &TableFactor) -> Option<String> {
    match relation {
        TableFactor::Table { name, alias, .. } => {
            let own = name.0.last().and_then(|part| part.as_ident());
            alias.as_ref().map(|alias| &alias.name).or(own).map(|name| name.value.clone())
        }
        TableFactor::Derived { alias, .. } | TableFactor::TableFunction { alias, .. } => {
            alias.as_ref().map(|alias| alias.name.value.clone())
        }
        _ => None,
    }
}
