"""Runs a PostgreSQL server on the loopback interface."""

import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from .system import ROOT, free_port, installed_server, wait_until

PASSWORD = "weir-test"


@dataclass
class Postgres:
    """A running server."""

    installation: Path
    port: int
    pid: int = 0

    def client(self, program: str) -> list[str]:
        return [str(self.installation / "bin" / program), "-q", "-h", "127.0.0.1", "-p", str(self.port), "-U", "postgres"]

    def sql(self, statements: str) -> str:
        command = [*self.client("psql"), "-XAt", "-v", "ON_ERROR_STOP=1"]
        return subprocess.check_output(command, input=statements, text=True, env={"PGPASSWORD": PASSWORD}).strip()


@contextmanager
def postgres(*settings: str) -> Iterator[Postgres]:
    server = Postgres(installed_server("postgres"), free_port())
    with tempfile.TemporaryDirectory() as directory:
        serve = ["sh", str(ROOT / "crates/testkit/src/database/serve.sh"), str(server.installation), f"{directory}/data", str(server.port)]
        with subprocess.Popen([*serve, "--track_commit_timestamp=on", "--log_min_messages=fatal", *settings]) as process:
            try:
                wait_until(lambda: process.poll() is not None or subprocess.call(server.client("pg_isready")) == 0)
                server.pid = process.pid
                yield server
            finally:
                process.send_signal(signal.SIGQUIT)
