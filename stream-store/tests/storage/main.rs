//! Tests of the log: torn writes, flipped bits, full disks, failed fsyncs, restarts and retention.

#[cfg(test)]
mod compaction;
#[cfg(test)]
mod damage;
#[cfg(test)]
mod descriptors;
#[cfg(test)]
mod disks;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod lying;
#[cfg(test)]
mod pins;
#[cfg(test)]
mod quotas;
#[cfg(test)]
mod retention;
