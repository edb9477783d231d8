//! Tests of the log: torn writes, flipped bits, full disks, failed fsyncs, restarts and retention.

mod compaction;
mod damage;
mod descriptors;
mod disks;
mod fixture;
mod lying;
mod pins;
mod quotas;
mod retention;
