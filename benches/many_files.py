#!/usr/bin/env python3
"""The cost of a table with many one-row files: a monitoring job that reads them all, and a query of one partition.

For example: benches/run many_files --files 10000 100000
"""

import tempfile
from pathlib import Path

from common.cli import Parser, positive, print_header, print_row
from common.system import wait_until
from common.weir import Cluster, cluster, file_options

FILES_PER_PARTITION = 100
SINK = "CREATE TEMPORARY TABLE discarded (n BIGINT) WITH ('connector' = 'blackhole');"


def write_files(directory: Path, count: int) -> None:
    for number in range(count):
        partition = directory / f"p={number // FILES_PER_PARTITION}"
        partition.mkdir(exist_ok=True)
        (partition / f"{number}.csv").write_text(f"{number}\n")


def table(directory: Path, options: str = "") -> str:
    return f"""CREATE TEMPORARY TABLE files (n BIGINT, p INT) PARTITIONED BY (p)
        WITH ({file_options(directory, "csv")}{options});"""


def measure(site: Cluster, directory: Path, count: int) -> list[str]:
    query_seconds = site.run(f"{table(directory)} {SINK} INSERT INTO discarded SELECT n FROM files WHERE p = 7;", names=None)
    monitored = table(directory, ", 'source.monitor-interval' = '1 h'")
    script = f"""SET 'parallelism.default' = '2'; SET 'execution.checkpointing.interval' = '1 h';
        {monitored} {SINK} INSERT INTO discarded SELECT n FROM files;"""
    before = site.cpu_seconds()
    with site.job(script) as job:
        wait_until(lambda: site.show(job)["rows_in"] >= count, interval=2)
        read_seconds = site.cpu_seconds() - before
        checkpoint_bytes = sum(subtask["bytes"] for subtask in site.ask("checkpoint", job)["timings"])
        memory = site.resident_bytes("tm-1")
    return [f"{1000 * read_seconds / count:.2f}", f"{memory / 1e6:.0f}", f"{checkpoint_bytes / 1e6:.2f}", f"{query_seconds:.2f}"]


def main() -> None:
    parser = Parser(__doc__)
    parser.add_argument("--files", type=positive, nargs="+", default=[10_000, 100_000])
    arguments = parser.parse()
    print_header("Build and files", "CPU per file, ms", "TaskManager, MB", "Full checkpoint, MB", "One partition, CPU s")
    for count in arguments.files:
        with tempfile.TemporaryDirectory() as directory:
            write_files(Path(directory), count)
            for label, programs in arguments.builds.items():
                with cluster(programs, "--slots", "2", "--unsecured") as site:
                    print_row(f"{label}, {count}", *measure(site, Path(directory), count))


if __name__ == "__main__":
    main()
