#!/usr/bin/env python3
"""Measures the throughput of operators whose state is five times their memory, relative to the same jobs in memory.

The jobs are in spilling/jobs.sql, and read the records of the everyday jobs. A first run of each job finds the size of its state.
"""

import os
import statistics
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from common.cli import Parser, positive, print_header, print_row
from common.system import wait_until
from common.weir import cluster
from everyday import DISCARD, MEMORY_BUDGET, Benchmark, Job, read_jobs, run_weir

JOBS = read_jobs(Path(__file__).with_suffix("") / "jobs.sql")
STATE_PER_MEMORY = 5
REPORT_SECONDS = 3


def with_settings(job: Job, script: str) -> str:
    return f"SET 'table.exec.state.ttl' = '1 h'; {script}" if "ttl" in job.flags else script


def state_mib(programs: str, records: int, job: Job, script: str, _memory_mib: int | None) -> float:
    """Returns the size of a job's state after its last record. The sources stay open, because their end would remove the state."""
    unbounded = with_settings(job, script).replace("'filesystem',", "'filesystem', 'source.monitor-interval' = '1 h',")
    with cluster(programs, environment=os.environ | MEMORY_BUDGET) as running, running.job(unbounded) as job_id:
        wait_until(lambda: running.show(job_id)["rows_in"] >= records)
        time.sleep(REPORT_SECONDS)
        return float(running.show(job_id)["diagnosis"]["measurements"]["state_bytes"]) / 2**20


def run_within(programs: str, memory_mib: int | None, job: Job, script: str, _memory_mib: int | None) -> float:
    return run_weir(programs, job, with_settings(job, script), memory_mib)


def main() -> None:
    parser = Parser(__doc__, JOBS, compares=False)
    parser.add_argument("--records", type=positive, default=1_000_000)
    parser.add_argument("--runs", type=positive, default=1)
    arguments = parser.parse()
    with ExitStack() as stack:
        benchmark = Benchmark(arguments.programs, stack)
        print_header("Job", "State, MiB", "In memory, CPU seconds", "Spilled, CPU seconds", "Relative throughput")
        for name in arguments.scenarios:
            measure = partial(benchmark.run, job=JOBS[name], records=arguments.records, sink=DISCARD)
            size_mib = measure(partial(state_mib, arguments.programs, arguments.records))
            limits = (None, max(1, round(size_mib / STATE_PER_MEMORY)))
            runs = [[measure(partial(run_within, arguments.programs, limit)) for limit in limits] for _ in range(arguments.runs)]
            in_memory, spilled = (statistics.median(seconds) for seconds in zip(*runs, strict=True))
            print_row(name, f"{size_mib:.0f}", f"{in_memory:.2f}", f"{spilled:.2f}", f"{in_memory / spilled:.2f}")


if __name__ == "__main__":
    main()
