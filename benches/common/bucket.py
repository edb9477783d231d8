"""Runs MinIO on the loopback interface, behind a proxy that delays and counts requests."""

import asyncio
import collections
import contextlib
import os
import pathlib
import re
import subprocess
import threading
import urllib.request
from collections.abc import Iterator

from .system import free_port, wait_until

KEY = "benchmark"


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
