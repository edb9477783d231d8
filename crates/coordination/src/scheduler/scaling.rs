//! Decides the parallelism of a job. A job runs at its requested parallelism. If it is allowed to, it scales down while
//! slots are missing, and scales up again when they become available.

use weir_types::ids::{ChainId, Parallelism};
use weir_types::time::Millis;

/// Whether a job that is to be deployed lacks slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shortage {
    /// No shortage is known.
    None,
    /// The job waits for more slots until this time.
    Until(Millis),
    /// The wait is over, and the job accepts the available slots.
    Over,
}

/// The parallelism of one job.
#[derive(Debug)]
pub(super) struct Scaling {
    /// The chains, each with its maximum parallelism.
    chains: Vec<(ChainId, Option<Parallelism>)>,
    wanted: Parallelism,
    /// The minimum parallelism, or `None` if the job runs only at `wanted`.
    least: Option<Parallelism>,
    /// The parallelism of the latest attempt.
    current: Parallelism,
    shortage: Shortage,
    /// A different parallelism that the available slots allow, and the time since which they have allowed it.
    room: Option<(Parallelism, Millis)>,
    /// Whether a scale-up has been requested and is still pending.
    growing: bool,
}

impl Scaling {
    pub(super) fn new(
        chains: Vec<(ChainId, Option<Parallelism>)>,
        wanted: Parallelism,
        least: Option<Parallelism>,
        current: Parallelism,
    ) -> Self {
        Self { chains, wanted, least, current, shortage: Shortage::None, room: None, growing: false }
    }

    pub(super) fn current(&self) -> Parallelism {
        self.current
    }

    pub(super) fn is_as_wanted(&self) -> bool {
        self.current == self.wanted
    }

    /// Returns the parallelism of each chain at this job parallelism.
    pub(super) fn chains_at(&self, parallelism: Parallelism) -> Vec<(ChainId, Parallelism)> {
        let at = |max: Option<Parallelism>| max.map_or(parallelism, |max| max.min(parallelism));
        self.chains.iter().map(|(chain, max)| (*chain, at(*max))).collect()
    }

    /// Returns the number of slots needed for the target parallelism.
    pub(super) fn slots_wanted(&self) -> usize {
        self.slots_at(self.wanted)
    }

    /// Returns the minimum number of slots with which the job can start.
    pub(super) fn slots_least(&self) -> usize {
        self.slots_at(self.least.unwrap_or(self.wanted))
    }

    fn slots_at(&self, parallelism: Parallelism) -> usize {
        self.chains_at(parallelism).iter().map(|(_, parallelism)| parallelism.get() as usize).max().unwrap_or(0)
    }

    /// Returns the highest parallelism, up to the target, that fits into `slots`.
    fn most_in(&self, slots: usize) -> Option<Parallelism> {
        if self.slots_wanted() <= slots {
            return Some(self.wanted);
        }
        // The widest chain does not fit, so the number of slots limits the parallelism.
        u32::try_from(slots).ok().and_then(|slots| Parallelism::new(slots).ok())
    }

    /// Returns the parallelism of the next attempt given `free` slots, or `None` if the job must wait. After `wait_ms`,
    /// a job with a minimum parallelism accepts any parallelism at or above it.
    pub(super) fn fit(&mut self, now: Millis, free: usize, wait_ms: u64) -> Option<Parallelism> {
        let most = self.most_in(free);
        if most == Some(self.wanted) {
            return most;
        }
        match self.shortage {
            Shortage::None => self.shortage = Shortage::Until(now.plus(wait_ms)),
            Shortage::Until(at) if at <= now => self.shortage = Shortage::Over,
            Shortage::Until(_) | Shortage::Over => {}
        }
        let least = self.least.filter(|_| self.shortage == Shortage::Over)?;
        most.filter(|most| *most >= least)
    }

    /// Ends the wait for slots when it is due, even if the job cannot be deployed now.
    pub(super) fn tick(&mut self, now: Millis) {
        if matches!(self.shortage, Shortage::Until(at) if at <= now) {
            self.shortage = Shortage::Over;
        }
    }

    /// Records that an attempt starts with this parallelism.
    pub(super) fn started(&mut self, parallelism: Parallelism) {
        self.current = parallelism;
        self.shortage = Shortage::None;
        self.room = None;
        self.growing = false;
    }

    /// Sets the target parallelism.
    pub(super) fn want(&mut self, parallelism: Parallelism) {
        self.wanted = parallelism;
        self.room = None;
    }

    /// Records a restart for a rescale. The next attempt uses the available slots without waiting for more.
    pub(super) fn restarts(&mut self) {
        self.shortage = Shortage::Over;
    }

    /// Returns whether a running job should restart because `slots` have allowed a different parallelism for
    /// `stable_ms`. That is usually higher, but is lower if a previous JobManager did not finish a scale-down.
    pub(super) fn grows(&mut self, now: Millis, slots: usize, stable_ms: u64) -> bool {
        let other = self.most_in(slots).filter(|most| *most != self.current && !self.growing);
        self.room = match (other, self.room) {
            (Some(other), Some((known, since))) if known == other => Some((other, since)),
            (Some(other), _) => Some((other, now)),
            (None, _) => None,
        };
        if self.room.is_some_and(|(_, since)| now.since(since) >= stable_ms) {
            self.room = None;
            self.growing = true;
            return true;
        }
        false
    }

    /// Returns whether the job would run at a different parallelism with `slots` slots, including its own.
    pub(super) fn differs_in(&self, slots: usize) -> bool {
        self.most_in(slots).is_some_and(|most| most != self.current)
    }

    /// Resets the stabilization timer while the job cannot scale up.
    pub(super) fn has_no_room(&mut self) {
        self.room = None;
    }

    /// Clears the pending scale-up.
    pub(super) fn did_not_grow(&mut self) {
        self.growing = false;
    }

    /// Returns the time left before the job accepts a lower parallelism.
    pub(super) fn waits_ms(&self, now: Millis) -> Option<u64> {
        match self.shortage {
            Shortage::Until(at) if self.least.is_some() => Some(at.since(now)),
            _ => None,
        }
    }

    /// Returns when the wait for slots or the stabilization period ends, whichever is first.
    pub(super) fn next_deadline(&self, stable_ms: u64) -> Option<Millis> {
        let short = match self.shortage {
            Shortage::Until(at) if self.least.is_some() => Some(at),
            _ => None,
        };
        [short, self.room.map(|(_, since)| since.plus(stable_ms))].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parallelism(value: u32) -> Parallelism {
        Parallelism::new(value).unwrap()
    }

    proptest! {
        #[test]
        fn chosen_parallelism_is_the_largest_that_fits(
            maxima in prop::collection::vec(prop::option::of(1u32..6), 1..4),
            wanted in 1u32..9,
            least in prop::option::of(1u32..9),
            free in 0usize..10,
        ) {
            let chains = maxima.iter().enumerate().map(|(id, max)| (ChainId(id as u32), max.map(parallelism))).collect();
            let least = least.map(|least| parallelism(least.min(wanted)));
            let mut scaling = Scaling::new(chains, parallelism(wanted), least, parallelism(wanted));
            let fits = |of: &Scaling, p: u32| of.slots_at(parallelism(p)) <= free;
            if let Some(first) = scaling.fit(Millis(0), free, 10) {
                prop_assert!(first.get() == wanted && fits(&scaling, wanted));
            }
            match scaling.fit(Millis(10), free, 10) {
                Some(found) => {
                    prop_assert!(fits(&scaling, found.get()) && least.is_none_or(|least| found >= least));
                    prop_assert!(found.get() == wanted || !fits(&scaling, found.get() + 1));
                }
                None => {
                    let low = least.map_or(wanted, Parallelism::get);
                    prop_assert!((low..=wanted).all(|p| !fits(&scaling, p)));
                }
            }
        }
    }

    #[test]
    fn scale_up_waits_for_stable_capacity_and_is_retried() {
        let chains = vec![(ChainId(0), None)];
        let mut scaling = Scaling::new(chains, parallelism(4), Some(parallelism(1)), parallelism(1));
        assert!(!scaling.grows(Millis(0), 2, 100));
        assert_eq!(scaling.next_deadline(100), Some(Millis(100)));
        assert!(!scaling.grows(Millis(90), 3, 100), "there is more room: its time begins anew");
        assert!(!scaling.grows(Millis(189), 3, 100));
        assert!(scaling.grows(Millis(190), 3, 100));
        assert!(!scaling.grows(Millis(500), 3, 100), "it is under way");
        assert_eq!(scaling.next_deadline(100), None);
        scaling.did_not_grow();
        assert!(!scaling.grows(Millis(501), 3, 100) && scaling.grows(Millis(601), 3, 100));
        assert!(scaling.differs_in(2) && !scaling.differs_in(1));
    }

    #[test]
    fn job_above_its_target_parallelism_scales_down() {
        let chains = vec![(ChainId(0), None)];
        let mut scaling = Scaling::new(chains, parallelism(1), None, parallelism(3));
        assert!(!scaling.grows(Millis(0), 3, 100) && scaling.grows(Millis(100), 3, 100));
        assert!(scaling.differs_in(3));
    }
}
