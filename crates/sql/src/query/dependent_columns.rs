//! Lets a materialized view select the columns that its `GROUP BY` determines, such as those of a table whose primary key
//! it contains. They become further keys, which leaves the groups as they are.

use std::collections::BTreeSet;

use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_functions::budget;
use weir_types::graph::RankFunction;

use crate::bind::{GroupKey, Grouping, Value};
use crate::relations::{Kind, Rel, Role, column, column_index};

impl Grouping {
    /// Adds those of the `used` columns of `input` that the keys of every grouping set determine.
    pub(super) fn add_dependent_columns(&mut self, input: &Rel, used: BTreeSet<usize>, place: Location) {
        let in_all_sets = self.keys.iter().enumerate().filter(|(key, _)| self.sets.iter().all(|set| set[*key]));
        let known: Vec<usize> = in_all_sets.filter_map(|(_, key)| column_index(&key.value.expr)).collect();
        for index in used {
            let is_key = self.keys.iter().any(|key| key.value.expr == column(index));
            if !is_key && determines(input, &known, index) {
                let found = &input.columns[index];
                let text = found.name.clone();
                self.keys.push(GroupKey { value: Value::of_column(index, found), role: Role::Plain, text, place });
                self.sets.iter_mut().for_each(|set| set.push(true));
            }
        }
    }
}

/// Returns whether rows that are equal in the `known` columns are also equal in the column `wanted`.
fn determines(rel: &Rel, known: &[usize], wanted: usize) -> bool {
    budget::check();
    let is_known = |key: &Expr| column_index(key).is_some_and(|index| known.contains(&index));
    let in_input = |input: &Rel, first: usize| {
        let own = |index: &usize| index.checked_sub(first).filter(|index| *index < input.columns.len());
        own(&wanted).is_some_and(|wanted| determines(input, &Vec::from_iter(known.iter().filter_map(own)), wanted))
    };
    match &rel.kind {
        _ if known.is_empty() => false,
        Kind::Scan(table) => !table.primary_key.is_empty() && table.primary_key.iter().all(|key| known.contains(key)),
        Kind::Calc { input, exprs, .. } => {
            let known: Vec<usize> = known.iter().filter_map(|index| column_index(&exprs[*index])).collect();
            let read = exprs[wanted].column_refs().into_iter().map(|it| column_index(&Expr::Column(it.clone())));
            let read: Option<BTreeSet<usize>> = read.collect();
            read.is_some_and(|read| read.iter().all(|it| known.contains(it) || determines(input, &known, *it)))
        }
        Kind::Group { keys, .. } => (0..keys.len()).all(|key| known.contains(&key)),
        Kind::Rank { input, ranking } => {
            let keeps_one = ranking.function == RankFunction::RowNumber && ranking.to == Some(ranking.from);
            (keeps_one && ranking.keys.iter().all(is_known)) || in_input(input, 0)
        }
        Kind::Join(join) => in_input(&join.left, 0) || in_input(&join.right, join.left.columns.len()),
        Kind::StateTtl { input, .. } | Kind::Correlate { input, .. } | Kind::Over { input, .. } => in_input(input, 0),
        Kind::Window { .. }
        | Kind::Aggregate { .. }
        | Kind::Pattern { .. }
        | Kind::Conversion { .. }
        | Kind::Union(_) => false,
    }
}
