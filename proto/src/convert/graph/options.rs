//! Converts job options.

use weir_types::event_time::EventTimeOptions;
use weir_types::function::FunctionId;
use weir_types::graph::{CheckpointRetention, ExpiryRules, InputRules, JobOptions, KeyBound};
use weir_types::ids::Parallelism;
use weir_types::migration::{StateMigration, TableMigration};
use weir_types::{Error, Result};

use super::{column, columns, indices, restart};
use crate::pb::graph::v1 as pb;

impl From<&JobOptions> for pb::JobOptions {
    fn from(options: &JobOptions) -> Self {
        let JobOptions {
            parallelism,
            parallelism_min,
            checkpoint_interval_ms,
            checkpoint_timeout_ms,
            checkpoint_min_pause_ms,
            checkpoints_retained,
            checkpoint_retention,
            checkpoint_failures_tolerated,
            checkpoints_incremental,
            buffer_timeout_ms,
            restart,
            local_time_zone,
            source_idle_timeout_ms,
            event_time: EventTimeOptions { has_partition_lateness, reset_ahead_ms },
            state_ttl_ms,
            state_ttls,
            expiry_rules,
            state_migrations,
            functions,
            overrides,
            table_group,
            holds_input,
            other,
        } = options;
        Self {
            parallelism: parallelism.get(),
            parallelism_min: parallelism_min.map(Parallelism::get),
            checkpoint_interval_ms: *checkpoint_interval_ms,
            checkpoint_timeout_ms: *checkpoint_timeout_ms,
            checkpoint_min_pause_ms: *checkpoint_min_pause_ms,
            checkpoints_retained: *checkpoints_retained,
            checkpoint_retention: pb::CheckpointRetention::from(*checkpoint_retention).into(),
            checkpoint_failures_tolerated: *checkpoint_failures_tolerated,
            buffer_timeout_ms: *buffer_timeout_ms,
            restart_attempts_max: None,
            restart_delay_ms: 0,
            restart: Some(restart.into()),
            local_time_zone: local_time_zone.clone(),
            source_idle_timeout_ms: *source_idle_timeout_ms,
            partition_lateness: *has_partition_lateness,
            reset_watermarks_ahead_ms: *reset_ahead_ms,
            overrides: overrides.clone(),
            table_group: table_group.clone(),
            holds_input: *holds_input,
            other: other.clone().into_iter().collect(),
            full_checkpoints: !checkpoints_incremental,
            state_ttl_ms: *state_ttl_ms,
            functions: functions.iter().map(|(id, function)| (id.0, function.into())).collect(),
            state_migrations: state_migrations.iter().map(|(uid, migration)| (uid.clone(), migration.into())).collect(),
            state_ttls: state_ttls.clone().into_iter().collect(),
            expiry_rules: expiry_rules.iter().map(|(uid, rules)| (uid.clone(), rules.into())).collect(),
        }
    }
}

impl From<&ExpiryRules> for pb::ExpiryRules {
    fn from(ExpiryRules { inputs, expires_versions, key_bound, had_ttl }: &ExpiryRules) -> Self {
        let [left, right] = inputs.each_ref().map(|InputRules { row_key, forwards_deletes, consumer_keys }| {
            Some(pb::expiry_rules::Input {
                has_row_key: row_key.is_some(),
                row_key: row_key.as_deref().map(columns).unwrap_or_default(),
                forwards_deletes: *forwards_deletes,
                consumer_keys: columns(consumer_keys),
            })
        });
        Self {
            left,
            right,
            expires_versions: *expires_versions,
            had_ttl: *had_ttl,
            bounded_key: key_bound.as_ref().map_or(0, |bound| column(bound.key)),
            key_of_time: key_bound.as_ref().map(|bound| (&bound.of_time).into()),
        }
    }
}

impl From<pb::ExpiryRules> for ExpiryRules {
    fn from(rules: pb::ExpiryRules) -> Self {
        let pb::ExpiryRules { left, right, expires_versions, bounded_key, key_of_time, had_ttl } = rules;
        let inputs = [left, right].map(|input| {
            let pb::expiry_rules::Input { has_row_key, row_key, forwards_deletes, consumer_keys } =
                input.unwrap_or_default();
            InputRules {
                row_key: has_row_key.then(|| indices(row_key)),
                forwards_deletes,
                consumer_keys: indices(consumer_keys),
            }
        });
        let key_bound = key_of_time.map(|of_time| KeyBound { key: bounded_key as usize, of_time: of_time.into() });
        Self { inputs, expires_versions, key_bound, had_ttl }
    }
}

impl TryFrom<pb::JobOptions> for JobOptions {
    type Error = Error;

    fn try_from(options: pb::JobOptions) -> Result<Self> {
        let pb::JobOptions {
            parallelism,
            parallelism_min,
            checkpoint_interval_ms,
            checkpoint_timeout_ms,
            checkpoint_min_pause_ms,
            checkpoints_retained,
            checkpoint_retention,
            checkpoint_failures_tolerated,
            buffer_timeout_ms,
            restart_attempts_max,
            restart_delay_ms,
            local_time_zone,
            source_idle_timeout_ms,
            partition_lateness,
            reset_watermarks_ahead_ms,
            overrides,
            table_group,
            holds_input,
            other,
            full_checkpoints,
            restart,
            state_ttl_ms,
            state_ttls,
            expiry_rules,
            state_migrations,
            functions,
        } = options;
        let checkpoint_retention = pb::CheckpointRetention::try_from(checkpoint_retention)
            .map_err(|_| Error::invalid("the job has an unknown checkpoint retention mode"))?;
        Ok(Self {
            parallelism: Parallelism::new(parallelism)?,
            parallelism_min: parallelism_min.map(Parallelism::new).transpose()?,
            checkpoint_interval_ms,
            checkpoint_timeout_ms,
            checkpoint_min_pause_ms,
            checkpoints_retained,
            checkpoint_retention: checkpoint_retention.into(),
            checkpoint_failures_tolerated,
            buffer_timeout_ms,
            restart: restart
                .map_or_else(|| restart::of_older_build(restart_attempts_max, restart_delay_ms), Into::into),
            local_time_zone,
            source_idle_timeout_ms,
            event_time: EventTimeOptions {
                has_partition_lateness: partition_lateness,
                reset_ahead_ms: reset_watermarks_ahead_ms,
            },
            overrides,
            table_group,
            holds_input,
            other: other.into_iter().collect(),
            checkpoints_incremental: !full_checkpoints,
            state_ttl_ms,
            functions: functions
                .into_iter()
                .map(|(id, function)| Ok((FunctionId(id), function.try_into()?)))
                .collect::<Result<_>>()?,
            state_migrations: state_migrations.into_iter().map(|(uid, migration)| (uid, migration.into())).collect(),
            state_ttls: state_ttls.into_iter().collect(),
            expiry_rules: expiry_rules.into_iter().map(|(uid, rules)| (uid, rules.into())).collect(),
        })
    }
}

impl From<&StateMigration> for pb::StateMigration {
    fn from(StateMigration { from, tables }: &StateMigration) -> Self {
        let table = |TableMigration { from, to, columns, filters, seen_bits, computed }| pb::TableMigration {
            computed: computed.iter().map(|(id, expr)| (id.clone(), expr.into())).collect(),
            from,
            to,
            columns,
            filters: filters.iter().map(Into::into).collect(),
            seen_bits,
        };
        Self { from: from.clone(), tables: tables.iter().cloned().map(table).collect() }
    }
}

impl From<pb::StateMigration> for StateMigration {
    fn from(pb::StateMigration { from, tables }: pb::StateMigration) -> Self {
        let table = |pb::TableMigration { from, to, columns, filters, seen_bits, computed }| TableMigration {
            computed: computed.into_iter().map(|(id, expr)| (id, expr.into())).collect(),
            from,
            to,
            columns,
            filters: filters.into_iter().map(Into::into).collect(),
            seen_bits,
        };
        Self { from, tables: tables.into_iter().map(table).collect() }
    }
}

impl From<CheckpointRetention> for pb::CheckpointRetention {
    fn from(retention: CheckpointRetention) -> Self {
        match retention {
            CheckpointRetention::Never => Self::Never,
            CheckpointRetention::IfFailed => Self::IfFailed,
            CheckpointRetention::IfFailedOrCancelled => Self::IfFailedOrCancelled,
        }
    }
}

impl From<pb::CheckpointRetention> for CheckpointRetention {
    fn from(retention: pb::CheckpointRetention) -> Self {
        match retention {
            pb::CheckpointRetention::Never => Self::Never,
            pb::CheckpointRetention::IfFailed => Self::IfFailed,
            pb::CheckpointRetention::IfFailedOrCancelled => Self::IfFailedOrCancelled,
        }
    }
}
