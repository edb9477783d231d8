#!/usr/bin/env python3
"""Measures `weir update` for an added aggregate call: the pauses in output, and the CPU time against a fresh run.

For example: benches/run update --keys 10000000 --rows-per-key 4
"""

import os
import time
from collections import defaultdict

from common.cli import Parser, positive
from common.system import wait_until
from common.weir import Cluster, cluster

TASKMANAGER = ("tm-1",)
POLL_SECONDS = 0.05
NEW_CALLS = {"n": "COUNT(*)", "total": "SUM(v)"}


def events(options: str = "") -> str:
    return f"CREATE TABLE events (k BIGINT, v BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'bench/in'{options});"


def generator(keys: int, rows: int, rate: int) -> str:
    return f"""{events()}
        CREATE TABLE numbers (n BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '{rate}',
          'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '{rows}');
        INSERT INTO events SELECT MOD(n, {keys}), n FROM numbers;"""


def aggregation(calls: dict[str, str], stream: str, options: str = "") -> str:
    columns = ", ".join(f"{name} BIGINT" for name in calls)
    return f"""{events(options)}
        CREATE TABLE totals (k BIGINT, {columns}, PRIMARY KEY (k) NOT ENFORCED)
          WITH ('connector' = 'stream-store', 'stream' = '{stream}', 'changelog.mode' = 'upsert');
        INSERT INTO totals SELECT k, {", ".join(calls.values())} FROM events GROUP BY k;"""


def follow(running: Cluster, job: str) -> None:
    """Prints the duration, CPU time and longest pause of each step. A pause counts for the step in which it ends."""
    steps: dict[str, list[float]] = defaultdict(lambda: [0.0, 0.0, 0.0])
    end = -1
    polled_at = written_at = time.monotonic()
    cpu = running.cpu_seconds(TASKMANAGER)
    while True:
        time.sleep(POLL_SECONDS)
        new_end = running.ask("stream", "describe", "bench/out")["partitions"][0]["end"]
        now = time.monotonic()
        update = running.ask("update", job, "--status")
        if update["failure"]:
            raise SystemExit(update["failure"])
        step = steps[update["state"].replace("COMPLETED", "SWITCHING")]
        used = running.cpu_seconds(TASKMANAGER) - cpu
        cpu += used
        step[0] += now - polled_at
        step[1] += used
        polled_at = now
        if new_end > end:
            step[2] = max(step[2], now - written_at)
            end = new_end
            written_at = now
            if update["state"] == "COMPLETED":
                break
    for state, (seconds, used, pause) in steps.items():
        print(f"{state}: {seconds:.2f} s, {used:.2f} CPU s, longest pause in output {pause:.2f} s")


def main() -> None:
    parser = Parser(__doc__, compares=False)
    parser.add_argument("--keys", type=positive, default=10_000_000)
    parser.add_argument("--rows-per-key", type=positive, default=4)
    arguments = parser.parse()
    os.environ.setdefault("WEIR_TASKMANAGER_MEMORY_BUDGET", "6GiB")
    rows = arguments.keys * arguments.rows_per_key
    with cluster(arguments.programs, "--slots", "2", "--unsecured") as running:
        running.run(generator(arguments.keys, rows, 10**9))
        fresh = running.run(aggregation(NEW_CALLS, "bench/fresh", ", 'scan.bounded.mode' = 'latest'"))
        running.weir("stream", "delete", "bench/fresh")
        job = running.ask("run", "-d", "-", script=aggregation({"n": "COUNT(*)"}, "bench/out"))["id"]
        wait_until(lambda: running.show(job)["rows_in"] >= rows)
        running.weir("checkpoint", job)
        # A trickle of input makes every pause visible in the output.
        running.ask("run", "-d", "-", script=generator(arguments.keys, 10**9, 200))
        before = running.cpu_seconds(TASKMANAGER)
        running.ask("update", job, "-", "-d", script=aggregation(NEW_CALLS, "bench/out"))
        follow(running, job)
        print(f"whole update: {running.cpu_seconds(TASKMANAGER) - before:.2f} CPU s; fresh run: {fresh:.2f} CPU s")


if __name__ == "__main__":
    main()
