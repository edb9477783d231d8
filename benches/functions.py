#!/usr/bin/env python3
"""Rows per CPU second with the same Java and Python functions in Weir and in Flink, workers included.

Needs Linux, a JDK, and an interpreter with the package apache-flink. For example:
benches/run functions --python target/pyflink/bin/python
"""

import ctypes
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from common.cli import Parser, positive, print_header, print_row
from common.weir import cluster, file_options

SOURCES = Path(__file__).absolute().with_suffix("")
FILE_ROWS = 100_000
SAMPLE_ROWS = 1000
PR_SET_CHILD_SUBREAPER = 36
FLINK_SETTINGS = {
    "parallelism.default": "1",
    "pipeline.object-reuse": "true",
    "rest.bind-address": "127.0.0.1",
    "jobmanager.bind-host": "127.0.0.1",
    "taskmanager.bind-host": "127.0.0.1",
}

Engine = Callable[[dict[str, str], list[str]], None]


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process and of its descendants, including those that have ended."""
    seconds = 0.0
    with suppress(FileNotFoundError, ProcessLookupError):
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        seconds += sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                seconds += sum(cpu_seconds(int(child)) for child in (thread / "children").read_text().split())
    return seconds


@contextmanager
def weir(programs: str) -> Iterator[Engine]:
    with cluster(programs) as running:

        def run(settings: dict[str, str], statements: list[str]) -> None:
            running.run(";\n".join([*(f"SET '{key}' = '{value}'" for key, value in settings.items()), *statements]))

        yield run


@contextmanager
def flink(python: Path) -> Iterator[Engine]:
    command = [python, SOURCES / "flink_driver.py"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as driver:

        def run(settings: dict[str, str], statements: list[str]) -> None:
            settings = FLINK_SETTINGS | settings | {"python.client.executable": str(python)}
            print(json.dumps({"settings": settings, "statements": statements}), file=driver.stdin, flush=True)
            if "finished\n" not in (driver.stdout or ()):
                raise SystemExit("Flink has failed")

        yield run


class Benchmark:
    """The files of the benchmark, and the jobs that read them."""

    def __init__(self, work: Path, python: Path) -> None:
        self.work = work
        self.python = python
        self.jar = work / "label.jar"
        libraries = f"{os.environ['FLINK_HOME']}/lib/*"
        subprocess.run(["javac", "-proc:none", "-cp", libraries, "-d", work, SOURCES / "Label.java"], check=True)
        subprocess.run(["jar", "cf", self.jar, "-C", work, "Label.class"], check=True)

    def input_of(self, rows: int) -> Path:
        """Returns a directory of CSV files, which are links to a single one."""
        directory = self.work / f"input-{rows}"
        if not directory.exists():
            directory.mkdir()
            lines = (f"{n * 7919},https://example.org/items/{n:x}\n" for n in range(min(rows, FILE_ROWS)))
            (directory / "0.csv").write_text("".join(lines))
            for number in range(1, rows // FILE_ROWS):
                shutil.copyfile(directory / "0.csv", directory / f"{number}.csv")
        return directory

    def run(self, engine: Engine, language: str, rows: int, output: Path | None = None) -> float:
        """Runs a job, and returns the CPU seconds of all processes."""
        settings = {}
        statements = []
        if language == "Java":
            statements.append(f"CREATE TEMPORARY FUNCTION make_label AS 'Label' USING JAR '{self.jar}'")
        elif language == "Python":
            settings = {"python.files": str(SOURCES / "labels.py"), "python.executable": str(self.python)}
            statements.append("CREATE TEMPORARY FUNCTION make_label AS 'labels.label' LANGUAGE PYTHON")
        sink = file_options(output, "csv") if output else "'connector' = 'blackhole'"
        statements += [
            f"CREATE TEMPORARY TABLE clicks (id BIGINT, url STRING) WITH ({file_options(self.input_of(rows), 'csv')})",
            f"CREATE TEMPORARY TABLE labels (id BIGINT, name STRING) WITH ({sink})",
            f"INSERT INTO labels SELECT id, {'url' if language == 'none' else 'make_label(id, url)'} FROM clicks",
        ]
        before = cpu_seconds(os.getpid())
        engine(settings, statements)
        # Workers end shortly after their job.
        time.sleep(0.5)
        return cpu_seconds(os.getpid()) - before

    def measure(self, engine: Engine, language: str, rows: int) -> tuple[float, float, list[str]]:
        """Returns the CPU seconds of a job without its startup, those of the startup, and the results of a warm-up."""
        output = Path(tempfile.mkdtemp(dir=self.work))
        self.run(engine, language, FILE_ROWS, output)
        results = sorted(line.replace('"', "") for part in output.glob("part*") for line in part.read_text().split())
        startup = self.run(engine, language, SAMPLE_ROWS)
        return self.run(engine, language, rows) - startup, startup, results


def main() -> None:
    parser = Parser(__doc__, compares=False)
    parser.add_argument("--python", type=Path, required=True, help="an interpreter with PyFlink")
    parser.add_argument("--files", type=positive, default=200, help="files of 100,000 rows; Python reads a tenth of them")
    arguments = parser.parse()
    python = arguments.python.absolute()
    locate = "import pyflink; print(pyflink.__path__[0])"
    os.environ["FLINK_HOME"] = subprocess.check_output([python, "-c", locate], text=True).strip()
    # Adopt daemons and orphaned workers, so that their CPU time is counted.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    files = {"none": arguments.files // 3, "Java": arguments.files, "Python": arguments.files // 10}
    sizes = {language: max(count, 1) * FILE_ROWS for language, count in files.items()}

    with tempfile.TemporaryDirectory() as work:
        benchmark = Benchmark(Path(work), python)
        with weir(arguments.programs) as engine:
            own = [benchmark.measure(engine, language, rows) for language, rows in sizes.items()]
        with flink(python) as engine:
            peer = [benchmark.measure(engine, language, rows) for language, rows in sizes.items()]

    print_header("Function", "Rows", "Weir, rows per CPU second", "Flink, rows per CPU second", "Ratio", "Weir, startup", "Flink, startup")
    for (language, rows), (seconds, startup, results), (peer_seconds, peer_startup, expected) in zip(sizes.items(), own, peer):
        if results != expected or len(results) != FILE_ROWS:
            raise SystemExit(f"the results differ for the function in {language}")
        rates = ["too few rows", "", ""]
        if min(seconds, peer_seconds) > 0:
            rates = [f"{rows / seconds:,.0f}", f"{rows / peer_seconds:,.0f}", f"{peer_seconds / seconds:.1f}"]
        print_row(language, f"{rows:,}", *rates, f"{startup:.1f} s", f"{peer_startup:.1f} s")


if __name__ == "__main__":
    main()
