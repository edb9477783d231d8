//! Compares the tables that two versions of a job read and write.

use std::collections::{BTreeMap, BTreeSet};

use arrow_schema::{DataType, Field};
use weir_connector_kinds::formats::only_accepts_more;
use weir_functions::types;
use weir_sql::UID_ALIAS;
use weir_types::connector::{OptionEffect, RECORDED_IDENTITY, TableRelation};
use weir_types::dead_letters::{ERROR_MODE, ErrorMode};
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec, SinkSpec, SourceSpec};
use weir_types::ids::OperatorUid;
use weir_types::migration::JOB_PARAMETERS;
use weir_types::output::DELIVERY_GUARANTEE;
use xxhash_rust::xxh3::xxh3_64;

use crate::terms::widens;

/// The job option in which a stored plan has a hash of the job parameters, because they may contain secrets.
const PARAMETERS_HASH: &str = "$parameters-hash";

/// The end of the names of the format options that skip malformed records.
const IGNORE_PARSE_ERRORS: &str = "ignore-parse-errors";

/// Returns the options that can affect a table's rows, with secrets masked.
pub(crate) fn significant_options(table: &ConnectorSpec) -> BTreeMap<&str, &str> {
    let mut options = table.shown();
    options.retain(|key, _| !matches!(table.effect(key), OptionEffect::Address | OptionEffect::Operation));
    options.retain(|key, _| table.non_default(key).is_some());
    options
}

/// Returns the first change of an option that can affect the rows that were read or written.
pub(crate) fn changed_option(table: &str, old: &ConnectorSpec, new: &ConnectorSpec) -> Option<String> {
    let old = significant_options(old);
    let new = significant_options(new);
    let key = new.keys().chain(old.keys()).find(|key| old.get(*key) != new.get(*key))?;
    Some(format!("the option '{}' of table {table} has changed", key.trim_start_matches('$')))
}

/// Returns the columns of a scan, each with the name or position by which the connector finds it.
pub(crate) fn scanned_columns(scan: &SourceSpec) -> Vec<(String, &Field)> {
    let table = &scan.connector;
    let key_format = table.text("key.format").and_then(|name| table.kind.descriptor().format(name));
    let is_positional = table.format().into_iter().chain(key_format).any(|format| format.is_positional);
    let mut columns = Vec::new();
    for (index, field) in scan.scan_schema.fields().iter().enumerate() {
        let position = index - scan.metadata.range(..index).count();
        let label = match scan.metadata.get(&index) {
            Some(key) => format!("metadata {key}"),
            None if is_positional && key_format.is_none() => format!("field {position}"),
            None if is_positional => format!("field {position} {}", field.name()),
            None => format!("column {}", field.name()),
        };
        columns.push((label, field.as_ref()));
    }
    columns
}

fn ignores_parse_errors(table: &ConnectorSpec) -> bool {
    table.options.iter().any(|(key, value)| key.ends_with(IGNORE_PARSE_ERRORS) && value.eq_ignore_ascii_case("true"))
}

/// Describes the columns that decide which records a scan skips as malformed.
pub(crate) fn required_columns(scan: &SourceSpec) -> BTreeSet<String> {
    if !ignores_parse_errors(&scan.connector) {
        return BTreeSet::new();
    }
    // With changes, a record is also skipped if its images are incomplete.
    let needs_all = !scan.connector.prunes_columns() || scan.connector.has_change_format();
    let columns = scanned_columns(scan)
        .into_iter()
        .filter(|(_, field)| needs_all || !field.is_nullable() || field.data_type().is_nested());
    columns.map(|(label, field)| format!("{label} {} {}", field.data_type(), field.is_nullable())).collect()
}

/// Returns why two scans of one table can produce different rows, or different values in a column that both read.
/// `is_in_group` is set if malformed records have been counted instead of failing the job.
pub(crate) fn changed_scan(old: &SourceSpec, new: &SourceSpec, is_in_group: bool) -> Option<String> {
    if old.connector.is_halted() && !new.connector.is_halted() {
        return Some(format!("table {} is copied again", new.table));
    }
    let has_skipped = is_in_group || old.connector.error_mode() != ErrorMode::Fail;
    // A malformed record would have failed the old version, so accepting such records changes no past row.
    if !has_skipped
        && !ignores_parse_errors(&old.connector)
        && let Some(as_strict) = without_new_tolerance(&old.connector, new)
    {
        return changed_scan(old, &as_strict, false);
    }
    let table = &new.table;
    let connector = &new.connector;
    if let Some(reason) = changed_option(table, &old.connector, connector) {
        return Some(reason);
    }
    if old.pushed_filters != new.pushed_filters {
        let column = &new.pushed_filters.iter().chain(&old.pushed_filters).next()?.column;
        return Some(format!("the condition on column {column} of table {table} has changed"));
    }
    // Otherwise, a value that did not fit the old type would have failed the job.
    let depends_on_width = has_skipped
        || ignores_parse_errors(connector)
        || connector.kind.generator().is_some()
        || ["format", "key.format"].iter().any(|key| connector.text(key) == Some("raw"));
    let before: BTreeMap<String, &Field> = scanned_columns(old).into_iter().collect();
    for (label, field) in scanned_columns(new) {
        if let Some(old) = before.get(&label)
            && !reads_alike(old.data_type(), field.data_type(), depends_on_width)
        {
            let [from, to] = [*old, field].map(|field| types::name(field.data_type()));
            return Some(format!("column {} of table {table} changed from {from} to {to}", field.name()));
        }
        if has_skipped && before.get(&label).is_some_and(|old| old.is_nullable() != field.is_nullable()) {
            return Some(format!("NOT NULL of column {} of table {table} has changed", field.name()));
        }
    }
    (required_columns(old) != required_columns(new))
        .then(|| format!("table {table} ignores parse errors, and other columns of it are read"))
}

/// Returns `new` with the old value of an option that now accepts more records, or `None` if it has no such option.
fn without_new_tolerance(old: &ConnectorSpec, new: &SourceSpec) -> Option<SourceSpec> {
    let key = old.options.keys().chain(new.connector.options.keys()).find(|key| {
        let [before, after] = [old, &new.connector].map(|table| table.text(key));
        before != after && only_accepts_more(key, before, after)
    })?;
    let mut scan = new.clone();
    scan.connector.options.remove(key);
    scan.connector.options.extend(old.options.get(key).map(|value| (key.clone(), value.clone())));
    Some(scan)
}

fn reads_alike(old: &DataType, new: &DataType, depends_on_width: bool) -> bool {
    match (old, new) {
        // A scan has only the fields that the query uses, in their declared order.
        (DataType::Struct(old), DataType::Struct(new)) => {
            let before = old.iter().filter(|field| new.find(field.name()).is_some());
            let after = new.iter().filter(|field| old.find(field.name()).is_some());
            before.zip(after).all(|(old, new)| {
                old.name() == new.name() && reads_alike(old.data_type(), new.data_type(), depends_on_width)
            })
        }
        _ if depends_on_width => old == new,
        _ => widens(old, new),
    }
}

/// A source or a sink.
pub(crate) struct TableOperator<'a> {
    pub(crate) uid: &'a OperatorUid,
    pub(crate) name: &'a str,
    pub(crate) connector: &'a ConnectorSpec,
    pub(crate) is_source: bool,
}

impl<'a> TableOperator<'a> {
    /// Returns those whose uids do not occur in `other`.
    fn unmatched(graph: &'a JobGraph, other: &JobGraph) -> Vec<Self> {
        let known: BTreeSet<_> = other.operators.iter().filter_map(|operator| operator.uid.as_ref()).collect();
        Self::all(graph).into_iter().filter(|table| !known.contains(table.uid)).collect()
    }

    pub(crate) fn all(graph: &'a JobGraph) -> Vec<Self> {
        let table = |operator: &'a Operator| {
            let uid = operator.uid.as_ref()?;
            match &operator.spec {
                OperatorSpec::Source(source) => {
                    Some(Self { uid, name: &source.table, connector: &source.connector, is_source: true })
                }
                OperatorSpec::Sink(sink) => {
                    Some(Self { uid, name: &sink.table, connector: &sink.connector, is_source: false })
                }
                _ => None,
            }
        };
        graph.operators.iter().filter_map(table).collect()
    }

    /// Returns whether `new` is this table with another spelling of its location.
    fn is_respelt_as(&self, new: &Self) -> bool {
        let kind = self.connector.kind;
        self.name == new.name
            && self.is_source == new.is_source
            && kind == new.connector.kind
            && kind.identity(self.connector).relation(&kind.identity(new.connector)) == TableRelation::Same
    }

    fn is_renamed_to(&self, new: &Self) -> bool {
        let is_same = |key: &&str| self.connector.shown().get(key) == new.connector.shown().get(key);
        self.name != new.name
            && self.is_source == new.is_source
            && self.connector.kind == new.connector.kind
            && self.connector.kind.descriptor().identity.iter().all(is_same)
            && significant_options(self.connector) == significant_options(new.connector)
    }
}

/// Returns the uids that renamed tables have in `old`, keyed by their uids in `new`. Planning the new script with these
/// aliases lets the tables keep their positions and transactions.
///
/// New spellings of a location and the renames that `old` already knew are always included, and others only if `detects_renames` is set.
pub fn renamed_tables(old: &JobGraph, new: &JobGraph, detects_renames: bool) -> BTreeMap<OperatorUid, OperatorUid> {
    let mut candidates = TableOperator::unmatched(old, new);
    let mut wanted = TableOperator::unmatched(new, old);
    let known = |table: &TableOperator<'_>| old.options.other.get(&format!("{UID_ALIAS}{}", table.uid));
    wanted.sort_by_key(|table| known(table).is_none());
    let mut aliases = BTreeMap::new();
    for table in wanted {
        let position = candidates.iter().position(|candidate| match known(&table) {
            Some(uid) => candidate.uid == uid,
            None => candidate.is_respelt_as(&table) || (detects_renames && candidate.is_renamed_to(&table)),
        });
        aliases.extend(position.map(|position| (table.uid.clone(), candidates.remove(position).uid.clone())));
    }
    aliases
}

fn parameters_hash(graph: &JobGraph) -> String {
    let parameters = graph.options.other.get(JOB_PARAMETERS).map_or("", String::as_str);
    format!("{:016x}", xxh3_64(parameters.as_bytes()))
}

/// Returns whether the job parameters differ from those of a stored plan. The plans of earlier releases do not tell.
pub(crate) fn has_other_parameters(stored: &JobGraph, new: &JobGraph) -> bool {
    stored.options.other.get(PARAMETERS_HASH).is_some_and(|hash| *hash != parameters_hash(new))
}

/// Returns the graph as a snapshot stores it: without secrets, and without the settings that no comparison reads.
pub fn without_secrets(graph: &JobGraph) -> JobGraph {
    let mut plan = graph.clone();
    plan.options.state_migrations.clear();
    plan.options.other.retain(|key, _| key.starts_with(UID_ALIAS) || key.starts_with(RECORDED_IDENTITY));
    if !graph.options.functions.is_empty() {
        plan.options.other.insert(PARAMETERS_HASH.to_owned(), parameters_hash(graph));
    }
    plan.options.functions.values_mut().for_each(|function| function.definition.source = None);
    for operator in &mut plan.operators {
        let table = match &mut operator.spec {
            OperatorSpec::Source(source) => &mut source.connector,
            OperatorSpec::LookupJoin(join) => &mut join.table.connector,
            OperatorSpec::Sink(sink) => &mut sink.connector,
            _ => continue,
        };
        let significant = significant_options(table);
        let identity = table.kind.descriptor().identity;
        // The guarantee tells a cluster that imports the job whether a restore could repeat committed output.
        // The error mode and the dropped NULLs tell whether state and output can lack rows that have failed.
        let is_kept = |key: &&str| {
            significant.contains_key(key)
                || identity.contains(key)
                || [DELIVERY_GUARANTEE, ERROR_MODE, SinkSpec::DROPPED_NULLS].contains(key)
        };
        let kept = table.shown().into_iter().filter(|(key, _)| is_kept(key));
        table.options = kept.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    }
    plan
}
