#!/usr/bin/env python3
"""Measures Weir's PostgreSQL connectors beside Debezium, Flink CDC and Flink's JDBC sink, and the latency of a change.

Needs Java 17 and Maven. For example: benches/run databases --peers target/peers
"""

import os
import pathlib
import subprocess
import time
from dataclasses import dataclass

from common.cli import Parser
from common.java import JAVA, compile_java
from common.postgres import PASSWORD, Postgres, postgres
from common.system import ROOT, TIMEOUT_SECONDS, wait_until
from common.weir import Cluster, cluster

COLUMNS = "id BIGINT, customer INT, amount DECIMAL(12, 2), note VARCHAR(100), created TIMESTAMP(3)"
VALUES = "id, CAST(id % 1000 AS INT), CAST(id AS DECIMAL(12, 2)), 'order number ' || CAST(id AS VARCHAR), TIMESTAMP '2026-01-01 12:30:45.678'"
TRANSACTION_ROWS = 1000
LATENCY_SAMPLES = 200
PROCESSES = ("tm-1", "jobmanager", "store")
SCENARIOS = ["log", "snapshot", "upsert", "latency", "tables", "migration"]
TABLE_ROWS = 1000
MIGRATION_SECONDS = 15


@dataclass
class Peer:
    """A Java program, with the Maven artifacts that it needs."""

    name: str
    main_class: str
    artifacts: list[str]

    def install(self, peers: pathlib.Path) -> str:
        """Fetches the jars and compiles the program if necessary. Returns the class path."""
        directory = peers.resolve() / self.name.lower().replace(" ", "-")
        if not (directory / "jars").exists():
            directory.mkdir(parents=True, exist_ok=True)
            coordinates = "<groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version>"
            dependencies = "".join(f"<dependency>{coordinates.format(*name.split(':'))}</dependency>" for name in self.artifacts)
            project = f"<modelVersion>4.0.0</modelVersion>{coordinates.format('weir', 'peer', 1)}"
            (directory / "pom.xml").write_text(f"<project>{project}<dependencies>{dependencies}</dependencies></project>")
            subprocess.run(["mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=new"], cwd=directory, check=True)
            (directory / "new").rename(directory / "jars")
        class_path = ":".join(map(str, [directory, *sorted(directory.glob("jars/*.jar"))]))
        sources = [ROOT / f"benches/databases/{name}.java" for name in (self.main_class, "RowMeter")]
        compiled = directory / f"{self.main_class}.class"
        if not compiled.exists() or any(source.stat().st_mtime > compiled.stat().st_mtime for source in sources):
            compile_java(sources, class_path, directory)
        return class_path


def flink(version: str) -> list[str]:
    modules = ["clients", "table-api-java-bridge", "table-planner-loader", "table-runtime", "connector-base", "connector-files"]
    return [f"org.apache.flink:flink-{module}:{version}" for module in modules]


DEBEZIUM = Peer("Debezium 3.7.1", "DebeziumPeer", [f"io.debezium:debezium-{name}:3.7.1.Final" for name in ("embedded", "connector-postgres")])
FLINK_CDC = Peer("Flink CDC 3.5.0", "FlinkPeer", [*flink("1.20.3"), "org.apache.flink:flink-sql-connector-postgres-cdc:3.5.0"])
JDBC_JARS = [f"org.apache.flink:flink-connector-jdbc-{name}:4.1.0-2.2" for name in ("core", "postgres")]
FLINK_JDBC = Peer("Flink JDBC 4.1.0", "FlinkPeer", [*flink("2.2.1"), *JDBC_JARS, "org.postgresql:postgresql:42.7.15"])


def table(name: str, options: str) -> str:
    return f"CREATE TABLE {name} ({COLUMNS}, PRIMARY KEY (id) NOT ENFORCED) WITH ({options});"


def create(server: Postgres, name: str) -> None:
    server.sql(f"CREATE TABLE {name} ({COLUMNS}, PRIMARY KEY (id)); ALTER TABLE {name} REPLICA IDENTITY FULL;")


def capture_options(server: Postgres, slot: str) -> str:
    return f"""'connector' = 'postgres-cdc', 'hostname' = '127.0.0.1', 'port' = '{server.port}', 'username' = 'postgres',
        'password' = '{PASSWORD}', 'database-name' = 'postgres', 'slot.name' = '{slot}'"""


def jdbc_options(server: Postgres, name: str) -> str:
    return f"""'connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:{server.port}/postgres', 'username' = 'postgres',
        'password' = '{PASSWORD}', 'table-name' = '{name}'"""


def source_table(server: Postgres, name: str, slot: str, options: str) -> str:
    names = f"'schema-name' = 'public', 'table-name' = '{name}', 'decoding.plugin.name' = 'pgoutput'"
    return table(name, f"{capture_options(server, slot)}, {names}, {options}")


def sink_table(server: Postgres, name: str, options: str) -> str:
    return table(name, f"{jdbc_options(server, name)}, {options}")


@dataclass
class Bench:
    """Has one method for each scenario."""

    running: Cluster
    server: Postgres
    peers: pathlib.Path | None
    rows: int

    def load(self) -> None:
        """Fills the source table, after creating the slots from which its log is read."""
        create(self.server, "orders")
        self.server.sql("CREATE PUBLICATION dbz_publication FOR TABLE orders WITH (publish_via_partition_root)")
        self.server.sql("SELECT pg_create_logical_replication_slot(name, 'pgoutput') FROM unnest('{weir_log,peer_log}'::name[]) name")
        insert = f"INSERT INTO orders SELECT {VALUES} FROM generate_series({{}}, {{}}) id;"
        starts = range(0, self.rows, TRANSACTION_ROWS)
        self.server.sql("".join(insert.format(start + 1, min(start + TRANSACTION_ROWS, self.rows)) for start in starts) + "VACUUM ANALYZE orders")

    def check(self, rows: int) -> None:
        if rows != self.rows:
            raise RuntimeError(f"expected {self.rows} rows, found {rows}")

    def rate(self, seconds: float) -> str:
        return f"{self.rows / seconds:,.0f} rows per CPU second ({seconds:.2f} s)"

    def compare(self, scenario: str, own: float, peer: Peer, text: str, *arguments: str) -> None:
        """Prints Weir's result, then runs the peer with `text` as its input."""
        own = max(own, 1 / os.sysconf("SC_CLK_TCK"))
        print(f"{scenario}: Weir {self.rate(own)}", flush=True)
        if self.peers is None:
            return
        flags = ["-Xms2g", "-Xmx2g", "-XX:+UseSerialGC", f"-Drows={self.rows}", f"-Djava.io.tmpdir={self.running.directory}"]
        command = [*JAVA, *flags, "-cp", peer.install(self.peers), peer.main_class, *arguments]
        ran = subprocess.run(command, input=text, text=True, capture_output=True, timeout=TIMEOUT_SECONDS, check=False)
        if ran.returncode:
            raise RuntimeError(f"{peer.name} has failed: {ran.stderr}")
        rows, seconds, startup = map(float, ran.stdout.split()[-3:])
        self.check(int(rows))
        print(f"{scenario}: {peer.name} {self.rate(seconds)}, excluding {startup:.1f} s of startup; ratio {seconds / own:.1f}", flush=True)

    def reading(self, slot: str, options: str) -> str:
        nothing = f"CREATE TABLE nothing ({COLUMNS}) WITH ('connector' = 'blackhole');"
        return f"{source_table(self.server, 'orders', slot, options)} {nothing} INSERT INTO nothing SELECT * FROM orders"

    def read(self, script: str) -> float:
        before = self.running.cpu_seconds(PROCESSES)
        with self.running.job(script) as job:
            wait_until(lambda: self.running.show(job)["rows_in"] >= self.rows)
            seconds = self.running.cpu_seconds(PROCESSES) - before
            self.check(self.running.show(job)["rows_in"])
        return seconds

    def log(self) -> None:
        own = self.read(self.reading("weir_log", "'scan.startup.mode' = 'committed-offset'"))
        properties = f"""name=bench topic.prefix=bench connector.class=io.debezium.connector.postgresql.PostgresConnector
            offset.storage=org.apache.kafka.connect.storage.MemoryOffsetBackingStore plugin.name=pgoutput slot.name=peer_log
            snapshot.mode=no_data publication.autocreate.mode=disabled database.hostname=127.0.0.1 database.port={self.server.port}
            database.user=postgres database.password={PASSWORD} database.dbname=postgres"""
        self.compare("log", own, DEBEZIUM, "\n".join(properties.split()))

    def snapshot(self) -> None:
        options = "'scan.incremental.snapshot.enabled' = 'true'"
        own = self.read(self.reading("weir_snapshot", options))
        self.compare("snapshot", own, FLINK_CDC, self.reading("peer_snapshot", options) + " WHERE counted(id)", "unbounded")

    def upsert(self) -> None:
        """Writes generated rows to a table that already has half of their keys."""
        scripts = {}
        for name in ("weir_target", "peer_target") if self.peers else ("weir_target",):
            self.server.sql(f"CREATE TABLE {name} (LIKE orders INCLUDING ALL); INSERT INTO {name} SELECT generate_series(1, {self.rows}, 2)")
            sink = sink_table(self.server, name, "'sink.buffer-flush.max-rows' = '5000'")
            scripts[name] = f"""{sink} CREATE TABLE ids (id BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '1000000000',
                'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '{self.rows}');
                INSERT INTO {name} SELECT {VALUES} FROM ids"""
        own = self.running.run(scripts["weir_target"], PROCESSES)
        self.compare("upsert", own, FLINK_JDBC, scripts.get("peer_target", "") + " WHERE counted(id)", "bounded")
        for name in scripts:
            self.check(int(self.server.sql(f"SELECT count(*) FROM orders NATURAL JOIN {name}")))

    def latency(self) -> None:
        for interval in ("1s", "10ms"):
            self.latency_with(interval)

    def latency_with(self, interval: str) -> None:
        """Compares the server's commit timestamps of single rows in the source and in the target."""
        source = f"source_{interval}"
        target = f"target_{interval}"
        create(self.server, source)
        create(self.server, target)
        script = source_table(self.server, source, source, "'scan.startup.mode' = 'latest-offset'")
        script += sink_table(self.server, target, f"'sink.buffer-flush.interval' = '{interval}'")
        with self.running.job(f"{script} INSERT INTO {target} SELECT * FROM {source}") as job:
            self.server.sql(f"INSERT INTO {source} VALUES (-1)")
            wait_until(lambda: self.running.show(job)["rows_in"] == 1 and self.server.sql(f"SELECT count(*) FROM {target}") == "1")
            self.server.sql("".join(f"INSERT INTO {source} VALUES ({key}); SELECT pg_sleep(0.023);" for key in range(LATENCY_SAMPLES)))
            wait_until(lambda: int(self.server.sql(f"SELECT count(*) FROM {target} WHERE id >= 0")) == LATENCY_SAMPLES)
        delay = "1000 * extract(epoch FROM pg_xact_commit_timestamp(t.xmin) - pg_xact_commit_timestamp(s.xmin))"
        percentiles = f"unnest(percentile_disc(ARRAY[0.5, 0.99]) WITHIN GROUP (ORDER BY {delay}))"
        median, tail = map(float, self.server.sql(f"SELECT {percentiles} FROM {source} s JOIN {target} t USING (id) WHERE id >= 0").split())
        print(f"latency, flush interval {interval}: median {median:.1f} ms, 99th percentile {tail:.1f} ms", flush=True)

    def tables(self) -> None:
        for count in (50, 500):
            self.replicate(count)

    def migration(self) -> None:
        """Adds a column to a large replicated table, and measures the delay of the changes of another one."""
        rows = 2 * self.rows
        self.server.sql(
            f"CREATE SCHEMA live; CREATE TABLE live.large ({COLUMNS}, PRIMARY KEY (id)); CREATE TABLE live.ticks (id INT PRIMARY KEY);"
            f"INSERT INTO live.large SELECT {VALUES} FROM generate_series(1, {rows}) id"
        )
        into = jdbc_options(self.server, "mirror.{table}")
        with self.running.job(f"REPLICATE DATABASE ({capture_options(self.server, 'live')}, 'schema-name' = 'live') INTO ({into})"):
            self.server.sql("INSERT INTO live.ticks VALUES (0)")
            copied = "SELECT (SELECT count(*) FROM mirror.large) + (SELECT count(*) FROM mirror.ticks)"
            wait_until(lambda: int(self.server.sql(copied)) == rows + 1, interval=2)
            before = self.server.sql("SELECT clock_timestamp()")
            self.server.sql(
                "ALTER TABLE live.large ADD COLUMN extra TEXT; UPDATE live.large SET extra = 'x' WHERE id = 1;"
                f"DO $$ BEGIN FOR n IN 1..{MIGRATION_SECONDS * 10} LOOP INSERT INTO live.ticks VALUES (n); COMMIT; PERFORM pg_sleep(0.1); END LOOP; END $$"
            )
            wait_until(lambda: self.server.sql("SELECT (SELECT count(*) FROM live.ticks) = (SELECT count(*) FROM mirror.ticks)") == "t")
            delay = self.server.sql(
                "SELECT extract(epoch FROM max(pg_xact_commit_timestamp(m.xmin) - pg_xact_commit_timestamp(l.xmin)))"
                " FROM live.ticks l JOIN mirror.ticks m USING (id) WHERE id > 0"
            )
            written = self.server.sql(f"SELECT count(*) FROM mirror.large WHERE pg_xact_commit_timestamp(xmin) > '{before}'")
        print(f"A new column in {rows} rows: {written} written, and another table delayed by at most {float(delay):.1f} s", flush=True)

    def replicate(self, count: int) -> None:
        """Replicates a schema of `count` tables, and then adds a column to one of them."""
        source = f"source_{count}"
        target = f"target_{count}"
        rows = f"SELECT {VALUES} FROM generate_series(1, {TABLE_ROWS}) id"
        names = [f"t{number}" for number in range(count)]
        tables = (f"CREATE TABLE {source}.{name} ({COLUMNS}, PRIMARY KEY (id)); INSERT INTO {source}.{name} {rows};" for name in names)
        self.server.sql(f"CREATE SCHEMA {source}; CREATE SCHEMA {target}; {''.join(tables)}")
        into = jdbc_options(self.server, target + ".{table}")
        script = f"REPLICATE DATABASE ({capture_options(self.server, source)}, 'schema-name' = '{source}') INTO ({into})"
        peaks = dict.fromkeys(("connections", "jobmanager", "tm-1"), 0)

        def returns(query: str, expected: int) -> bool:
            others = "SELECT count(*) - 1 FROM pg_stat_activity WHERE backend_type IN ('client backend', 'walsender')"
            for name, peak in peaks.items():
                peaks[name] = max(peak, int(self.server.sql(others)) if name == "connections" else self.running.resident_bytes(name))
            return int(self.server.sql(query)) == expected

        started = time.monotonic()
        with self.running.job(script):
            submitted = time.monotonic()
            columns = f"SELECT count(*) FROM information_schema.columns WHERE table_schema = '{target}'"
            wait_until(lambda: returns(columns, 5 * count), interval=2)
            total = " + ".join(f"(SELECT count(*) FROM {target}.{name})" for name in names)
            wait_until(lambda: returns(f"SELECT {total}", count * TABLE_ROWS), interval=2)
            copied = time.monotonic()
            self.server.sql(f"ALTER TABLE {source}.t0 ADD COLUMN extra INT; UPDATE {source}.t0 SET extra = 1")
            wait_until(lambda: returns(columns, 5 * count + 1), interval=2)
            wait_until(lambda: returns(f"SELECT count(extra) FROM {target}.t0", TABLE_ROWS), interval=2)
            times = f"submission {submitted - started:.1f} s, copy {copied - submitted:.1f} s, new column {time.monotonic() - copied:.1f} s"
        memory = f"JobManager {peaks['jobmanager'] >> 20} MiB, TaskManager {peaks['tm-1'] >> 20} MiB"
        print(f"{count} tables of {TABLE_ROWS} rows: {times}; at most {memory}, {peaks['connections']} connections", flush=True)


def main() -> None:
    parser = Parser(__doc__, SCENARIOS, compares=False)
    parser.add_argument("--peers", type=pathlib.Path, metavar="DIR", help="also run the peers, whose jars are fetched into this directory")
    parser.add_argument("--rows", type=int, default=1_000_000)
    arguments = parser.parse()
    if arguments.rows < TRANSACTION_ROWS:
        parser.error(f"--rows must be at least {TRANSACTION_ROWS}")
    with postgres() as server, cluster(arguments.programs) as running:
        bench = Bench(running, server, arguments.peers, arguments.rows)
        bench.load()
        for name in dict.fromkeys(arguments.scenarios):
            getattr(bench, name)()


if __name__ == "__main__":
    main()
