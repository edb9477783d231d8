#!/usr/bin/env python3
"""Measures checkpoints and restores in a local MinIO, behind a proxy that delays every request.

For example: benches/run bucket --keys 5000000 50000000
"""

import json
import pathlib
import statistics
import tempfile
import time

from common.bucket import DelayProxy, credentials, fetch, minio
from common.cli import Parser, positive
from common.system import installed_server, wait_until
from common.weir import Cluster, cluster

CLEANUP_SECONDS = 0.5
SCRIPT = """
    SET 'execution.checkpointing.interval' = '1 h';
    SET 'table.optimizer.agg-phase-strategy' = 'ONE_PHASE';
    CREATE TABLE numbers (k BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '1000000000',
        'fields.k.kind' = 'sequence', 'fields.k.start' = '1', 'fields.k.end' = '{keys}');
    CREATE TABLE changes (k BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'bench/changes', 'format' = 'json');
    CREATE TABLE results (k BIGINT, n BIGINT, total BIGINT) WITH ('connector' = 'blackhole');
    INSERT INTO results SELECT k, COUNT(*), SUM(k) FROM (SELECT k FROM numbers UNION ALL SELECT k FROM changes) GROUP BY k;
"""


def change(running: Cluster, keys: range) -> int:
    running.ask("stream", "append", "bench/changes", "-", "--create", "1", script="".join(f'{{"k":{key}}}\n' for key in keys))
    return len(keys)


def wait_for_rows(running: Cluster, job: str, counter: str, rows: int) -> None:
    """Waits until a counter of the job's aggregation has reached `rows`."""
    address = running.processes()["tm-1"]["http"]

    def counted() -> int:
        subtasks = json.loads(fetch(f"http://{address}/subtasks"))
        return sum(subtask[counter] for subtask in subtasks if job in subtask["subtask"] and subtask["state_bytes"] > 0)

    wait_until(lambda: counted() >= rows, interval=0.01)


def measure(running: Cluster, proxy: DelayProxy, keys: int, checkpoints: int) -> None:
    script = SCRIPT.format(keys=keys)
    rows = keys + change(running, range(1, 2))
    job = running.ask("run", "-d", "-p", "2", "-", script=script)["id"]
    durations = []
    for number in range(checkpoints + 1):
        if number > 0:
            rows += change(running, range(number, keys + 1, 100))
        wait_for_rows(running, job, "rows_in", rows)
        proxy.requests.clear()
        started = time.monotonic()
        checkpoint = running.ask("checkpoint", job)
        durations.append(time.monotonic() - started)
        # Also count the requests that delete the previous checkpoint.
        time.sleep(CLEANUP_SECONDS)
        megabytes = sum(subtask["bytes"] for subtask in checkpoint["timings"]) / 1e6
        kind = "1%" if number > 0 else "full"
        print(f"{keys} keys, {kind} checkpoint: {durations[-1]:.2f} s, {megabytes:.1f} MB, {proxy.summary()}", flush=True)
    print(f"{keys} keys, median 1% checkpoint: {statistics.median(durations[1:]):.2f} s")

    # The first job keeps running, because it would delete its checkpoints when it ends.
    wait_for_rows(running, job, "rows_in", rows + change(running, range(1, 1001)))
    proxy.requests.clear()
    started = time.monotonic()
    restored = running.ask("run", "-d", "-p", "2", "-s", checkpoint["id"], "-", script=script)["id"]
    wait_for_rows(running, restored, "rows_out", 1)
    print(f"{keys} keys, restore to first output: {time.monotonic() - started:.2f} s, {proxy.summary()}", flush=True)


def main() -> None:
    parser = Parser(__doc__, compares=False)
    parser.add_argument("--keys", type=positive, nargs="+", default=[5_000_000], help="the number of keys; each number is a separate run")
    parser.add_argument("--delay-ms", type=float, default=30)
    parser.add_argument("--checkpoints", type=int, default=3, choices=range(1, 100), metavar="N", help="incremental checkpoints per run")
    parser.add_argument("--minio", type=pathlib.Path, help="default: the one from .ci/servers")
    arguments = parser.parse()
    program = arguments.minio or installed_server("minio") / "bin/minio"
    flags = ("--unsecured", "--slots", "4", "--snapshots", "s3://weir/bench")
    for keys in arguments.keys:
        with tempfile.TemporaryDirectory() as name, minio(program, pathlib.Path(name)) as port:
            proxy = DelayProxy(port, arguments.delay_ms / 1000)
            with cluster(arguments.programs, *flags, environment=credentials(name, proxy)) as running:
                measure(running, proxy, keys, arguments.checkpoints)


if __name__ == "__main__":
    main()
