//! Summarises the definitions outside a script on which its plan depends, so that a client can tell when they have changed.
//!
//! Invariant: the digest depends on no secret, because viewers can read it. It does not depend on the plan's operators
//! either, which change with the release and with the sizes of tables.

use std::collections::BTreeSet;

use weir_coordination::metadata::{DeclaredRecord, State};
use weir_sql::{Planned, significant_tokens, without_secrets};
use weir_types::declared::ObjectKind;
use weir_types::materialized::TableChangelog;
use xxhash_rust::xxh3::xxh3_64;

/// Returns the materialized tables of other jobs that a script reads, by name.
pub(crate) fn tables_read(planned: &Planned) -> Vec<String> {
    let changelogs = planned.graph.iter().flat_map(TableChangelog::all);
    changelogs.map(|(changelog, _)| changelog.table).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns the declarations of a namespace, from which [`digest`] selects.
pub(crate) fn declarations(state: &State, namespace: &str) -> Vec<DeclaredRecord> {
    state.declared.iter().filter(|(own, _)| *own == namespace).map(|(_, record)| record.clone()).collect()
}

/// Returns a digest of the declarations that a script uses and of the columns of the materialized tables that it reads. It
/// is empty if there are none.
pub(crate) fn digest(script: &str, planned: &Planned, declarations: Vec<DeclaredRecord>) -> String {
    let mut parts = BTreeSet::new();
    for (changelog, _) in planned.graph.iter().flat_map(TableChangelog::all) {
        // The name of the stream ends with a digest of the table's name, columns and key.
        parts.extend(changelog.stream.stream().rsplit('-').next().map(str::to_owned));
    }
    for DeclaredRecord { declaration, at, .. } in used(script, planned, declarations) {
        let masked = without_secrets(&declaration.text);
        // The time of the declaration stands for its secrets.
        let version = if masked == declaration.text { 0 } else { at.0 };
        parts.insert(format!("{}\0{version}\0{}", declaration.name, significant_tokens(&masked).join("\0")));
    }
    if parts.is_empty() {
        return String::new();
    }
    format!("{:016x}", xxh3_64(Vec::from_iter(parts).join("\n").as_bytes()))
}

/// Returns the tables whose options the plan has, and the views and functions that the script or one of these names.
fn used(script: &str, planned: &Planned, mut unused: Vec<DeclaredRecord>) -> Vec<DeclaredRecord> {
    let tables: BTreeSet<&String> = planned.tables.iter().flat_map(|table| table.option_sources.values()).collect();
    let mut mentioned = names_in(script);
    let mut used = Vec::new();
    loop {
        let is_used = |DeclaredRecord { declaration, .. }: &mut DeclaredRecord| match declaration.kind {
            ObjectKind::Database => false,
            ObjectKind::Table => tables.contains(&declaration.name),
            ObjectKind::View | ObjectKind::Function => {
                declaration.name.rsplit('.').next().is_some_and(|own| mentioned.contains(&own.to_lowercase()))
            }
        };
        let found: Vec<_> = unused.extract_if(.., is_used).collect();
        if found.is_empty() {
            return used;
        }
        mentioned.extend(found.iter().flat_map(|record| names_in(&record.declaration.text)));
        used.extend(found);
    }
}

fn names_in(text: &str) -> BTreeSet<String> {
    significant_tokens(text).iter().map(|token| token.trim_matches(['`', '"']).to_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_metadata_and_the_planner_agree_on_the_setting_of_the_digest() {
        assert_eq!(weir_coordination::metadata::APPLY_DIGEST, weir_sql::APPLY_DIGEST);
    }
}
