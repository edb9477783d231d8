#!/usr/bin/env python3
"""Measures lookups in a materialized table beside PostgreSQL, and the time until an appended row is visible.

For example: benches/run tables --keys 10000000
"""

import statistics
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from common.cli import Parser, positive, print_header, print_row
from common.postgres import PASSWORD, Postgres, postgres
from common.system import family_cpu_seconds, percentile_99, wait_until
from common.weir import Cluster, cluster

CLIENTS = 2
EVENTS = "CREATE TABLE events (k BIGINT, v BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'bench/events');"
TOTALS = "CREATE MATERIALIZED TABLE totals AS SELECT k, COUNT(*) AS n, SUM(v) AS total FROM events GROUP BY k"
UPDATES_PER_SECOND = 1000


def generator(keys: int, rows: int, rate: int, step: int) -> str:
    return f"""{EVENTS}
        CREATE TABLE numbers (n BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '{rate}',
          'fields.n.kind' = 'sequence', 'fields.n.start' = '0', 'fields.n.end' = '{rows - 1}');
        INSERT INTO events SELECT MOD(n * {step}, {keys}), n FROM numbers;"""


def lookups(server: Postgres, url: str, cpu_seconds: Callable[[], float], directory: Path, seconds: int) -> tuple[float, float, float]:
    """Returns the lookups per second, the lookups per CPU second of the server, and the 99th percentile of their latency in ms."""
    pgbench = [str(server.installation / "bin/pgbench"), "-n", "-M", "prepared", "-c", str(CLIENTS), "-T", str(seconds)]
    before = cpu_seconds()
    subprocess.run([*pgbench, "-f", "lookup.sql", "--log", url], cwd=directory, check=True, stdout=subprocess.DEVNULL)
    used = cpu_seconds() - before
    [log] = directory.glob("pgbench_log.*")
    latencies = [int(line.split()[2]) / 1000 for line in log.read_text().splitlines()]
    log.unlink()
    return len(latencies) / seconds, len(latencies) / used, percentile_99(latencies)


def visibility(running: Cluster, query: Callable[[str], str], samples: int) -> list[float]:
    """Returns the times from the start of an append until a lookup finds its row."""
    delays = []
    file = running.directory / "row.jsonl"
    for sample in range(1, samples + 1):
        # The appends fall on all phases of the checkpoint interval.
        time.sleep(sample * 0.37 % 1)
        file.write_text(f'{{"k": {-sample}, "v": 1}}')
        started = time.monotonic()
        running.weir("stream", "append", "bench/events", str(file))
        while not query(f"SELECT n FROM totals WHERE k = {-sample}"):
            time.sleep(0.01)
        delays.append(time.monotonic() - started)
    return delays


def main() -> None:
    parser = Parser(__doc__, compares=False)
    parser.add_argument("--keys", type=positive, default=10_000_000)
    parser.add_argument("--seconds", type=positive, default=15, help="the duration of each run of pgbench")
    parser.add_argument("--samples", type=positive, default=50, help="the number of appends whose visibility is timed")
    arguments = parser.parse()
    keys = arguments.keys
    with postgres("--shared_buffers=1GB") as server, cluster(arguments.programs, "--slots", "2", "--unsecured") as running:
        server.sql(f"""CREATE UNLOGGED TABLE totals AS SELECT k, 1::bigint AS n, k AS total FROM generate_series(0::bigint, {keys - 1}) k;
            ALTER TABLE totals ADD PRIMARY KEY (k); VACUUM (FREEZE, ANALYZE) totals""")
        running.run(generator(keys, keys, 10**9, 1))
        url = running.ask("cluster", "status")["postgres_url"]

        def query(statement: str) -> str:
            return subprocess.check_output([server.installation / "bin/psql", "-XAt", url, "-c", statement], text=True).strip()

        started = time.monotonic()
        running.ask("run", "-d", "-", script=EVENTS + TOTALS)
        wait_until(lambda: query(f"SELECT n FROM totals WHERE k = {keys - 1}") == "1")
        print(f"{keys:,} keys are readable after {time.monotonic() - started:.1f} s")
        running.ask("run", "-d", "-", script=generator(keys, 10**9, UPDATES_PER_SECOND, 1_000_003))

        (running.directory / "lookup.sql").write_text(f"\\set k random(0, {keys - 1})\nSELECT n, total FROM totals WHERE k = :k\n")
        jobmanager = running.processes()["jobmanager"]["id"]["pid"]
        servers = {
            "Weir": (url, lambda: family_cpu_seconds(jobmanager)),
            "PostgreSQL": (f"postgresql://postgres:{PASSWORD}@127.0.0.1:{server.port}/postgres", lambda: family_cpu_seconds(server.pid)),
        }
        print_header("Server", "Lookups per second", "Per CPU second", "p99 (ms)")
        for name, (address, cpu_seconds) in 2 * list(servers.items()):
            rate, efficiency, tail = lookups(server, address, cpu_seconds, running.directory, arguments.seconds)
            print_row(name, f"{rate:,.0f}", f"{efficiency:,.0f}", f"{tail:.2f}")
        delays = visibility(running, query, arguments.samples)
        print(f"\nAn append is visible after {statistics.median(delays):.2f} s; 99th percentile {percentile_99(delays):.2f} s")


if __name__ == "__main__":
    main()
