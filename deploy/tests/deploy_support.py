"""The programs, commands and waiting that the tests of deployments share."""

import json
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

REPOSITORY = Path(__file__).resolve().parents[2]
CHART = REPOSITORY / "deploy/helm/weir"
# The release from which upgrades are tested, which is version 0.1.0.
PREVIOUS_RELEASE = "a8134187"
# Processes can stall for a long time on a busy machine.
DEADLINE_SECONDS = 240

Json = dict[str, Any]
Result = TypeVar("Result")


class CommandError(Exception):
    """A command has failed."""


def binaries() -> Path:
    """Returns the directory of the programs under test."""
    return Path(os.environ.get("WEIR_BIN_DIR", REPOSITORY / "target/debug")).resolve()


def run(*command: str | Path, stdin: str = "", variables: Mapping[str, str] | None = None) -> str:
    """Runs a command with additional environment variables, and returns its output."""
    environment = {**os.environ, **(variables or {})}
    done = subprocess.run(command, input=stdin, env=environment, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise CommandError(f"{' '.join(map(str, command))} failed:\n{done.stdout[-3000:]}{done.stderr[-3000:]}")
    return done.stdout


def installed(name: str) -> Path:
    """Returns the directory of a tool of `.ci/servers`, which is fetched if necessary."""
    run(REPOSITORY / ".ci/servers", name)
    return next((REPOSITORY / "target/servers").glob(f"{name}-*")).resolve()


def wait_for(description: str, attempt: Callable[[], Result | None]) -> Result:
    """Repeats `attempt` until it returns a true value. Failed commands and connections count as false."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        failure = None
        try:
            if result := attempt():
                return result
        except (CommandError, OSError) as error:
            failure = error
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out while waiting for {description}") from failure
        time.sleep(1)


def expect(description: str, actual: object, expected: object) -> None:
    """Prints a check that has passed, or raises an error."""
    if actual != expected:
        raise AssertionError(f"{description}: expected {expected!r:.600}, but found {actual!r:.600}")
    print(f"ok: {description}", flush=True)


def free_addresses(count: int) -> list[str]:
    """Returns distinct loopback addresses whose ports are unused."""
    listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    addresses = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in listeners]
    for listener in listeners:
        listener.close()
    return addresses


@contextmanager
def background(log: Path, *command: str | Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a process until the block ends. After an error, prints the end of its log."""
    with log.open("ab") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            yield process
        except Exception:
            print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-15:], sep="\n")
            raise
        finally:
            process.kill()


def json_lines(text: str) -> list[Json]:
    return [json.loads(line) for line in text.splitlines()]


def secrets(directory: Path, release: str) -> str:
    """Returns the manifest of a release's secrets, with a CA in `directory`."""
    path = f"{binaries()}{os.pathsep}{os.environ['PATH']}"
    return run(REPOSITORY / "deploy/kubernetes-secrets", "--release", release, directory, variables={"PATH": path})


class KubernetesClients:
    """Helm and kubectl with their own configuration, so that they never reach a cluster of the user."""

    def __init__(self, directory: Path, address: str, credentials: Json, authority: Path | None = None) -> None:
        self._config = directory / "kubeconfig"
        self._kubectl = installed("kubernetes") / "bin/kubectl"
        self._helm = installed("helm") / "bin/helm"
        cluster = {"server": f"https://{address}", "certificate-authority": str(authority or "")}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": credentials}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "streams"}}],
        }
        self._config.write_text(json.dumps(config))
        self._config.chmod(0o600)
        self._variables = {"KUBECACHEDIR": str(directory / "cache")}

    @property
    def config(self) -> Path:
        return self._config

    def kubectl(self, *arguments: str | Path, stdin: str = "") -> str:
        return run(self._kubectl, "--kubeconfig", self._config, *arguments, stdin=stdin, variables=self._variables)

    def helm(self, *arguments: str | Path, stdin: str = "") -> str:
        return run(self._helm, "--kubeconfig", self._config, *arguments, stdin=stdin, variables=self._variables)

    def parse(self, manifest: str) -> list[Json]:
        """Converts YAML documents to objects without a server."""
        arguments = ["patch", "--local", "--filename=-", "--type=merge", "--patch={}", '--output=jsonpath={@}{"\\n"}']
        return json_lines(self.kubectl(*arguments, stdin=manifest))
