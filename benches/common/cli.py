"""The arguments and the Markdown output that the benchmarks have in common."""

import argparse
import signal
import sys
from collections.abc import Collection
from pathlib import Path

from .system import build_programs


class Parser(argparse.ArgumentParser):
    """Parses the names of scenarios, the directory of Weir's programs and, if the benchmark `compares` builds, the other builds."""

    def __init__(self, description: str | None, scenarios: Collection[str] = (), *, compares: bool = True) -> None:
        command = f"benches/run {Path(sys.argv[0]).stem}"
        super().__init__(command, description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
        self.scenarios = scenarios
        self.set_defaults(against=[])
        if scenarios:
            self.add_argument("scenarios", nargs="*", help=f"some of {', '.join(scenarios)}; default: all")
        else:
            self.set_defaults(scenarios=[])
        add_programs_argument(self)
        if compares:
            self.add_argument("--against", type=programs, action="append", metavar="DIR", help="the programs of another build")

    def parse(self) -> argparse.Namespace:
        """Builds the programs if necessary, and returns the arguments, in which `builds` maps the label of each build to its directory."""
        arguments = self.parse_intermixed_args()
        if unknown := set(arguments.scenarios) - set(self.scenarios):
            self.error(f"unknown scenarios: {', '.join(sorted(unknown))}")
        arguments.scenarios = arguments.scenarios or list(self.scenarios)
        arguments.programs = arguments.programs or build_programs()
        arguments.builds = {"Weir": arguments.programs} | {directory: directory for directory in arguments.against}
        # Unwind on SIGTERM too, so that the servers are stopped.
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        return arguments


def add_programs_argument(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--programs", type=programs, metavar="DIR", help="the directory of Weir's programs; default: a new release build")


def programs(directory: str) -> str:
    if not Path(directory, "weir").is_file():
        raise argparse.ArgumentTypeError(f"{directory} does not contain the program weir")
    return directory


def positive(text: str) -> int:
    number = int(text)
    if number < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return number


def print_row(*cells: str) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)


def print_header(first: str, *others: str) -> None:
    print()
    print_row(first, *others)
    print_row("---", *("---:" for _ in others))
