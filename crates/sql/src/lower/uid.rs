//! Derives stable uids for stateful operators by hashing a canonical form of the query and of the join order.
//!
//! An operator's form includes its kind, its window, its keys and aggregate calls resolved to table columns (with
//! computed columns expanded), and the uids of upstream stateful operators. A table's form includes its name, its
//! connector, and the stream or files that it refers to. Forms exclude WHERE, HAVING, projections, column names and
//! types, views, parallelism and options. Adding a filter, a projection, a sink or another INSERT therefore keeps every
//! uid. Changing a window or a key changes the uid of that operator and of all downstream operators.
//!
//! Operators with the same form are distinguished by a hint, otherwise by the first sink that they feed, and otherwise
//! by their order. The first of them gets the plain uid.
//!
//! The uid of a reordered join starts with a hash of the relations that it joins. A snapshot therefore reveals its
//! job's join order, and state is never restored into a different order, even for self-joins.
//!
//! In a group, each table has its own generator, which adds the table's id to every form. An input table counts as a source
//! whose name is its id. The forms of shared sources, and of the operators that normalise their upserts, have no id.
//!
//! A restore may give the operator of a table the uid that it has in the snapshot, for example after the table's
//! brokers have changed. The uids of downstream operators are derived from that alias, so they match the snapshot as
//! well.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::graph::{JoinKind, WindowSpec};
use weir_types::ids::OperatorUid;
use xxhash_rust::xxh3::xxh3_64;

use super::{Lowering, uid_text};
use crate::relations::text::text;
use crate::relations::{Call, Join, Kind, Origin, Ranking, Rel, Sort, Table, column_index};
use crate::tables::upsert::normalised_records;

/// The generator of operator uids. They must be assigned in order from the sources to the sinks.
#[derive(Debug, Default)]
pub(crate) struct Uids {
    given: BTreeMap<String, u32>,
    tables: HashMap<*const Table, OperatorUid>,
    aggregates: HashMap<*const Rel, OperatorUid>,
    sink: String,
    by_order: Vec<OperatorUid>,
    /// Replacements for the uids of sources, sinks and the operators that order a sink's changes.
    aliases: BTreeMap<OperatorUid, OperatorUid>,
    /// Whether the job runs in batch mode. Its uids then differ from those of a streaming job, whose state lacks the
    /// rows that it has already emitted.
    pub(super) is_batch: bool,
    /// The id of the table that is lowered, if it belongs to a group.
    pub(super) table_id: Option<String>,
    /// See [`super::LoweredJob::shared`].
    pub(super) shared: BTreeSet<OperatorUid>,
}

/// Whether the form of a computed column contains the forms of its operands or their hashes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum FormStyle {
    Inlined,
    Hashed,
}

/// The forms of the computed columns that one column derives from.
type FormCache = RefCell<HashMap<(*const Rel, usize, FormStyle), String>>;

impl Lowering<'_> {
    /// Overrides the uids of table operators. The keys of `aliases` are the uids that a new job would get.
    pub(crate) fn with_uid_aliases(mut self, aliases: &BTreeMap<OperatorUid, OperatorUid>) -> Self {
        self.uids.aliases.clone_from(aliases);
        self
    }
}

impl Uids {
    /// Records the sink that the operators lowered next will feed.
    pub(crate) fn lead_to(&mut self, sink: &Table) {
        sink.lasting_name().clone_into(&mut self.sink);
    }

    /// Assigns the uid of a source, which `is_shared` if the tables of a group read it together.
    pub(crate) fn of_source(&mut self, table: &Arc<Table>, is_shared: bool) -> OperatorUid {
        let uid = if is_shared { self.of_shared_table("source", table) } else { self.of_table("source", table) };
        self.shared.extend(is_shared.then(|| uid.clone()));
        self.tables.insert(Arc::as_ptr(table), uid.clone());
        uid
    }

    /// Assigns the uid of a sink.
    pub(crate) fn of_sink(&mut self, table: &Table, late: bool) -> OperatorUid {
        self.of_table(if late { "late-sink" } else { "sink" }, table)
    }

    /// Assigns the uid of the sink for dead letters.
    pub(crate) fn of_dead_letter_sink(&mut self, table: &Table) -> OperatorUid {
        let role = "dead-letter-sink";
        if self.table_id.is_some() { self.of_shared_table(role, table) } else { self.of_table(role, table) }
    }

    /// Assigns the uid of the operator that materializes rows by primary key before a sink.
    pub(crate) fn of_newest(&mut self, table: &Table) -> OperatorUid {
        self.of_table("newest", table)
    }

    /// Assigns the uid of the operator that counts the rows of a materialized table without a key.
    pub(crate) fn of_counted_rows(&mut self, table: &Table) -> OperatorUid {
        self.of_table("counted", table)
    }

    /// Assigns the uid of the buffer that holds the rows of the operator `owner` in batch mode.
    pub(crate) fn of_buffer(&mut self, owner: &str) -> OperatorUid {
        self.numbered(format!("final rows|{owner}"))
    }

    /// Assigns the uid of a temporal filter over the rows of the operator `owner`.
    pub(crate) fn of_temporal_filter(&mut self, owner: &str, conditions: &[Expr]) -> OperatorUid {
        let forms: Vec<String> = conditions.iter().map(|it| text(it, &|index| format!("#{index}"))).collect();
        self.numbered(format!("temporal filter|{owner}|{}", forms.join(",")))
    }

    /// Assigns the uid of the sort that puts the windows of the operator `owner` in order.
    pub(crate) fn of_window_sort(&mut self, owner: &str) -> OperatorUid {
        self.numbered(format!("window order|{owner}"))
    }

    /// Assigns the uid of the operator that stores the results of `functions` for the rows of the operator `owner`.
    pub(crate) fn of_results(&mut self, owner: &str, functions: &[&str]) -> OperatorUid {
        self.numbered(format!("function results|{owner}|{}", functions.join(",")))
    }

    /// Assigns the uid of the operator that finds the rows of a sink that have the same key as an earlier one.
    pub(crate) fn of_conflicts(&mut self, table: &Table) -> OperatorUid {
        self.of_table("conflicts", table)
    }

    fn of_table(&mut self, role: &str, table: &Table) -> OperatorUid {
        let uid = self.numbered(table_form(role, table));
        self.aliased(uid)
    }

    fn of_shared_table(&self, role: &str, table: &Table) -> OperatorUid {
        self.aliased(hash(&table_form(role, table)))
    }

    fn aliased(&self, uid: OperatorUid) -> OperatorUid {
        self.aliases.get(&uid).cloned().unwrap_or(uid)
    }

    /// Assigns the uid of an aggregate, rank, pattern or join. All upstream operators must already have theirs.
    pub(crate) fn of_aggregate(&mut self, rel: &Arc<Rel>) -> OperatorUid {
        let form = self.aggregate_form(rel);
        if normalised_records(rel).is_some_and(|records| self.shared.contains(&self.source_uid(records))) {
            let uid = hash(&form);
            self.shared.insert(uid.clone());
            self.share(rel, uid.clone());
            return uid;
        }
        let hint = match &rel.kind {
            Kind::Aggregate { hint, .. } | Kind::Group { hint, .. } => hint.as_deref(),
            Kind::Join(join) => join.hint.as_deref(),
            _ => None,
        };
        let is_by_order = hint.is_none() && self.given.contains_key(&form);
        let mut uid = match hint {
            Some(hint) => self.numbered(format!("{form}|hint {hint}")),
            None if is_by_order => self.numbered(format!("{form}|to {}", self.sink)),
            None => self.numbered(form),
        };
        if let Some(prefix) = place_of(rel).map(uid_prefix) {
            uid.replace_range(..prefix.len(), &prefix);
        }
        self.by_order.extend(is_by_order.then(|| uid.clone()));
        self.aggregates.insert(Arc::as_ptr(rel), uid.clone());
        uid
    }

    /// Records that `rel` shares the operator with this uid.
    pub(crate) fn share(&mut self, rel: &Arc<Rel>, uid: OperatorUid) {
        self.aggregates.insert(Arc::as_ptr(rel), uid);
    }

    /// Returns the uids of operators that differ from an earlier one only in their filters.
    pub(crate) fn by_order(self) -> Vec<OperatorUid> {
        self.by_order
    }

    /// Hashes a form to a uid. Repeated forms are numbered in script order.
    fn numbered(&mut self, form: String) -> OperatorUid {
        let ordinal = self.given.entry(form.clone()).or_default();
        let form = if self.is_batch { format!("{form}|batch") } else { form };
        let form = if let Some(id) = &self.table_id { format!("{form}|table {id}") } else { form };
        let uid = if *ordinal == 0 { hash(&form) } else { hash(&format!("{form}#{ordinal}")) };
        *ordinal += 1;
        uid
    }

    fn aggregate_form(&self, rel: &Rel) -> String {
        let (input, keys, sets, calls) = match &rel.kind {
            Kind::Rank { input, ranking } => return self.rank_form(input, ranking),
            Kind::Over { input, window, calls } => {
                let frame = format!("over {}", uid_text::frame(&window.frame));
                return format!(
                    "{}|{}",
                    self.sorted_form(&frame, input, &window.keys, &window.order),
                    self.calls_form(input, calls)
                );
            }
            Kind::Aggregate { input, keys, sets, calls, .. } | Kind::Group { input, keys, sets, calls, .. } => {
                (input, keys, sets, calls)
            }
            Kind::Join(join) => return self.join_form(join) + place_of(rel).unwrap_or_default(),
            Kind::Pattern { input, pattern } => return self.pattern_form(input, pattern),
            _ => return self.column_form(rel, 0),
        };
        let name = |index: usize| self.column_form(input, index);
        let mut keys: Vec<String> = keys.iter().map(|key| text(key, &name)).collect();
        keys.extend(sets.iter().map(|set| set.iter().map(|has| if *has { '1' } else { '0' }).collect()));
        let (kind, rows) = match &rel.kind {
            Kind::Group { window_end: Some(_), .. } => ("window-group", self.window_form(input)),
            Kind::Group { .. } => ("group-aggregate", self.rows_form(input)),
            _ => ("window-aggregate", self.window_form(input)),
        };
        format!("{kind}|{rows}|{}|{}", keys.join(","), self.calls_form(input, calls))
    }

    pub(super) fn calls_form(&self, input: &Rel, calls: &[Call]) -> String {
        let name = |index: usize| self.column_form(input, index);
        let calls = calls.iter().map(|call| {
            let argument = call.argument.as_ref().map_or("*".to_owned(), |argument| text(argument, &name));
            let distinct = if call.distinct { "DISTINCT " } else { "" };
            let filter = call.filter.as_ref().map_or(String::new(), |filter| format!(" IF {}", text(filter, &name)));
            format!("{}({distinct}{argument}){filter}", uid_text::aggregate_function(call.function))
        });
        calls.collect::<Vec<_>>().join(",")
    }

    /// Returns the form of a rank. It includes the upper rank limit, because rows beyond that are not stored.
    fn rank_form(&self, input: &Rel, ranking: &Ranking) -> String {
        let Ranking { function, keys, order, from: _, to } = ranking;
        let kind = format!("rank {} {}", uid_text::rank_function(*function), uid_text::optional(*to));
        self.sorted_form(&kind, input, keys, order)
    }

    pub(super) fn sorted_form(&self, kind: &str, input: &Rel, keys: &[Expr], order: &[Sort]) -> String {
        let name = |index: usize| self.column_form(input, index);
        let keys: Vec<String> = keys.iter().map(|key| text(key, &name)).collect();
        let order =
            order.iter().map(|sort| format!("{} {} {}", text(&sort.expr, &name), sort.descending, sort.nulls_first));
        let order = order.collect::<Vec<_>>().join(",");
        format!("{kind}|{}|{}|{order}", self.rows_form(input), keys.join(","))
    }

    /// Returns the form of a join: its inputs and keys. Except for inner joins it includes the condition, on which the
    /// stored match counts depend.
    fn join_form(&self, join: &Join) -> String {
        let Join { kind, left, right, keys, condition, bounds, hint: _, ttls_ms: _, placement: _ } = join;
        let sides = [left, right];
        let side = |number: usize, expr: &Expr| text(expr, &|index| self.column_form(sides[number], index));
        let keys: Vec<String> =
            keys.iter().map(|key| format!("{}={}", side(0, &key.sides[0]), side(1, &key.sides[1]))).collect();
        let width = left.columns.len();
        let column = |index: usize| match index.checked_sub(width) {
            None => self.column_form(left, index),
            Some(index) => self.column_form(right, index),
        };
        let condition =
            condition.as_ref().filter(|_| *kind != JoinKind::Inner).map(|condition| text(condition, &column));
        let bounded = if bounds.is_some() { " within" } else { "" };
        let left = self.rows_form(left);
        let right = self.rows_form(right);
        let kind = uid_text::join_kind(*kind);
        format!("join {kind}{bounded}|{left}|{right}|{}|{}", keys.join(","), condition.unwrap_or_default())
    }

    /// Returns a hash of an expression's lineage, which does not depend on column aliases.
    pub(crate) fn of_column(&self, rel: &Rel, expr: &Expr) -> String {
        hash(&text(expr, &|index| self.column_form(rel, index)))
    }

    /// Returns the form of the window that a relation's rows belong to, including its time column.
    fn window_form(&self, rel: &Rel) -> String {
        match &rel.kind {
            Kind::Window { input, window, time, zone, .. } => {
                let window = match window {
                    WindowSpec::Tumble { size_ms, offset_ms } => format!("tumble {size_ms} {offset_ms}"),
                    WindowSpec::Hop { size_ms, slide_ms, offset_ms } => format!("hop {size_ms} {slide_ms} {offset_ms}"),
                    WindowSpec::Cumulate { size_ms, step_ms, offset_ms } => {
                        format!("cumulate {size_ms} {step_ms} {offset_ms}")
                    }
                    WindowSpec::Session { gap_ms } => format!("session {gap_ms}"),
                };
                // The time column identifies the source table or aggregate, but not the operators in between.
                let rows =
                    if has_rows_of_above(input) { String::new() } else { format!(" of {}", self.rows_form(input)) };
                let zone = zone.as_ref().map_or(String::new(), |zone| format!(" in {zone}"));
                format!("{window}{zone} {}{rows}", self.column_form(input, *time))
            }
            Kind::Aggregate { .. }
            | Kind::Group { window_end: Some(_), .. }
            | Kind::Rank { .. }
            | Kind::Over { .. }
            | Kind::Pattern { .. }
            | Kind::Join(_) => {
                format!("[{}]", self.aggregate_uid(rel))
            }
            Kind::Calc { input, .. } | Kind::Correlate { input, .. } | Kind::StateTtl { input, .. } => {
                self.window_form(input)
            }
            Kind::Scan(_) | Kind::Union(_) | Kind::Group { .. } | Kind::Conversion { .. } => String::new(),
        }
    }

    /// Returns the form of the origin of a relation's rows, ignoring filters and projections.
    fn rows_form(&self, rel: &Rel) -> String {
        budget::charge(size_of::<OperatorUid>());
        match &rel.kind {
            Kind::Scan(table) => self.source_uid(table),
            Kind::Calc { input, .. } | Kind::Window { input, .. } | Kind::StateTtl { input, .. } => {
                self.rows_form(input)
            }
            Kind::Conversion { input, conversion } => {
                format!("{}+{}", self.rows_form(input), uid_text::conversion(conversion))
            }
            Kind::Correlate { input, each } => {
                format!("{}+{}", self.rows_form(input), each.form(&|index| self.column_form(input, index)))
            }
            Kind::Aggregate { .. }
            | Kind::Group { .. }
            | Kind::Rank { .. }
            | Kind::Over { .. }
            | Kind::Pattern { .. }
            | Kind::Join(_) => self.aggregate_uid(rel),
            Kind::Union(inputs) => {
                let forms: Vec<String> = inputs.iter().map(|input| self.rows_form(input)).collect();
                budget::charge(forms.iter().map(String::len).sum());
                format!("union({})", forms.join("|"))
            }
        }
    }

    /// Returns the form of a column, resolved to the table and aggregate columns that it derives from.
    pub(super) fn column_form(&self, rel: &Rel, index: usize) -> String {
        self.cached_form(rel, index, FormStyle::Inlined, &FormCache::default())
    }

    /// Builds the form of each computed column once. A column that is passed on unchanged keeps its form in both
    /// styles, so filters and projections do not affect uids.
    fn cached_form(&self, rel: &Rel, index: usize, style: FormStyle, cache: &FormCache) -> String {
        budget::charge(size_of::<OperatorUid>());
        let build = |style| self.derived_form(rel, index, &|input, index| self.cached_form(input, index, style, cache));
        if !matches!(&rel.kind, Kind::Calc { exprs, .. } if column_index(&exprs[index]).is_none()) {
            return build(style);
        }
        let key = (std::ptr::from_ref(rel), index, style);
        if let Some(form) = cache.borrow().get(&key) {
            return form.clone();
        }
        let is_hashed = style == FormStyle::Hashed || rel.columns[index].is_too_large_to_inline();
        let form = if is_hashed { hash(&build(FormStyle::Hashed)) } else { build(style) };
        cache.borrow_mut().insert(key, form.clone());
        form
    }

    /// Returns the form of a column, given the `form` of the columns of the relation's inputs.
    fn derived_form(&self, rel: &Rel, index: usize, form: &dyn Fn(&Rel, usize) -> String) -> String {
        match &rel.kind {
            Kind::Scan(table) => self.table_column_form(table, index),
            Kind::Calc { input, exprs, .. } => text(&exprs[index], &|index| form(input, index)),
            Kind::StateTtl { input, .. } => form(input, index),
            Kind::Window { input, .. } if index < input.columns.len() => form(input, index),
            Kind::Window { .. } => uid_text::column_role(rel.columns[index].role).to_owned(),
            Kind::Correlate { input, .. } | Kind::Conversion { input, .. } if index < input.columns.len() => {
                form(input, index)
            }
            Kind::Correlate { input, .. } | Kind::Conversion { input, .. } => {
                format!("{}[{}]", self.rows_form(rel), index - input.columns.len())
            }
            Kind::Rank { input, .. } | Kind::Over { input, .. } if index < input.columns.len() => form(input, index),
            Kind::Aggregate { .. }
            | Kind::Group { .. }
            | Kind::Rank { .. }
            | Kind::Over { .. }
            | Kind::Pattern { .. } => {
                format!("{}[{index}]", self.aggregate_uid(rel))
            }
            Kind::Join(join) => match index.checked_sub(join.left.columns.len()) {
                None => form(&join.left, index),
                Some(index) => form(&join.right, index),
            },
            Kind::Union(inputs) => {
                let forms: Vec<String> = inputs.iter().map(|input| form(input, index)).collect();
                budget::charge(forms.iter().map(String::len).sum());
                format!("union({})", forms.join("|"))
            }
        }
    }

    fn table_column_form(&self, table: &Arc<Table>, index: usize) -> String {
        match &table.origins[index] {
            Origin::Computed(expr) => text(expr, &|index| self.table_column_form(table, index)),
            Origin::Metadata { key, .. } => format!("{}.${key}", self.source_uid(table)),
            Origin::Physical => format!("{}.{}", self.source_uid(table), table.columns[index].name),
        }
    }

    fn source_uid(&self, table: &Arc<Table>) -> OperatorUid {
        let given = self.tables.get(&Arc::as_ptr(table));
        given.cloned().unwrap_or_else(|| self.of_shared_table("source", table))
    }

    fn aggregate_uid(&self, rel: &Rel) -> OperatorUid {
        let given = self.aggregates.get(&std::ptr::from_ref(rel));
        given.cloned().unwrap_or_else(|| hash(&self.aggregate_form(rel)))
    }
}

/// Returns whether a relation has the same rows as its upstream tables or aggregates, ignoring filters. A join, Top-N,
/// pattern, lookup or UNNEST in between makes this false.
fn has_rows_of_above(rel: &Rel) -> bool {
    budget::check();
    match &rel.kind {
        Kind::Scan(_) | Kind::Aggregate { .. } | Kind::Group { .. } => true,
        Kind::Calc { input, .. }
        | Kind::Window { input, .. }
        | Kind::StateTtl { input, .. }
        | Kind::Over { input, .. } => has_rows_of_above(input),
        Kind::Rank { input, ranking } => ranking.from == 1 && ranking.to.is_none() && has_rows_of_above(input),
        Kind::Union(inputs) => inputs.iter().all(|input| has_rows_of_above(input)),
        Kind::Correlate { .. } | Kind::Conversion { .. } | Kind::Pattern { .. } | Kind::Join(_) => false,
    }
}

/// Returns the uid prefix of a reordered join with this name.
pub(crate) fn uid_prefix(name: &str) -> String {
    format!("{:08x}", xxh3_64(name.as_bytes()) >> 32)
}

/// Returns the name that identifies the joined relations, if `rel` is a reordered join.
fn place_of(rel: &Rel) -> Option<&str> {
    let Kind::Join(join) = &rel.kind else { return None };
    join.placement.as_ref()?.name.as_deref()
}

fn hash(form: &str) -> OperatorUid {
    format!("{:016x}", xxh3_64(form.as_bytes()))
}

/// Returns the form of a table: its name, its connector, and the connector's identifying options, such as stream or
/// path.
fn table_form(what: &str, table: &Table) -> String {
    let value = |key: &&str| table.connector.text(key).unwrap_or_default();
    let values: Vec<&str> = table.kind().descriptor().identity.iter().map(value).collect();
    let place = match values.as_slice() {
        [] => String::new(),
        [value] => (*value).to_owned(),
        values => uid_text::list(values),
    };
    format!("{what}|{}|{}|{place}", table.lasting_name(), table.kind())
}
