"""Runs the pods of a rendered manifest as Docker containers, in place of a kubelet.

A container gets its pod's command, environment, volumes, user, restrictions, memory limit and DNS names.
"""

import base64
import http.client
import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from deploy_support import Json, run, wait_for


@dataclass(frozen=True)
class Pod:
    name: str
    spec: Json
    # The values of the field references that the pod may use.
    fields: dict[str, str]
    host_names: list[str]

    @property
    def container(self) -> Json:
        container: Json = self.spec["containers"][0]
        return container


def pods_of(stateful_set: Json) -> list[Pod]:
    spec = stateful_set["spec"]
    first = spec.get("ordinals", {}).get("start", 0)
    claims = [{"name": claim["metadata"]["name"], "emptyDir": {}} for claim in spec.get("volumeClaimTemplates", [])]
    pod_spec = {**spec["template"]["spec"], "volumes": spec["template"]["spec"]["volumes"] + claims}
    pods = []
    for index in range(first, first + spec["replicas"]):
        name = f"{stateful_set['metadata']['name']}-{index}"
        fields = {"metadata.name": name, "metadata.labels['apps.kubernetes.io/pod-index']": str(index)}
        pods.append(Pod(name, pod_spec, fields, [f"{name}.{spec['serviceName']}", spec["serviceName"]]))
    return pods


class ContainerNode:
    """The containers of one test, on a network without a route to other machines."""

    def __init__(self, directory: Path, objects: list[Json]) -> None:
        self._directory = directory
        self._objects = {(item["kind"], item["metadata"]["name"]): item for item in objects}
        self._network = run("docker", "network", "create", "--internal", directory.name).strip()
        self._containers: dict[str, str] = {}

    def close(self) -> None:
        for container in self._containers.values():
            run("docker", "rm", "--force", container)
        run("docker", "network", "rm", self._network)

    def print_logs(self) -> None:
        for name, container in self._containers.items():
            print(f"--- {name}", flush=True)
            subprocess.run(["docker", "logs", "--tail=15", container], check=False)

    def data(self, kind: str, name: str) -> dict[str, str]:
        """Returns the decoded entries of a ConfigMap or a Secret."""
        entries: dict[str, str] = self._objects[kind, name]["data"]
        if kind == "Secret":
            return {key: base64.b64decode(value).decode() for key, value in entries.items()}
        return entries

    def start_container(self, name: str, *arguments: str) -> None:
        container = run("docker", "create", "--pull=never", f"--network={self._network}", *arguments).strip()
        self._containers[name] = container
        run("docker", "start", container)

    def start(self, pod: Pod) -> None:
        self.start_container(pod.name, *self._arguments(pod, pod.container))

    def run_job(self, job: Json) -> str:
        """Runs the containers of a Job one after another, and returns the output of the last one."""
        pod = Pod(job["metadata"]["name"], job["spec"]["template"]["spec"], {}, [])
        command = ("docker", "run", "--rm", "--pull=never", f"--network={self._network}")
        for container in pod.spec.get("initContainers", []):
            run(*command, *self._arguments(pod, container))
        return run(*command, *self._arguments(pod, pod.container))

    def stop(self, pod: Pod) -> int:
        """Ends a pod as its deletion would, and returns the exit code."""
        container = self._containers[pod.name]
        run("docker", "stop", "-t", str(pod.spec["terminationGracePeriodSeconds"]), container)
        return int(run("docker", "wait", container))

    def execute(self, pod: Pod, *command: str, stdin: str = "") -> str:
        return run("docker", "exec", "--interactive", self._containers[pod.name], *command, stdin=stdin)

    def address(self, pod: Pod, port_name: str) -> tuple[str, int]:
        template = "--format={{.State.Running}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
        is_running, _, host = run("docker", "inspect", template, self._containers[pod.name]).strip().partition(" ")
        if is_running != "true":
            raise AssertionError(f"{pod.name} has exited")
        return host, next(port["containerPort"] for port in pod.container["ports"] if port["name"] == port_name)

    def wait_for_probes(self, pod: Pod) -> None:
        def succeeds(probe: Json) -> bool:
            connection = http.client.HTTPConnection(*self.address(pod, probe["httpGet"]["port"]), timeout=10)
            try:
                connection.request("GET", probe["httpGet"]["path"])
                return connection.getresponse().status == 200
            finally:
                connection.close()

        probes = [pod.container[f"{kind}Probe"] for kind in ("startup", "liveness", "readiness")]
        wait_for(f"the probes of {pod.name}", lambda: all(map(succeeds, probes)))

    def _arguments(self, pod: Pod, container: Json) -> list[str]:
        user = pod.spec["securityContext"]
        security = container["securityContext"]
        arguments = [f"--user={user['runAsUser']}:{user['runAsGroup']}"]
        arguments += [f"--cap-drop={name}" for name in security["capabilities"]["drop"]]
        arguments.append(f"--read-only={security['readOnlyRootFilesystem']}")
        arguments.append(f"--security-opt=no-new-privileges={not security['allowPrivilegeEscalation']}")
        arguments.append(f"--init={pod.spec['shareProcessNamespace']}")
        arguments.append(f"--memory={container['resources']['limits']['memory'].removesuffix('i')}")
        arguments += [f"--network-alias={name}" for name in pod.host_names]
        arguments += [f"--env={name}={value}" for name, value in self._environment(pod, container).items()]
        if "workingDir" in container:
            arguments.append(f"--workdir={container['workingDir']}")
        for mount in container.get("volumeMounts", []):
            mode = "ro" if mount.get("readOnly") else "rw"
            arguments.append(f"--volume={self._volume(pod, mount['name'])}:{mount['mountPath']}:{mode}")
        return [*arguments, container["image"], *container["args"]]

    def _environment(self, pod: Pod, container: Json) -> dict[str, str]:
        variables: dict[str, str] = {}
        for source in container.get("envFrom", []):
            if "secretRef" in source:
                variables |= self.data("Secret", source["secretRef"]["name"])
            else:
                variables |= self.data("ConfigMap", source["configMapRef"]["name"])
        for variable in container.get("env", []):
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                value = pod.fields[source["fieldRef"]["fieldPath"]]
            elif "secretKeyRef" in source:
                value = self.data("Secret", source["secretKeyRef"]["name"])[source["secretKeyRef"]["key"]]
            else:
                # Kubernetes expands only references to earlier variables.
                value = re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), variable["value"])
            variables[variable["name"]] = value
        return variables

    def _volume(self, pod: Pod, name: str) -> Path:
        volume = next(volume for volume in pod.spec["volumes"] if volume["name"] == name)
        directory = self._directory / pod.name / name
        if directory.exists():
            return directory
        directory.mkdir(parents=True)
        if "emptyDir" in volume or "ephemeral" in volume:
            directory.chmod(0o777)
            return directory
        if "secret" in volume:
            source = volume["secret"]
            files = self.data("Secret", source["secretName"])
        else:
            source = volume["configMap"]
            files = self.data("ConfigMap", source["name"])
        if "items" in source:
            files = {item["path"]: files[item["key"]] for item in source["items"]}
        # A kubelet stores the files in a hidden directory and links to them, which programs must tolerate.
        (directory / "..version").mkdir()
        (directory / "..data").symlink_to("..version")
        for file_name, text in files.items():
            file = directory / "..version" / file_name
            file.write_text(text)
            file.chmod(source.get("defaultMode", 0o644))
            os.chown(file, 0, pod.spec["securityContext"]["fsGroup"])
            (directory / file_name).symlink_to(f"..data/{file_name}")
        return directory
