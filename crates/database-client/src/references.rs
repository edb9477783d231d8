//! Reads foreign keys, and orders tables by them.

use weir_types::Result;

use crate::{Dialect, Session, TableName};

/// A foreign key of a table.
#[derive(Clone, Debug)]
pub struct ForeignKey {
    /// The referenced table.
    pub parent: TableName,
    /// Each column with the parent's column that it references.
    pub columns: Vec<(String, String)>,
}

/// Returns the foreign keys of a table whose name is qualified.
///
/// # Errors
/// The database's error.
pub async fn foreign_keys(session: &mut Session, table: &TableName) -> Result<Vec<ForeignKey>> {
    let dialect = session.dialect();
    let query = match dialect {
        Dialect::Postgres => format!(
            "SELECT k.oid, nspname, relname, own.attname, referenced.attname
             FROM pg_constraint k JOIN pg_class c ON c.oid = confrelid JOIN pg_namespace n ON n.oid = relnamespace
                CROSS JOIN unnest(conkey, confkey) AS pair (own_number, referenced_number)
                JOIN pg_attribute own ON own.attrelid = conrelid AND own.attnum = own_number
                JOIN pg_attribute referenced ON referenced.attrelid = confrelid AND referenced.attnum = referenced_number
             WHERE contype = 'f' AND conrelid = to_regclass({}) ORDER BY 1",
            dialect.literal(&dialect.quote_table(table))
        ),
        Dialect::MySql => format!(
            "SELECT CONSTRAINT_NAME, REFERENCED_TABLE_SCHEMA, REFERENCED_TABLE_NAME, COLUMN_NAME, REFERENCED_COLUMN_NAME
             FROM information_schema.KEY_COLUMN_USAGE
             WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {} AND REFERENCED_TABLE_NAME IS NOT NULL ORDER BY 1",
            dialect.literal(table.schema.as_deref().unwrap_or_default()),
            dialect.literal(&table.name)
        ),
    };
    let parts: Vec<[String; 5]> =
        session.text_rows(&query).await?.into_iter().filter_map(|row| row.try_into().ok()).collect();
    let key = |parts: &[[String; 5]]| {
        let [_, schema, name, ..] = &parts[0];
        let columns = parts.iter().map(|[.., own, referenced]| (own.clone(), referenced.clone())).collect();
        ForeignKey { parent: TableName::new(schema, name), columns }
    };
    Ok(parts.chunk_by(|one, next| one[0] == next[0]).map(key).collect())
}

/// Orders the indexes of tables so that each follows the tables that it references, which `parents` lists. In a cycle, one
/// reference is ignored.
pub fn parents_first(parents: &[Vec<usize>]) -> Vec<usize> {
    let mut order = Vec::with_capacity(parents.len());
    let mut is_visited = vec![false; parents.len()];
    let mut path = Vec::new();
    for start in 0..parents.len() {
        if !is_visited[start] {
            path.push(start);
        }
        while let Some(&table) = path.last() {
            is_visited[table] = true;
            match parents[table].iter().find(|parent| !is_visited[**parent]) {
                Some(parent) => path.push(*parent),
                None => order.extend(path.pop()),
            }
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_follows_its_parents_and_cycles_end() {
        assert_eq!(parents_first(&[vec![2, 0], vec![], vec![3, 1], vec![2], vec![]]), [3, 1, 2, 0, 4]);
    }
}
