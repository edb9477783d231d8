#!/usr/bin/env python3
"""Measures the CPU time per row of each built-in function.

`scalars` subtracts the time of reading a call's columns. `aggregates` groups by skewed keys, over inserts and over updates, at
one and at ten times the input. For example: benches/run built_ins scalars --matching JSON
"""

import re
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from common.cli import Parser, positive, print_header, print_row
from common.system import installed_server
from common.weir import Cluster, cluster, file_options

DIRECTORY = Path(__file__).with_suffix("")
COLUMNS = {
    **dict.fromkeys(["k", "id", "i"], "INT"),
    **dict.fromkeys(["s", "word", "digits", "hexed", "based", "url", "pairs", "doc", "stamp", "dated"], "STRING"),
    "f": "DOUBLE",
    "d": "DECIMAL(10, 2)",
    "ts": "TIMESTAMP(3)",
    "numbers": "ARRAY<INT>",
    "words": "ARRAY<STRING>",
    "attributes": "MAP<STRING, STRING>",
}
LATEST = "(SELECT * FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY seen DESC) AS place FROM input) WHERE place = 1)"


def calls(name: str, matching: str) -> list[str]:
    lines = (DIRECTORY / f"{name}.sql").read_text().splitlines()
    return [line for line in lines if not line.startswith("--") and re.search(matching, line)]


@dataclass
class Benchmark:
    """Has one method for each scenario."""

    running: Cluster
    directory: Path
    records: int
    matching: str
    reading_times: dict[str, float] = field(default_factory=dict)

    def input(self, records: int) -> Path:
        directory = self.directory / str(records)
        if not directory.exists():
            directory.mkdir()
            script = f"SET VARIABLE records = {records}; {(DIRECTORY / 'data.sql').read_text()}"
            subprocess.run([installed_server("duckdb") / "duckdb", "-bail", "-c", script], cwd=directory, check=True)
        return directory / "input.parquet"

    def nanoseconds_per_row(self, query: str, records: int) -> float:
        columns = ", ".join(f"{name} {data_type}" for name, data_type in COLUMNS.items())
        seconds = self.running.run(f"""SET 'parallelism.default' = '1';
            CREATE TABLE input ({columns}, seen AS PROCTIME()) WITH ({file_options(self.input(records), "parquet")});
            CREATE TABLE results WITH ('connector' = 'blackhole') AS {query};""")
        return seconds * 1e9 / records

    def scalars(self) -> None:
        times = {}
        for call in calls("scalars", self.matching):
            words = re.findall(r"\w+", re.sub("'[^']*'", "", call))
            columns = ", ".join(name for name in COLUMNS if name in words)
            if columns not in self.reading_times:
                self.reading_times[columns] = self.nanoseconds_per_row(f"SELECT {columns} FROM input", self.records)
            times[call] = self.nanoseconds_per_row(f"SELECT {call} AS x FROM input", self.records) - self.reading_times[columns]
        print_header("Call", "Nanoseconds per row")
        for call in sorted(times, key=times.__getitem__, reverse=True):
            print_row(f"`{call}`", f"{max(times[call], 0):.0f}")

    def aggregates(self) -> None:
        sizes = [self.records // 10, self.records]
        print_header("Call", *(f"Nanoseconds per row of {size:,} {kind}" for kind in ("inserts", "updates") for size in sizes))
        for call in calls("aggregates", self.matching):
            queries = [f"SELECT k, {call} AS x FROM {source} GROUP BY k" for source in ("input", LATEST)]
            print_row(f"`{call}`", *(f"{self.nanoseconds_per_row(query, size):.0f}" for query in queries for size in sizes))


def main() -> None:
    parser = Parser(__doc__, ["scalars", "aggregates"], compares=False)
    parser.add_argument("--records", type=positive, default=1_000_000)
    parser.add_argument("--matching", default="", metavar="PATTERN", help="a regular expression that selects calls")
    arguments = parser.parse()
    with tempfile.TemporaryDirectory() as directory, cluster(arguments.programs) as running:
        benchmark = Benchmark(running, Path(directory), arguments.records, arguments.matching)
        for name in arguments.scenarios:
            getattr(benchmark, name)()


if __name__ == "__main__":
    main()
