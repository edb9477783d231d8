#!/usr/bin/env python3
"""Resident memory of the servers while jobs are submitted, checkpointed, stopped and cancelled in a loop.

For example: benches/run churn --jobs 2000
"""

import time

from common.cli import Parser, positive, print_header, print_row
from common.weir import Cluster, cluster

SERVERS = ("jobmanager", "store", "tm-1")
SCRIPT = """SET 'execution.checkpointing.interval' = '1 h';
    CREATE TEMPORARY TABLE clicks (page STRING) WITH ('connector' = 'stream-store', 'stream' = 'bench/clicks');
    CREATE TEMPORARY TABLE totals (page STRING, n BIGINT, PRIMARY KEY (page) NOT ENFORCED) WITH (
        'connector' = 'stream-store', 'stream' = 'bench/totals', 'changelog.mode' = 'upsert',
        'sink.delivery-guarantee' = 'exactly-once');
    INSERT INTO totals SELECT page, COUNT(*) FROM clicks GROUP BY page;"""
SAMPLES = 10


def live_once(site: Cluster, number: int) -> None:
    """Runs one job, and deletes all of its snapshots."""
    job = site.ask("run", "-d", "-", script=SCRIPT)["id"]
    while site.show(job)["job"]["state"] != "RUNNING":
        time.sleep(0.05)
    site.ask("checkpoint", job)
    if number % 2:
        site.ask("cancel", job)
    else:
        site.ask("snapshots", "delete", "--force", site.ask("stop", job)["id"])


def main() -> None:
    parser = Parser(__doc__)
    parser.add_argument("--jobs", type=positive, default=2000)
    arguments = parser.parse()
    print_header("Build and jobs", "Minutes", *(f"{name}, MB" for name in SERVERS))
    for label, programs in arguments.builds.items():
        with cluster(programs) as site:
            site.ask("stream", "append", "bench/clicks", "-", "--create", "2", script='{"page":"home"}\n')
            started = time.monotonic()
            for number in range(1, arguments.jobs + 1):
                live_once(site, number)
                if number % max(arguments.jobs // SAMPLES, 1) == 0:
                    sizes = (f"{site.resident_bytes(name) / 1e6:.1f}" for name in SERVERS)
                    print_row(f"{label}, {number}", f"{(time.monotonic() - started) / 60:.1f}", *sizes)


if __name__ == "__main__":
    main()
