//! `cargo xtask`, the project's own commands. They need only a Rust toolchain. This crate stays small, because every
//! command compiles it first.

mod deployment;
mod dist;
mod run;
mod suite;
mod tidy;

use std::process::ExitCode;

use anyhow::{Result, bail};

const USAGE: &str = "\
Usage: cargo xtask COMMAND [ARGUMENTS]

  test [--release] [FLAG…] [FILTER…]
                                 run the quick in-process and cluster tests, or those whose name contains a FILTER
      --all                      add all other tests, and fetch the external servers that the selected tests need
      --full-size                use many more rows, seeds and steps
      --resume                   omit the tests that have already passed
      --jobs COUNT               run this many tests at the same time (one more than the number of cores)
  quickstart [--release] [ARG…]  build the binaries, then run `weir quickstart ARG…`
  sim [SEEDS]                    run this many seeds of the simulations (default 10000)
  random [QUERIES]               compare this many random queries with DuckDB (default 10000)
  scenarios [--FLAG VALUE…]      run random jobs with operations and faults, and compare them with DuckDB: --minutes (30),
                                 --count, --seed, --with FEATURES, --script JSON, --threads (2), --timeout SECONDS (30),
                                 --shrink RUNS (30), --binaries DIRECTORY
  steady [CHECKPOINTS]           check that the state of every operator levels off over this many checkpoints (default 10000)
  flink DIR [PART…]              recompute the expected results of sql-tests with Flink, which is downloaded to DIR if necessary;
                                 PART selects files by their path
  soak [--debug] [--FLAG VALUE…]  chaos test of a cluster of hosts in containers: --minutes (30), --seed, --faults, --report FILE,
                                 --binaries DIRECTORY (those that are there, instead of building)
  upgrade [--from COMMIT]        upgrade a cluster of that release (a8134187) server by server under load, and check its output
  chart-api                      install and upgrade the Helm chart on a Kubernetes API server
  chart-pods                     run the chart's pods in containers, and a job with functions on them
  tidy                           check what neither rustc nor clippy checks
  bench [ARG…]                   run the micro-benchmarks, as `cargo bench` would with ARG…
  dist [--glibc VERSION]         make packages in target/dist: an archive, a .deb and an .rpm, for machines with this C library
                                 or a newer one (default 2.31; `host` is that of this machine, and needs no Python)";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match dispatch(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(arguments: &[String]) -> Result<()> {
    let Some((command, rest)) = arguments.split_first() else { bail!("no command given\n\n{USAGE}") };
    match command.as_str() {
        "test" => suite::run(rest),
        "quickstart" => run::quickstart(rest),
        "sim" => run::simulate(rest),
        "random" => run::random(rest),
        "scenarios" => run::scenarios(rest),
        "steady" => run::steady(rest),
        "flink" => run::flink(rest),
        "soak" => run::soak(rest),
        "upgrade" => deployment::test("rolling_upgrade.py", rest),
        "chart-api" => deployment::test("chart_api.py", rest),
        "chart-pods" => deployment::test("chart_pods.py", rest),
        "tidy" => tidy::check(),
        "bench" => run::bench(rest),
        "dist" => dist::run(rest),
        "help" | "--help" | "-h" => {
            println!("{USAGE}");
            Ok(())
        }
        other => bail!("unknown command {other:?}\n\n{USAGE}"),
    }
}
