//! A slow and simple reference implementation of pattern matching, which tries every assignment of rows to variables.

/// How many rows a variable matches, and whether it is greedy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quantifier {
    pub(crate) rows_min: usize,
    pub(crate) rows_max: usize,
    pub(crate) greedy: bool,
}

/// Tests whether a variable can match a row, given each variable's row count before that row.
pub(crate) type Test<'a> = &'a dyn Fn(usize, &[usize], usize) -> bool;

/// Returns each variable's row count in the first match within `rows` rows. The shortest match wins; ties go to the one
/// with the most rows for the first variable, then for the second, and so on.
pub(crate) fn first_match(pattern: &[Quantifier], rows: usize, test: Test<'_>) -> Option<Vec<usize>> {
    (1..=rows).find_map(|length| {
        let mut all = Vec::new();
        shares(pattern, length, &mut Vec::new(), &mut all);
        all.into_iter().rev().find(|counts| is_match(pattern, counts, test))
    })
}

/// Collects all ways to distribute `left` rows among the variables, in order.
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
            // Earlier variables that were exited or skipped, and might have matched the row.
            let mut left = last.unwrap_or(0)..variable;
            if !test(variable, &before, row) || left.any(|other| pattern[other].greedy && test(other, &before, row)) {
                return false;
            }
            last = Some(variable);
            if row + 1 == counts.iter().sum::<usize>() {
                // The last row determines whether the match continues.
                let mut behind = variable..pattern.len() - 1;
                return !behind.any(|other| pattern[other].greedy && test(other, &before, row));
            }
            before[variable] += 1;
            row += 1;
        }
    }
    false
}
