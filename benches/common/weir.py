"""Starts local Weir clusters and runs jobs on them."""

import json
import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from .system import TIMEOUT_SECONDS, command_cpu_seconds, process_cpu_seconds


class Cluster:
    """A local cluster."""

    def __init__(self, programs: str, directory: str, environment: dict[str, str] | None) -> None:
        self.directory = Path(directory)
        self.command = (f"{programs}/weir", "--dir", directory)
        self.environment = environment

    def weir(self, *arguments: str) -> float:
        """Runs a command and returns the client's CPU time."""
        return command_cpu_seconds(*self.command, *arguments, environment=self.environment)

    def ask(self, *arguments: str, script: str = "", timeout: float = TIMEOUT_SECONDS) -> Any:
        """Runs a command and returns its JSON output, if it has any."""
        command = [*self.command, "--json", *arguments]
        return json.loads(subprocess.check_output(command, env=self.environment, input=script, text=True, timeout=timeout) or "null")

    def processes(self) -> dict[str, Any]:
        """Returns the description of each server process by its name."""
        return {process["name"]: process for process in json.loads((self.directory / "cluster.json").read_text())["processes"]}

    def cpu_seconds(self, names: tuple[str, ...] | None = None) -> float:
        """Returns the CPU time of the named processes, or of all."""
        return sum(process_cpu_seconds(process["id"]["pid"]) for name, process in self.processes().items() if names is None or name in names)

    def resident_bytes(self, name: str) -> int:
        """Returns the resident memory of a process, without its program's file, which the kernel evicts at will."""
        pid = self.processes()[name]["id"]["pid"]
        _, resident, shared, *_ = Path(f"/proc/{pid}/statm").read_text().split()
        return (int(resident) - int(shared)) * os.sysconf("SC_PAGE_SIZE")

    def run(self, script: str, names: tuple[str, ...] | None = ("tm-1",)) -> float:
        """Runs a script to completion and returns the CPU time that the named processes have used for it."""
        file = self.directory / "job.sql"
        file.write_text(script)
        before = self.cpu_seconds(names)
        self.weir("run", str(file))
        return self.cpu_seconds(names) - before

    def show(self, job: str) -> Any:
        """Returns the details of a job. A job that has had a failure is an error, even if it has recovered."""
        details = self.ask("job", "show", job)
        if details["failures"]:
            raise RuntimeError(f"the job has failed: {details['failures']}")
        return details

    @contextmanager
    def job(self, script: str) -> Iterator[str]:
        """Runs an unbounded job and yields its ID."""
        job = self.ask("run", "-d", "-", script=script)["id"]
        try:
            yield job
        finally:
            self.show(job)
        self.weir("cancel", job)


def file_options(path: Path, format_name: str = "json") -> str:
    return f"'connector' = 'filesystem', 'path' = '{path}', 'format' = '{format_name}'"


@contextmanager
def cluster(
    programs: str,
    *flags: str,
    task_managers: int = 1,
    environment: dict[str, str] | None = None,
    prepare: Callable[[Path], None] | None = None,
) -> Iterator[Cluster]:
    """Runs a cluster in a temporary directory, which `prepare` receives first. `environment` replaces that of this process."""
    # These variables would direct the commands to another cluster.
    for name in ("WEIR_JOBMANAGER", "WEIR_STORE"):
        os.environ.pop(name, None)
    with tempfile.TemporaryDirectory() as directory:
        started = Cluster(programs, directory, environment)
        if prepare:
            prepare(started.directory)
        started.weir("cluster", "start", "--port", "0", "--taskmanagers", str(task_managers), *flags)
        try:
            yield started
        finally:
            started.weir("cluster", "stop")
