//! Builds the options of the autoscaler from Flink's `job.autoscaler.*` keys.

use weir_types::autoscaler::AutoscalerOptions;
use weir_types::ids::Parallelism;
use weir_types::{Error, Result};

use super::{Settings, SpanKey, TextKey, positive};

const BOOLEAN: &str = "'true' or 'false'";
const FRACTION: &str = "a number from 0 to 1";
const TARGET: &str = "a number above 0, up to 1";
const COUNT: &str = "a positive integer";
const DURATION: &str = "a duration such as '5 min'";

/// The parsed options. The bounds of the utilization follow its target unless they are set.
#[derive(Clone, Debug, Default)]
pub(super) struct AutoscalerSettings {
    options: AutoscalerOptions,
    utilization_min: Option<f64>,
    utilization_max: Option<f64>,
    boundary: Option<f64>,
}

impl AutoscalerSettings {
    /// Returns the effective options.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if they contradict each other.
    pub(super) fn options(&self) -> Result<AutoscalerOptions> {
        let defaults = AutoscalerOptions::default();
        let target = self.options.utilization_target;
        let factor = target / defaults.utilization_target;
        let min = self.boundary.map_or(defaults.utilization_min * factor, |boundary| (target - boundary).max(0.0));
        let max = self.boundary.map_or(defaults.utilization_max * factor, |boundary| target + boundary).min(1.0);
        let options = AutoscalerOptions {
            utilization_min: self.utilization_min.unwrap_or(min),
            utilization_max: self.utilization_max.unwrap_or(max),
            ..self.options
        };
        if !(options.utilization_min..=options.utilization_max).contains(&target) {
            return Err(Error::invalid(format!("the autoscaler's target utilization {target} is outside its bounds"))
                .with_hint("Set 'job.autoscaler.utilization.min' below the target, and '.max' above it."));
        }
        if options.parallelism_min > options.parallelism_max {
            return Err(Error::invalid("the autoscaler's minimum parallelism exceeds its maximum")
                .with_hint("Raise 'job.autoscaler.vertex.max-parallelism', or lower '.min-parallelism'."));
        }
        Ok(options)
    }
}

pub(super) const TEXTS: &[TextKey] = &[
    ("job.autoscaler.enabled", BOOLEAN, |settings, value| {
        settings.autoscaler.options.is_enabled = value.to_lowercase().parse().ok()?;
        Some(())
    }),
    ("job.autoscaler.scaling.enabled", BOOLEAN, |settings, value| {
        settings.autoscaler.options.is_scaling_enabled = value.to_lowercase().parse().ok()?;
        Some(())
    }),
    ("job.autoscaler.utilization.target", TARGET, target),
    ("job.autoscaler.target.utilization", TARGET, target),
    ("job.autoscaler.target.utilization.boundary", FRACTION, |settings, value| {
        settings.autoscaler.boundary = Some(fraction(value)?);
        Some(())
    }),
    ("job.autoscaler.utilization.min", FRACTION, |settings, value| {
        settings.autoscaler.utilization_min = Some(fraction(value)?);
        Some(())
    }),
    ("job.autoscaler.utilization.max", FRACTION, |settings, value| {
        settings.autoscaler.utilization_max = Some(fraction(value)?);
        Some(())
    }),
    ("job.autoscaler.scale-down.max-factor", FRACTION, |settings, value| {
        settings.autoscaler.options.scale_down_factor_max = fraction(value)?;
        Some(())
    }),
    ("job.autoscaler.scale-up.max-factor", "a number that is not negative", |settings, value| {
        settings.autoscaler.options.scale_up_factor_max =
            value.parse().ok().filter(|factor| (0.0..=f64::MAX).contains(factor))?;
        Some(())
    }),
    ("job.autoscaler.vertex.min-parallelism", COUNT, |settings, value| {
        settings.autoscaler.options.parallelism_min = Parallelism::new(value.parse().ok()?).ok()?.get();
        Some(())
    }),
    ("job.autoscaler.vertex.max-parallelism", COUNT, |settings, value| {
        settings.autoscaler.options.parallelism_max = Parallelism::new(value.parse().ok()?).ok()?.get();
        Some(())
    }),
    ("job.autoscaler.scaling.effectiveness.detection.enabled", BOOLEAN, |settings, value| {
        settings.autoscaler.options.detects_ineffective_steps = value.to_lowercase().parse().ok()?;
        Some(())
    }),
    ("job.autoscaler.scaling.effectiveness.threshold", FRACTION, |settings, value| {
        settings.autoscaler.options.effectiveness_threshold = fraction(value)?;
        Some(())
    }),
];

pub(super) const SPANS: &[SpanKey] = &[
    ("job.autoscaler.stabilization.interval", DURATION, |settings, ms| {
        settings.autoscaler.options.stabilization_ms = ms;
        Some(())
    }),
    ("job.autoscaler.metrics.window", "a duration above 0, such as '5 min'", |settings, ms| {
        settings.autoscaler.options.window_ms = positive(ms)?;
        Some(())
    }),
    ("job.autoscaler.scale-down.interval", DURATION, |settings, ms| {
        settings.autoscaler.options.scale_down_interval_ms = ms;
        Some(())
    }),
    ("job.autoscaler.catch-up.duration", DURATION, |settings, ms| {
        settings.autoscaler.options.catch_up_ms = ms;
        Some(())
    }),
    ("job.autoscaler.backlog-processing.lag-threshold", DURATION, |settings, ms| {
        settings.autoscaler.options.backlog_threshold_ms = ms;
        Some(())
    }),
    ("job.autoscaler.restart.time", DURATION, |settings, _| {
        settings.warnings.push("option 'job.autoscaler.restart.time' has no effect in Weir and is ignored".to_owned());
        Some(())
    }),
];

fn target(settings: &mut Settings, value: &str) -> Option<()> {
    settings.autoscaler.options.utilization_target = fraction(value).filter(|target| *target > 0.0)?;
    Some(())
}

fn fraction(value: &str) -> Option<f64> {
    value.parse().ok().filter(|fraction| (0.0..=1.0).contains(fraction))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Result<Settings> {
        let pairs: Vec<_> =
            pairs.iter().map(|(key, value)| (format!("job.autoscaler.{key}"), (*value).to_owned())).collect();
        Settings::of(pairs.iter().map(|(key, value)| (key, value)))
    }

    #[test]
    fn an_autoscaled_job_stores_its_options_and_has_a_parallel_plan() {
        assert!(settings(&[]).unwrap().options.other.is_empty());
        let job =
            settings(&[("enabled", "true"), ("target.utilization", "0.35"), ("metrics.window", "2 min")]).unwrap();
        let options = AutoscalerOptions::of(&job.options);
        assert_eq!((options.window_ms, options.utilization_min), (120_000, 0.225));
        assert!(job.options.has_parallel_plan());
    }

    #[test]
    fn invalid_and_contradictory_values_are_rejected() {
        for pair in [
            ("utilization.target", "0"),
            ("utilization.target", "NaN"),
            ("utilization.min", "0.9"),
            ("scale-up.max-factor", "inf"),
            ("metrics.window", "0 s"),
            ("vertex.min-parallelism", "201"),
        ] {
            assert!(settings(&[pair]).is_err(), "{pair:?}");
        }
    }
}
