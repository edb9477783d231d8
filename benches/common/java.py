"""Compiles and runs the Java programs of the benchmarks."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

LOG_TAIL_LINES = 30
JAVA = ("java", *(f"--add-opens=java.base/java.{package}=ALL-UNNAMED" for package in ("lang", "util", "util.concurrent.atomic")))


def compile_java(sources: list[Path], class_path: str, directory: Path) -> None:
    # The two excluded warnings concern third-party jars.
    javac = ["javac", "-J-XX:TieredStopAtLevel=1", "-Xlint:all,-path,-classfile", "-Werror"]
    subprocess.run([*javac, "-proc:none", "-cp", class_path, "-d", str(directory), *map(str, sources)], check=True)


class Jvm:
    """A running Java program."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def ask(self, *words: object) -> str:
        """Sends a command as one line, and returns the rest of the next output line that starts with `ok`."""
        print(" ".join(map(str, words)).replace("\n", " "), file=self.process.stdin, flush=True)
        for line in self.process.stdout or ():
            if line.startswith("ok"):
                return line.removeprefix("ok").strip()
        self.process.wait()
        raise RuntimeError(f"the Java program has exited during the command {words[0]}")


@contextmanager
def jvm(log: Path, *arguments: str) -> Iterator[Jvm]:
    """Runs a Java program, and prints the end of its log, without stack frames, if it exits prematurely."""
    with (
        log.open("w") as errors,
        subprocess.Popen([*JAVA, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True) as process,
    ):
        try:
            yield Jvm(process)
        finally:
            if process.poll() is not None:
                messages = [line for line in log.read_text().splitlines() if not line[:1].isspace()]
                print(*messages[-LOG_TAIL_LINES:], sep="\n", file=sys.stderr)
            process.kill()
