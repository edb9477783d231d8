#!/usr/bin/env python3
"""Peak state of jobs that read 10 and 100 days of history, from uneven partitions and from daily files.

For example: benches/run backfill --against OTHER_BUILD
"""

import datetime
import os
import time
from collections.abc import Iterable
from pathlib import Path

from common.cli import Parser, positive, print_header, print_row
from common.weir import Cluster, cluster, file_options

COLUMNS = "(visitor STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '5' SECOND)"
QUERIES = {
    "distinct": """SELECT COUNT(DISTINCT visitor) AS n FROM TUMBLE(TABLE visits, DESCRIPTOR(ts), INTERVAL '1' HOUR)
        GROUP BY window_start, window_end""",
    "join": """SELECT v.visitor FROM visits v JOIN orders o
        ON v.visitor = o.visitor AND o.ts BETWEEN v.ts AND v.ts + INTERVAL '1' HOUR""",
}
# The keys of ten consecutive rows. Each key belongs to another of four partitions.
KEYS = "fbfcfbfaff"
VISITS_PER_ORDER = 3


def write(path: Path, numbers: Iterable[int], rows_per_day: int) -> None:
    start = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
    with path.open("w") as file:
        for number in numbers:
            at = start + datetime.timedelta(days=number / rows_per_day)
            file.write(f'{{"key":"{KEYS[number % len(KEYS)]}","visitor":"{number:032}","ts":"{at:%Y-%m-%d %H:%M:%S}"}}\n')


def table(site: Cluster, layout: str, name: str, days: int, rows_per_day: int) -> str:
    """Writes the history of a table, and returns its declaration."""
    step = VISITS_PER_ORDER if name == "orders" else 1
    path = site.directory / f"{name}-{days}"
    numbers = range(0, days * rows_per_day, step)
    if layout == "files":
        path.mkdir()
        for day in range(days):
            write(path / f"{day}.json", numbers[day * len(numbers) // days : (day + 1) * len(numbers) // days], rows_per_day)
        return f"CREATE TABLE {name} {COLUMNS} WITH ({file_options(path)});"
    stream = f"bench/{path.name}"
    write(path, numbers, rows_per_day)
    site.weir("stream", "append", stream, str(path), "--create", "4", "--key", "key")
    return f"CREATE TABLE {name} {COLUMNS} WITH ('connector' = 'stream-store', 'stream' = '{stream}', 'scan.bounded.mode' = 'latest');"


def peak_bytes(site: Cluster, tables: str, query: str, rows: int) -> int:
    """Runs a query that must return this many rows, and returns the largest state that the job reported."""
    script = f"{tables} CREATE TABLE discarded WITH ('connector' = 'blackhole') AS {query};"
    job = site.ask("run", "-d", "-p", "2", "-", script=script)["id"]
    peak = 0
    while (details := site.show(job))["job"]["state"] != "FINISHED":
        state = details["diagnosis"]["measurements"]
        peak = max(peak, state["state_bytes"] + state["disk_bytes"])
        time.sleep(0.05)
    if details["late_rows"] or details["rows_out"] != rows:
        raise RuntimeError(f"{details['rows_out']} rows instead of {rows}, and {details['late_rows']} late rows")
    return peak


def main() -> None:
    parser = Parser(__doc__, ["partitions", "files"])
    parser.add_argument("--rows-per-day", type=positive, default=24_000)
    arguments = parser.parse()
    os.environ["WEIR_JOBMANAGER_HEARTBEAT__INTERVAL_MS"] = "50"
    print_header("Build, input and query", "10 days, MB", "100 days, MB", "Ratio")
    for label, programs in arguments.builds.items():
        for layout in arguments.scenarios:
            peaks: dict[str, list[int]] = {name: [] for name in QUERIES}
            with cluster(programs, "--slots", "1", task_managers=2) as site:
                for days in (10, 100):
                    tables = "".join(table(site, layout, name, days, arguments.rows_per_day) for name in ("visits", "orders"))
                    rows = {"distinct": days * 24, "join": len(range(0, days * arguments.rows_per_day, VISITS_PER_ORDER))}
                    for name, query in QUERIES.items():
                        peaks[name].append(peak_bytes(site, tables, query, rows[name]))
            for name, (short, long) in peaks.items():
                print_row(f"{label}, {layout}, {name}", f"{short / 1e6:.1f}", f"{long / 1e6:.1f}", f"{long / max(short, 1):.1f}")


if __name__ == "__main__":
    main()
