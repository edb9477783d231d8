"""Operating system utilities for benchmarks. They need Linux."""

import resource
import socket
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


def installed_server(name: str) -> Path:
    """Returns the directory of a server that .ci/servers has installed."""
    installations = sorted(ROOT.glob(f"target/servers/{name}-*"))
    if not installations:
        raise SystemExit(f"{name} is not installed: run .ci/servers")
    return installations[-1]


def process_cpu_seconds(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) returns. The ticks in /proc are too coarse for a nearly idle process."""
    return time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED)


def command_cpu_seconds(*command: str) -> float:
    """Runs a command and returns its CPU time."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
