"""Operating system utilities for benchmarks. They need Linux."""

import json
import os
import resource
import socket
import statistics
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT_SECONDS = 600
CPUCLOCK_SCHED = 2


def wait_until(condition: Callable[[], bool], interval: float = 0.5) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"no result after {TIMEOUT_SECONDS} s")
        time.sleep(interval)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def build_programs() -> str:
    """Builds Weir's programs in the release profile, and returns their directory."""
    build = ["cargo", "build", "--release", "--locked", "--package", "weir"]
    try:
        subprocess.run(build, cwd=ROOT, check=True)
    except (FileNotFoundError, subprocess.CalledProcessError) as error:
        raise SystemExit(f"the programs could not be built: {error}") from None
    metadata = subprocess.check_output(["cargo", "metadata", "--format-version", "1", "--no-deps"], cwd=ROOT)
    return str(Path(json.loads(metadata)["target_directory"], "release"))


def servers_directory() -> Path:
    return Path(os.environ.get("WEIR_TEST_SERVERS", ROOT / "target/servers")).absolute()


def installed_server(name: str) -> Path:
    """Returns the directory of a server. .ci/servers fetches a missing one, unless WEIR_TEST_SERVERS names another directory."""
    directory = servers_directory()
    if not any(directory.glob(f"{name}-*")) and "WEIR_TEST_SERVERS" not in os.environ:
        subprocess.run([ROOT / ".ci/servers", "--best-effort", name], check=True)
    installations = sorted(directory.glob(f"{name}-*"))
    if not installations:
        raise SystemExit(f"{name} is not installed in {directory}: run .ci/servers {name}")
    return installations[-1]


def process_cpu_seconds(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) returns. The ticks in /proc are too coarse for a nearly idle process."""
    return time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED)


def family_cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process and of its children, including those that have exited."""
    children = [int(child) for task in Path(f"/proc/{pid}/task").iterdir() for child in (task / "children").read_text().split()]
    exited_ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    return sum(map(process_cpu_seconds, [pid, *children])) + sum(map(int, exited_ticks)) / 100


def percentile_99(values: list[float]) -> float:
    return statistics.quantiles(values, n=100, method="inclusive")[-1]


def command_cpu_seconds(*command: str, environment: dict[str, str] | None = None) -> float:
    """Runs a command and returns its CPU time."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, env=environment, check=True, stdout=subprocess.DEVNULL)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
