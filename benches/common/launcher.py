"""Lists the benchmarks, and starts one by its name. `benches/run` is its command."""

import argparse
import ast
import os
import signal
import sys
from typing import NoReturn

from .cli import add_programs_argument
from .system import ROOT, build_programs, installed_server, servers_directory

BENCHES = ROOT / "benches"
RUST_PROGRAMS = {
    "kafka": "The memory and the recovery time of jobs on Kafka.",
    "nexmark": "Nexmark queries over generated events.",
    "recovery": "The time to new output after a process is killed.",
    "savepoint": "The cost of savepoints in a busy job.",
    "state": "Throughput and recovery with state that exceeds memory.",
    "tpc": "The queries of TPC-H and CH-benCHmark over changelogs.",
}
OTHERS = {
    "dashboard": "The dashboard's load time and CPU usage with many jobs and snapshots.",
    "micro": "The micro-benchmarks. `--bench NAME` selects one.",
}


def scripts() -> dict[str, str]:
    """Returns the name of each Python benchmark with the first line of its docstring."""
    return {path.stem: (ast.get_docstring(ast.parse(path.read_text())) or "").partition("\n")[0] for path in BENCHES.glob("*.py")}


def usage() -> str:
    lines = [f"  {name:14}{summary}" for name, summary in sorted((scripts() | RUST_PROGRAMS | OTHERS).items())]
    return "\n".join(["Usage: benches/run NAME [OPTION...]", "", *lines, "", "`benches/run NAME --help` lists the options of a benchmark."])


def execute(*command: str) -> NoReturn:
    try:
        os.execvp(command[0], command)
    except FileNotFoundError:
        raise SystemExit(f"this benchmark needs the program {command[0]}") from None


def run_dashboard(options: list[str]) -> NoReturn:
    parser = argparse.ArgumentParser("benches/run dashboard", epilog="benches/dashboard.mjs lists the other options.", allow_abbrev=False)
    add_programs_argument(parser)
    arguments, others = parser.parse_known_args(options)
    installed_server("playwright")
    os.environ["WEIR_TEST_SERVERS"] = str(servers_directory())
    execute("node", str(BENCHES / "dashboard.mjs"), arguments.programs or build_programs(), *others)


def run_rust_program(name: str, options: list[str]) -> NoReturn:
    if not {"-h", "--help"} & set(options):
        if name == "kafka":
            installed_server("kafka")
        build_programs()
    package = ("--manifest-path", str(BENCHES / "Cargo.toml"))
    execute("cargo", "run", "--release", "--locked", *package, "--bin", name, "--", *options)


def main() -> None:
    name, *options = sys.argv[1:] or ["--help"]
    # Python ignores this signal, and a program that replaces the process would inherit that setting.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    if name in ("-h", "--help"):
        print(usage())
    elif name in scripts():
        execute(sys.executable, str(BENCHES / f"{name}.py"), *options)
    elif name in RUST_PROGRAMS:
        run_rust_program(name, options)
    elif name == "dashboard":
        run_dashboard(options)
    elif name == "micro":
        os.chdir(ROOT)
        execute("cargo", "xtask", "bench", *options)
    else:
        raise SystemExit(f"there is no benchmark {name}\n\n{usage()}")


if __name__ == "__main__":
    main()
