"""Upgrades a cluster of an earlier release one server at a time while a job runs under load, and checks its output.

The earlier release is built from Git into target/releases, unless WEIR_OLD_BIN_DIR provides its programs.
"""

import argparse
import json
import os
import subprocess
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path

from deploy_support import (
    PREVIOUS_RELEASE,
    REPOSITORY,
    CommandError,
    Json,
    background,
    binaries,
    expect,
    free_addresses,
    json_lines,
    run,
    wait_for,
)

BATCH_ROWS = 200
SINK = "'connector' = 'stream-store', 'format' = 'json', 'sink.delivery-guarantee' = 'exactly-once'"

# The short windows show that the job makes progress. The long one keeps state from before the upgrade until its end.
SCRIPT = f"""
SET 'pipeline.name' = 'upgraded';
SET 'execution.checkpointing.interval' = '1 s';
SET 'restart-strategy.type' = 'fixed-delay';
SET 'restart-strategy.fixed-delay.attempts' = '100';
CREATE TEMPORARY TABLE events (
    sensor BIGINT, amount BIGINT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '2' SECOND
) WITH ('connector' = 'stream-store', 'stream' = 'test/events', 'format' = 'json');
CREATE TEMPORARY TABLE seconds (sensor BIGINT, window_start TIMESTAMP(3), total BIGINT)
    WITH ('stream' = 'test/seconds', {SINK});
CREATE TEMPORARY TABLE days (sensor BIGINT, window_start TIMESTAMP(3), total BIGINT)
    WITH ('stream' = 'test/days', {SINK});
EXECUTE STATEMENT SET BEGIN
INSERT INTO seconds SELECT sensor, window_start, SUM(amount)
    FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '1' SECOND)) GROUP BY sensor, window_start, window_end;
INSERT INTO days SELECT sensor, window_start, SUM(amount)
    FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '1' DAY)) GROUP BY sensor, window_start, window_end;
END;
"""
START = datetime.fromisoformat("2026-01-01 00:00:00")


def build_release(commit: str) -> Path:
    sources = REPOSITORY / "target/releases" / commit
    if not (sources / "Cargo.toml").exists():
        sources.mkdir(parents=True, exist_ok=True)
        run("git", "-C", REPOSITORY, "archive", f"--output={sources}.tar", commit)
        run("tar", "-C", sources, "-xf", f"{sources}.tar")
    command = ["cargo", "build", "--locked", "--package=weir", "--target-dir=target"]
    subprocess.run(command, cwd=sources, env={**os.environ, "CARGO_PROFILE_DEV_DEBUG": "0"}, check=True)
    return sources / "target/debug"


@dataclass(frozen=True)
class Server:
    # The name in the server's certificate.
    node: str
    rpc: str
    http: str

    @property
    def name(self) -> str:
        return self.node.replace("/", "-")


class Cluster:
    """The stream store, three JobManagers and three TaskManagers with certificates, on loopback."""

    def __init__(self, stack: ExitStack, directory: Path, programs: Path) -> None:
        self._stack = stack
        self._directory = directory
        self._processes: dict[Server, subprocess.Popen[bytes]] = {}
        self.client = programs / "weir"
        nodes = ["store", *(f"jobmanager/{n}" for n in (1, 2, 3)), *(f"taskmanager/tm-{n}" for n in (1, 2, 3))]
        addresses = free_addresses(2 * len(nodes))
        # They are in the order of an upgrade.
        self.servers = [Server(node, addresses.pop(), addresses.pop()) for node in nodes]
        self._store = self.servers[0].rpc
        self._job_managers = [server.rpc for server in self.servers[1:4]]
        self._settings = json.loads(self.weir("certificates", str(directory), *nodes, "--json"))["nodes"]
        for server in self.servers:
            self._start(server, programs)
        self.weir("ready", "--wait=2min", *(server.http for server in self.servers))

    def weir(self, *arguments: str, stdin: str = "") -> str:
        variables = {
            "WEIR_JOBMANAGER": ",".join(self._job_managers),
            "WEIR_STORE": self._store,
            "WEIR_CONFIG": os.devnull,
        }
        if arguments[0] != "certificates":
            variables["WEIR_CA"] = str(self._directory / "ca.pem")
            variables["WEIR_TOKEN"] = (self._directory / "admin.token").read_text().strip()
        return run(self.client, *arguments, stdin=stdin, variables=variables)

    def read(self, stream: str) -> list[Json]:
        return json_lines(self.weir("stream", "read", stream))

    def restart(self, server: Server, programs: Path) -> None:
        self._processes[server].terminate()
        expect(f"{server.name} shuts down gracefully", self._processes[server].wait(60), 0)
        self._start(server, programs)
        self.weir("ready", "--wait=2min", server.http)

    def _start(self, server: Server, programs: Path) -> None:
        kind, _, number = server.node.partition("/")
        arguments = [f"--listen={server.rpc}", f"--http-listen={server.http}", f"--exit-with-parent={os.getpid()}"]
        arguments += [f"--set={key}={value}" for key, value in self._settings[server.node].items()]
        if kind == "taskmanager":
            arguments += ["--slots=2", *(f"--jobmanager={address}" for address in self._job_managers)]
        else:
            arguments.append(f"--data-dir={self._directory}/data-{server.name}")
        if kind == "jobmanager":
            arguments += [
                f"--member={number}",
                f"--store={self._store}",
                f"--checkpoint-root={self._directory}/checkpoints",
            ]
            arguments += [f"--cluster-member={n}={address}" for n, address in enumerate(self._job_managers, 1)]
            # Unoptimised programs on a busy machine can miss the default deadlines.
            arguments += ["--set=heartbeat.timeout_ms=30000", "--set=cluster.election_timeout_ms=2000"]
        process = background(self._directory / f"{server.name}.log", programs / f"weir-{kind}", *arguments)
        self._processes[server] = self._stack.enter_context(process)


def produce(cluster: Cluster, stopped: threading.Event) -> None:
    """Appends the events of one second after another."""
    second = 0
    while not stopped.wait(0.3):
        timestamp = str(START + timedelta(seconds=second))
        rows = [{"sensor": n % 17, "amount": second * BATCH_ROWS + n + 1, "ts": timestamp} for n in range(BATCH_ROWS)]
        try:
            cluster.weir("stream", "append", "test/events", "--key=sensor", stdin="\n".join(map(json.dumps, rows)))
        except CommandError as error:
            # A batch may be lost or incomplete while the store restarts, so the stream itself is the reference.
            print(f"an append failed: {error}", flush=True)
        second += 1


def wait_for_progress(cluster: Cluster) -> None:
    """Waits until the job has committed a window for the newest events."""
    newest = max(event["ts"] for event in wait_for("input", lambda: cluster.read("test/events")))
    wait_for("the job's output", lambda: any(row["window_start"] >= newest for row in cluster.read("test/seconds")))


def upgrade(cluster: Cluster, programs: Path) -> None:
    wait_for_progress(cluster)
    cluster.weir("savepoint", "upgraded")
    for server in cluster.servers:
        started = time.monotonic()
        cluster.restart(server, programs)
        wait_for_progress(cluster)
        seconds = time.monotonic() - started
        print(f"ok: the job commits new output {seconds:.0f} s after the signal to {server.name}", flush=True)
        if server.node == "jobmanager/3":
            status = cluster.weir("cluster", "status")
            expect("the new leader knows the old TaskManagers", status.count("a different release"), 3)
    cluster.client = programs / "weir"
    expect("no old TaskManager remains", cluster.weir("cluster", "status").count("a different release"), 0)


def check_output(cluster: Cluster) -> None:
    events = cluster.read("test/events")
    # These events close all windows, and belong to none of those that are compared.
    closing = [{"sensor": sensor, "amount": 0, "ts": str(START + timedelta(days=2))} for sensor in range(17)]
    cluster.weir("stream", "append", "test/events", "--key=sensor", stdin="\n".join(map(json.dumps, closing)))
    wait_for("the long window", lambda: len(cluster.read("test/days")) >= len(closing))
    cluster.weir("stop", "upgraded")
    seconds: Counter[tuple[int, str]] = Counter()
    days: Counter[tuple[int, str]] = Counter()
    for event in events:
        seconds[event["sensor"], event["ts"]] += event["amount"]
        days[event["sensor"], str(START)] += event["amount"]
    for stream, totals in (("test/seconds", seconds), ("test/days", days)):
        found = sorted(((row["sensor"], row["window_start"]), row["total"]) for row in cluster.read(stream))
        expect(
            f"{stream} has each of the {len(totals)} totals of {len(events)} events once", found, sorted(totals.items())
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--from", dest="commit", default=PREVIOUS_RELEASE, help="the commit of the earlier release")
    commit = parser.parse_args().commit
    old_programs = Path(os.environ.get("WEIR_OLD_BIN_DIR") or build_release(commit)).resolve()
    print("from", run(old_programs / "weir", "--version").strip(), "to", run(binaries() / "weir", "--version").strip())
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="weir-upgrade-")))
        cluster = Cluster(stack, directory, old_programs)
        for stream in ("test/events", "test/seconds", "test/days"):
            cluster.weir("stream", "create", stream, "--partitions=3")
        cluster.weir("run", "--detached", "--parallelism=3", "--min-parallelism=1", "-", stdin=SCRIPT)
        stopped = threading.Event()
        with ThreadPoolExecutor() as executor:
            producer = executor.submit(produce, cluster, stopped)
            try:
                upgrade(cluster, binaries())
            finally:
                stopped.set()
            producer.result()
        check_output(cluster)


if __name__ == "__main__":
    main()
