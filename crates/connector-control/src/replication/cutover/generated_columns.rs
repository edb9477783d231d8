//! Adds PostgreSQL's generated columns to a target. Their values are not replicated, because the log may lack them.

use weir_database_client::{ColumnDescription, Dialect};
use weir_types::Result;

use super::{Cutover, TablePair, unsupported};

impl Cutover<'_> {
    pub(super) async fn copy_generated_columns(&mut self, pair: &TablePair<'_>) -> Result<()> {
        let is_selected = self.plan.discovery.column_filter()?;
        for column in pair.source.columns.iter().filter(|column| column.is_generated) {
            // The values of MySQL's generated columns are replicated into an ordinary one.
            let is_done = |found: &ColumnDescription| found.is_generated || column.dialect == Dialect::Postgres;
            if pair.target.column(&column.name).is_ok_and(is_done) || !is_selected(pair.table, &column.name) {
                continue;
            }
            let statements = match self.is_between_postgres() {
                true => self.additions(pair, &column.name).await,
                false => Err(unsupported(
                    "only PostgreSQL's expressions are copied, so the target does not compute its values",
                )),
            };
            let object = format!("generated column {} of table {}", column.name, pair.table.qualified_name());
            self.run(object, statements, Vec::new()).await?;
        }
        Ok(())
    }

    async fn additions(&mut self, pair: &TablePair<'_>, column: &str) -> Result<Vec<String>> {
        let dialect = Dialect::Postgres;
        let query = format!(
            "SELECT format('%I %s GENERATED ALWAYS AS (%s) %s', attname, format_type(atttypid, atttypmod),
                pg_get_expr(adbin, adrelid), CASE attgenerated WHEN 's' THEN 'STORED' ELSE 'VIRTUAL' END)
             FROM pg_attribute JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
             WHERE attrelid = {}::regclass AND attname = {}",
            dialect.literal(&dialect.quote_table(&pair.source.name)),
            dialect.literal(column)
        );
        let table = dialect.quote_table(&pair.target.name);
        let definitions = self.source.strings(&query).await?;
        Ok(definitions.iter().map(|definition| format!("ALTER TABLE {table} ADD COLUMN {definition}")).collect())
    }
}
