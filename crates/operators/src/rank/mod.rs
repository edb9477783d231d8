//! Top-N, which ranks the rows of each key and emits those whose rank is in a given range.
//!
//! - Each key emits the net changes to its rows and ranks once per batch. If the output includes the rank or has one
//!   row per key, the changes are updates of each position. Otherwise they are inserts and deletes of rows.
//! - For append-only input, the operator keeps only rows that can still be in the result. A row is compared with the
//!   last stored row of its key before it is copied, and a row that is displaced within its own batch is never copied.
//!   For input with retractions, all rows are kept.
//! - A window Top-N is emitted once, when the watermark passes the end of the window, and its state is then removed.
//! - If the operator selects the newest row of each key, regardless of arrival order, it also forwards retractions for
//!   unknown keys. The state of such a key has expired, or was started later than the state downstream.
//!   An operator that passes all rows, such as the one that stores the results of functions, does the same.
//! - If the result has one row per key and the input is append-only, [`deduplicate::Deduplicate`] is used instead.
//! - Rows are read through a [`Cursor`], so a key can be larger than memory.
//! - In batch mode, [`at_end::FinalRows`] holds rows until the input ends.

mod at_end;
mod deduplicate;
mod difference;
mod emit;
mod inserts;
mod ranks;
mod refreshes;
mod renewal;
mod windows;

use std::collections::BTreeMap;

use arrow_schema::{DataType, SchemaRef};
use weir_state::keys::KeyTable;
use weir_state::memory::Memory;
use weir_state::rows::RowTable;
use weir_state::spill::OUTLINED_KEYS;
use weir_state::{Horizon, RestoredRows, Since};
use weir_types::graph::{InputRules, RankSpec, RowChanges};
use weir_types::key_range::KeyRange;
use weir_types::load::ExpiryCounts;
use weir_types::{Error, Result};

use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Frozen, Keyed, Operator, Progress, RefreshRole, Timing};
use crate::paged_rows::PagedRows;
use crate::sorted::cursor::Cursor;
use crate::sorted::{Changing, Input, ROWS, RowPlan, Sorted, SortedRows, Touched};
use crate::ttl::StateTtl;
use at_end::FinalRows;
pub use deduplicate::Deduplicate;
use difference::{Difference, OldResult, Recorder};
use emit::Emitted;
use ranks::Ranks;
use windows::Windows;

/// A batch whose changes are being emitted. They are emitted in steps, so that many rank changes cannot exhaust memory.
#[derive(Debug)]
struct Pending {
    input: Input,
    touched: Vec<(u32, OldResult)>,
    /// The first key in `touched` whose result has not been compared with its previous one.
    next: usize,
    /// Whether the batch consists of refreshes, which add and remove no rows.
    is_refresh: bool,
}

impl Pending {
    fn new(input: Input, touched: Vec<(u32, OldResult)>) -> Self {
        Self { input, touched, next: 0, is_refresh: false }
    }
}

/// The general Top-N operator.
#[derive(Debug)]
pub struct Rank {
    ranks: Ranks,
    /// Whether changes are emitted as updates of positions rather than as inserts and deletes of rows.
    by_place: bool,
    /// See [`RankSpec::is_newest`].
    is_newest: bool,
    /// See [`renewal`].
    renews_results: bool,
    /// See [`RankSpec::passes_all_rows`].
    passes_all_rows: bool,
    /// Whether every stored row is in the result, so that changes need no comparison of whole lists.
    emits_all: bool,
    /// Whether each update is preceded by an `UpdateBefore` row.
    update_before: bool,
    range: KeyRange,
    sorted: Sorted,
    /// Present if the input has updates or deletes.
    changing: Option<Changing<OldResult>>,
    /// For each key slot, the sort prefix beyond which a row cannot enter the result. `u64::MAX` until the result is
    /// full.
    worst: Vec<u64>,
    windows: Option<Windows>,
    /// The keys that this batch touched, if the input is append-only.
    touched: Touched<OldResult>,
    difference: Difference,
    /// The rows that this batch displaced. They stay readable until its output has been emitted.
    gone: Vec<u32>,
    emitted: Emitted,
    pending: Option<Pending>,
    /// See [`RefreshRole::has_expiring_consumer`].
    has_expiring_consumer: bool,
    /// See [`RefreshRole::outlives_consumer`].
    outlives_consumer: bool,
}

/// Creates the Top-N or deduplication operator for a specification.
///
/// # Errors
/// `INVALID_ARGUMENT` if the schemas do not match the specification, `UNSUPPORTED` for types that state cannot hold.
pub fn build(
    spec: &RankSpec,
    input: &SchemaRef,
    output: SchemaRef,
    range: KeyRange,
    ttl: &StateTtl,
) -> Result<Box<dyn Keyed>> {
    build_with_rules(spec, input, output, range, ttl, &InputRules::default())
}

/// Like [`build`], for a job in which state expires.
pub fn build_with_rules(
    spec: &RankSpec,
    input: &SchemaRef,
    output: SchemaRef,
    range: KeyRange,
    ttl: &StateTtl,
    rules: &InputRules,
) -> Result<Box<dyn Keyed>> {
    let passed = &output.fields()[..input.fields().len().min(output.fields().len())];
    let same = passed.iter().zip(input.fields()).all(|(out, field)| out.data_type() == field.data_type());
    let rank = output.fields()[passed.len()..].iter().map(|field| field.data_type());
    let wanted: &[DataType] = if spec.rank_column { &[DataType::Int64] } else { &[] };
    if !same || passed.len() < input.fields().len() || !rank.eq(wanted) {
        return Err(Error::invalid("a rank must output its input columns, optionally followed by the rank"));
    }
    if spec.at_end {
        return Ok(Box::new(FinalRows::new(spec, input, output, range)?));
    }
    if spec.is_deduplicate() {
        return Ok(Box::new(Deduplicate::new(spec, input, output, range, ttl, rules)?));
    }
    Ok(Box::new(Rank::new(spec, input, output, range, ttl, rules)?))
}

impl Rank {
    fn new(
        spec: &RankSpec,
        input: &SchemaRef,
        output: SchemaRef,
        range: KeyRange,
        ttl: &StateTtl,
        rules: &InputRules,
    ) -> Result<Self> {
        let plan = RowPlan::new(&spec.keys, &spec.order, input, true)?;
        let sorted = Sorted::new(plan).newest_first(spec.newest_first);
        // Windows need no TTL, because their rows are removed when they fire.
        let sorted = if spec.window_end.is_none() { sorted.with_ttl(ttl)? } else { sorted };
        let changes = rules.row_key.clone().map_or_else(|| spec.input.clone(), RowChanges::Upserts);
        let changing = (spec.input != RowChanges::Inserts).then(|| Changing::new(&sorted, &changes));
        let windows = spec.window_end.map(|column| Windows::new(column, &sorted.plan, range)).transpose()?;
        Ok(Self {
            ranks: Ranks::new(spec),
            by_place: spec.updates_places(),
            is_newest: spec.is_newest() || rules.forwards_deletes,
            renews_results: sorted.rows.lifetime_ms().is_some() && renewal::has_dependent_ranks(spec),
            passes_all_rows: spec.passes_all_rows(),
            emits_all: spec.from == 1 && spec.to.is_none() && !spec.rank_column && spec.order.is_empty(),
            update_before: spec.update_before,
            range,
            sorted,
            changing,
            worst: Vec::new(),
            windows,
            touched: Touched::default(),
            difference: Difference::new(spec.input == RowChanges::Inserts),
            gone: Vec::new(),
            emitted: Emitted::new(output, spec.rank_column),
            pending: None,
            has_expiring_consumer: false,
            outlives_consumer: false,
        })
    }
}

/// Returns an error if the batch has updates or deletes.
fn only_inserts(batch: &Batch) -> Result<()> {
    if batch.ops.as_ref().is_none_or(|ops| ops.iter().all(|&op| op == RowOp::Insert as u8)) {
        return Ok(());
    }
    Err(Error::internal("a rank received an update on an insert-only input"))
}

impl Operator for Rank {
    fn restore(&mut self, state: RestoredRows) -> Result<()> {
        if state.table.starts_with(OUTLINED_KEYS) {
            for key in self.sorted.restore_gaps(&state.rows)? {
                self.windows.iter_mut().for_each(|windows| windows.open(&self.sorted.keys, key));
            }
            return Ok(());
        }
        match &mut self.changing {
            Some(changing) => changing.restore(&mut self.sorted, &state),
            None => self.sorted.restore(&state, |sorted, _, slot, _| {
                let key = sorted.rows.owner(slot);
                if let Some(windows) = self.windows.as_mut().filter(|_| sorted.row_count(key) == 1) {
                    windows.open(&sorted.keys, key);
                }
            }),
        }
    }

    fn finish_restore(&mut self, horizon: Horizon) -> Result<()> {
        let keys = self.sorted.put_in_order();
        if self.changing.is_some() {
            return Ok(());
        }
        self.worst.resize(self.sorted.keys.slots(), u64::MAX);
        for key in keys {
            if self.update_worst(key)? {
                self.trim_restored(key)?;
            }
        }
        if let Some(windows) = &mut self.windows {
            windows.fired_until = horizon;
        }
        Ok(())
    }

    /// Removes expired rows without emitting retractions, as in Flink.
    fn expire_state(&mut self) -> Result<Progress> {
        let forget = |row| self.changing.iter_mut().for_each(|changing| changing.forget(row));
        let Some(keys) = self.sorted.expire(forget)? else { return Ok(Progress::Done) };
        for key in keys {
            self.update_worst(key)?;
        }
        Ok(Progress::More)
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        let mut progress = self.process_input(0, batch, out)?;
        while progress == Progress::More {
            progress = self.resume(out)?;
        }
        Ok(())
    }

    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        let input = Input::new(&self.sorted.plan, &batch, self.range)?;
        while self.expire_state()? == Progress::More {}
        if batch.is_refresh() {
            self.refresh(&input)?;
            self.pending = Some(Pending { is_refresh: true, ..Pending::new(input, Vec::new()) });
            return self.resume(out);
        }
        self.difference.clear();
        if let Some(changing) = &mut self.changing {
            let mut recorder = Recorder {
                ranks: &self.ranks,
                difference: (!self.emits_all).then_some(&mut self.difference),
                input: &input,
            };
            changing.apply(&mut self.sorted, &input, batch.ops.as_deref(), &mut recorder)?;
            if self.emits_all {
                for &row in changing.strays() {
                    self.emitted.push_input_row(RowOp::Delete, row);
                }
                self.emitted.push_net_changes(changing.came_and_gone());
                self.pending = Some(Pending::new(input, Vec::new()));
                return self.resume(out);
            }
            let touched: Vec<(u32, OldResult)> = changing.touched().copied().collect();
            if self.is_newest {
                self.delete_unknown_keys(&input, &touched);
            }
            if self.passes_all_rows {
                self.forward_unknown_retractions(&input);
            }
            let touched = self.in_emission_order(&input, touched);
            self.pending = Some(Pending::new(input, touched));
            return self.resume(out);
        }
        only_inserts(&batch)?;
        self.take_inserts(&input, out.passed())?;
        if self.windows.is_some() {
            return self.keep_fresh(&input).map(|()| Progress::Done);
        }
        let touched = self.in_emission_order(&input, self.touched.iter().copied().collect());
        self.pending = Some(Pending::new(input, touched));
        self.resume(out)
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Some(mut pending) = self.pending.take() else { return Ok(Progress::Done) };
        self.emit(&mut pending, out)?;
        if pending.next < pending.touched.len() || !self.emitted.is_empty() {
            self.pending = Some(pending);
            return Ok(Progress::More);
        }
        match &mut self.changing {
            _ if pending.is_refresh => {}
            Some(changing) => changing.sweep(&mut self.sorted)?,
            None => self.keep_fresh(&pending.input)?,
        }
        Ok(Progress::Done)
    }

    fn advance(&mut self, watermark: Watermark, out: &mut dyn Collector) -> Result<Progress> {
        self.fire(watermark, out)
    }

    fn horizon(&self) -> Option<Horizon> {
        self.windows.as_ref().map(|windows| windows.fired_until.clone())
    }

    fn expired_before_ms(&self) -> BTreeMap<String, i64> {
        self.sorted
            .rows
            .expired_before_ms(self.sorted.now_ms())
            .map(|time_ms| (ROWS.to_owned(), time_ms))
            .into_iter()
            .collect()
    }

    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        while self.expire_state()? == Progress::More {}
        Ok(Frozen::of(vec![self.sorted.freeze(since, memory)?]))
    }

    fn state_bytes(&self) -> u64 {
        let changing = self.changing.as_ref().map_or(0, Changing::bytes);
        let worst = self.worst.len() * size_of::<u64>();
        (self.sorted.bytes() + changing + worst + self.touched.bytes()) as u64
    }

    fn late_rows(&self) -> u64 {
        self.windows.as_ref().map_or(0, |windows| windows.late_rows)
    }

    fn expiry_counts(&self) -> ExpiryCounts {
        // A delete that is passed on needs no state.
        let counts = self.sorted.expiry_counts;
        if self.is_newest { ExpiryCounts { unmatched_changes: 0, ..counts } } else { counts }
    }
}

impl Keyed for Rank {
    fn key_columns(&self, _input: usize) -> &[usize] {
        &self.sorted.plan.keys
    }

    fn order_by_last_rows(&mut self) {
        self.emitted.last_rows = Some(Default::default());
    }

    fn set_refresh_role(&mut self, role: &RefreshRole) {
        self.has_expiring_consumer = role.has_expiring_consumer;
        self.outlives_consumer = role.outlives_consumer[0];
        self.sorted.plan.volatile.clone_from(&role.volatile[0]);
    }

    fn reports_origins(&self) -> bool {
        // Only these ranks emit the results of a batch in the order of each key's first or last row.
        self.windows.is_none() && !self.emits_all
    }

    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        vec![&mut self.sorted.rows]
    }

    fn paged_rows(&mut self) -> Option<Box<dyn PagedRows + '_>> {
        let identity = self.changing.as_mut().and_then(Changing::identity_mut);
        Some(Box::new(SortedRows { sorted: &mut self.sorted, identity, counts_values: self.ranks.are_dense() }))
    }

    fn timing(&self) -> Timing {
        if self.windows.is_some() { Timing::EventTime } else { Timing::Never }
    }

    fn timers(&self, show: &mut dyn FnMut(u64, i64)) {
        for (key, due_ms) in self.windows.iter().flat_map(Windows::timers) {
            show(self.sorted.keys.hash(key), due_ms);
        }
    }

    fn lifetime_ms(&self, _table: Option<&str>) -> Option<u64> {
        self.sorted.rows.lifetime_ms()
    }

    fn removable_keys(&self) -> Option<&KeyTable> {
        Some(&self.sorted.keys)
    }

    fn remove_keys(&mut self, slots: &[u32]) -> Result<()> {
        let no_input = Input::default();
        for &key in slots {
            let identity = self.changing.as_mut().and_then(Changing::identity_mut);
            Cursor::new(&mut self.sorted, identity, &no_input, key).remove_key()?;
            self.update_worst(key)?;
        }
        Ok(())
    }
}
