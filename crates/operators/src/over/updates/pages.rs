//! Lets an updating `OVER` with a bounded frame change a large spilled key anywhere in its sort order.
//!
//! A key whose [span](super::partial) has not sufficed is cut into *pages* of consecutive rows. Each page is an item, and the
//! outline has the sort key at which it starts. A change loads its own page, and as many neighbours as its frames reach. Pages
//! have about the square root of the key's rows, which keeps both them and the outline small. An upsert does not carry the old
//! sort values of its row, so an index entry for each identity has the row's page.
//!
//! Invariant: every page has a row when it is spilled, and every stored row of a key belongs to a loaded page.

use std::ops::Range;

use hashbrown::{HashMap, HashSet};
use weir_state::keys::KeyValue;
use weir_state::spill::{EagerRows, ITEMIZED_ROWS_MIN, IndexEntries, IndexEntry, Item, ItemStore, Outline};
use weir_types::{Error, Result};

use super::Updating;
use crate::element::{Batch, RowOp};
use crate::encoding::{Encoded, read_bytes, write_bytes};
use crate::over::frame_bounds::FrameBounds;
use crate::partial_keys::Requests;
use crate::sorted::list::{Entry, Ranked};
use crate::sorted::{Changing, FRESH, Input, ROWS_TABLE, RowLookup, Sorted};

/// The index of the pages among the bounds of an outline. The earlier bounds are those of a span.
const PAGES_BOUND: usize = 4;

#[derive(Clone, Copy, Debug)]
struct Page<'a> {
    id: u64,
    /// The least sort key that belongs to the page. It is empty for the first page.
    start: &'a [u8],
}

/// The outline of a key.
#[derive(Debug)]
struct Pages<'a> {
    pages: Vec<Page<'a>>,
    next_id: u64,
    /// The page of the row that was written last, which shows whether the key has expired.
    newest_id: u64,
}

fn item_of(id: u64) -> Item {
    // The suffix distinguishes the items of pages from those of identities.
    Item::of([KeyValue::Word(id.cast_signed()), KeyValue::Bytes(b"page")])
}

pub(super) fn has_pages(outline: &Outline) -> bool {
    outline.bounds.len() > PAGES_BOUND
}

impl<'a> Pages<'a> {
    fn of(outline: &'a Outline) -> Result<Self> {
        let read = |mut bytes: &'a [u8]| {
            let next_id = u64::read(&mut bytes)?;
            let newest_id = u64::read(&mut bytes)?;
            let mut pages = Vec::new();
            while !bytes.is_empty() {
                pages.push(Page { id: u64::read(&mut bytes)?, start: read_bytes(&mut bytes)? });
            }
            Some(Self { pages, next_id, newest_id })
        };
        let bytes = outline.bounds.get(PAGES_BOUND).and_then(Option::as_deref);
        bytes.and_then(read).ok_or_else(|| Error::internal("the pages of a spilled key are malformed"))
    }

    fn position(&self, id: u64) -> Option<usize> {
        self.pages.iter().position(|page| page.id == id)
    }

    fn with_sort_key(&self, sort_key: &[u8]) -> usize {
        self.pages.partition_point(|page| page.start <= sort_key) - 1
    }

    fn request(&self, pages: impl Iterator<Item = usize>, row: usize, requests: &mut Requests<'_>) {
        pages.for_each(|page| requests.item(ROWS_TABLE, row, item_of(self.pages[page].id)));
    }

    /// Returns the pages that can have rows with this [value key](Sorted::value_key). A new row belongs to the last of them.
    fn with_value(&self, value_key: &[u8]) -> Range<usize> {
        let first = self.with_sort_key(value_key);
        first..first + 1 + self.pages[first + 1..].partition_point(|page| page.start.starts_with(value_key))
    }

    /// Returns the ranks of a key's stored rows that belong to some pages.
    fn ranks(&self, sorted: &Sorted, key: u32, pages: &Range<usize>) -> Range<usize> {
        let rank = |page: usize| match self.pages.get(page) {
            Some(page) => sorted.rank_by_sort_key(key, |row| row < page.start),
            None => sorted.lists[key as usize].len(),
        };
        rank(pages.start)..rank(pages.end)
    }
}

/// Consecutive pages that have been loaded, and the effect of the leading rows of a batch on them.
#[derive(Debug)]
struct LoadedRun {
    pages: Range<usize>,
    ranks: Range<usize>,
    /// The least number of rows between those that a change reads and the start and the end of the run.
    margins: [usize; 2],
    /// The number of stored rows that may be removed. Each of them can narrow the margins by one row.
    removed: usize,
}

/// The pages of a partial key, and its rows if any have been loaded.
struct PagedKey<'a> {
    pages: Pages<'a>,
    runs: Vec<LoadedRun>,
    stored: Option<(u32, Ranked<'a>)>,
}

impl<'a> PagedKey<'a> {
    fn new(pages: Pages<'a>, sorted: &'a Sorted, key: Option<u32>, is_loaded: impl Fn(Item) -> bool) -> Self {
        let mut loaded: Vec<Range<usize>> = Vec::new();
        for index in (0..pages.pages.len()).filter(|index| is_loaded(item_of(pages.pages[*index].id))) {
            match loaded.last_mut().filter(|run| run.end == index) {
                Some(run) => run.end += 1,
                None => loaded.push(index..index + 1),
            }
        }
        let run = |run: Range<usize>| {
            let ranks = key.map_or(0..0, |key| pages.ranks(sorted, key, &run));
            LoadedRun { pages: run, ranks, margins: [usize::MAX; 2], removed: 0 }
        };
        let runs = loaded.into_iter().map(run).collect();
        Self { pages, runs, stored: key.map(|key| (key, sorted.lists[key as usize].ranked())) }
    }

    /// Returns the index of the run that has a page, if the page is loaded.
    fn run_of(&self, page: usize) -> Option<usize> {
        let position = self.runs.partition_point(|run| run.pages.end <= page);
        self.runs.get(position).filter(|run| run.pages.start <= page).map(|_| position)
    }

    /// Records that a row of the batch is added to a loaded page, or that a stored row is removed from it. Returns the pages that
    /// must be loaded first.
    fn add_change(
        &mut self,
        rows: (&Sorted, &Input),
        reach: FrameBounds,
        entry: Entry,
        page: usize,
    ) -> impl Iterator<Item = usize> + use<> {
        let mut lacking = [0..0, 0..0];
        if let Some((run, (_, list))) = self.run_of(page).zip(self.stored.as_ref()) {
            let run = &mut self.runs[run];
            let read = reach.read().around_row(rows, list, entry);
            run.removed += usize::from(entry.row < FRESH);
            run.margins[0] = run.margins[0].min(read.start.saturating_sub(run.ranks.start));
            run.margins[1] = run.margins[1].min(run.ranks.end.saturating_sub(read.end));
            // Doubling the run limits the number of loads for long frames.
            let Range { start, end } = run.pages;
            if run.margins[0] <= run.removed {
                lacking[0] = start.saturating_sub(end - start)..start;
            }
            if run.margins[1] <= run.removed {
                lacking[1] = end..self.pages.pages.len().min(2 * end - start);
            }
        }
        lacking.into_iter().flatten()
    }
}

/// Returns the columns by which index entries are found, if the input has upserts.
fn upsert_lookup<'a>(sorted: &'a Sorted, changing: &Changing<()>) -> Option<RowLookup<'a>> {
    changing.identity().filter(|_| changing.upserts()).map(|identity| RowLookup::new(&sorted.plan, identity))
}

impl Updating {
    /// Returns whether the page of the row that a change removes can be found.
    pub(super) fn can_have_pages(&self) -> bool {
        self.prefixes.is_none() && (self.changing.retracts_sort_values(&self.sorted) || self.changing.upserts())
    }

    /// Requests the pages that `rows` of a batch need.
    pub(super) fn request_pages(
        &mut self,
        batch: &Batch,
        input: &Input,
        rows: &[usize],
        requests: &mut Requests<'_>,
    ) -> Result<()> {
        let Self { sorted, changing, reach, .. } = self;
        let sorted = &*sorted;
        let lookup = upsert_lookup(sorted, changing);
        let mut keys: HashMap<u64, PagedKey<'_>> = HashMap::new();
        let mut removed_slots = HashSet::new();
        for &row in rows {
            let hash = input.hashes[row];
            let key = sorted.keys.find(hash, &input.keys, row);
            if let Some(outline) = requests.outline(ROWS_TABLE, hash).filter(|_| !keys.contains_key(&hash)) {
                let pages = Pages::of(outline)?;
                if sorted.rows.lifetime_ms().is_some() {
                    requests.item(ROWS_TABLE, row, item_of(pages.newest_id));
                }
                keys.insert(hash, PagedKey::new(pages, sorted, key, |item| requests.has_item(ROWS_TABLE, hash, item)));
            }
            let Some(paged) = keys.get_mut(&hash) else { continue };
            let op = batch.ops.as_ref().map_or(RowOp::Insert as u8, |ops| ops[row]);
            let adds = op == RowOp::Insert as u8 || op == RowOp::UpdateAfter as u8;
            let tied = paged.pages.with_value(&sorted.value_key(input, FRESH | row as u32));
            let mut wanted = Vec::from_iter(adds.then_some(tied.end - 1));
            match &lookup {
                Some(lookup) => {
                    let entries = requests.index_entries(ROWS_TABLE, row, lookup.input_item(input, row));
                    wanted.extend(entries.filter_map(|mut entry| paged.pages.position(u64::read(&mut entry.value)?)));
                }
                None if !adds => wanted.extend(tied.clone()),
                None => {}
            }
            paged.pages.request(wanted.iter().copied(), row, requests);
            if wanted.iter().any(|page| paged.run_of(*page).is_none()) {
                continue;
            }
            let Some(key) = key.filter(|key| paged.stored.as_ref().is_some_and(|(stored, _)| stored == key)) else {
                // A loaded page has rows, so these belong to another key with the same hash.
                wanted.first().into_iter().for_each(|_| requests.all_rows(ROWS_TABLE, row, hash));
                continue;
            };
            let identity = changing.identity_mut().filter(|_| lookup.is_some() || !adds);
            let removed = identity.map(|identity| identity.candidates(&sorted.rows, &input.values, key, row));
            for slot in removed.into_iter().flatten().take_while(|slot| removed_slots.insert(*slot)) {
                let page = paged.pages.with_sort_key(&sorted.sort_key(slot));
                let lacking = paged.add_change((sorted, input), *reach, sorted.entry(slot), page);
                paged.pages.request(lacking, row, requests);
            }
            if adds {
                let lacking =
                    paged.add_change((sorted, input), *reach, input.entry(row, FRESH | row as u32), tied.end - 1);
                paged.pages.request(lacking, row, requests);
            }
        }
        Ok(())
    }

    /// Assigns the stored rows of a key to pages. Loaded pages are dropped when they are empty, and cut when they have doubled.
    pub(super) fn cut_pages(&self, key: u32, store: &ItemStore, eager: &mut EagerRows) -> Result<()> {
        let sorted = &self.sorted;
        let hash = sorted.keys.hash(key);
        let list = sorted.lists[key as usize].ranked();
        let outline = store.outline(hash);
        let whole = || Ok(Pages { pages: vec![Page { id: 0, start: &[] }], next_id: 1, newest_id: 0 });
        let old = outline.map_or_else(whole, Pages::of)?;
        let page_rows = list.len().max(outline.map_or(0, Outline::rows)).isqrt().max(ITEMIZED_ROWS_MIN);
        let newest = list.range(0..list.len()).map(|entry| entry.row).max_by_key(|row| sorted.rows.expires_at_ms(*row));
        let lookup = upsert_lookup(sorted, &self.changing);
        let mut entries = IndexEntries::default();
        let mut next_id = old.next_id;
        let mut newest_id = old.newest_id;
        let mut encoded_pages = Vec::new();
        let mut add_page = |id: u64, start: &[u8]| {
            let start = if encoded_pages.is_empty() { &[] } else { start };
            id.write(&mut encoded_pages);
            write_bytes(start, &mut encoded_pages);
        };
        for (index, page) in old.pages.iter().enumerate() {
            if outline.is_some() && store.may_lack(hash, item_of(page.id)) {
                add_page(page.id, page.start);
                continue;
            }
            let rows: Vec<u32> =
                list.range(old.ranks(sorted, key, &(index..index + 1))).map(|entry| entry.row).collect();
            for (part, rows) in rows.chunks(if rows.len() > 2 * page_rows { page_rows } else { usize::MAX }).enumerate()
            {
                let id = if part == 0 { page.id } else { next_id };
                if part == 0 {
                    add_page(id, page.start);
                } else {
                    add_page(id, &sorted.sort_key(rows[0]));
                    next_id += 1;
                }
                if newest.is_some_and(|newest| rows.contains(&newest)) {
                    newest_id = id;
                }
                if let Some(lookup) = &lookup {
                    for row in rows.iter().map(|row| sorted.rows.get(*row)) {
                        let item = lookup.stored_item(row);
                        // The upsert of a row has looked up its item.
                        if outline.is_none() || part > 0 || !store.may_lack(hash, item) {
                            let key = &lookup.encoded_values(row);
                            entries.push(IndexEntry { item, key, value: &id.to_ne_bytes() });
                        }
                    }
                }
                eager.items.extend(rows.iter().map(|row| (*row, item_of(id))));
            }
        }
        let mut encoded = Vec::new();
        next_id.write(&mut encoded);
        newest_id.write(&mut encoded);
        encoded.extend(encoded_pages);
        let mut bounds = vec![None; PAGES_BOUND];
        bounds.push(Some(encoded));
        eager.bounds.insert(hash, bounds);
        eager.index.insert(hash, entries);
        Ok(())
    }
}
