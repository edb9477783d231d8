#!/usr/bin/env python3
"""Measures the CPU time of Nexmark queries over the same JSON records, on Weir and optionally on Flink.

The jobs read a file and discard their results, or with --kafka run from Kafka to Kafka, exactly once. The job `copy`
copies an input that consists only of bids. For example: benches/run throughput --kafka --flink "$FLINK_HOME"
"""

import os
import re
import statistics
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from common import nexmark
from common.cli import Parser, positive, print_header, print_row
from common.flink import (
    MINI_BATCH,
    NO_FINAL_CHECKPOINT,
    Flink,
    add_flink_arguments,
    flink,
)
from common.kafka import Kafka, kafka
from common.weir import cluster, file_options

PARTITIONS = 4
# Flink has no plan for q6, and its filesystem connector does not support the lookup join of q13.
QUERIES = [*(f"q{number}" for number in range(24) if number not in (6, 13)), "copy"]
# The primary keys of the results that are updated.
KEYS = {
    "q4": "category", "q9": "id", "q15": "`day`", "q16": "channel, `day`", "q17": "auction, `day`", "q18": "bidder, auction",
    "q19": "auction, place",
}
# The number of updates depends on batching, and q12 uses processing time.
VARYING_ROW_COUNT = {*KEYS, "q12"}
EXACTLY_ONCE = """'sink.delivery-guarantee' = 'exactly-once', 'properties.transaction.timeout.ms' = '900000',
    'properties.batch.size' = '262144', 'properties.linger.ms' = '50'"""
UPSERT_BUFFER = "'sink.buffer-flush.max-rows' = '50000', 'sink.buffer-flush.interval' = '2 s'"
BOUNDED = "'scan.bounded.mode' = 'latest-offset'"


@dataclass
class Source:
    """The options of an input table, and its number of records."""

    options: str
    records: int


@dataclass
class Job:
    """The script of a query over a source."""

    query: str
    source: Source
    script: str


# Runs a job, and returns its CPU time and the number of output rows.
Engine = Callable[[Job], tuple[float, int]]


def run_weir(programs: str, job: Job) -> tuple[float, int]:
    with cluster(programs) as running:
        seconds = running.run(f"SET 'pipeline.name' = 'measured'; {job.script}", names=None)
        details = running.show("measured")
        if details["rows_in"] != job.source.records:
            raise SystemExit(f"{job.query} has read {details['rows_in']} of {job.source.records} records")
        return seconds, details["rows_out"]


def run_flink(running: Flink, job: Job) -> tuple[float, int]:
    settings = MINI_BATCH if job.query in KEYS else ""
    # Flink needs its final checkpoint only to commit output. Weir writes no state at the end of the input.
    if nexmark.BLACKHOLE in job.script:
        settings += NO_FINAL_CHECKPOINT
    return running.run(settings + job.script)


def query_script(query: str, source: str, output: str, checkpoint_interval: str) -> str:
    """Returns a script that reads from a table with the options `source`. Only q10 writes to the directory `output`."""
    checkpoints = f"SET 'execution.checkpointing.interval' = '{checkpoint_interval}';"
    if query == "copy":
        return f"""SET 'parallelism.default' = '2'; {checkpoints}
            CREATE TABLE bids ({nexmark.BID}) WITH ({source});
            CREATE TABLE copies ({nexmark.BID}) WITH ({nexmark.BLACKHOLE});
            INSERT INTO copies SELECT * FROM bids;"""
    # The function of q14 is built into Weir but not into Flink, so both engines get an equivalent expression.
    text = re.sub(r"CREATE FUNCTION .*;", "", nexmark.script(query, OUTPUT=output))
    text = text.replace("count_char(extra, 'c')", "CHAR_LENGTH(extra) - CHAR_LENGTH(REPLACE(extra, 'c', ''))")
    return nexmark.tables(source, parallelism=2) + checkpoints + text


@dataclass
class Benchmark:
    """Prepares the input and the output of jobs. An input is written once, and lasts until `stack` is closed."""

    programs: str
    broker: Kafka | None
    stack: ExitStack
    checkpoint_interval: str
    sources: dict[tuple[str, int], Source] = field(default_factory=dict)

    def source(self, query: str, events: int) -> Source:
        """Returns the table that a query reads."""
        rows = "SELECT * FROM bid" if query == "copy" else "SELECT event_type, person, auction, bid FROM nexmark"
        if (rows, events) not in self.sources:
            file = Path(self.stack.enter_context(tempfile.TemporaryDirectory()), "events.json")
            nexmark.write_json(self.programs, events, rows, file)
            options = file_options(file)
            with file.open("rb") as lines:
                records = sum(1 for _ in lines)
            if self.broker:
                topic = self.stack.enter_context(self.broker.topic(PARTITIONS))
                self.broker.load(topic, file)
                file.unlink()
                options = f"{self.broker.source_options(topic)}, {BOUNDED}"
            self.sources[rows, events] = Source(options, records)
        return self.sources[rows, events]

    def run(self, engine: Engine, query: str, events: int) -> tuple[float, int]:
        with tempfile.TemporaryDirectory() as output:
            source = self.source(query, events)
            job = Job(query, source, query_script(query, source.options, output, self.checkpoint_interval))
            if not self.broker or nexmark.BLACKHOLE not in job.script:
                return engine(job)
            with self.broker.topic(PARTITIONS) as topic:
                key = f", PRIMARY KEY ({KEYS[query]}) NOT ENFORCED" if query in KEYS else ""
                sink = f"{self.broker.options(topic, upsert=query in KEYS)}, {EXACTLY_ONCE}, 'sink.transactional-id-prefix' = '{topic}'"
                if query in KEYS:
                    sink += f", {UPSERT_BUFFER}"
                job.script = re.sub(rf"\)\s*WITH \({nexmark.BLACKHOLE}\)", f"{key}) WITH ({sink})", job.script)
                seconds, _ = engine(job)
                return seconds, self.broker.count(topic)


class Report:
    """Prints a row for each query. A ratio is another engine's CPU time divided by that of the first."""

    def __init__(self, engines: list[str]) -> None:
        self.ratios: dict[str, dict[str, float]] = {name: {} for name in engines[1:]}
        self.mismatches: list[str] = []
        print_header("Query", *(f"{name}, CPU seconds" for name in engines), *(f"Ratio to {name}" for name in self.ratios), "Output rows")

    def add(self, query: str, results: list[list[tuple[float, int]]]) -> None:
        """Adds the runs of each engine."""
        medians = [statistics.median(seconds for seconds, _ in runs) for runs in results]
        for ratios, median in zip(self.ratios.values(), medians[1:], strict=True):
            ratios[query] = median / medians[0]
        counts = [f"{runs[0][1]:,}" for runs in results]
        # Flink discards the processing-time windows of q12 that are open at the end of the input.
        if query != "q12" and any(rows == 0 for runs in results for _, rows in runs):
            self.mismatches.append(query)
        elif len({rows for runs in results for _, rows in runs}) == 1:
            counts = counts[:1]
        elif query not in VARYING_ROW_COUNT:
            self.mismatches.append(query)
        cells = [f"{median:.2f}" for median in medians] + [f"{ratios[query]:.2f}×" for ratios in self.ratios.values()]
        print_row(query, *cells, " / ".join(counts))

    def finish(self) -> None:
        if self.mismatches:
            raise SystemExit(f"the numbers of output rows differ or are zero for {', '.join(self.mismatches)}")
        for name, ratios in self.ratios.items():
            ratios.pop("copy", None)
            if ratios:
                minimum, query = min((ratio, query) for query, ratio in ratios.items())
                mean = statistics.geometric_mean(ratios.values())
                print(f"\nRatio to {name} over {len(ratios)} Nexmark queries: geometric mean {mean:.2f}, minimum {minimum:.2f} ({query}).")


def main() -> None:
    parser = Parser(__doc__, QUERIES)
    add_flink_arguments(parser)
    parser.add_argument("--kafka", action="store_true", help="read and write topics of the Kafka that .ci/servers installs")
    parser.add_argument("--events", type=positive, default=2_000_000)
    parser.add_argument("--warm-up", type=int, default=1_000_000, metavar="EVENTS", help="the size of Flink's unmeasured run of each query")
    parser.add_argument("--runs", type=positive, default=3)
    parser.add_argument("--checkpoint-interval", default="180 s", help="default: %(default)s, as in the public Nexmark suite")
    arguments = parser.parse()
    os.environ.setdefault("WEIR_TASKMANAGER_MEMORY_BUDGET", "4GiB")
    with ExitStack() as stack:
        broker = stack.enter_context(kafka()) if arguments.kafka else None
        benchmark = Benchmark(arguments.programs, broker, stack, arguments.checkpoint_interval)
        engines: dict[str, Engine] = {name: partial(run_weir, programs) for name, programs in arguments.builds.items()}
        if arguments.flink:
            engines["Flink"] = partial(run_flink, stack.enter_context(flink(arguments.flink, arguments.flink_heap, "ParallelGC")))
        report = Report(list(engines))
        for index, query in enumerate(arguments.scenarios):
            if arguments.flink and arguments.warm_up > 0:
                # The first warm-up also has to compile the runtime, the format and the connectors.
                events = arguments.warm_up if index > 0 else max(arguments.events, arguments.warm_up)
                benchmark.run(engines["Flink"], query, events)
            results: dict[str, list[tuple[float, int]]] = {name: [] for name in engines}
            for name in list(engines) * arguments.runs:
                results[name].append(benchmark.run(engines[name], query, arguments.events))
            report.add(query, list(results.values()))
    report.finish()


if __name__ == "__main__":
    main()
