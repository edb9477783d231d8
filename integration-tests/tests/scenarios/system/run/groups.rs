//! The step that builds and edits a group of materialized tables on the table of the job.

use super::Run;
use crate::model::step::{Lag, Process, Volume};
use crate::system::Result;
use crate::system::script::DERIVED_TABLE;

impl Run<'_> {
    /// Divides the job's results between two tables, and unites them in a third, which must therefore equal the answer.
    pub(super) fn edit_group(&mut self, kill: Option<Process>) -> Result {
        let part = |modulus: u8| format!("part AS SELECT * FROM {DERIVED_TABLE} WHERE MOD(c0, {modulus}) = 0");
        self.create_derived_table()?;
        for definition in [
            part(2),
            format!("rest AS SELECT * FROM {DERIVED_TABLE} EXCEPT ALL SELECT * FROM part"),
            "whole AS SELECT * FROM part UNION ALL SELECT * FROM rest".to_owned(),
        ] {
            self.feed(Volume::Small, Lag::None);
            self.execute_on_tables(&format!("CREATE MATERIALIZED TABLE {definition}"))?;
        }
        self.check_table("whole")?;
        self.feed(Volume::Small, Lag::None);
        self.execute_on_tables(&format!("ALTER MATERIALIZED TABLE {}", part(3)))?;
        self.execute_on_tables("ALTER MATERIALIZED TABLE whole RENAME TO united")?;
        if let Some(process) = kill {
            self.deployment.kill(process);
            self.deployment.restart(process);
        }
        self.feed(Volume::Small, Lag::None);
        self.check_table("united")?;
        self.execute_on_tables(&format!("DROP MATERIALIZED TABLE {DERIVED_TABLE} CASCADE"))
    }

    fn check_table(&mut self, name: &str) -> Result {
        let expectations = self.expectations();
        self.converge(&expectations)?;
        self.deployment.eventually(|| self.compare_materialized(name, &expectations[0]))
    }
}
