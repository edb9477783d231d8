//! Finds the sinks of a job whose tables are connected by foreign keys. Separate writers would violate those keys.
//!
//! A replication that [parks](super::parking) changes commits all tables that it can, also while those with foreign keys are absent.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

use weir_database_client::{Session, TableName, foreign_keys};
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

use super::staging::PREFIX;
use super::{connect, login, parking};

/// See [`crate::TableChecker::related_sinks`]. It fails if the user could not create their staging tables.
pub(super) async fn related_sinks(sinks: &[&ConnectorSpec]) -> Result<Vec<usize>> {
    let mut groups = BTreeMap::<String, Vec<usize>>::new();
    for (index, sink) in sinks.iter().enumerate() {
        groups.entry(login(sink)).or_default().push(index);
    }
    let mut related = Vec::new();
    let parks = |index: &usize| parking::is_enabled(sinks[*index]);
    for group in groups.into_values().filter(|group| group.len() > 1 || group.iter().any(parks)) {
        let mut session = connect(sinks[group[0]]).await?;
        let mut names = Vec::new();
        for index in &group {
            names.push(session.describe_declared(sinks[*index]).await?.name);
        }
        let mut connected = BTreeSet::new();
        for (index, child) in group.iter().zip(&names) {
            for key in foreign_keys(&mut session, child).await? {
                // The first copy of a table that references itself is valid only as a whole.
                if (key.parent != *child || parks(index)) && names.contains(&key.parent) {
                    connected.extend([child.clone(), key.parent]);
                }
            }
        }
        let schemas: BTreeSet<_> = connected.iter().map(|table| table.schema.clone()).collect();
        let mut may_stage = BTreeMap::new();
        for schema in schemas {
            check_may_stage(&mut session, schema.clone()).await?;
            may_stage.insert(schema, true);
        }
        for (index, name) in group.iter().zip(&names) {
            if !parks(index) {
                continue;
            }
            if !may_stage.contains_key(&name.schema) {
                may_stage.insert(name.schema.clone(), check_may_stage(&mut session, name.schema.clone()).await.is_ok());
            }
            connected.extend(may_stage[&name.schema].then(|| name.clone()));
        }
        session.close();
        related
            .extend(group.into_iter().zip(names).filter(|(_, name)| connected.contains(name)).map(|(index, _)| index));
    }
    Ok(related)
}

/// MySQL has no function that tests a privilege, so this creates and drops a table.
async fn check_may_stage(session: &mut Session, schema: Option<String>) -> Result<()> {
    let name = format!("{PREFIX}{:016x}", RandomState::new().hash_one(0));
    let table = session.dialect().quote_table(&TableName { schema, name });
    let drop = format!("DROP TABLE IF EXISTS {table}");
    // The first statement fails for a user who could not remove the table again.
    for statement in [&drop, &format!("CREATE TABLE {table} (n INT PRIMARY KEY)"), &drop] {
        session.execute(statement).await?;
    }
    Ok(())
}
