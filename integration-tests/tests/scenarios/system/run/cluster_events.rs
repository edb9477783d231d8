//! The steps that change the job's surroundings: its quotas, its store and the time.

use std::fs;
use std::time::Duration;

use super::{Effect, Run};
use crate::model::step::{Lag, Process, Volume};
use crate::system::deployment::items;
use crate::system::{Result, Symptom};

const LONGER_THAN_TTL: Duration = Duration::from_hours(40 * 24);
const NAMESPACE: &str = "namespace:default";

impl Run<'_> {
    fn count_savepoints(&self, filter: &[&str]) -> Result<usize> {
        Ok(items(&self.deployment.weir(&[&["snapshots", "list"], filter].concat())?)
            .filter(|it| it["id"].as_str().is_some_and(|id| id.starts_with("sp-")))
            .count())
    }

    pub(super) fn rotate_savepoints(&mut self) -> Result<Effect> {
        // The policy would delete the savepoints of other steps.
        if self.count_savepoints(&[])? > 0 {
            return Ok(Effect::Omitted);
        }
        self.deployment.weir(&["quota", "set", NAMESPACE, "--savepoints", "1"])?;
        self.deployment.weir(&["policy", "set", NAMESPACE, "--every", "1s", "--keep-last", "1"])?;
        self.feed(Volume::Small, Lag::None);
        self.deployment.eventually(|| match self.count_savepoints(&["--deleted"])? {
            0 => Err(Symptom::NoProgress.with("no savepoint is replaced")),
            _ => Ok(()),
        })?;
        self.deployment.weir(&["policy", "remove", NAMESPACE])?;
        self.deployment.weir(&["quota", "set", NAMESPACE, "--remove"])?;
        Ok(Effect::Applied)
    }

    pub(super) fn replace_store(&mut self) -> Result {
        self.create_derived_table()?;
        self.deployment.kill(Process::Store);
        let cluster = &self.deployment.cluster;
        let id = fs::read_to_string(cluster.path("store/id")).expect("an id");
        fs::remove_dir_all(cluster.path("store"))
            .and_then(|()| fs::create_dir(cluster.path("store")))
            .expect("a directory");
        cluster.write("store/id", &id);
        self.feed(Volume::Small, Lag::None);
        self.deployment.restart(Process::Store);
        self.check()?;
        self.check_and_drop_derived_table(&self.expectations()[0])
    }

    pub(super) fn outlast_ttl(&mut self) -> Result {
        self.deployment.operate(&["checkpoint"])?;
        self.deployment.kill(Process::AllTaskManagers);
        self.feed(Volume::Small, Lag::None);
        self.deployment.cluster.advance_ttl_clock(LONGER_THAN_TTL);
        self.deployment.restart(Process::AllTaskManagers);
        Ok(())
    }

    pub(super) fn expire_state(&mut self) -> Result {
        self.feed(Volume::Small, Lag::None);
        if self.job.setup.has_expiring_input() {
            self.await_all_input()?;
        }
        self.check()?;
        // An unaligned checkpoint can precede rows that are still in flight.
        self.deployment.operate(&["savepoint"])?;
        self.deployment.cluster.advance_ttl_clock(LONGER_THAN_TTL);
        self.deployment.operate(&["checkpoint"])?;
        self.job.expired_before = Some(self.data.now());
        Ok(())
    }
}
