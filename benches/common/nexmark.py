"""Adapts the Nexmark scripts to other sources and sinks, and writes the generator's events to a file."""

import re
import string
from pathlib import Path

from .system import ROOT
from .weir import cluster, file_options

SCRIPTS = ROOT / "benches/nexmark"
BID = "auction BIGINT, bidder BIGINT, price BIGINT, channel STRING, url STRING, `dateTime` TIMESTAMP(3), extra STRING"
BLACKHOLE = "'connector' = 'blackhole'"


def script(name: str, **variables: object) -> str:
    """Returns a script without its comments."""
    return string.Template(re.sub(r"(?m)^--.*\n", "", (SCRIPTS / f"{name}.sql").read_text())).safe_substitute(variables)


def generated_tables(events: int) -> str:
    """Defines the tables on Weir's generator. One subtask produces all events, in order."""
    return script("tables", EVENTS=events, RATE=100_000, BASE_TIME=1436918400000, PARALLELISM=1, PUSH_DOWN="true")


def tables(source: str, parallelism: int) -> str:
    """Defines the tables on a source with the given options."""
    return re.sub(r"'connector' = 'nexmark'[^)]*", lambda _: source, script("tables", PARALLELISM=parallelism))


def write_json(programs: str, events: int, query: str, file: Path) -> None:
    """Writes the result of a query over generated events to a single file of JSON lines."""
    with cluster(programs) as running:
        directory = running.directory / "events"
        running.run(f"""{generated_tables(events)} SET 'execution.checkpointing.interval' = '1 h';
            CREATE TABLE events WITH ({file_options(directory)}, 'sink.rolling-policy.file-size' = '1000 GB')
            AS {query};""")
        [part] = directory.glob("part*")
        part.rename(file)
