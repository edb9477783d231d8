#!/usr/bin/env python3
"""CPU seconds for reading and writing files of Nexmark's bids: Weir's TaskManager, and DuckDB in one thread, in turn.

Needs 6 GB in TMPDIR. For example: benches/run files json csv
"""

import pathlib
import statistics
import tempfile
from collections.abc import Callable

from common.cli import Parser, positive
from common.nexmark import BID, generated_tables
from common.system import command_cpu_seconds, installed_server
from common.weir import Cluster, cluster, file_options

TYPES = {
    "auction": "BIGINT", "bidder": "BIGINT", "price": "BIGINT", "channel": "TEXT", "url": "TEXT", "dateTime": "TIMESTAMP", "extra": "TEXT",
}
DUCK_ROW = "STRUCT(" + ", ".join(f"{name} {kind}" for name, kind in TYPES.items()) + ")"
# Columns that are only counted need not be unpacked.
EVERY_VALUE = "SELECT max(COLUMNS(*)) FROM"

Measure = Callable[[], float]


def duckdb(query: str) -> Measure:
    program = str(installed_server("duckdb") / "duckdb")
    return lambda: command_cpu_seconds(program, "-c", f"SET threads = 1; {query}")


def files(name: str, columns: str, path: pathlib.Path, format_name: str) -> str:
    return f"CREATE TABLE {name} ({columns}) WITH ({file_options(path, format_name)});"


def discarded(query: str) -> str:
    return f"CREATE TABLE nothing WITH ('connector' = 'blackhole') AS {query};"


class Bench:
    """Prepares the input of each scenario, and returns it with the named measurements."""

    def __init__(self, programs: list[str], work: pathlib.Path, events: int) -> None:
        self.programs, self.work = programs, work
        self.tables = generated_tables(events)

    def bids(self, format_name: str) -> pathlib.Path:
        path = self.work / format_name
        if not path.exists():
            with cluster(self.programs[0]) as running:
                running.run(f"{self.tables} {files('bids', BID, path, format_name)} INSERT INTO bids SELECT * FROM bid;")
        return path

    def wrapped(self, name: str, before: str, after: str) -> pathlib.Path:
        """Writes the bids in JSON, each between two strings."""
        path = self.work / name
        path.mkdir()
        with open(path / "part", "w") as out:
            for part in self.bids("json").glob("part*"):
                with open(part) as lines:
                    out.writelines(f"{before}{line[:-1]}{after}\n" for line in lines)
        return path

    def each(self, measure: Callable[[Cluster], float]) -> dict[str, Measure]:
        def on_new_cluster(programs: str) -> Measure:
            def measured() -> float:
                with cluster(programs) as running:
                    return measure(running)

            return measured

        return {programs: on_new_cluster(programs) for programs in self.programs}

    def read(self, path: pathlib.Path, table: tuple[str, str], wanted: str, peer: str | None) -> tuple[pathlib.Path, dict[str, Measure]]:
        script = files("bids", table[0], path, table[1]) + discarded(f"SELECT {wanted} FROM bids")
        return path, self.each(lambda running: running.run(script)) | ({"DuckDB": duckdb(peer)} if peer else {})

    def json_lines(self, path: pathlib.Path, table: tuple[str, str], types: dict[str, str]) -> tuple[pathlib.Path, dict[str, Measure]]:
        wanted = ", ".join(f"`{name}`" for name in types) if table[1] == "json" else "*"
        return self.read(path, table, wanted, f"SELECT count(COLUMNS(*)) FROM read_ndjson('{path}/part*', columns = {types})")

    def scenario(self, name: str) -> tuple[pathlib.Path, dict[str, Measure]]:
        match name:
            case "json":
                return self.json_lines(self.bids("json"), (BID, "json"), TYPES)
            case "json-2":
                return self.json_lines(self.bids("json"), (BID, "json"), {"auction": "BIGINT", "price": "BIGINT"})
            case "nested":
                path = self.wrapped(name, '{"kind":2,"bid":', "}")
                return self.json_lines(path, (f"kind INT, bid ROW<{BID}>", "json"), {"kind": "INT", "bid": DUCK_ROW})
            case "debezium":
                source = '"source":{"version":"3.0.0.Final","connector":"postgresql","name":"shop","ts_ms":1436918400000,"table":"bids"}'
                path = self.wrapped(name, '{"before":null,"after":', f',{source},"op":"c","ts_ms":1436918400000}}')
                return self.json_lines(path, (BID, "debezium-json"), {"before": DUCK_ROW, "after": DUCK_ROW, "op": "TEXT"})
            case "csv":
                path = self.bids(name)
                peer = f"SELECT count(COLUMNS(*)) FROM read_csv('{path}/part*', header = false, auto_detect = false, columns = {TYPES})"
                return self.read(path, (BID, name), "*", peer)
            case "avro":
                return self.read(self.bids(name), (BID, name), "*", None)
            case "parquet":
                return self.read(self.bids(name), (BID, name), "*", f"{EVERY_VALUE} read_parquet('{self.bids(name)}/part*')")
            case "write-json":
                path = self.bids("parquet")
                copy = f"COPY (FROM read_parquet('{path}/part*')) TO '{self.work}/copy.json'"
                source = files("bids", BID, path, "parquet") + "{} INSERT INTO copy SELECT * FROM bids;"
                own = self.each(lambda running: running.run(source.format(files("copy", BID, running.directory / "copy", "json"))))
                return self.bids("json"), own | {"DuckDB": duckdb(copy)}
            case "append":
                path = self.wrapped(name, "", "")
                append = ("stream", "append", "demo/bids", f"{path}/part", "--create", "4", "--key", "auction")
                return path, self.each(lambda running: running.weir(*append))
            case "store-tls":
                return self.bids("json"), {"TLS": lambda: self.through_store(), "without": lambda: self.through_store("--unsecured")}
        raise ValueError(name)

    def through_store(self, *flags: str) -> float:
        """A job writes all bids to a stream, and another reads them; the store's seconds count too."""
        stream = f"CREATE TABLE bids ({BID}) WITH ('connector' = 'stream-store', 'stream' = 'demo/bids', 'format' = 'json'{{}});"
        with cluster(self.programs[0], *flags) as running:
            running.weir("stream", "create", "demo/bids")
            write = f"{self.tables} {stream.format('')} INSERT INTO bids SELECT * FROM bid;"
            read = stream.format(", 'scan.bounded.mode' = 'latest'") + discarded("SELECT * FROM bids")
            return sum(running.run(script, ("tm-1", "store")) for script in (write, read))


SCENARIOS = ["json", "json-2", "nested", "debezium", "csv", "avro", "parquet", "write-json", "append", "store-tls"]


def main() -> None:
    parser = Parser(__doc__, SCENARIOS)
    parser.add_argument("--runs", type=positive, default=3)
    parser.add_argument("--events", type=positive, default=4_000_000)
    arguments = parser.parse()
    with tempfile.TemporaryDirectory() as work:
        bench = Bench([arguments.programs, *arguments.against], pathlib.Path(work), arguments.events)
        for name in arguments.scenarios:
            path, measures = bench.scenario(name)
            runs = [[measure() for measure in measures.values()] for _ in range(arguments.runs)]
            medians = [statistics.median(seconds) for seconds in zip(*runs)]
            megabytes = sum(part.stat().st_size for part in path.glob("part*")) / 1e6
            others = [f"{who} {seconds:.2f} s ({medians[0] / seconds:.2f})" for who, seconds in list(zip(measures, medians))[1:]]
            print(f"{name}, {megabytes:.0f} MB: {medians[0]:.2f} s", *others, sep="; ", flush=True)


if __name__ == "__main__":
    main()
