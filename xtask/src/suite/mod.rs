//! `cargo xtask test`, which builds the tests, selects some or all of them, and runs each in its own process.
//!
//! `cargo test` runs one program at a time and has no timeout, and cargo-nextest is not part of a Rust toolchain.
//! Neither can count a test as skipped once it has found a server missing.

mod inventory;
mod pool;
mod report;
mod selection;

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::run::{BIN_DIR_VARIABLE, EXTERNAL_VARIABLE, Profile, build_binaries, cargo, succeed, target_directory};
use pool::Pool;
use report::Report;
use selection::Options;

pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let started = Instant::now();
    let (profile, arguments) = Profile::take(arguments);
    let options = Options::parse(arguments)?;
    let binaries = match std::env::var_os(BIN_DIR_VARIABLE) {
        Some(given) => std::path::absolute(given)?,
        None => build_binaries(profile)?,
    };
    let mut tests = inventory::build(profile)?;
    selection::check_groups(&tests)?;
    let total = tests.len();
    tests.retain(|test| options.selects(&test.id));
    if tests.is_empty() {
        bail!("no test has {} in its name", options.filters.join(" or "));
    }
    let target = target_directory()?;
    let size = if options.full_size { "full" } else { "small" };
    let results = target.join(profile.directory()).join(format!("test-results-{size}.tsv"));
    if !options.resumes {
        fs::write(&results, "")?;
    }
    let mut report = Report::open(&results)?;
    tests.retain(|test| !report.has_passed_before(&test.id));

    println!("\nrunning {} tests", tests.len());
    let environment = vec![
        (BIN_DIR_VARIABLE, binaries.into()),
        (EXTERNAL_VARIABLE, if options.all { "fetch" } else { "skip" }.into()),
        ("WEIR_TEST_SIZE", size.into()),
    ];
    // In its full size, the test of 200 views takes half an hour with debug programs on a slow machine.
    let timeout = Duration::from_mins(if options.full_size { 90 } else { 20 });
    Pool::new(&target, options.jobs, timeout, environment)?.run(&tests, |test, result| report.add(&test.id, result))?;
    report.conclude(total - tests.len(), started.elapsed())?;
    if options.all && options.filters.is_empty() {
        succeed(cargo().args(["test", "--workspace", "--locked", "--quiet", "--doc"]).args(profile.flags()))?;
    }
    Ok(())
}
