//! The step in which a second job replicates the captured database.

use weir_testkit::database::Product;

use super::Run;
use crate::model::step::{Lag, Migration, Process, TargetSchema, Volume};
use crate::system::deployment::id_of;
use crate::system::servers::Database;
use crate::system::sources::{CAPTURED_COLUMNS, primary_key};
use crate::system::{Result, Symptom};

impl Run<'_> {
    pub(super) fn replicate(&mut self, schema: TargetSchema, kill: Option<Process>) -> Result {
        let name = format!("{}copy{}", self.prefix, self.outcome.steps_started);
        let target = self.servers.create_database(Product::Postgres, name.clone());
        let source = self.origin.options("a|b", &self.job);
        let source = source.replace("'slot.name' = '", "'slot.name' = 'copy_");
        let mut options = target.jdbc_options("127.0.0.1", "{table}");
        if schema != TargetSchema::Created {
            target.sql(&self.dumped_schema());
        }
        if schema == TargetSchema::Enforced {
            options += ", 'sink.triggers' = 'fire'";
        }
        let script = format!("REPLICATE DATABASE ({source}) INTO ({options})");
        let file = self.deployment.cluster.write("replication.sql", &script);
        let job = id_of(&self.deployment.weir(&["run", "-d", &file, "--name", &name])?);
        self.feed(Volume::Small, Lag::None);
        self.await_copy(&job, &target)?;
        self.origin.migrate(Migration::AddColumn);
        if let Some(process) = kill {
            self.deployment.kill(process);
            self.deployment.restart(process);
        }
        self.feed(Volume::Small, Lag::None);
        self.await_copy(&job, &target)?;
        // The comparison of a cutover needs the slot of the job.
        self.deployment.eventually(|| self.deployment.weir(&["cancel", &job]))?;
        self.deployment.eventually(|| self.deployment.weir(&["cutover", &job])).map(drop)
    }

    /// The tables have no references to each other, so each row references itself.
    fn dumped_schema(&self) -> String {
        let key = primary_key(&self.job.setup);
        let columns = format!("{CAPTURED_COLUMNS}, PRIMARY KEY ({key})");
        let create =
            |name| format!("CREATE TABLE {name} ({columns}, FOREIGN KEY ({key}) REFERENCES {name} ON DELETE CASCADE);");
        self.data.tables.iter().map(|table| create(&table.name)).collect()
    }

    fn await_copy(&self, job: &str, target: &Database<'_>) -> Result {
        let source = self.origin.database().expect("a captured database");
        // A new column of the target can be in another position.
        let sorted = |rows: Vec<String>| -> Vec<Vec<String>> {
            let sorted_values = |row: &String| {
                let mut values: Vec<_> = row.split('|').map(str::to_owned).collect();
                values.sort();
                values
            };
            rows.iter().map(sorted_values).collect()
        };
        let queries = self.data.tables.iter().map(|table| format!("SELECT * FROM {} ORDER BY id;", table.name));
        let queries: String = queries.collect();
        let expected = sorted(source.sql(&queries));
        self.deployment.eventually(|| {
            let shown = self.deployment.weir(&["job", "show", job])?;
            if shown["job"]["state"] == "FAILED" {
                return Err(Symptom::JobFailed.with(&shown["job"]["failure"]));
            }
            if sorted(target.sql(&queries)) == expected && shown["job"]["out_of_sync"].is_null() {
                return Ok(());
            }
            Err(Symptom::WrongRows.with(format!("the replica differs: {}", shown["job"]["out_of_sync"])))
        })
    }
}
