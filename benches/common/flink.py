"""Runs jobs on a Flink cluster in a single JVM, which stays warm between jobs."""

import argparse
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .java import Jvm, compile_java, jvm
from .system import process_cpu_seconds

LOOPBACK = dict.fromkeys(
    ("rest.address", "rest.bind-address", "jobmanager.rpc.address", "jobmanager.bind-host", "taskmanager.host", "taskmanager.bind-host"),
    "127.0.0.1",
)
REPORTER = "FlinkDriver$SinkReporter"
SETTINGS = LOOPBACK | {
    "rest.bind-port": "0",
    "pipeline.object-reuse": "true",
    "state.backend.type": "hashmap",
    "taskmanager.memory.managed.size": "512m",
    "restart-strategy.type": "none",
    "table.local-time-zone": "UTC",
    "metrics.reporter.sinks.factory.class": REPORTER,
}
MINI_BATCH = """SET 'table.exec.mini-batch.enabled' = 'true'; SET 'table.exec.mini-batch.allow-latency' = '2 s';
    SET 'table.exec.mini-batch.size' = '50000';"""
NO_FINAL_CHECKPOINT = "SET 'execution.checkpointing.checkpoints-after-tasks-finish' = 'false';"
# The JIT compiler's threads, and the main thread, which plans the queries. Linux truncates the names.
UNCOUNTED_THREADS = {"C1 CompilerThre", "C2 CompilerThre", "Sweeper thread", "java"}


class Flink:
    """A running cluster with two slots."""

    def __init__(self, driver: Jvm) -> None:
        self.driver = driver

    def cpu_seconds(self) -> float:
        """Returns the CPU time of the JVM, without JIT compilation and planning."""
        pid = self.driver.process.pid
        uncounted = 0
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                if (thread / "comm").read_text().strip() in UNCOUNTED_THREADS:
                    uncounted += int((thread / "schedstat").read_text().split()[0])
        return process_cpu_seconds(pid) - uncounted / 1e9

    def run(self, script: str) -> tuple[float, int]:
        """Runs a script to completion, and returns its CPU time and the number of output rows."""
        # A job must not pay for the garbage of its predecessor.
        self.driver.ask("gc")
        before = self.cpu_seconds()
        rows = int(self.driver.ask("await", self.driver.ask("submit", script)))
        return self.cpu_seconds() - before, rows

    @contextmanager
    def job(self, script: str) -> Iterator[str]:
        """Runs an unbounded job and yields its ID."""
        job = self.driver.ask("submit", script)
        try:
            yield job
        finally:
            self.driver.ask("cancel", job)


def class_path(text: str) -> str:
    """Replaces each Flink installation in a class path with its jars."""
    entries = [f"{entry}/lib/*" if Path(entry, "lib").is_dir() else entry for entry in text.split(":")]
    for entry in entries:
        if not Path(entry.removesuffix("*")).exists():
            raise argparse.ArgumentTypeError(f"{entry} does not exist")
    return ":".join(entries)


def add_flink_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--flink", type=class_path, metavar="PATH", help="a Flink installation or class path, with the Kafka SQL connector")
    parser.add_argument("--flink-heap", default="8g", metavar="SIZE", help="default: %(default)s")


@contextmanager
def flink(jars: str, heap: str, collector: str) -> Iterator[Flink]:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        compile_java([Path(__file__).with_name("FlinkDriver.java")], jars, directory)
        services = directory / "META-INF/services"
        services.mkdir(parents=True)
        (services / "org.apache.flink.metrics.reporter.MetricReporterFactory").write_text(REPORTER)
        flags = [f"-Xms{heap}", f"-Xmx{heap}", "-XX:+AlwaysPreTouch", f"-XX:+Use{collector}", f"-Djava.io.tmpdir={directory}"]
        # The CPU time of a compiler thread could not be subtracted after the thread has exited.
        flags.append("-XX:-UseDynamicNumberOfCompilerThreads")
        settings = SETTINGS | {"execution.checkpointing.dir": (directory / "checkpoints").as_uri()}
        arguments = [f"{key}={value}" for key, value in settings.items()]
        with jvm(directory / "flink.log", *flags, "-cp", f"{directory}:{jars}", "FlinkDriver", *arguments) as driver:
            # The first response arrives when the cluster has started.
            driver.ask("gc")
            yield Flink(driver)
