//! Scenarios and properties of admission, checkpoints, output and scheduling.

#[cfg(test)]
mod admission_properties;
#[cfg(test)]
mod admission_scenarios;
#[cfg(test)]
mod checkpoint_properties;
#[cfg(test)]
mod checkpoint_scenarios;
#[cfg(test)]
mod output_properties;
#[cfg(test)]
mod scenarios;
#[cfg(test)]
mod scheduler_scenarios;
