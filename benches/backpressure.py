#!/usr/bin/env python3
"""Measures how long snapshots take in backpressured jobs, on Weir and optionally on Flink.

For example: benches/backpressure.py target/release slow-sink
"""

import argparse
import json
import os
import pathlib
import shlex
import statistics
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

SINK_BYTES_PER_SECOND = 100_000
WARM_UP_SECONDS = 10
SETTINGS = "SET 'parallelism.default' = '2'; SET 'execution.checkpointing.interval' = '5 s';"
FLINK_SETTINGS = "SET 'execution.checkpointing.unaligned.enabled' = 'true';"
JOBS = {
    # The standard output of each TaskManager is a pipe that is read slowly.
    "slow-sink": """
        CREATE TABLE events (id BIGINT, k INT, payload STRING) WITH (
            'connector' = 'datagen', 'rows-per-second' = '1000000', 'fields.payload.length' = '60');
        CREATE TABLE found (k INT, n BIGINT, payload STRING) WITH ('connector' = 'print');
        INSERT INTO found SELECT k, COUNT(*), MAX(payload) FROM events GROUP BY k;
    """,
    # Every row of b has 50,000 matches in a.
    "many-matches": """
        CREATE TABLE a (id BIGINT, k AS MOD(id, 2)) WITH (
            'connector' = 'datagen', 'rows-per-second' = '1000000', 'number-of-rows' = '100000',
            'fields.id.min' = '0', 'fields.id.max' = '1000000');
        CREATE TABLE b (id BIGINT, k AS MOD(id, 2)) WITH (
            'connector' = 'datagen', 'rows-per-second' = '20000', 'fields.id.min' = '0', 'fields.id.max' = '1000000');
        CREATE TABLE found (m BIGINT, n BIGINT) WITH ('connector' = 'blackhole');
        INSERT INTO found SELECT MOD(a.id + b.id, 10), COUNT(*) FROM a JOIN b ON a.k = b.k GROUP BY MOD(a.id + b.id, 10);
    """,
}


def read_slowly(pipe: pathlib.Path) -> None:
    """Consumes a named pipe at the sink's rate, in a thread that ends with the pipe's last writer."""

    def consume() -> None:
        with pipe.open("rb", buffering=0) as source:
            while chunk := source.read(SINK_BYTES_PER_SECOND // 50):
                time.sleep(len(chunk) / SINK_BYTES_PER_SECOND)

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


class Weir:
    """A local cluster of two TaskManagers with one slot each, so that exchanges cross the network."""

    def __init__(self, programs: str, directory: pathlib.Path, limit: float) -> None:
        self.command = (f"{programs}/weir", "--dir", str(directory))
        self.limit = limit

    def call(self, *arguments: str) -> str:
        return subprocess.run((*self.command, *arguments), check=True, stdout=subprocess.PIPE, text=True, timeout=self.limit).stdout

    def seconds(self, *arguments: str) -> float:
        return timed(lambda: self.call(*arguments), self.limit)


@contextmanager
def weir_cluster(programs: str, limit: float) -> Iterator[tuple[Weir, pathlib.Path]]:
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name)
        (directory / "log").mkdir()
        for task_manager in ("tm-1", "tm-2"):
            pipe = directory / "log" / f"{task_manager}.out"
            os.mkfifo(pipe)
            read_slowly(pipe)
        weir = Weir(programs, directory, limit)
        weir.call("cluster", "start", "--port", "0", "--taskmanagers", "2", "--slots", "1")
        try:
            yield weir, directory
        finally:
            weir.call("cluster", "stop")


def measure_weir(programs: str, script: str, limit: float) -> dict[str, float]:
    """Times each operation once. The operations after one that exceeds the limit are left out."""
    with weir_cluster(programs, limit) as (weir, directory):
        file = directory / "job.sql"
        file.write_text(SETTINGS + script)
        job = json.loads(weir.call("run", "--detached", "--json", str(file)))["id"]
        operations = {
            "checkpoint": ("checkpoint", job),
            "savepoint": ("savepoint", job),
            "rescale": ("rescale", job, "--parallelism", "1"),
            "stop": ("stop", job),
        }
        seconds = {}
        for name, arguments in operations.items():
            time.sleep(WARM_UP_SECONDS)
            seconds[name] = weir.seconds(*arguments)
            if seconds[name] == float("inf"):
                weir.call("cancel", "--force", job)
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
        with urllib.request.urlopen(request) as response:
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

    def measure(self, script: str) -> dict[str, float]:
        with tempfile.TemporaryDirectory() as directory:
            file = pathlib.Path(directory) / "job.sql"
            file.write_text((SETTINGS + FLINK_SETTINGS + script).replace(";", ";\n"))
            subprocess.run([*shlex.split(self.submit), str(file)], check=True, stdout=subprocess.DEVNULL)
            (job,) = (job["id"] for job in self.call("GET", "/jobs")["jobs"] if job["status"] in ("INITIALIZING", "CREATED", "RUNNING"))
            try:
                time.sleep(WARM_UP_SECONDS)
                checkpoint = timed(lambda: self.take_snapshot(f"/jobs/{job}/checkpoints", {}), self.limit)
                time.sleep(WARM_UP_SECONDS)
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
        print(f"{job:14}{engine:7}{operation:12}median {statistics.median(seconds):6.2f} s   maximum {max(seconds):6.2f} s", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", help="the directory of Weir's programs")
    parser.add_argument("jobs", nargs="*", help=f"some of {', '.join(JOBS)}; default: all")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--limit", type=float, default=60, help="seconds after which an operation is reported as infinite")
    parser.add_argument("--flink-rest", metavar="URL", help="the REST address of a Flink cluster with two free slots")
    parser.add_argument("--flink-submit", metavar="COMMAND", help="submits a SQL file, which is appended, to that cluster")
    arguments = parser.parse_args()
    if unknown := set(arguments.jobs) - set(JOBS):
        parser.error(f"unknown jobs: {', '.join(sorted(unknown))}")
    if bool(arguments.flink_rest) != bool(arguments.flink_submit):
        parser.error("--flink-rest and --flink-submit must be given together")
    for job in arguments.jobs or JOBS:
        report(job, "Weir", [measure_weir(arguments.programs, JOBS[job], arguments.limit) for _ in range(arguments.runs)])
        if arguments.flink_rest:
            flink = Flink(arguments.flink_rest, arguments.flink_submit, arguments.limit)
            report(job, "Flink", [flink.measure(JOBS[job]) for _ in range(arguments.runs)])


if __name__ == "__main__":
    main()
