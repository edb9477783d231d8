#!/usr/bin/env python3
"""Measures the latency of jobs from Kafka to Kafka at a steady rate, on Weir and optionally on Flink.

Needs Java 17. For example: benches/run latency --flink "$FLINK_HOME"
"""

import statistics
from contextlib import ExitStack
from dataclasses import dataclass

from common.cli import Parser, positive, print_header, print_row
from common.flink import Flink, add_flink_arguments, flink
from common.kafka import Kafka, kafka
from common.weir import Cluster, cluster

PARTITIONS = 2
WARM_UP_RATE = 20_000
# The number of results is not exact, because the sender's timing varies at both ends of the measured period.
ARRIVED_SHARE_MIN = 0.995
# The second column is the time from which a result's latency is measured: that of its input record, or the end of its window.
QUERIES = {
    "filter": "SELECT k, micros FROM events WHERE MOD(k, 4) < 2",
    "aggregate": "SELECT k, MAX(micros) FROM events GROUP BY k",
    "window": """SELECT MOD(k, 100), (MAX(micros) / 1000000 + 1) * 1000000
        FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '1' SECOND)) GROUP BY MOD(k, 100), window_start, window_end""",
}
SCRIPT = """
    SET 'parallelism.default' = '2';
    SET 'execution.checkpointing.interval' = '10 s';
    CREATE TABLE events (k BIGINT, micros BIGINT, ts AS TO_TIMESTAMP_LTZ(micros / 1000, 3),
        WATERMARK FOR ts AS ts - INTERVAL '0.001' SECOND) WITH ({source});
    CREATE TABLE results (k BIGINT, micros BIGINT{key}) WITH ({sink});
    INSERT INTO results {query};
"""
TUNED_SETTINGS = "SET 'execution.buffer-timeout.interval' = '1 ms'; SET 'pipeline.auto-watermark-interval' = '10 ms';"
TUNED_SINK = ", 'properties.linger.ms' = '0'"


@dataclass
class Engine:
    """A cluster, with the additions to the script that it runs."""

    running: Cluster | Flink
    settings: str = ""
    sink_options: str = ""


@dataclass
class Benchmark:
    """The broker and the load."""

    broker: Kafka
    rate: int
    seconds: int
    warm_up: int

    def probe(self, source: str, sink: str, *, warm_up: bool) -> list[float]:
        if warm_up and self.warm_up > 0:
            self.broker.latencies(source, sink, WARM_UP_RATE, self.warm_up)
        return self.broker.latencies(source, sink, self.rate, self.seconds)

    def measure(self, engine: Engine, query: str) -> list[float]:
        upsert = query == "aggregate"
        with self.broker.topic(PARTITIONS) as source, self.broker.topic(PARTITIONS) as sink:
            script = SCRIPT.format(
                source=self.broker.source_options(source),
                key=", PRIMARY KEY (k) NOT ENFORCED" if upsert else "",
                sink=self.broker.options(sink, upsert=upsert) + engine.sink_options,
                query=QUERIES[query],
            )
            with engine.running.job(engine.settings + script):
                latencies = self.probe(source, sink, warm_up=isinstance(engine.running, Flink))
        # Results that arrive after the probe has ended would be the slowest ones.
        expected = self.seconds * self.results_per_second(query)
        if len(latencies) < expected * ARRIVED_SHARE_MIN:
            raise SystemExit(f"only {len(latencies)} of about {expected:.0f} results of {query} arrived in time")
        return latencies

    def results_per_second(self, query: str) -> float:
        return {"filter": self.rate / 2, "aggregate": self.rate, "window": min(self.rate, 100)}[query]


def report(query: str, engine: str, latencies: list[float]) -> None:
    percentiles = statistics.quantiles(latencies, n=100, method="inclusive")
    print_row(f"{query}, {engine}", f"{percentiles[49]:.1f}", f"{percentiles[98]:.1f}", f"{max(latencies):.1f}", f"{len(latencies):,}")


def main() -> None:
    parser = Parser(__doc__, QUERIES)
    add_flink_arguments(parser)
    parser.add_argument("--rate", type=positive, default=2000, help="input records per second")
    parser.add_argument("--seconds", type=positive, default=30, help="the duration of a run")
    parser.add_argument("--warm-up", type=int, default=15, metavar="SECONDS", help="for the broker, and for each Flink job")
    parser.add_argument("--runs", type=positive, default=3, help="the samples of all runs are pooled")
    arguments = parser.parse()
    with ExitStack() as stack:
        benchmark = Benchmark(stack.enter_context(kafka()), arguments.rate, arguments.seconds, arguments.warm_up)
        engines = {name: Engine(stack.enter_context(cluster(programs))) for name, programs in arguments.builds.items()}
        if arguments.flink:
            peer = stack.enter_context(flink(arguments.flink, arguments.flink_heap, "G1GC"))
            engines |= {"Flink": Engine(peer), "Flink tuned": Engine(peer, TUNED_SETTINGS, TUNED_SINK)}
        print_header("Job", "Median, ms", "99th percentile, ms", "Maximum, ms", "Results")
        with benchmark.broker.topic(PARTITIONS) as topic:
            report("none", "Kafka alone", benchmark.probe(topic, topic, warm_up=True))
        for query in arguments.scenarios:
            samples: dict[str, list[float]] = {name: [] for name in engines}
            for name in list(engines) * arguments.runs:
                samples[name] += benchmark.measure(engines[name], query)
            for name, latencies in samples.items():
                report(query, name, latencies)


if __name__ == "__main__":
    main()
