//! Predicts whether the streams that sinks will create meet the quota on partitions, which the store enforces.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::quota::{QuotaDimension, QuotaLevel, Quotas, StreamUsage};
use weir_types::stream::StreamName;

/// The streams that do not exist yet, with their numbers of partitions.
pub type NewStreams = BTreeMap<StreamName, u32>;

/// The partitions of each level after some planned streams have been created.
#[derive(Debug, Default)]
pub struct PartitionForecast {
    usage: BTreeMap<QuotaLevel, StreamUsage>,
    created: BTreeSet<StreamName>,
}

impl PartitionForecast {
    /// Starts a forecast from the usage that the store has reported.
    pub fn new(usage: BTreeMap<QuotaLevel, StreamUsage>) -> Self {
        Self { usage, created: BTreeSet::new() }
    }

    /// Adds streams, except those that were added before. Streams have an `owner` only in a cluster with authentication.
    ///
    /// # Errors
    /// `QUOTA_EXCEEDED`.
    pub fn create(&mut self, quotas: &Quotas, owner: Option<&str>, streams: &NewStreams) -> Result<()> {
        for (stream, &partitions) in streams.iter().filter(|(stream, _)| self.created.insert((*stream).clone())) {
            let levels = [QuotaLevel::Cluster, QuotaLevel::Namespace(stream.scope().to_owned())];
            for level in levels.into_iter().chain(owner.map(|owner| QuotaLevel::Owner(owner.to_owned()))) {
                let usage = self.usage.entry(level.clone()).or_default();
                let checked = quotas.check(&level, QuotaDimension::Partitions, partitions.into(), || usage.partitions);
                checked.map_err(|error| {
                    error.with_hint(format!(
                        "The job would create stream {stream}. Lower 'sink.partitions', delete a stream, or raise the \
                         limit with `weir quota set`."
                    ))
                })?;
                usage.partitions += u64::from(partitions);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use weir_types::Code;
    use weir_types::quota::QuotaLimits;

    use super::*;

    #[test]
    fn planned_streams_add_up_and_count_once() {
        let level = QuotaLevel::Namespace("shop".to_owned());
        let mut quotas = Quotas::default();
        quotas.set.insert(level.clone(), QuotaLimits { partitions: Some(4), ..QuotaLimits::default() });
        let mut forecast = PartitionForecast::new([(level, StreamUsage { partitions: 1, bytes: 0 })].into());
        let mut create = |stream: &str, partitions| {
            forecast.create(&quotas, None, &[(stream.parse().unwrap(), partitions)].into()).map_err(|error| error.code)
        };
        assert_eq!(create("shop/a", 2), Ok(()));
        assert_eq!(create("shop/a", 2), Ok(()));
        assert_eq!(create("other/b", 9), Ok(()));
        assert_eq!(create("shop/b", 2), Err(Code::QuotaExceeded));
    }
}
