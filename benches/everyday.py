#!/usr/bin/env python3
"""Measures the CPU time of everyday jobs over the same records, on Weir and optionally on Flink, and compares their results.

The jobs are in everyday/jobs.sql. Each runs at parallelism 1 and discards its results. Before that, every engine writes the
results for a smaller input to files, which also warms Flink up. For example: benches/run everyday --flink "$FLINK_HOME"
"""

import json
import os
import re
import statistics
import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cached_property, partial
from pathlib import Path

from common.cli import Parser, positive, print_header, print_row
from common.flink import (
    MINI_BATCH,
    NO_FINAL_CHECKPOINT,
    Flink,
    add_flink_arguments,
    flink,
)
from common.kafka import Kafka, kafka
from common.system import installed_server
from common.weir import cluster, file_options

DIRECTORY = Path(__file__).with_suffix("")
EVENT = """event_id STRING, user_id STRING, ts TIMESTAMP(3), kind STRING, url STRING, referrer STRING, country STRING, shop INT,
    amount DECIMAL(10, 2), device ROW<os STRING, version INT>, tags ARRAY<STRING>, attributes MAP<STRING, STRING>, payload STRING"""
ORDER = """order_id STRING, customer_id STRING, status STRING, product STRING, quantity INT, amount DECIMAL(10, 2),
    updated_at TIMESTAMP(3), PRIMARY KEY (order_id) NOT ENFORCED"""
CUSTOMER = "customer_id STRING, name STRING, country STRING, tier STRING, PRIMARY KEY (customer_id) NOT ENFORCED"
ROCKSDB_MIB_MIN = 256
MEMORY_BUDGET = {"WEIR_TASKMANAGER_MEMORY_BUDGET": "4GiB"}
DISCARD = "'connector' = 'blackhole'"


@dataclass(frozen=True)
class Job:
    """A query, with the flags that jobs.sql explains."""

    query: str
    flags: list[str]

    def memory_mib(self, records: int) -> int | None:
        limits = [int(flag.removeprefix("memory=")) for flag in self.flags if flag.startswith("memory=")]
        return max(8, limits[0] * records // 1_000_000) if limits else None


def read_jobs(path: Path) -> dict[str, Job]:
    """Returns the queries of a file by name. Each follows a comment with its name and its flags."""
    jobs = re.findall(r"^-- ([a-z-]+):(.*)\n([^;]+);", path.read_text(), re.MULTILINE)
    return {name: Job(query, flags.split()) for name, flags, query in jobs}


JOBS = read_jobs(DIRECTORY / "jobs.sql")

# Runs a script with a limit in MiB on the memory of its state, and returns its CPU time.
Engine = Callable[[Job, str, int | None], float]


def run_weir(programs: str, _job: Job, script: str, memory_mib: int | None) -> float:
    limits = MEMORY_BUDGET | ({"WEIR_TASKMANAGER_STATE__MEMORY": f"{memory_mib}MiB"} if memory_mib else {})
    with cluster(programs, environment=os.environ | limits) as running:
        seconds = running.run(f"SET 'pipeline.name' = 'measured'; {script}")
        running.show("measured")
        return seconds


def run_flink(running: Flink, job: Job, script: str, memory_mib: int | None) -> float:
    settings = (MINI_BATCH if "updates" in job.flags else "") + NO_FINAL_CHECKPOINT
    if memory_mib:
        # With as little memory as Weir has, RocksDB needs more than ten minutes.
        rocksdb_mib = max(memory_mib, ROCKSDB_MIB_MIN)
        settings += f"SET 'state.backend.type' = 'rocksdb'; SET 'state.backend.rocksdb.memory.fixed-per-slot' = '{rocksdb_mib}m';"
        settings += "SET 'state.backend.rocksdb.memory.partitioned-index-filters' = 'true';"
    return running.run(settings + script)[0]


@dataclass
class Benchmark:
    """Prepares the inputs of jobs. An input is written once, and lasts until `stack` is closed."""

    programs: str
    stack: ExitStack
    directories: dict[int, Path] = field(default_factory=dict)
    topics: dict[int, str] = field(default_factory=dict)

    @cached_property
    def broker(self) -> Kafka:
        return self.stack.enter_context(kafka())

    def directory(self, records: int) -> Path:
        if records not in self.directories:
            self.directories[records] = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
            script = f"SET VARIABLE records = {records}; {(DIRECTORY / 'data.sql').read_text()}"
            subprocess.run([installed_server("duckdb") / "duckdb", "-bail", "-c", script], cwd=self.directories[records], check=True)
        return self.directories[records]

    def avro_options(self, records: int) -> str:
        """Returns the options of a topic that has the events."""
        if records not in self.topics:
            self.topics[records] = self.broker.options(self.stack.enter_context(self.broker.topic(1))).replace("'json'", "'avro'")
            with cluster(self.programs) as running:
                running.run(f"""CREATE TABLE events ({EVENT}) WITH ({file_options(self.directory(records) / "events.json")});
                    CREATE TABLE topic ({EVENT}) WITH ({self.topics[records]}); INSERT INTO topic SELECT * FROM events;""")
        return f"{self.topics[records]}, 'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset'"

    def run(self, engine: Engine, job: Job, records: int, sink: str) -> float:
        directory = self.directory(records)
        events = self.avro_options(records) if "avro" in job.flags else file_options(directory / "events.json")
        script = f"""SET 'parallelism.default' = '1';
            CREATE TABLE events ({EVENT}, seen AS PROCTIME(), WATERMARK FOR ts AS ts - INTERVAL '5' SECOND) WITH ({events});
            CREATE TABLE delayed_events ({EVENT}, WATERMARK FOR ts AS ts - INTERVAL '30' DAY) WITH ({events});
            CREATE TABLE orders ({ORDER}) WITH ({file_options(directory / "orders.json", "debezium-json")});
            CREATE TABLE customers ({CUSTOMER}) WITH ({file_options(directory / "customers.json", "debezium-json")});
            CREATE TABLE results WITH ({sink}) AS {job.query};"""
        return engine(job, script, job.memory_mib(records))

    def results(self, engine: Engine, job: Job, records: int) -> Counter[str]:
        """Returns the rows that remain after all changes."""
        with tempfile.TemporaryDirectory() as output:
            self.run(engine, job, records, file_options(Path(output), "debezium-json"))
            rows: Counter[str] = Counter()
            for line in (line for part in Path(output).glob("part*") for line in part.read_text().splitlines()):
                change = json.loads(line, parse_float=Decimal, parse_int=Decimal)
                row = json.dumps(change["after"] or change["before"], sort_keys=True, default=lambda number: f"{number.normalize():f}")
                rows[row] += 1 if change["after"] else -1
            return Counter({row: count for row, count in rows.items() if count})


def check_results(name: str, results: dict[str, Counter[str]]) -> bool:
    """Returns whether all engines have the same rows, and prints a difference otherwise."""
    first, *others = results.values()
    if first and all(other == first for other in others):
        return True
    for engine, rows in results.items():
        own = (row for row in rows if any(other[row] != rows[row] for other in results.values()))
        print(f"{name}: {engine} has {rows.total()} rows, and differs in {next(own, None)}")
    return False


def main() -> None:
    parser = Parser(__doc__, JOBS)
    add_flink_arguments(parser)
    parser.add_argument("--records", type=positive, default=1_000_000)
    parser.add_argument("--checked", type=int, default=50_000, metavar="RECORDS", help="the input whose results are compared; 0 for none")
    parser.add_argument("--runs", type=positive, default=1)
    arguments = parser.parse()
    with ExitStack() as stack:
        benchmark = Benchmark(arguments.programs, stack)
        engines: dict[str, Engine] = {name: partial(run_weir, programs) for name, programs in arguments.builds.items()}
        if arguments.flink:
            engines["Flink"] = partial(run_flink, stack.enter_context(flink(arguments.flink, arguments.flink_heap, "ParallelGC")))
        ratios: dict[str, dict[str, float]] = {engine: {} for engine in list(engines)[1:]}
        mismatches = []
        print_header("Job", *(f"{engine}, CPU seconds" for engine in engines), *(f"Ratio to {engine}" for engine in ratios))
        for name in arguments.scenarios:
            job = JOBS[name]
            if arguments.checked:
                results = {engine: benchmark.results(run, job, arguments.checked) for engine, run in engines.items()}
                mismatches += [] if check_results(name, results) else [name]
            runs = [[benchmark.run(run, job, arguments.records, DISCARD) for run in engines.values()] for _ in range(arguments.runs)]
            medians = [statistics.median(seconds) for seconds in zip(*runs, strict=True)]
            for of_engine, median in zip(ratios.values(), medians[1:], strict=True):
                of_engine[name] = median / medians[0]
            print_row(name, *(f"{median:.2f}" for median in medians), *(f"{of_engine[name]:.1f}×" for of_engine in ratios.values()))
    for engine, of_engine in ratios.items():
        minimum, name = min((ratio, name) for name, ratio in of_engine.items())
        print(f"\nRatio to {engine}: geometric mean {statistics.geometric_mean(of_engine.values()):.2f}, minimum {minimum:.2f} ({name}).")
    if mismatches:
        raise SystemExit(f"the results differ or are empty for {', '.join(mismatches)}")


if __name__ == "__main__":
    main()
