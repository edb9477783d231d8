//! Chooses the [clock](Clock) of each operator of a subtask, and controls the clocks that differ from the system's.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_operators::clock::{BarrierClock, Clock, TtlClock, stored_ttl_time_ms};
use weir_types::graph::{Operator, OperatorSpec};
use weir_types::ids::OperatorUid;
use weir_types::materialized::has_tables;

use crate::chain::FrozenOperator;
use crate::plan::SubtaskPlan;

#[derive(Default)]
pub(super) struct OperatorClocks {
    /// Each operator has its own, because an update can combine state from several snapshots.
    ttls: BTreeMap<OperatorUid, Arc<TtlClock>>,
    pub(super) barriers: Option<Arc<BarrierClock>>,
}

impl OperatorClocks {
    /// Creates the clock of an operator.
    pub(super) fn add(&mut self, plan: &SubtaskPlan, operator: &Operator) -> Clock {
        let Some(uid) = &operator.uid else { return Clock::Machine };
        // Tables are read at checkpoints. A serial filter must not hold rows until then, because that would change their order.
        if matches!(operator.spec, OperatorSpec::TemporalFilter(_))
            && has_tables(&plan.graph)
            && operator.parallelism_max.is_none()
        {
            let clock = self.barriers.get_or_insert_default();
            clock.advance(Clock::Machine.now_ms());
            return Clock::Barrier(Arc::clone(clock));
        }
        let stored_ms = plan.restore.as_ref().and_then(|restore| {
            let origin = restore.migrations.get(uid).map_or(Some(uid), |migration| migration.from.as_ref())?;
            stored_ttl_time_ms(restore.operators.iter().filter(|part| part.uid == *origin))
        });
        if plan.graph.shortest_ttl_ms(operator).is_none() {
            return Clock::Machine;
        }
        let clock = Arc::new(TtlClock::resuming(stored_ms));
        self.ttls.insert(uid.clone(), Arc::clone(&clock));
        Clock::Ttl(clock)
    }

    pub(super) fn pause_ttls(&self, duration_ms: u64) {
        self.ttls.values().for_each(|clock| clock.pause(duration_ms));
    }

    /// Passes the time of a barrier to the operators that follow it, and returns whether their timers may have become due.
    pub(super) fn advance(&self, time_ms: i64) -> bool {
        self.barriers.as_ref().is_some_and(|clock| clock.advance(time_ms))
    }

    /// Adds the times of the TTL clocks to a snapshot.
    pub(super) fn record_in(&self, frozen: &mut [FrozenOperator]) {
        for operator in frozen {
            operator.ttl_time_ms = self.ttls.get(&operator.uid).map(|clock| Clock::Ttl(Arc::clone(clock)).now_ms());
        }
    }
}
