"""Measures the CPU time of index queries and full scans of a materialized table, beside PostgreSQL with the same indexes.

For example: benches/run queries --rows 2000000 20000000
"""

import re
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from common.cli import Parser, positive, print_header, print_row
from common.postgres import PASSWORD, postgres
from common.system import family_cpu_seconds, wait_until
from common.weir import cluster

TICKETS = 1000
# Each table is a function of the numbers n, in the SQL that both servers understand.
SPEND = "SELECT n / 10 AS account, MOD(n, 10) AS day_number, MOD(n * 7919, 1000003) AS cents, CONCAT('order ', CAST(n AS VARCHAR(20))) AS note"
TICKET = "SELECT n AS id, n * 97 AS buyer, MOD(n, 10) AS seats"
INDEX = "CREATE INDEX ON spend (cents)"
QUERIES = {
    "key": "SELECT * FROM spend WHERE account = :account AND day_number = 3",
    "prefix": "SELECT * FROM spend WHERE account = :account",
    "range": "SELECT SUM(cents) FROM spend WHERE account BETWEEN :account AND :account + 99",
    "top": "SELECT cents FROM spend WHERE cents < :account ORDER BY cents DESC LIMIT 10",
    "join": "SELECT cents FROM tickets JOIN spend ON account = buyer AND day_number = seats WHERE id = :ticket",
    "scan-sum": "SELECT COUNT(*), SUM(cents) FROM spend",
    "scan-filter": "SELECT COUNT(*) FROM spend WHERE note LIKE '%777%'",
    "scan-groups": "SELECT day_number, MAX(cents) FROM spend GROUP BY day_number ORDER BY day_number",
}


@dataclass
class Server:
    """A server with the tables."""

    programs: Path
    url: str
    cpu_seconds: Callable[[], float]

    def query(self, statement: str) -> str:
        return subprocess.check_output([self.programs / "psql", "-XAt", self.url, "-c", statement], text=True).strip()

    def cpu_ms(self, query: str, rows: int, seconds: int) -> float:
        """Returns the CPU time of one execution. Like psql, the client sends each statement as text."""
        script = f"\\set account random(0, {rows // 10 - 1})\n\\set ticket random(0, {TICKETS - 1})\n{query}\n"
        before = self.cpu_seconds()
        report = subprocess.check_output([self.programs / "pgbench", "-n", "-T", str(seconds), "-f", "-", self.url], input=script, text=True)
        [count] = re.findall(r"actually processed: (\d+)", report)
        return 1000 * (self.cpu_seconds() - before) / int(count)


def materialized(name: str, key: str, select: str, rows: int) -> str:
    return f"""CREATE TEMPORARY TABLE numbers (n BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '{10**9}',
          'fields.n.kind' = 'sequence', 'fields.n.start' = '0', 'fields.n.end' = '{rows - 1}');
        CREATE MATERIALIZED TABLE {name} (PRIMARY KEY ({key}) NOT ENFORCED) AS {select} FROM numbers"""


def compare(programs: str, rows: int, names: list[str], seconds: int) -> None:
    tables = [("spend", "account, day_number", SPEND, rows), ("tickets", "id", TICKET, TICKETS)]
    with postgres("--shared_buffers=4GB") as database, cluster(programs, "--unsecured") as running:
        clients = database.installation / "bin"
        jobmanager = running.processes()["jobmanager"]["id"]["pid"]
        weir = Server(clients, running.ask("cluster", "status")["postgres_url"], lambda: family_cpu_seconds(jobmanager))
        url = f"postgresql://postgres:{PASSWORD}@127.0.0.1:{database.port}/postgres"
        peer = Server(clients, url, lambda: family_cpu_seconds(database.pid))
        for name, key, select, count in tables:
            running.ask("run", "-d", "-", script=materialized(name, key, select, count))
            database.sql(f"""CREATE UNLOGGED TABLE {name} AS {select} FROM generate_series(0::bigint, {count - 1}) n;
                ALTER TABLE {name} ADD PRIMARY KEY ({key})""")
        database.sql(f"{INDEX}; VACUUM (FREEZE, ANALYZE); CHECKPOINT")
        wait_until(lambda: weir.query("SELECT (SELECT COUNT(*) FROM spend) + COUNT(*) FROM tickets") == str(rows + TICKETS), 5)
        weir.query(INDEX)
        print_header(f"{rows:,} rows", "Weir, CPU ms", "PostgreSQL, CPU ms", "Ratio")
        for name in names:
            sample = QUERIES[name].replace(":account", "4711").replace(":ticket", "7")
            if weir.query(sample) != peer.query(sample):
                raise RuntimeError(f"the results of {name} differ")
            own, other = (server.cpu_ms(QUERIES[name], rows, seconds) for server in (weir, peer))
            print_row(name, f"{own:.3f}", f"{other:.3f}", f"{own / other:.2f}")


def main() -> None:
    parser = Parser(__doc__, QUERIES, compares=False)
    parser.add_argument("--rows", type=positive, nargs="+", default=[2_000_000, 20_000_000])
    parser.add_argument("--seconds", type=positive, default=3, help="the duration of each run of pgbench")
    arguments = parser.parse()
    for rows in arguments.rows:
        compare(arguments.programs, rows, arguments.scenarios, arguments.seconds)


if __name__ == "__main__":
    main()
