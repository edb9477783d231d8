"""The arguments and the Markdown output that the benchmarks have in common."""

import argparse
import signal
from collections.abc import Collection
from pathlib import Path


class Parser(argparse.ArgumentParser):
    """Parses a directory of programs, the names of scenarios, and the builds to compare with."""

    def __init__(self, description: str | None, scenarios: Collection[str]) -> None:
        super().__init__(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
        self.scenarios = scenarios
        self.add_argument("programs", type=programs, help="the directory of Weir's programs")
        self.add_argument("scenarios", nargs="*", help=f"some of {', '.join(scenarios)}; default: all")
        self.add_argument("--against", type=programs, action="append", default=[], metavar="DIR", help="the programs of another build")

    def parse(self) -> argparse.Namespace:
        """Returns the arguments, in which `builds` maps the label of each build to its directory."""
        arguments = self.parse_intermixed_args()
        if unknown := set(arguments.scenarios) - set(self.scenarios):
            self.error(f"unknown scenarios: {', '.join(sorted(unknown))}")
        arguments.scenarios = arguments.scenarios or list(self.scenarios)
        arguments.builds = {"Weir": arguments.programs} | {directory: directory for directory in arguments.against}
        # Unwind on SIGTERM too, so that the servers are stopped.
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        return arguments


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
