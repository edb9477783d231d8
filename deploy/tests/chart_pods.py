"""Builds both images, runs the chart's pods in containers with their snapshots in MinIO, and runs functions on them.

It needs root and a Docker engine on this machine, but no registry. The images are kept as the cache of the next run.
"""

import http.client
import json
import socket
import ssl
import tempfile
import uuid
from pathlib import Path

from container_pods import ContainerNode, Pod, pods_of
from deploy_support import (
    CHART,
    REPOSITORY,
    Json,
    KubernetesClients,
    binaries,
    expect,
    installed,
    json_lines,
    run,
    secrets,
    wait_for,
)

RELEASE = "shop"
IMAGE = "weir-test:chart"
BASE_IMAGE = "weir-test-base"
PASSWORD = uuid.uuid4().hex

SCRIPT = """
SET 'pipeline.name' = 'tripled';
SET 'parallelism.default' = '2';
SET 'execution.checkpointing.interval' = '2 s';
CREATE TEMPORARY FUNCTION triple AS $$
    def triple(n: int) -> int:
        return 3 * n
$$ LANGUAGE PYTHON;
CREATE TEMPORARY TABLE numbers (n BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'test/numbers');
CREATE TEMPORARY TABLE tripled (n BIGINT)
    WITH ('connector' = 'stream-store', 'stream' = 'test/tripled', 'sink.delivery-guarantee' = 'exactly-once');
INSERT INTO tripled SELECT triple(n) FROM (
    SELECT n, ROW_NUMBER() OVER (PARTITION BY n ORDER BY PROCTIME()) AS position_ FROM numbers
) WHERE position_ = 1;
"""

JAVA_FUNCTION = """
public class Twice extends org.apache.flink.table.functions.ScalarFunction {
    public Integer eval(Integer n) { return 2 * n; }
}
"""

VALUES: Json = {
    "image": {"repository": IMAGE.split(":")[0], "tag": IMAGE.split(":")[1], "functions": True},
    "snapshots": {"url": "s3://snapshots/weir", "credentialsSecret": "bucket"},
    "config": {"object_storage": {"s3_endpoint": "http://minio:9000"}},
    # Unoptimised programs on a busy machine can miss the default deadlines.
    "jobManager": {"config": {"heartbeat.timeout_ms": 30000, "cluster.election_timeout_ms": 3000}},
    "taskManager": {"replicas": 2, "slots": 1, "drainSeconds": 20},
    "podMonitor": {"enabled": True},
    "apply": {"enabled": True, "prune": True, "files": {"tripled.sql": SCRIPT}},
}


def build_images(directory: Path) -> None:
    if not run("docker", "images", "--quiet", BASE_IMAGE):
        run("docker", "import", installed("debian") / "system.tar", BASE_IMAGE)
    run(REPOSITORY / "deploy/rootfs", binaries(), directory)
    run("docker", "build", "--tag", IMAGE, directory)
    options = ("--network=host", f"--build-arg=BASE={BASE_IMAGE}", f"--tag={IMAGE}-functions")
    run(REPOSITORY / "deploy/functions-image", directory, *options)
    print("ok: both images are built", flush=True)


def render(clients: KubernetesClients, *settings: str) -> dict[tuple[str, str], Json]:
    manifest = clients.helm("template", RELEASE, CHART, "--values=-", *settings, stdin=json.dumps(VALUES))
    return {
        (item["kind"], item["metadata"]["name"].removeprefix(f"{RELEASE}-")): item for item in clients.parse(manifest)
    }


def start_minio(node: ContainerNode, data: Path) -> None:
    (data / "snapshots").mkdir(parents=True)
    variables = {"ROOT_USER": "weir", "ROOT_PASSWORD": PASSWORD, "UPDATE": "off", "BROWSER": "off"}
    options = [f"--env=MINIO_{name}={value}" for name, value in variables.items()]
    options += ["--network-alias=minio", f"--volume={installed('minio')}:/minio:ro", f"--volume={data}:/data"]
    node.start_container("minio", *options, BASE_IMAGE, "/minio/bin/minio", "server", "--quiet", "/data")
    wait_for("MinIO", (data / ".minio.sys/config/config.json").exists)


def scrape(node: ContainerNode, pod: Pod, endpoint: Json) -> str:
    """Reads a pod's metrics with the settings of the PodMonitor."""
    authority = endpoint["tlsConfig"]["ca"]["secret"]
    credentials = endpoint["authorization"]["credentials"]
    context = ssl.create_default_context(cadata=node.data("Secret", authority["name"])[authority["key"]])
    token = node.data("Secret", credentials["name"])[credentials["key"]]
    address = node.address(pod, endpoint["port"])
    plain = socket.create_connection(address, timeout=30)
    with context.wrap_socket(plain, server_hostname=endpoint["tlsConfig"]["serverName"]) as encrypted:
        connection = http.client.HTTPConnection(*address)
        connection.sock = encrypted
        connection.request("GET", endpoint["path"], headers={"Authorization": f"Bearer {token}"})
        return connection.getresponse().read().decode()


def check_languages(node: ContainerNode, client: Pod) -> None:
    node.execute(client, "python3", "-c", "import pandas, pyarrow; pyarrow.array([1]).to_pandas()")
    build = "cd /tmp && cat > Twice.java && javac -proc:none -cp '/opt/flink/lib/*' *.java && jar cf f.jar *.class"
    node.execute(client, "sh", "-c", build, stdin=JAVA_FUNCTION)
    query = """CREATE TEMPORARY FUNCTION twice AS 'Twice' LANGUAGE JAVA USING JAR '/tmp/f.jar';
        SELECT twice(n) AS n FROM (VALUES (21)) AS t (n)"""
    expect("a Java function runs", json_lines(node.execute(client, "weir", "sql", "--json", "-e", query)), [{"n": 42}])


def check_cluster(node: ContainerNode, clients: KubernetesClients, objects: dict[tuple[str, str], Json]) -> None:
    job_managers = pods_of(objects["StatefulSet", "jobmanager"])
    task_managers = pods_of(objects["StatefulSet", "taskmanager"])
    pods = [*pods_of(objects["StatefulSet", "store"]), *job_managers, *task_managers]
    for pod in pods:
        node.start(pod)
    for pod in pods:
        node.wait_for_probes(pod)
    print("ok: all pods pass their probes", flush=True)
    check_languages(node, job_managers[0])

    def weir(*arguments: str, stdin: str = "") -> str:
        return node.execute(job_managers[0], "weir", *arguments, stdin=stdin)

    def check_output(description: str, count: int) -> None:
        # Each call repeats the earlier numbers, which the job drops only if it has kept its state.
        weir("stream", "append", "test/numbers", stdin="".join(f'{{"n": {n}}}\n' for n in range(count)))

        def output() -> list[int]:
            return sorted(row["n"] for row in json_lines(weir("stream", "read", "test/tripled")))

        wait_for("the job's output", lambda: len(output()) >= count)
        expect(description, output(), [3 * n for n in range(count)])

    def jobs() -> list[tuple[str, str]]:
        return [
            (job["id"], job["state"]) for job in json.loads(weir("list", "--all", "--json")) if job["name"] == "tripled"
        ]

    weir("stream", "create", "test/numbers", "--partitions=2")
    weir("stream", "create", "test/tripled")
    node.run_job(objects["Job", "apply"])
    check_output("the hook starts a job with a Python function", 100)
    before = jobs()
    node.run_job(objects["Job", "apply"])
    expect("a second run of the hook changes nothing", jobs(), before)

    (endpoint,) = objects["PodMonitor", RELEASE]["spec"]["podMetricsEndpoints"]
    metrics = [scrape(node, pod, endpoint) for pod in pods]
    expect("every pod can be scraped", ["\nweir_secured 1" in f"\n{text}" for text in metrics], [True] * len(pods))
    expect(
        "the leader exports the metric for scaling", sum("\nweir_taskmanagers_wanted " in text for text in metrics), 1
    )

    added = pods_of(render(clients, "--set=taskManager.replicas=3")["StatefulSet", "taskmanager"])[-1]
    node.start(added)
    node.wait_for_probes(added)
    expect("a TaskManager drains within its grace period", node.stop(task_managers[0]), 0)
    check_output("the job moves to a TaskManager that needed no new certificate", 200)
    expect("a JobManager stops within its grace period", node.stop(job_managers[2]), 0)
    check_output("the job continues with two JobManagers", 300)


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="weir-chart-") as name:
        directory = Path(name)
        build_images(directory / "image")
        # Rendering and parsing need no server.
        clients = KubernetesClients(directory, "127.0.0.1:1", {"token": "unused"})
        objects = render(clients)
        keys = ["AWS_REGION=us-east-1", "AWS_ACCESS_KEY_ID=weir", f"AWS_SECRET_ACCESS_KEY={PASSWORD}"]
        literals = [f"--from-literal={key}" for key in keys]
        bucket = clients.kubectl(
            "create", "secret", "generic", "bucket", *literals, "--dry-run=client", "--output=json"
        )
        certificates = clients.parse(secrets(directory / "security", RELEASE))
        node = ContainerNode(directory, [*objects.values(), *certificates, json.loads(bucket)])
        try:
            start_minio(node, directory / "minio")
            check_cluster(node, clients, objects)
            stored = (directory / "minio/snapshots/weir/checkpoints").glob("[!.]*")
            expect("checkpoints are in the bucket", any(stored), True)
        except Exception:
            node.print_logs()
            raise
        finally:
            node.close()


if __name__ == "__main__":
    main()
