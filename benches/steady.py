#!/usr/bin/env python3
"""Measures the cores that a keyed aggregation uses at steady input rates, in a narrow and in a wide job.

For example: benches/run steady narrow --rates 1000 100000
"""

import statistics
import time
from dataclasses import dataclass

from common.cli import Parser, positive, print_header, print_row
from common.system import wait_until
from common.weir import Cluster, cluster

# The number of TaskManagers, and the slots of each. The job uses all slots.
SHAPES = {"narrow": (2, 1), "wide": (16, 4)}
ACHIEVED_RATE_MIN = 0.95
SCRIPT = """
    SET 'parallelism.default' = '{parallelism}';
    SET 'execution.checkpointing.interval' = '10 s';
    CREATE TABLE events (k BIGINT, v BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '{rate}',
        'fields.k.min' = '1', 'fields.k.max' = '1000000', 'fields.v.min' = '1', 'fields.v.max' = '1000');
    CREATE TABLE totals {sink};
    INSERT INTO totals SELECT k, SUM(v) FROM events GROUP BY k;
"""
SINKS = {
    "blackhole": "(k BIGINT, total BIGINT) WITH ('connector' = 'blackhole')",
    "exactly-once": """(k BIGINT, total BIGINT, PRIMARY KEY (k) NOT ENFORCED) WITH ('connector' = 'stream-store',
        'stream' = 'totals', 'changelog.mode' = 'upsert', 'sink.delivery-guarantee' = 'exactly-once')""",
}


@dataclass
class Load:
    """The cores that all processes of a cluster used, and the input rate that the job achieved."""

    cores: float
    rows_per_second: float


def measure(running: Cluster, script: str, warm_up: int, seconds: int) -> Load:
    with running.job(script) as job:
        wait_until(lambda: running.show(job)["rows_in"] > 0, 0.2)
        time.sleep(warm_up)
        first = running.show(job)
        started = time.monotonic()
        before = running.cpu_seconds()
        time.sleep(seconds)
        used = running.cpu_seconds() - before
        elapsed = time.monotonic() - started
        last = running.show(job)
        if last["rows_out"] == first["rows_out"]:
            raise SystemExit("the job has produced no results")
        return Load(used / elapsed, (last["rows_in"] - first["rows_in"]) / elapsed)


def main() -> None:
    parser = Parser(__doc__, SHAPES)
    parser.add_argument("--rates", type=positive, nargs="+", default=[2_000_000, 100_000, 1000], help="input rows per second")
    parser.add_argument("--seconds", type=positive, default=30, help="the duration of a run; use a multiple of the checkpoint interval, 10")
    parser.add_argument("--warm-up", type=positive, default=5, metavar="SECONDS")
    parser.add_argument("--runs", type=positive, default=3)
    parser.add_argument("--buffer-timeout", help="the job's execution.buffer-timeout; by default, each build uses its own")
    parser.add_argument("--sink", choices=SINKS, default="blackhole")
    arguments = parser.parse()
    print_header("Job", "Rows per second", *(f"{name}, {unit}" for name in arguments.builds for unit in ("cores", "achieved rate")))
    for shape in arguments.scenarios:
        task_managers, slots = SHAPES[shape]
        for rate in arguments.rates:
            script = SCRIPT.format(parallelism=task_managers * slots, rate=rate, sink=SINKS[arguments.sink])
            if arguments.buffer_timeout:
                script = f"SET 'execution.buffer-timeout' = '{arguments.buffer_timeout}';{script}"
            loads: dict[str, list[Load]] = {name: [] for name in arguments.builds}
            for name in list(loads) * arguments.runs:
                with cluster(arguments.builds[name], "--slots", str(slots), task_managers=task_managers) as running:
                    running.weir("stream", "create", "totals")
                    loads[name].append(measure(running, script, arguments.warm_up, arguments.seconds))
            cells = []
            for runs in loads.values():
                cores = statistics.median(run.cores for run in runs)
                achieved = statistics.median(run.rows_per_second for run in runs) / rate
                cells += [f"{cores:.3f}" if achieved >= ACHIEVED_RATE_MIN else "overloaded", f"{achieved:.0%}"]
            print_row(f"parallelism {task_managers * slots} on {task_managers} TaskManagers", f"{rate:,}", *cells)


if __name__ == "__main__":
    main()
