#!/usr/bin/env python3
"""Measures how long snapshots take in backpressured jobs, on Weir and optionally on Flink.

For example: benches/run backpressure slow-sink
"""

import json
import os
import pathlib
import re
import shlex
import statistics
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable
from functools import partial
from typing import Any

from common.cli import Parser, positive
from common.weir import cluster

SINK_BYTES_PER_SECOND = 100_000
SETTINGS = "SET 'parallelism.default' = '2'; SET 'execution.checkpointing.interval' = '5 s';"
UNALIGNED = "SET 'execution.checkpointing.unaligned.enabled' = 'true';"
JOBS = {
    # The standard output of each TaskManager is a pipe that is read slowly.
    "slow-sink": """
        CREATE TABLE events (id BIGINT, k INT, payload STRING) WITH (
            'connector' = 'datagen', 'rows-per-second' = '1000000', 'fields.payload.length' = '60');
        CREATE TABLE results (k INT, n BIGINT, payload STRING) WITH ('connector' = 'print');
        INSERT INTO results SELECT k, COUNT(*), MAX(payload) FROM events GROUP BY k;
    """,
    # Every row of b has 50,000 matches in a.
    "many-matches": """
        CREATE TABLE a (id BIGINT, k AS MOD(id, 2)) WITH (
            'connector' = 'datagen', 'rows-per-second' = '1000000', 'number-of-rows' = '100000',
            'fields.id.min' = '0', 'fields.id.max' = '1000000');
        CREATE TABLE b (id BIGINT, k AS MOD(id, 2)) WITH (
            'connector' = 'datagen', 'rows-per-second' = '20000', 'fields.id.min' = '0', 'fields.id.max' = '1000000');
        CREATE TABLE results (m BIGINT, n BIGINT) WITH ('connector' = 'blackhole');
        INSERT INTO results SELECT MOD(a.id + b.id, 10), COUNT(*) FROM a JOIN b ON a.k = b.k GROUP BY MOD(a.id + b.id, 10);
    """,
}


def read_slowly(pipe: pathlib.Path, sinks: int = 1) -> None:
    """Consumes a named pipe at the rate of that many sink subtasks, in a thread that ends with the pipe's last writer."""

    def consume() -> None:
        with pipe.open("rb", buffering=0) as source:
            while chunk := source.read(SINK_BYTES_PER_SECOND // 50):
                time.sleep(len(chunk) / (sinks * SINK_BYTES_PER_SECOND))

    threading.Thread(target=consume, daemon=True).start()


def timed(action: Callable[[], object], limit: float) -> float:
    """Returns the seconds that an action takes, or infinity if it exceeds the limit."""
    started = time.monotonic()
    try:
        action()
    except (subprocess.TimeoutExpired, TimeoutError):
        return float("inf")
    seconds = time.monotonic() - started
    return seconds if seconds <= limit else float("inf")


def slow_down_output(directory: pathlib.Path) -> None:
    """Replaces the standard output of a new cluster's TaskManagers with pipes that are read slowly."""
    (directory / "log").mkdir()
    for task_manager in ("tm-1", "tm-2"):
        pipe = directory / "log" / f"{task_manager}.out"
        os.mkfifo(pipe)
        read_slowly(pipe)


def measure_weir(programs: str, script: str, limit: float, warm_up: float) -> dict[str, float]:
    """Times each operation once. The operations after one that exceeds the limit are left out."""
    # Each TaskManager has one slot, so that exchanges cross the network.
    with cluster(programs, "--slots", "1", task_managers=2, prepare=slow_down_output) as running:
        job = running.ask("run", "-d", "-", script=SETTINGS + script)["id"]
        operations = {
            "checkpoint": ("checkpoint", job),
            "savepoint": ("savepoint", job),
            "rescale": ("rescale", job, "--parallelism", "1"),
            "stop": ("stop", job),
        }
        seconds = {}
        for name, arguments in operations.items():
            time.sleep(warm_up)
            seconds[name] = timed(partial(running.ask, *arguments, timeout=limit), limit)
            if seconds[name] == float("inf"):
                running.weir("cancel", "--force", job)
                break
        return seconds


class Flink:
    """A running Flink cluster, reached through its REST API and a command that submits scripts."""

    def __init__(self, rest: str, submit: str, limit: float) -> None:
        self.rest = rest
        self.submit = submit
        self.limit = limit

    def call(self, method: str, path: str, body: dict[str, str] | None = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.rest + path, data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=self.limit) as response:
            return json.load(response)

    def take_snapshot(self, path: str, body: dict[str, str]) -> None:
        deadline = time.monotonic() + self.limit
        trigger = self.call("POST", path, body)["request-id"]
        while (answer := self.call("GET", f"{path}/{trigger}"))["status"]["id"] != "COMPLETED":
            if time.monotonic() > deadline:
                raise TimeoutError
            time.sleep(0.02)
        if "failure-cause" in answer["operation"]:
            raise RuntimeError(answer["operation"]["failure-cause"]["stack-trace"])

    def await_tasks(self, job: str) -> None:
        """Waits until all tasks have started, because Flink rejects snapshots until then."""
        deadline = time.monotonic() + self.limit
        while time.monotonic() < deadline:
            states = {vertex["status"] for vertex in self.call("GET", f"/jobs/{job}")["vertices"]}
            if states and states <= {"RUNNING", "FINISHED"}:
                return
            time.sleep(0.2)
        raise RuntimeError(f"the tasks of Flink job {job} did not start")

    def measure(self, script: str, warm_up: float) -> dict[str, float]:
        with tempfile.TemporaryDirectory() as directory:
            file = pathlib.Path(directory) / "job.sql"
            file.write_text((SETTINGS + UNALIGNED + script).replace(";", ";\n"))
            output = subprocess.run([*shlex.split(self.submit), str(file)], check=True, stdout=subprocess.PIPE, text=True).stdout
            # The SQL client exits with status 0 even if it has rejected a statement.
            submitted = re.search(r"Job ID: ([0-9a-f]{32})", output)
            if not submitted:
                raise RuntimeError(f"Flink did not start the job:\n{output}")
            job = submitted[1]
            try:
                self.await_tasks(job)
                time.sleep(warm_up)
                checkpoint = timed(lambda: self.take_snapshot(f"/jobs/{job}/checkpoints", {}), self.limit)
                time.sleep(warm_up)
                target = {"target-directory": f"file://{directory}"}
                savepoint = timed(lambda: self.take_snapshot(f"/jobs/{job}/savepoints", target), self.limit)
                return {"checkpoint": checkpoint, "savepoint": savepoint}
            finally:
                self.call("PATCH", f"/jobs/{job}")
                while self.call("GET", f"/jobs/{job}")["state"] not in ("CANCELED", "FAILED"):
                    time.sleep(0.2)


def report(job: str, engine: str, runs: list[dict[str, float]]) -> None:
    for operation in runs[0]:
        seconds = [run[operation] for run in runs if operation in run]
        print(f"{job:14}{engine:17}{operation:12}median {statistics.median(seconds):6.2f} s   maximum {max(seconds):6.2f} s", flush=True)


def main() -> None:
    parser = Parser(__doc__, JOBS, compares=False)
    parser.add_argument("--runs", type=positive, default=3)
    parser.add_argument("--limit", type=float, default=60, help="seconds after which an operation is reported as infinite")
    parser.add_argument("--warm-up", type=float, default=10, help="seconds for which the job runs before each operation")
    parser.add_argument("--flink-rest", metavar="URL", help="the REST address of a Flink cluster with two free slots")
    parser.add_argument("--flink-submit", metavar="COMMAND", help="submits a SQL file, which is appended, to that cluster")
    parser.add_argument("--flink-stdout", metavar="PIPE", type=pathlib.Path, help="the named pipe to which its TaskManager prints")
    arguments = parser.parse()
    if bool(arguments.flink_rest) != bool(arguments.flink_submit):
        parser.error("--flink-rest and --flink-submit must be given together")
    jobs = arguments.scenarios
    if arguments.flink_rest and "slow-sink" in jobs:
        if not (arguments.flink_stdout and arguments.flink_stdout.is_fifo()):
            parser.error("slow-sink on Flink needs --flink-stdout with a named pipe")
        read_slowly(arguments.flink_stdout, sinks=2)
    runs = range(arguments.runs)
    for job in jobs:
        for engine, script in (("Weir", JOBS[job]), ("Weir unaligned", UNALIGNED + JOBS[job])):
            report(job, engine, [measure_weir(arguments.programs, script, arguments.limit, arguments.warm_up) for _ in runs])
        if arguments.flink_rest:
            flink = Flink(arguments.flink_rest, arguments.flink_submit, arguments.limit)
            report(job, "Flink unaligned", [flink.measure(JOBS[job], arguments.warm_up) for _ in runs])


if __name__ == "__main__":
    main()
