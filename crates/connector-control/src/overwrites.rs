//! Orders the final commit of a job that replaces the rows of tables among the commits of other jobs.
//!
//! 1. The job locks all of its tables. If one is taken, it releases the others, so that two jobs cannot deadlock.
//! 2. The leader checks that the job has not been ended meanwhile. An outage can delay step 1 for any time, and the job
//!    would then replace the result of a newer one.
//! 3. Each sink records which rows it replaces. Once all have done so, the commit is completed even if the job is ended.
//! 4. The sinks commit, and the job releases the locks.
//!
//! Invariant: no sink changes its table before all sinks of the job have begun, so all of them commit or none does.

use std::sync::Arc;

use weir_types::Result;

use crate::on_own_thread;

/// The replacement of one sink's earlier rows. Every method blocks, and is idempotent.
pub trait Overwrite: Send + Sync {
    /// Takes the table's lock for the job.
    ///
    /// # Errors
    /// `UNAVAILABLE` while another job holds it.
    fn lock(&self) -> Result<()>;

    /// Records the rows that the commit replaces. Rows that other jobs add afterwards remain.
    fn begin(&self) -> Result<()>;

    /// Returns whether [`Overwrite::begin`] has taken effect.
    fn has_begun(&self) -> Result<bool>;

    /// Undoes [`Overwrite::begin`]. The table must still be unchanged.
    fn withdraw(&self) -> Result<()>;

    /// Releases the lock, if the job holds it.
    fn unlock(&self) -> Result<()>;
}

/// The overwrites that one commit of a job performs together.
#[derive(Clone)]
pub struct JobOverwrites(Arc<[Box<dyn Overwrite>]>);

impl FromIterator<Box<dyn Overwrite>> for JobOverwrites {
    fn from_iter<I: IntoIterator<Item = Box<dyn Overwrite>>>(overwrites: I) -> Self {
        Self(overwrites.into_iter().collect())
    }
}

impl JobOverwrites {
    /// Performs steps 1 to 3. `check_running` is step 2.
    ///
    /// # Errors
    /// The error of the step that failed. The call can be repeated.
    pub async fn begin(&self, check_running: impl Future<Output = Result<()>>) -> Result<()> {
        let steps = async {
            self.each(Overwrite::lock).await?;
            if !self.0.is_empty() {
                check_running.await?;
            }
            self.each(Overwrite::begin).await
        };
        let begun = steps.await;
        if begun.is_err()
            && let Err(error) = self.withdraw_unless_begun().await
        {
            tracing::debug!(%error, "could not release the locks of an overwrite that has to wait");
        }
        begun
    }

    /// Gives up the overwrites and their locks, unless all of them have begun.
    ///
    /// # Errors
    /// The error of a sink that is unreachable. The locks of the others are released if possible.
    pub async fn withdraw_unless_begun(&self) -> Result<()> {
        let overwrites = self.0.clone();
        on_own_thread(move || {
            let begun: Vec<Result<bool>> = overwrites.iter().map(|overwrite| overwrite.has_begun()).collect();
            if !begun.contains(&Ok(false)) {
                return first_error(begun);
            }
            first_error(overwrites.iter().map(|overwrite| overwrite.withdraw().and_then(|()| overwrite.unlock())))
        })
        .await
    }

    /// Releases the locks after the commit.
    ///
    /// # Errors
    /// The error of a sink that is unreachable.
    pub async fn unlock(&self) -> Result<()> {
        self.each(Overwrite::unlock).await
    }

    async fn each(&self, step: fn(&(dyn Overwrite + 'static)) -> Result<()>) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let overwrites = self.0.clone();
        on_own_thread(move || overwrites.iter().try_for_each(|overwrite| step(overwrite.as_ref()))).await
    }
}

/// Evaluates all results, also those after an error.
fn first_error<T>(results: impl IntoIterator<Item = Result<T>>) -> Result<()> {
    let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    errors.into_iter().next().map_or(Ok(()), Err)
}
