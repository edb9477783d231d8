//! Tests that sorting returns every row once and in order, for any distribution of hashes.

use proptest::prelude::*;

use super::*;

fn rows(hashes: impl IntoIterator<Item = u64>) -> Vec<HashedRow> {
    let row = |(slot, hash)| HashedRow { hash, row: RowRef { segment: slot % 3, slot } };
    (0_u32..).zip(hashes).map(row).collect()
}

/// A consumer that collects the sort's output, as parts with rows in hash order.
#[derive(Default)]
struct Taken {
    /// The rows of the current stretch, by position.
    stretch: Vec<RowRef>,
    parts: Vec<Vec<HashedRow>>,
    /// The peak number of bytes held.
    most: usize,
    /// The number of parts to accept before returning an error.
    parts_max: Option<usize>,
}

impl Takes for Taken {
    fn hold(&mut self, bytes: usize) -> Result<()> {
        self.most = self.most.max(bytes);
        Ok(())
    }

    fn stretch(&mut self, rows: Placed<'_>) -> Result<()> {
        let mut placed = vec![None; rows.rows.len()];
        for (row, &place) in rows.rows.iter().zip(rows.places) {
            assert_eq!(placed[place as usize].replace(*row), None);
        }
        self.stretch = placed.into_iter().map(Option::unwrap).collect();
        Ok(())
    }

    fn part(&mut self, SortedBlock { from, hashes, order }: SortedBlock<'_>) -> Result<()> {
        assert!(!hashes.is_empty() && hashes.len() <= BLOCK_ROWS && hashes.len() == order.len());
        assert!(hashes.is_sorted());
        let row = |(&hash, &place): (&u64, &u32)| HashedRow { hash, row: self.stretch[from + place as usize] };
        self.parts.push(hashes.iter().zip(order).map(row).collect());
        match self.parts_max {
            Some(most) if self.parts.len() > most => Err(weir_types::Error::internal("no")),
            _ => Ok(()),
        }
    }
}

fn sorted(rows: &[HashedRow]) -> Vec<Vec<HashedRow>> {
    let list = |show: Show<'_>| rows.chunks(1000).for_each(show);
    let mut taken = Taken::default();
    sort(&list, (survey(&list), 0), &mut taken).unwrap();
    taken.parts
}

fn check(hashes: impl IntoIterator<Item = u64>) -> usize {
    let all = rows(hashes);
    let parts = sorted(&all);
    let mut expected = all;
    expected.sort_by_key(|row| row.hash);
    assert!(parts.concat() == expected, "rows of equal hashes keep their order");
    parts.len()
}

/// The column bytes of each wide row.
const WIDTH: usize = 300;

fn stretch_rows() -> usize {
    STRETCH_BYTES / (ROW_BYTES + WIDTH)
}

fn spread(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[test]
fn rows_come_in_the_order_of_their_hashes_and_parts_are_well_filled() {
    let count = 5 * BLOCK_ROWS as u64;
    let parts = check((0..count).map(spread));
    assert!((5..=6).contains(&parts), "{parts}");
    // Hashes from a narrow range, as in one of many subtasks.
    let parts = check((0..count).map(|number| spread(number) >> 12 | 5 << 60));
    assert!((5..=6).contains(&parts), "{parts}");
}

#[test]
fn more_rows_than_are_kept_at_once_are_listed_again_for_each_stretch() {
    let count = 3 * stretch_rows() as u64;
    let listings = std::cell::Cell::new(0);
    let all = rows((0..count).map(spread));
    let list = |show: Show<'_>| {
        listings.set(listings.get() + 1);
        all.chunks(4096).for_each(show);
    };
    let mut taken = Taken::default();
    sort(&list, (survey(&list), WIDTH), &mut taken).unwrap();
    let hashes: Vec<u64> = taken.parts.concat().iter().map(|row| row.hash).collect();
    assert!(hashes.is_sorted() && hashes.len() as u64 == count);
    assert!((5..=6).contains(&listings.get()), "{} listings", listings.get());
}

/// Returns the number of passes over the rows that sorting needs, for `others` single-row keys and hot keys with the
/// row counts in `hot`.
fn listings(others: usize, hot: &[usize]) -> usize {
    let hot = hot.iter().enumerate().flat_map(|(key, &rows)| std::iter::repeat_n(spread(1 << 40 | key as u64), rows));
    let all = rows((0..others as u64).map(spread).chain(hot));
    let listings = std::cell::Cell::new(0);
    let list = |show: Show<'_>| {
        listings.set(listings.get() + 1);
        all.chunks(4096).for_each(show);
    };
    let mut taken = Taken::default();
    sort(&list, (survey(&list), WIDTH), &mut taken).unwrap();
    let mut expected = all.clone();
    expected.sort_by_key(|row| row.hash);
    assert!(taken.parts.concat() == expected);
    listings.get()
}

#[test]
fn frequent_keys_take_no_listings_of_their_own() {
    let others = stretch_rows() / 2;
    assert_eq!(listings(others, &[]), 3, "a survey, a count, and the rows");
    assert_eq!(listings(others, &[2 * BLOCK_ROWS, BLOCK_ROWS + 1]), 3);
    // A key with more rows than fit in a stretch needs its own pass, as do the near and far hashes on each side of it.
    assert!(listings(others, &[stretch_rows() + 1]) <= 8);
}

#[test]
fn hashes_that_are_alike_or_close_to_one_another_are_sorted_too() {
    assert_eq!(check([]), 0);
    assert_eq!(check([7, 3]), 1);
    assert_eq!(check([0, u64::MAX]), 1);
    assert_eq!(check([u64::MAX]), 1);
    let many = 2 * BLOCK_ROWS + 1;
    assert_eq!(check(vec![u64::MAX; many]), 3);
    assert_eq!(check(vec![0; many]), 3);
    // One hot key among other keys, then two hot keys with adjacent hashes.
    let hot = |number: usize| if number.is_multiple_of(3) { spread(number as u64) } else { 1 << 40 };
    assert!(check((0..3 * many).map(hot)) >= 6);
    assert!(check((0..many as u64).map(|number| (1 << 40) + number % 2)) >= 3);
    assert!(check((0..many as u64).map(|number| if number == 5 { 0 } else { u64::MAX - number % 2 })) >= 3);
}

#[test]
fn a_consumer_error_stops_the_sort() {
    for hashes in [vec![1; 3 * BLOCK_ROWS], (0..3 * BLOCK_ROWS as u64).map(spread).collect()] {
        let all = rows(hashes);
        let list = |show: Show<'_>| all.chunks(1000).for_each(show);
        let mut taken = Taken { parts_max: Some(0), ..Taken::default() };
        let error = sort(&list, (survey(&list), 0), &mut taken);
        assert_eq!((error.unwrap_err().message.as_str(), taken.parts.len()), ("no", 1));
    }
}

proptest! {
    #[test]
    fn any_hashes_are_sorted(hashes in prop::collection::vec(any::<u64>(), 0..300), shift in 0_u32..64) {
        check(hashes.iter().map(|hash| hash >> shift));
        check(hashes.iter().map(|hash| u64::MAX - (hash >> shift)));
    }
}

#[test]
fn sort_memory_is_reserved_up_front_and_bounded_by_a_fraction_of_the_table() {
    let count = (2 * stretch_rows()) & !4095;
    let list = |show: Show<'_>| {
        for chunk in 0..count / 4096 {
            let numbers = (chunk * 4096) as u64..(chunk * 4096 + 4096) as u64;
            show(&rows(numbers.map(spread)));
        }
    };
    let mut taken = Taken::default();
    sort(&list, (survey(&list), WIDTH), &mut taken).unwrap();
    let bytes = stretch_rows() * ROW_BYTES;
    assert!((bytes / 2..bytes + (4 << 20)).contains(&taken.most), "{}", taken.most);
}

#[test]
fn hashes_that_differ_in_their_lowest_bits_only_are_sorted() {
    // One distant hash prevents the others from being separated by their leading bits.
    let close = |number: u64| if number == 9 { 1 } else { u64::MAX - spread(number) % 8 };
    check((0..BLOCK_ROWS as u64).map(close));
}
