//! Keeps free slots for the jobs that are between two attempts.
//!
//! A job whose TaskManagers are all available gets its slots back. A displaced job, which has lost a TaskManager, comes
//! next, and a job that has never run comes last. Claims are counts and never block a job of the same rank, because two
//! jobs that each held half of the remaining slots would wait for ever.

/// The free slots that one job needs to run as before.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) slots: usize,
    pub(super) is_displaced: bool,
}

/// The sums of all claims.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Claims {
    intact: usize,
    displaced: usize,
}

impl Claims {
    pub(super) fn of(claims: impl Iterator<Item = Claim>) -> Self {
        let mut sums = Self::default();
        claims.for_each(|claim| *sums.sum_with(claim) += claim.slots);
        sums
    }

    /// Removes the claim of a job that has been deployed.
    pub(super) fn settle(&mut self, claim: Claim) {
        let sum = self.sum_with(claim);
        *sum = sum.saturating_sub(claim.slots);
    }

    /// Returns how many of the `free` slots a job with the claim `own` may take.
    pub(super) fn available(self, free: usize, own: Option<Claim>) -> usize {
        let unclaimed = free.saturating_sub(self.intact + self.displaced);
        match own {
            None => unclaimed,
            Some(Claim { slots, is_displaced: true }) => free.saturating_sub(self.intact).min(slots + unclaimed),
            Some(Claim { slots, is_displaced: false }) => free.min(slots + unclaimed),
        }
    }

    fn sum_with(&mut self, claim: Claim) -> &mut usize {
        if claim.is_displaced { &mut self.displaced } else { &mut self.intact }
    }
}
