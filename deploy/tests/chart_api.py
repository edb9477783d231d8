"""Installs and upgrades the Helm chart on a real API server, etcd and controller manager, all on loopback.

There is no kubelet, so the controllers create the pods and the API server admits them, but they never run.
"""

import json
import tempfile
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from deploy_support import (
    CHART,
    PREVIOUS_RELEASE,
    REPOSITORY,
    CommandError,
    Json,
    KubernetesClients,
    background,
    expect,
    free_addresses,
    installed,
    run,
    secrets,
    wait_for,
)

RELEASE = "shop"
BUCKET = "--set=snapshots.url=s3://snapshots/weir"
FULL_VALUES = f"--values={REPOSITORY}/deploy/helm/full-values.yaml"
# A violation of pod security in a pod template is only a warning.
STRICT_APPLY = ("apply", "--validate=strict", "--warnings-as-errors")


def start_control_plane(stack: ExitStack, directory: Path) -> KubernetesClients:
    programs = installed("kubernetes") / "bin"
    etcd, peer, api = free_addresses(3)
    token = uuid.uuid4().hex
    (directory / "tokens").write_text(f"{token},admin,1,system:masters\n")
    key = directory / "accounts.key"
    run("openssl", "genrsa", "-out", key, "2048")
    clients = KubernetesClients(directory, api, {"token": token}, directory / "apiserver.crt")

    def start(program: str, flags: dict[str, object]) -> None:
        arguments = (f"--{name}={value}" for name, value in flags.items())
        stack.enter_context(background(directory / f"{program}.log", programs / program, *arguments))

    etcd_flags: dict[str, object] = {
        "data-dir": directory / "etcd",
        "listen-client-urls": f"http://{etcd}",
        "advertise-client-urls": f"http://{etcd}",
        "listen-peer-urls": f"http://{peer}",
        "initial-advertise-peer-urls": f"http://{peer}",
        "initial-cluster": f"default=http://{peer}",
    }
    start("etcd", etcd_flags)
    api_flags: dict[str, object] = {
        "etcd-servers": f"http://{etcd}",
        "bind-address": "127.0.0.1",
        "advertise-address": "127.0.0.1",
        "secure-port": api.split(":")[1],
        "endpoint-reconciler-type": "none",
        "cert-dir": directory,
        "token-auth-file": directory / "tokens",
        "authorization-mode": "RBAC",
        "service-account-key-file": key,
        "service-account-signing-key-file": key,
        "service-account-issuer": f"https://{api}",
        "service-cluster-ip-range": "127.1.0.0/24",
        # This version of etcd cannot serve streaming lists.
        "feature-gates": "WatchList=false",
    }
    start("kube-apiserver", api_flags)
    wait_for("the API server", lambda: clients.kubectl("get", "--raw=/readyz"))
    controller_flags: dict[str, object] = {
        "kubeconfig": clients.config,
        "secure-port": 0,
        "leader-elect": "false",
        "controllers": "statefulset,job,disruption,garbagecollector,serviceaccount",
    }
    start("kube-controller-manager", controller_flags)
    return clients


def create_restricted_namespace(clients: KubernetesClients, name: str) -> None:
    clients.kubectl("create", "namespace", name)
    labels = [f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn")]
    clients.kubectl("label", "namespace", name, *labels)


def define_resource(clients: KubernetesClients, kind: str, group: str, version: str) -> None:
    """Defines an operator's kind of resource without its schema, so that the chart can create one."""
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": version, "served": True, "storage": True, "schema": schema}],
        },
    }
    clients.kubectl("create", "--filename=-", stdin=json.dumps(definition))


def listed(clients: KubernetesClients, kind: str) -> dict[str, Json]:
    items = json.loads(clients.kubectl("get", kind, "--output=json"))["items"]
    return {item["metadata"]["name"]: item for item in items}


def wait_for_pods(clients: KubernetesClients, task_managers: int) -> None:
    names = {f"{RELEASE}-store-0"}
    names |= {f"{RELEASE}-jobmanager-{member}" for member in (1, 2, 3)}
    names |= {f"{RELEASE}-taskmanager-{index}" for index in range(task_managers)}
    wait_for(f"the pods {sorted(names)}", lambda: listed(clients, "pods").keys() == names)
    print(f"ok: the pods of a cluster with {task_managers} TaskManagers are admitted", flush=True)


def check_installation(clients: KubernetesClients, directory: Path) -> None:
    clients.kubectl(*STRICT_APPLY, "--filename=-", stdin=secrets(directory / "security", RELEASE))
    clients.helm("install", RELEASE, CHART, BUCKET)
    wait_for_pods(clients, 3)
    pods = listed(clients, "pods")
    labels = pods[f"{RELEASE}-jobmanager-3"]["metadata"]["labels"]
    expect("a JobManager's label is its member number", labels["apps.kubernetes.io/pod-index"], "3")
    volumes = [volume for pod in pods.values() for volume in pod["spec"]["volumes"]]
    mounted = {volume["secret"]["secretName"] for volume in volumes if "secret" in volume}
    expect("the script creates the secrets that pods mount", mounted - listed(clients, "secrets").keys(), set())

    def are_covered() -> bool:
        return [budget["status"]["expectedPods"] for budget in listed(clients, "pdb").values()] == [3, 3]

    wait_for("the disruption budgets to select their pods", are_covered)
    try:
        clients.kubectl(
            "run", "unrestricted", "--image=weir", f'--overrides={{"spec": {{"serviceAccountName": "{RELEASE}"}}}}'
        )
        refusal = ""
    except CommandError as error:
        refusal = str(error)
    expect("the namespace rejects a pod without restrictions", "violates PodSecurity" in refusal, True)


def check_upgrades(clients: KubernetesClients) -> None:
    clients.helm("upgrade", RELEASE, CHART, BUCKET, "--set=taskManager.replicas=5,store.imageTag=next")
    wait_for_pods(clients, 5)
    templates = [item["spec"]["template"] for item in listed(clients, "statefulsets").values()]
    upgraded = [template["spec"]["containers"][0]["image"] == "weir:next" for template in templates]
    expect("one kind of server can be upgraded alone", upgraded, [False, True, False])

    autoscaled = ("upgrade", RELEASE, CHART, BUCKET, "--set=taskManager.autoscaling.mode=hpa")
    clients.helm(*autoscaled)
    target = listed(clients, "hpa")[f"{RELEASE}-taskmanager"]["spec"]["scaleTargetRef"]["name"]
    expect("enabling autoscaling removes no pod", listed(clients, "statefulsets")[target]["spec"]["replicas"], 5)
    clients.kubectl("scale", "statefulset", target, "--replicas=4")
    clients.helm(*autoscaled, "--set=image.tag=next")
    expect("an upgrade keeps the autoscaler's number", listed(clients, "statefulsets")[target]["spec"]["replicas"], 4)
    wait_for_pods(clients, 4)


def check_all_options(clients: KubernetesClients) -> None:
    for values in ([FULL_VALUES], [BUCKET, "--set=taskManager.autoscaling.mode=hpa"]):
        manifest = clients.helm("template", "strict", CHART, *values)
        clients.kubectl(*STRICT_APPLY, "--dry-run=server", "--filename=-", stdin=manifest)
    print("ok: all optional parts pass strict validation and the restricted standard", flush=True)

    with ThreadPoolExecutor() as executor:
        upgrade = executor.submit(clients.helm, "upgrade", RELEASE, CHART, FULL_VALUES, "--timeout=4m")

        def hook_pods() -> list[Json]:
            if upgrade.done():
                raise AssertionError(f"the upgrade did not wait for its hook: {upgrade.result()}")
            return [pod for name, pod in listed(clients, "pods").items() if name.startswith(f"{RELEASE}-apply-")]

        (pod,) = wait_for("the hook's pod", hook_pods)
        command = ["weir", "apply", "/apply", "--prune", "--namespace", "shop", "--json"]
        expect("the hook's pod is admitted", pod["spec"]["containers"][0]["args"], command)
        # This is the report that a kubelet would send.
        succeeded = ("--subresource=status", "--type=merge", '--patch={"status": {"phase": "Succeeded"}}')
        clients.kubectl("patch", "pod", pod["metadata"]["name"], *succeeded)
        expect("the upgrade completes after its hook", "STATUS: deployed" in upgrade.result(), True)


def check_removal(clients: KubernetesClients) -> None:
    claims = set(listed(clients, "pvc"))
    clients.helm("uninstall", RELEASE)
    expect("uninstalling removes the servers", listed(clients, "statefulsets"), {})
    expect("uninstalling keeps the four data volumes", (len(claims), set(listed(clients, "pvc"))), (4, claims))


def check_plain_manifest(clients: KubernetesClients) -> None:
    create_restricted_namespace(clients, "plain")
    previous = run("git", "-C", REPOSITORY, "show", f"{PREVIOUS_RELEASE}:deploy/kubernetes.yaml")
    clients.kubectl("apply", "--namespace=plain", "--filename=-", stdin=previous)
    clients.kubectl(*STRICT_APPLY, "--namespace=plain", "--filename", REPOSITORY / "deploy/kubernetes.yaml")
    print("ok: the plain manifest replaces that of the previous release", flush=True)
    clients.kubectl(*STRICT_APPLY, "--namespace=plain", "--kustomize", REPOSITORY / "deploy")
    print("ok: its variant with a bucket is valid", flush=True)


def main() -> None:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="weir-chart-")))
        clients = start_control_plane(stack, directory)
        create_restricted_namespace(clients, "streams")
        define_resource(clients, "PodMonitor", "monitoring.coreos.com", "v1")
        define_resource(clients, "ScaledObject", "keda.sh", "v1alpha1")
        check_installation(clients, directory)
        check_upgrades(clients)
        check_all_options(clients)
        check_removal(clients)
        check_plain_manifest(clients)


if __name__ == "__main__":
    main()
