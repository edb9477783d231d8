//! `cargo xtask`, the project's own commands. They need only a Rust toolchain. This crate stays small, because every
//! command compiles it first.

mod dist;
mod run;
mod tidy;

use std::process::ExitCode;

use anyhow::{Result, bail};

const USAGE: &str = "\
Usage: cargo xtask COMMAND [ARGUMENTS]

  test [--release] [FILTER…]     build the binaries that tests start, then run all tests
  quickstart [--release] [ARG…]  build the binaries, then run `weir quickstart ARG…`
  sim [SEEDS]                    run so many seeds of the simulations (default 10000)
  random [QUERIES]               compare so many random queries with DuckDB (default 10000)
  updates [SEEDS]                update so many random jobs while killing processes, and compare with DuckDB (default 200)
  steady [CHECKPOINTS]           check that the state of every operator levels off over so many checkpoints (default 10000)
  flink DIR [PART…]              let Flink, which lies or comes into DIR, answer the cases of sql-tests anew: all, or files whose path has PART
  soak [--debug] [--FLAG VALUE…]  chaos test of a cluster of hosts in containers: --minutes (30), --seed, --faults, --report FILE,
                                 --binaries DIRECTORY (those that are there, instead of building)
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
        "test" => run::test(rest),
        "quickstart" => run::quickstart(rest),
        "sim" => run::simulate(rest),
        "random" => run::random(rest),
        "updates" => run::updates(rest),
        "steady" => run::steady(rest),
        "flink" => run::flink(rest),
        "soak" => run::soak(rest),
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
