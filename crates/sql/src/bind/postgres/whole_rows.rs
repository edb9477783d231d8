//! Binds the name of a relation as a value, as in `json_agg(t)`.

use arrow::datatypes::{DataType, Field};
use weir_types::Result;

use crate::bind::{Context, Value};
use crate::error::refuse_if;
use crate::syntax::dialect::Rules;

const HINT: &str = "List its columns, as in json_build_object('id', t.id, 'name', t.name).";

impl Context<'_> {
    /// Returns the row of the relation `name`, if there is such a relation and the rules permit it.
    pub(in crate::bind) fn whole_row(self, name: &str) -> Result<Option<Value>> {
        let Some(relation) = self.relation(name)?.filter(|_| self.rules == Rules::Postgres) else { return Ok(None) };
        // The missing row of an outer join is NULL, which its columns cannot distinguish from a row of NULLs.
        refuse_if(
            self.scope.relations.len() > 1,
            self.at,
            "a whole row of a joined table in a materialized view",
            HINT,
        )?;
        let columns = || relation.columns.iter().map(|index| &self.scope.columns[*index]);
        let has_lost_type = columns().any(|column| column.lossy_type.is_some());
        refuse_if(has_lost_type, self.at, "a whole row with JSON or an interval in a materialized view", HINT)?;
        let row = self.row_of(relation.columns.iter().map(|index| self.column(*index)).collect())?;
        let DataType::Struct(unnamed) = &row.data_type else { return Ok(None) };
        let named = columns().zip(unnamed).map(|(column, field)| Field::clone(field).with_name(&column.name));
        let data_type = DataType::Struct(named.collect());
        self.cast(row, &data_type).map(Some)
    }
}
