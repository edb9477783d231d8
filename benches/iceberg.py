"""The CPU time of appends and upserts to Iceberg tables, and the size of a table after many commits.

With --flink, Flink's sink writes the same rows. Its class path then needs iceberg-flink-runtime and Hadoop's client.
"""

import contextlib
import json
import random
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from common.cli import Parser, positive, print_header, print_row
from common.flink import Flink, add_flink_arguments, flink
from common.system import installed_server, wait_until
from common.weir import Cluster, cluster, file_options

COLUMNS = "id BIGINT, customer STRING, quantity INT, price DECIMAL(9, 2), placed TIMESTAMP(3)"
JOBS = 10
INTERVAL_MS = 100
ROWS_PER_COMMIT = 1000
# The number of snapshots that the default age of one hour retains at the default interval of ten seconds.
RETAINED_COMMITS = 360
SCAN = """
import json, sys, time
from pyiceberg.table import StaticTable
seconds = []
for _ in range(7):
    start = time.perf_counter()
    table = StaticTable.from_metadata(sys.argv[1])
    rows = table.scan().to_arrow().num_rows
    seconds.append(time.perf_counter() - start)
print(json.dumps({"rows": rows, "seconds": min(seconds), "files": len(table.scan().plan_files()), "metadata": table.metadata_location}))
"""


def catalog(warehouse: Path) -> str:
    return f"CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'hadoop', 'warehouse' = 'file://{warehouse}');"


def write_input(directory: Path, rows: int, keys: int | None) -> tuple[list[Path], list[int]]:
    """Returns a file for each job, and the count and the total quantity of the rows that remain."""
    generator = random.Random(1)
    quantities = {}
    files = [directory / f"input-{index}.csv" for index in range(JOBS)]
    for index, file in enumerate(files):
        with file.open("w") as output:
            for number in range(index * rows // JOBS, (index + 1) * rows // JOBS):
                key = generator.randrange(keys) if keys else number
                quantities[key] = generator.randrange(100)
                placed = f"2027-01-01 {number // 3_600_000 % 24:02}:{number // 60_000 % 60:02}:{number // 1000 % 60:02}.{number % 1000:03}"
                output.write(f"{key},customer {generator.randrange(50_000)},{quantities[key]},{generator.randrange(100_000) / 100},{placed}\n")
    return files, [len(quantities), sum(quantities.values())]


def load(run: Callable[[str], float], warehouse: Path, files: list[Path], *, upserts: bool) -> float:
    """Writes each file in a job of its own, so that both engines commit the same rows together. Returns the CPU time."""
    definition = f"({COLUMNS}, PRIMARY KEY (id) NOT ENFORCED) WITH ('write.upsert.enabled' = 'true')" if upserts else f"({COLUMNS})"
    return sum(
        run(f"""SET 'parallelism.default' = '1'; {catalog(warehouse)} CREATE DATABASE IF NOT EXISTS lake.db;
            CREATE TABLE IF NOT EXISTS lake.db.t {definition}; CREATE TABLE input ({COLUMNS}) WITH ({file_options(file, "csv")});
            INSERT INTO lake.db.t SELECT * FROM input""")
        for file in files
    )


def run_until_idle(weir: Cluster, script: str) -> float:
    """Returns the CPU time of all servers for a job and for the maintenance that follows it."""
    before = weir.cpu_seconds()
    weir.run(script)

    def is_idle() -> bool:
        start = weir.cpu_seconds()
        time.sleep(0.2)
        return weir.cpu_seconds() - start < 0.02

    wait_until(is_idle, 0)
    return weir.cpu_seconds() - before


def compare(weir: Cluster, peer: Flink | None, rows: int, *, upserts: bool) -> list[float]:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        files, expected = write_input(directory, rows, rows // 5 if upserts else None)
        seconds = {"weir": load(lambda script: run_until_idle(weir, script), directory / "weir", files, upserts=upserts)}
        if peer:
            load(lambda script: peer.run(script)[0], directory / "warm-up", files[:3], upserts=upserts)
            seconds["flink"] = load(lambda script: peer.run(script)[0], directory / "flink", files, upserts=upserts)
        for engine in seconds:
            query = f"{catalog(directory / engine)} SELECT COUNT(*), SUM(quantity) FROM lake.db.t; DROP CATALOG lake"
            found = subprocess.check_output([*weir.command, "sql", "--format", "csv", "-e", query], text=True).split()[-1]
            if found != ",".join(map(str, expected)):
                raise RuntimeError(f"the table of {engine} has {found} instead of {expected}")
        return list(seconds.values())


def measure_commits(weir: Cluster, commits: int) -> dict[str, Any]:
    with tempfile.TemporaryDirectory() as name:
        script = f"""SET 'execution.checkpointing.interval' = '{INTERVAL_MS} ms'; {catalog(Path(name))}
            CREATE TABLE input (id BIGINT, v INT) WITH ('connector' = 'datagen', 'fields.id.min' = '1', 'fields.id.max' = '50000',
                'rows-per-second' = '{ROWS_PER_COMMIT * 1000 // INTERVAL_MS}', 'number-of-rows' = '{commits * ROWS_PER_COMMIT}');
            CREATE TABLE lake.db.t (id BIGINT, v INT, PRIMARY KEY (id) NOT ENFORCED)
            WITH ('history.expire.max-snapshot-age-ms' = '{RETAINED_COMMITS * INTERVAL_MS}');
            INSERT INTO lake.db.t SELECT * FROM input"""
        run_until_idle(weir, script)
        table = Path(name, "db/t")
        scan = json.loads(subprocess.check_output([installed_server("pyiceberg") / "bin/python3", "-c", SCAN, table]))
        metadata = Path(scan["metadata"].removeprefix("file://")).read_text()
        stored = sum(path.is_file() for path in table.rglob("*"))
        return dict(scan, stored=stored, metadata=len(metadata), snapshots=json.loads(metadata)["last-sequence-number"])


def main() -> None:
    parser = Parser(__doc__, ("appends", "upserts", "commits"), compares=False)
    parser.add_argument("--rows", type=positive, default=10_000_000, help="default: %(default)s")
    parser.add_argument("--commits", type=positive, default=300, help="the smaller number of commits; default: %(default)s")
    add_flink_arguments(parser)
    arguments = parser.parse()
    with cluster(arguments.programs) as weir:
        if sinks := [scenario for scenario in arguments.scenarios if scenario != "commits"]:
            with flink(arguments.flink, arguments.flink_heap, "ParallelGC") if arguments.flink else contextlib.nullcontext() as peer:
                print_header("Sink", "Weir", *(("Flink", "Ratio") if peer else ()))
                for scenario in sinks:
                    own, *others = compare(weir, peer, arguments.rows, upserts=scenario == "upserts")
                    print_row(scenario, f"{own:.1f} s", *(cell for other in others for cell in (f"{other:.1f} s", f"{other / own:.1f}×")))
        if "commits" in arguments.scenarios:
            print_header("Checkpoints", "Commits", "Rows", "Data files", "Stored files", "Metadata file", "PyIceberg's scan")
            for commits in (arguments.commits, 10 * arguments.commits):
                found = measure_commits(weir, commits)
                counts = (f"{count:,}" for count in (commits, found["snapshots"], found["rows"], found["files"], found["stored"]))
                print_row(*counts, f"{found['metadata'] / 1024:.0f} KiB", f"{found['seconds'] * 1000:.0f} ms")


if __name__ == "__main__":
    main()
