//! Drives the [scan](weir_operators::scan) of a key that the operator needs as a whole, but that does not fit in memory.
//!
//! ```text
//! Emptying ──the instance is evicted──▶ LoadingKey ──a part is loaded──▶ Starting ──▶ Working ──the part is evicted──▶ LoadingKey
//!                                       LoadingKey ──no part is left──▶ Starting ──▶ Working ──▶ the scan has ended
//! ```
//!
//! Invariants:
//!
//! - The instance has no other key than the scanned one.
//! - Nothing else reaches the operator during a scan, because the rows or the timers that need it are unfinished.

use hashbrown::HashMap;
use weir_operators::element::{Batch, Watermark};
use weir_operators::operator::{Collector, Keyed, Progress};
use weir_operators::partial_keys::LackingRows;
use weir_operators::scan::{KeyScans, PartialResults, Pass, TablePart};
use weir_state::Since;
use weir_state::memory::uncounted;
use weir_state::spill::{Loaded, ScannedPart, Timer};
use weir_types::{Error, Result};

use super::Spilling;
use super::disk::ScannedTable;
use super::eviction::continue_numbers;
use super::phases::Fetched;
use super::sweep::Sweep;

/// The need to scan one table of a key.
#[derive(Clone, Debug)]
pub(super) struct KeyScan {
    pub(super) hash: u64,
    pub(super) table: ScannedTable,
}

/// A scan that is in progress.
pub(super) struct Scan {
    hash: u64,
    /// The tables that have further parts. The current one is last.
    tables: Vec<ScannedTable>,
    work: Work,
    now_ms: i64,
    step: Step,
    /// The part that the instance has.
    part: Option<ScannedPart>,
    /// The other rows that the instance has received.
    shared_rows: Vec<Loaded>,
    results: PartialResults,
}

impl Scan {
    /// Returns the processing time, which stands still during a scan so that no rows expire between its passes.
    pub(super) fn now_ms(&self) -> i64 {
        self.now_ms
    }

    fn pass(&self, results: PartialResults) -> Pass {
        let part = self.part.as_ref().zip(self.tables.last());
        let part = part.map(|(part, table)| TablePart { table: table.name.clone(), items: part.items.clone() });
        Pass { part, now_ms: self.now_ms, results }
    }
}

/// The work of each instance.
#[derive(Clone)]
enum Work {
    Rows { input: usize, batch: Batch, passed: Watermark },
    Timers(Sweep),
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Emptying,
    LoadingKey,
    Starting,
    Working,
}

impl Spilling {
    /// Returns the scans that replace loading some of `keys`, for the rows of an input or for timers. Each key hash follows the index of
    /// an item table.
    pub(super) fn scanned_keys(
        &mut self,
        input: Option<usize>,
        keys: &[(usize, u64)],
    ) -> HashMap<(usize, u64), KeyScan> {
        let Some(operator) = self.operator.key_scans().filter(|_| !keys.is_empty()) else { return HashMap::new() };
        let scan_of = |(index, hash): (usize, u64)| {
            let table = self.disk.item_table(index);
            operator.can_scan(input, &table.name).then_some(((index, hash), KeyScan { hash, table }))
        };
        self.disk.oversized_items(&self.share, keys.iter().copied()).into_iter().filter_map(scan_of).collect()
    }

    /// Arranges the scan that the first row or update of a batch needs, and returns the number of rows that can be delivered.
    pub(super) fn plan_scan(&mut self, scan: KeyScan) -> usize {
        match self.hashes.iter().take_while(|hash| **hash == scan.hash).count() {
            // The first half of the update has another key.
            0 => 1,
            rows => {
                self.planned_scan = Some(scan);
                rows
            }
        }
    }

    /// Starts the scan of a key whose timers are due, if one of `keys` is too large to be completed. Each key hash follows the index of
    /// an item table.
    pub(super) fn start_scan_for_timers(&mut self, keys: &[(usize, u64)]) -> bool {
        let oversized = self.scanned_keys(None, keys).into_keys().map(|(_, hash)| hash).min();
        let Some((hash, sweep)) = oversized.zip(self.sweep) else { return false };
        let mut tables: Vec<usize> = keys.iter().filter(|key| key.1 == hash).map(|(table, _)| *table).collect();
        tables.sort_unstable();
        tables.dedup();
        self.start_scan(
            hash,
            tables.into_iter().map(|table| self.disk.item_table(table)).collect(),
            Work::Timers(sweep),
        );
        true
    }

    fn start_scan(&mut self, hash: u64, tables: Vec<ScannedTable>, work: Work) {
        self.scan = Some(Scan {
            hash,
            tables,
            work,
            now_ms: self.operator_clock.now_ms(),
            step: Step::Emptying,
            part: None,
            shared_rows: Vec::new(),
            results: PartialResults::default(),
        });
    }

    /// Examines the rows that have been loaded for each group of tables, before the operator receives them.
    pub(super) fn note_scanned(&mut self, all: &[Loaded]) {
        for (group, loaded) in all.iter().enumerate() {
            match (&mut self.scan, loaded.due_oversized.zip(self.sweep)) {
                (None, Some((hash, sweep))) => {
                    self.start_scan(hash, vec![self.disk.appended_table(group)], Work::Timers(sweep))
                }
                (Some(scan), _) if loaded.part.is_some() => scan.part.clone_from(&loaded.part),
                (Some(Scan { step: Step::LoadingKey, shared_rows, .. }), _) => shared_rows.push(loaded.clone()),
                _ => {}
            }
        }
    }

    /// Passes a batch to the operator, or starts the passes that it needs.
    pub(super) fn process_or_scan(&mut self, input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        let Some(KeyScan { hash, table }) = self.planned_scan.take() else {
            return self.operator.process_input(input, batch, out);
        };
        self.start_scan(hash, vec![table], Work::Rows { input, batch, passed: out.passed() });
        self.scan_on(out)
    }

    /// Continues after [`Spilling::process_or_scan`].
    pub(super) fn resume_or_scan(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        if self.scan.is_some() { self.scan_on(out) } else { self.operator.resume(out) }
    }

    /// Performs one step of the scan in progress, if any.
    pub(super) fn scan_on(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Some(step) = self.scan.as_ref().map(|scan| scan.step) else { return Ok(Progress::Done) };
        if !matches!(step, Step::Working) && !self.collect()? {
            return Ok(Progress::More);
        }
        let next = match step {
            Step::Emptying if self.is_used => self.evict(self.swept_ms).map(|()| Some(step))?,
            Step::Emptying => Some(Step::LoadingKey),
            Step::LoadingKey => self.load_scanned_key()?,
            Step::Starting | Step::Working => self.work_on_scan(out)?,
        };
        self.count();
        let Some(next) = next else {
            self.scan = None;
            self.fetched = Fetched::Nothing;
            return Ok(Progress::Done);
        };
        self.running_scan()?.step = next;
        Ok(Progress::More)
    }

    fn running_scan(&mut self) -> Result<&mut Scan> {
        self.scan.as_mut().ok_or_else(|| Error::internal("no key is being scanned"))
    }

    /// Returns the rows of the scanned key that every instance needs, and that the operator lacks.
    fn lacking_shared_rows(&mut self) -> Result<LackingRows> {
        let Scan { hash, work, .. } = self.running_scan()?;
        let hash = *hash;
        match work.clone() {
            Work::Timers(_) => Ok(LackingRows::default()),
            Work::Rows { input, batch, passed } => {
                self.hashes.clear();
                self.hashes.resize(batch.len(), hash);
                let mut lacking = self.lacking_rows(input, &batch, passed)?;
                let operator = scans_of(self.operator.as_mut())?;
                let stores = self.disk.item_stores();
                lacking.keys.retain(|key| !operator.can_scan(Some(input), &stores[key.table].spec().name));
                Ok(lacking)
            }
        }
    }

    /// Starts loading the next rows of the key: those that every instance needs, and then a part. Returns the next step.
    fn load_scanned_key(&mut self) -> Result<Option<Step>> {
        let hash = self.running_scan()?.hash;
        if !self.disk.fetch_unappended(&self.share, &[hash]) {
            return Ok(Some(Step::LoadingKey));
        }
        let LackingRows { items, keys } = self.lacking_shared_rows()?;
        if !items.is_empty() {
            self.disk.fetch_items(&self.share, &items);
            return Ok(Some(Step::LoadingKey));
        }
        if !keys.is_empty() {
            self.disk.complete_keys(&self.share, keys.iter().map(|key| (key.table, key.hash)));
            return Ok(Some(Step::LoadingKey));
        }
        if let Some(table) = self.running_scan()?.tables.last().cloned() {
            self.disk.scan_part(&self.share, hash, &table);
        }
        Ok(Some(Step::Starting))
    }

    /// Performs one step of a pass, and returns the next step of the scan.
    fn work_on_scan(&mut self, out: &mut dyn Collector) -> Result<Option<Step>> {
        let Some(scan) = &mut self.scan else { return Ok(None) };
        let operator = self.operator.as_mut();
        let is_starting = matches!(scan.step, Step::Starting);
        if is_starting {
            let results = std::mem::take(&mut scan.results);
            scans_of(operator)?.begin_pass(scan.pass(results));
            self.is_used = true;
        }
        let progress = match &scan.work {
            Work::Rows { input, batch, .. } if is_starting => operator.process_input(*input, batch.clone(), out)?,
            Work::Rows { .. } => operator.resume(out)?,
            Work::Timers(sweep) => sweep.fire(operator, out)?,
        };
        if progress == Progress::More {
            return Ok(Some(Step::Working));
        }
        scan.results = scans_of(operator)?.end_pass();
        if scan.part.is_none() {
            return Ok(None);
        }
        self.evict_changed_part()?;
        let scan = self.running_scan()?;
        if scan.part.take().is_none_or(|part| part.is_last) {
            scan.tables.pop();
        }
        Ok(Some(Step::LoadingKey))
    }

    /// Starts writing the scanned table as the pass has left it, and the other tables as they were loaded.
    fn evict_changed_part(&mut self) -> Result<()> {
        let mut changed = std::mem::replace(&mut self.operator, (self.make)()?);
        continue_numbers(changed.as_mut(), self.operator.as_mut());
        let scan = self.running_scan()?;
        let shared_rows = std::mem::take(&mut scan.shared_rows);
        let pass = scan.pass(PartialResults::default());
        let table = pass.part.as_ref().map(|part| part.table.clone());
        let fired_ms = if let Work::Timers(sweep) = scan.work { sweep.until_ms() } else { None };
        scans_of(self.operator.as_mut())?.begin_pass(pass);
        // An operator reads the outlines of its keys while it requests their rows.
        self.lacking_shared_rows()?;
        for rows in shared_rows.into_iter().flat_map(|loaded| loaded.into_rows(&self.horizon)) {
            self.operator.restore(rows)?;
        }
        self.operator.resume_from(self.horizon.clone())?;

        let mut evicted = self.replace_instance(self.swept_ms)?;
        if let Some(earliest_ms) = fired_ms.unwrap_or(self.swept_ms).checked_add(1) {
            changed.timers(&mut |hash, due_ms| evicted.timers.push(Timer { due_ms: due_ms.max(earliest_ms), hash }));
        }
        evicted.tables.retain(|frozen| table.as_deref() != Some(frozen.name()));
        let frozen = changed.freeze(Since::Start, &uncounted())?.tables;
        evicted.tables.extend(frozen.into_iter().filter(|frozen| table.as_deref() == Some(frozen.name())));
        self.disk.evict(&self.share, evicted);
        Ok(())
    }
}

fn scans_of(operator: &mut dyn Keyed) -> Result<&mut dyn KeyScans> {
    operator.key_scans().ok_or_else(|| Error::internal("the keys of this operator cannot be scanned"))
}
