//! A slow and simple reference implementation of pattern matching, which tries every assignment of rows to variables.

/// How many rows a variable takes, and whether it leaves those that it could take to others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quantifier {
    pub(crate) rows_min: usize,
    pub(crate) rows_max: usize,
    pub(crate) greedy: bool,
}

/// Whether a variable could take a row, given how many rows each variable has before it.
pub(crate) type Test<'a> = &'a dyn Fn(usize, &[usize], usize) -> bool;

/// How many rows each variable has in the first match of the rows up to `rows`: the shortest, and of these the one that has the most rows for
/// the first variable, then for the second …
pub(crate) fn first_match(pattern: &[Quantifier], rows: usize, test: Test<'_>) -> Option<Vec<usize>> {
    (1..=rows).find_map(|length| {
        let mut all = Vec::new();
        shares(pattern, length, &mut Vec::new(), &mut all);
        all.into_iter().rev().find(|counts| is_match(pattern, counts, test))
    })
}

/// All ways to share out so many rows, in order.
fn shares(pattern: &[Quantifier], left: usize, counts: &mut Vec<usize>, all: &mut Vec<Vec<usize>>) {
    let Some(quantifier) = pattern.get(counts.len()) else {
        if left == 0 {
            all.push(counts.clone());
        }
        return;
    };
    for count in quantifier.rows_min..=quantifier.rows_max.min(left) {
        counts.push(count);
        shares(pattern, left - count, counts, all);
        counts.pop();
    }
}

fn is_match(pattern: &[Quantifier], counts: &[usize], test: Test<'_>) -> bool {
    let mut before = vec![0; pattern.len()];
    let mut row = 0;
    let mut last = None::<usize>;
    for (variable, &count) in counts.iter().enumerate() {
        for _ in 0..count {
            // Those that were left before, and could have taken the row.
            let mut left = last.unwrap_or(0)..variable;
            if !test(variable, &before, row) || left.any(|other| pattern[other].greedy && test(other, &before, row)) {
                return false;
            }
            last = Some(variable);
            if row + 1 == counts.iter().sum::<usize>() {
                // Whether anything more comes is decided with the last row.
                let mut behind = variable..pattern.len() - 1;
                return !behind.any(|other| pattern[other].greedy && test(other, &before, row));
            }
            before[variable] += 1;
            row += 1;
        }
    }
    false
}
