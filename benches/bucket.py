#!/usr/bin/env python3
"""Measures checkpoints and restores in a local MinIO, behind a proxy that delays every request.

For example: benches/run bucket --keys 5000000 50000000
"""

import asyncio
import collections
import contextlib
import json
import os
import pathlib
import re
import statistics
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator

from common.cli import Parser, positive
from common.system import free_port, installed_server, wait_until
from common.weir import Cluster, cluster

KEY = "benchmark"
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


def fetch(url: str) -> bytes:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as response:
        return bytes(response.read())


class DelayProxy:
    """Forwards HTTP requests to a local port after a delay, and counts them by operation."""

    def __init__(self, target: int, delay: float) -> None:
        self.target = target
        self.delay = delay
        self.requests: list[str] = []
        loop = asyncio.new_event_loop()
        server = loop.run_until_complete(asyncio.start_server(self.serve, "127.0.0.1", 0))
        self.port = server.sockets[0].getsockname()[1]
        threading.Thread(target=loop.run_forever, daemon=True).start()

    async def serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        responses, server = await asyncio.open_connection("127.0.0.1", self.target)

        async def forward_requests() -> None:
            with contextlib.closing(server):
                while True:
                    head = await requests.readuntil(b"\r\n\r\n")
                    self.requests.append("LIST" if b"list-type=" in head else head.split()[0].decode())
                    length = re.search(rb"(?im)^content-length: *(\d+)", head)
                    body = await requests.readexactly(int(length[1]) if length else 0)
                    await asyncio.sleep(self.delay)
                    server.write(head + body)

        async def forward_responses() -> None:
            with contextlib.closing(client):
                while chunk := await responses.read(1 << 20):
                    client.write(chunk)
                    await client.drain()

        await asyncio.gather(forward_requests(), forward_responses(), return_exceptions=True)

    def summary(self) -> str:
        counts = collections.Counter(self.requests.copy())
        return f"{counts.total()} requests (" + ", ".join(f"{count} {name}" for name, count in sorted(counts.items())) + ")"


@contextlib.contextmanager
def minio(program: pathlib.Path, directory: pathlib.Path) -> Iterator[int]:
    """Runs MinIO with the bucket `weir`, and yields its port."""
    port = free_port()
    (directory / "data" / "weir").mkdir(parents=True)
    environment = {"HOME": str(directory), "MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": KEY}
    environment |= dict.fromkeys(("MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"), "off")

    def is_ready() -> bool:
        if server.poll() is not None:
            raise ChildProcessError(server.returncode)
        try:
            fetch(f"http://127.0.0.1:{port}/minio/health/cluster")
        except OSError:
            return False
        return True

    command = (program, "server", "--quiet", "--address", f"127.0.0.1:{port}", directory / "data")
    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL) as server:
        try:
            wait_until(is_ready)
            yield port
        finally:
            server.kill()


def credentials(home: str, proxy: DelayProxy) -> dict[str, str]:
    """Returns an environment in which the only object store is the one behind the proxy."""
    return {name: value for name, value in os.environ.items() if name.startswith("WEIR_TASKMANAGER_")} | {
        "HOME": home,
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{proxy.port}",
        "AWS_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": KEY,
        "AWS_SECRET_ACCESS_KEY": KEY,
    }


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
