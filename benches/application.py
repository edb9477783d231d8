#!/usr/bin/env python3
"""Creates an application of materialized views one by one, and measures its statements, freshness and idle cost.

The views are those of the acceptance test: twenty per repetition, in five layers over one PostgreSQL database.
For example: benches/run application --repetitions 10 --bucket
"""

import itertools
import re
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from common.bucket import DelayProxy, credentials, fetch, minio
from common.cli import Parser, positive, print_header, print_row
from common.postgres import PASSWORD, Postgres, postgres
from common.system import (
    ROOT,
    family_cpu_seconds,
    installed_server,
    percentile_99,
    wait_until,
)
from common.weir import Cluster, cluster

APPLICATION = ROOT / "integration-tests/tests/suite/materialized/application"
IDLE_SECONDS = 30
SETTLING_SECONDS = 5
# A job takes fewer checkpoints once it has had no input for a minute.
IDLE_AFTER_SECONDS = 60

Query = Callable[[str], str]


def definitions(file: str) -> list[str]:
    return [line for line in (APPLICATION / file).read_text().splitlines() if line and not line.startswith("--")]


def declare_sources(server: Postgres, query: Query) -> None:
    server.sql((APPLICATION / "shop.sql").read_text())
    for source in definitions("sources.sql"):
        query(f"""CREATE TABLE {source} WITH ('connector' = 'postgres-cdc', 'hostname' = '127.0.0.1', 'port' = '{server.port}',
            'username' = 'postgres', 'password' = '{PASSWORD}', 'database-name' = 'postgres', 'table-name' = '{source.split()[0]}')""")


def create_views(query: Query, repetitions: int) -> None:
    print_header("Views", "Median CREATE (s)", "Longest CREATE (s)", "Last CREATE (s)")
    views = definitions("views.sql")
    for repetition in range(repetitions):
        durations = []
        for view in views:
            started = time.monotonic()
            query(f"CREATE MATERIALIZED VIEW {view.replace('#', str(repetition))}")
            durations.append(time.monotonic() - started)
        figures = (statistics.median(durations), max(durations), durations[-1])
        print_row(str((repetition + 1) * len(views)), *(f"{seconds:.2f}" for seconds in figures))


def visibility(server: Postgres, query: Query, view: str, samples: int) -> list[float]:
    """Returns the times from the start of a transaction until a view of the fifth layer shows its order."""
    delays = []
    for number in range(1, samples + 1):
        # The transactions fall on all phases of the checkpoint interval.
        time.sleep(number * 0.37 % 1)
        # The view omits the orders whose id is a multiple of 11.
        order = 11 * (100_000 + number) + 1
        started = time.monotonic()
        server.sql(f"BEGIN; SELECT transact({number}); INSERT INTO orders VALUES ({order}, 1, 1, 1, 'open'); COMMIT")
        while query(f"SELECT newest_order FROM {view}") != str(order):
            time.sleep(0.02)
        delays.append(time.monotonic() - started)
    return delays


def completed_checkpoints(running: Cluster) -> int:
    metrics = fetch(f"http://{running.processes()['jobmanager']['http']}/metrics").decode()
    return sum(int(count) for count in re.findall(r"(?m)^weir_snapshots_completed_total\S* (\d+)", metrics))


def idle_load(running: Cluster, pause_seconds: int) -> float:
    """Returns the fraction of a core that all processes of the cluster use after a pause."""

    def cpu_seconds() -> float:
        return sum(family_cpu_seconds(process["id"]["pid"]) for process in running.processes().values())

    time.sleep(pause_seconds)
    before = cpu_seconds()
    time.sleep(IDLE_SECONDS)
    return (cpu_seconds() - before) / IDLE_SECONDS


def writes_per_checkpoint(server: Postgres, running: Cluster, proxy: DelayProxy, first_transaction: int) -> float:
    """Returns the mean number of requests that write to the bucket, over twenty checkpoints under load."""
    before = completed_checkpoints(running)
    proxy.requests.clear()
    numbers = itertools.count(first_transaction)

    def has_enough_checkpoints() -> bool:
        server.sql(f"SELECT transact({next(numbers)})")
        return completed_checkpoints(running) >= before + 20

    wait_until(has_enough_checkpoints, interval=0.1)
    return proxy.requests.count("PUT") / (completed_checkpoints(running) - before)


def main() -> None:
    parser = Parser(__doc__, compares=False)
    parser.add_argument("--repetitions", type=positive, default=10, help="the number of sets of twenty views")
    parser.add_argument("--samples", type=positive, default=100, help="the number of transactions whose visibility is timed")
    parser.add_argument("--bucket", action="store_true", help="keeps the snapshots in MinIO, and counts its requests")
    arguments = parser.parse()
    with ExitStack() as stack:
        server = stack.enter_context(postgres())
        proxy = None
        if arguments.bucket:
            home = stack.enter_context(tempfile.TemporaryDirectory())
            proxy = DelayProxy(stack.enter_context(minio(installed_server("minio") / "bin/minio", Path(home))), 0)
            flags = ("--unsecured", "--snapshots", "s3://weir/bench")
            running = stack.enter_context(cluster(arguments.programs, *flags, environment=credentials(home, proxy)))
        else:
            running = stack.enter_context(cluster(arguments.programs, "--unsecured"))
        url = running.ask("cluster", "status")["postgres_url"]

        def query(statement: str) -> str:
            psql = [str(server.installation / "bin/psql"), "-XAtq", url, "-c", "SET client_min_messages = error"]
            return subprocess.check_output([*psql, "-c", statement], text=True).strip()

        declare_sources(server, query)
        create_views(query, arguments.repetitions)
        delays = visibility(server, query, "audit_0", arguments.samples)
        print(f"\nThe fifth layer is visible after {statistics.median(delays):.2f} s; 99th percentile {percentile_99(delays):.2f} s")
        print(f"In its first minute without input, the cluster uses {idle_load(running, SETTLING_SECONDS):.1%} of a core")
        print(f"Afterwards, it uses {idle_load(running, IDLE_AFTER_SECONDS - IDLE_SECONDS):.1%}")
        if proxy:
            writes = writes_per_checkpoint(server, running, proxy, arguments.samples + 1)
            print(f"A checkpoint under load writes to the bucket {writes:.1f} times; in all, {proxy.summary()}")


if __name__ == "__main__":
    main()
