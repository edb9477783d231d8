#!/usr/bin/env python3
"""The CPU time of many idle jobs, and their recovery after all TaskManagers were frozen.

For example: benches/run many_jobs --jobs 50 --freeze 30
"""

import math
import os
import signal
import time

from common.cli import Parser, positive, print_header, print_row
from common.system import wait_until
from common.weir import Cluster, cluster

TASK_MANAGERS = 4
# A job takes fewer checkpoints once it has had no input for a minute.
IDLE_AFTER_SECONDS = 80
IDLE_SECONDS = 60
SCRIPT = """
    SET 'execution.checkpointing.interval' = '10 s';
    CREATE TABLE events (k INT, v INT) WITH ('connector' = 'stream-store', 'stream' = 'events');
    CREATE TABLE totals (k INT PRIMARY KEY NOT ENFORCED, total INT) WITH ('connector' = 'stream-store',
        'stream' = 'totals-{number}', 'changelog.mode' = 'upsert', 'sink.delivery-guarantee' = 'exactly-once');
    INSERT INTO totals SELECT k, SUM(v) FROM events GROUP BY k;
"""


def running_attempts(running: Cluster) -> dict[str, int]:
    return {job["id"]: job["attempt"] for job in running.ask("list") if job["state"] == "RUNNING"}


def start_jobs(running: Cluster, jobs: int) -> None:
    rows = "".join(f'{{"k": {number % 100}, "v": 1}}\n' for number in range(1000))
    running.ask("stream", "append", "events", "-", "--create", "1", script=rows)
    for number in range(jobs):
        running.ask("run", "-d", "-", script=SCRIPT.format(number=number))
    wait_until(lambda: len(running_attempts(running)) == jobs)


def idle_cores(running: Cluster) -> float:
    time.sleep(IDLE_AFTER_SECONDS)
    before = running.cpu_seconds()
    time.sleep(IDLE_SECONDS)
    return (running.cpu_seconds() - before) / IDLE_SECONDS


def freeze_task_managers(running: Cluster, seconds: int) -> None:
    pids = [process["id"]["pid"] for name, process in running.processes().items() if name.startswith("tm-")]
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        time.sleep(seconds)
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def recover(running: Cluster, freeze_seconds: int) -> tuple[float, int]:
    """Returns the seconds until all jobs run again after a freeze, and the most attempts that one of them has needed."""
    before = running_attempts(running)
    freeze_task_managers(running, freeze_seconds)
    started = time.monotonic()
    wait_until(lambda: running_attempts(running).keys() == before.keys())
    seconds = time.monotonic() - started
    return seconds, max(attempt - before[job] for job, attempt in running_attempts(running).items())


def main() -> None:
    parser = Parser(__doc__)
    parser.add_argument("--jobs", type=positive, default=200)
    parser.add_argument("--freeze", type=positive, default=60, metavar="SECONDS", help="must exceed the heartbeat timeout")
    arguments = parser.parse()
    slots = math.ceil(arguments.jobs / TASK_MANAGERS)
    print_header("Build", "Idle cores", "Seconds until all jobs run", "Most attempts of a job")
    for name, programs in arguments.builds.items():
        with cluster(programs, "--slots", str(slots), task_managers=TASK_MANAGERS) as running:
            start_jobs(running, arguments.jobs)
            cores = idle_cores(running)
            seconds, attempts = recover(running, arguments.freeze)
            print_row(name, f"{cores:.2f}", f"{seconds:.1f}", str(attempts))


if __name__ == "__main__":
    main()
