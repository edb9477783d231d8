"""Runs a Kafka broker on the loopback interface, together with the client in KafkaDriver.java."""

import itertools
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .java import Jvm, compile_java, jvm
from .system import free_port, installed_server

CLUSTER_ID = "weirBenchmarkCluster0A"
QUIET = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
PROPERTIES = """
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@{controller}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{address},CONTROLLER://{controller}
advertised.listeners=PLAINTEXT://{address}
log.dirs={directory}/data
log.initial.task.delay.ms=0
log.segment.delete.delay.ms=1000
auto.create.topics.enable=false
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
"""


class Kafka:
    """A running broker."""

    def __init__(self, address: str, driver: Jvm) -> None:
        self.address = address
        self.driver = driver
        self.numbers = itertools.count()

    @contextmanager
    def topic(self, partitions: int) -> Iterator[str]:
        """Yields the name of a new topic, and deletes the topic afterwards."""
        name = f"topic-{next(self.numbers)}"
        self.driver.ask("create", name, partitions)
        yield name
        self.driver.ask("delete", name)

    def load(self, topic: str, file: Path) -> None:
        """Distributes the lines of a file over the partitions, round-robin."""
        self.driver.ask("load", topic, file)

    def count(self, topic: str) -> int:
        """Returns the number of committed records."""
        return int(self.driver.ask("count", topic))

    def latencies(self, source: str, sink: str, rate: int, seconds: int) -> list[float]:
        """Writes records to `source` at a steady rate, and returns the latencies of the records in `sink` in milliseconds."""
        return [int(micros) / 1000 for micros in self.driver.ask("probe", source, sink, rate, seconds).split()]

    def options(self, topic: str, *, upsert: bool = False) -> str:
        """Returns the options of a table of JSON records."""
        connector = "'connector' = 'upsert-kafka', 'key.format' = 'json'" if upsert else "'connector' = 'kafka'"
        return f"{connector}, 'topic' = '{topic}', 'properties.bootstrap.servers' = '{self.address}', 'value.format' = 'json'"

    def source_options(self, topic: str) -> str:
        return f"{self.options(topic)}, 'scan.startup.mode' = 'earliest-offset'"


@contextmanager
def kafka() -> Iterator[Kafka]:
    jars = f"{installed_server('kafka')}/*"
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        compile_java([Path(__file__).with_name("KafkaDriver.java")], jars, directory)
        address = f"127.0.0.1:{free_port()}"
        properties = directory / "server.properties"
        properties.write_text(PROPERTIES.format(address=address, controller=f"127.0.0.1:{free_port()}", directory=directory))
        # The optimising compiler would compete with the measured engine for minutes.
        flags = ("-Xms1g", "-Xmx1g", "-XX:TieredStopAtLevel=1", QUIET, "-cp", f"{directory}:{jars}")
        formatter = ["java", *flags, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(properties)]
        subprocess.run(formatter, check=True, stdout=subprocess.DEVNULL)
        with (
            jvm(directory / "broker.log", *flags, "kafka.Kafka", str(properties)),
            jvm(directory / "driver.log", *flags, "KafkaDriver", address) as driver,
        ):
            yield Kafka(address, driver)
