//! Finds the rows that occur several times among the pairs of a join, so that each is decoded or evaluated only once.

use arrow::array::UInt32Array;

/// The distinct ids of a list in which most ids repeat.
pub(crate) struct Repetition {
    /// The positions of the distinct ids in the list.
    pub(crate) firsts: Vec<u32>,
    /// For each element of the list, its index into `firsts`.
    pub(crate) picks: UInt32Array,
}

impl Repetition {
    /// The size of the deduplication cache. An evicted id is listed again.
    const REMEMBERED: usize = 2048;
    /// The minimum number of ids for which deduplication pays off.
    const IDS_MIN: usize = 64;

    /// Deduplicates `ids`. Returns `None` unless that saves at least half of the work.
    pub(crate) fn among(ids: &[u32]) -> Option<Self> {
        let first = *ids.first().filter(|_| ids.len() >= Self::IDS_MIN)?;
        let mut seen = [(first, 0); Self::REMEMBERED];
        let mut firsts = vec![0];
        let mut picks = Vec::with_capacity(ids.len());
        for (&id, position) in ids.iter().zip(0..) {
            let seen = &mut seen[id as usize % Self::REMEMBERED];
            if seen.0 != id {
                if 2 * firsts.len() >= ids.len() {
                    return None;
                }
                *seen = (id, firsts.len() as u32);
                firsts.push(position);
            }
            picks.push(seen.1);
        }
        Some(Self { firsts, picks: picks.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_ids_are_listed_once_unless_evicted_from_the_cache() {
        let other = 7 + Repetition::REMEMBERED as u32;
        let ids = [[3, 7, u32::MAX].repeat(30), vec![other, 7, 3]].concat();
        let Repetition { firsts, picks } = Repetition::among(&ids).unwrap();
        assert_eq!(firsts, [0, 1, 2, 90, 91]);
        assert_eq!(picks.values().iter().map(|pick| ids[firsts[*pick as usize] as usize]).collect::<Vec<_>>(), ids);
        assert!(Repetition::among(&(0..100).map(|pair| pair * 2 / 3).collect::<Vec<_>>()).is_none());
    }
}
