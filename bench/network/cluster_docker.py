"""A benchmark cluster of the nodes in ``docker-compose.yml``, under its own Compose project name.

Only `docker compose` and `docker network` are used, and a node is asked inside its own container, so that it does not
matter where the engine runs.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from time import monotonic, sleep
from typing import Any

from solvent.bench.network.cluster import FULL, NODES, ChainView, ClusterError
from solvent.bench.report import Progress

ROOT = Path(__file__).resolve().parents[2]
PROJECT = "solvent-faults"
PROBE = """
import json, sys, urllib.request
def call(method, *params):
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode()
    request = urllib.request.Request("http://127.0.0.1:9944", body, {"Content-Type": "application/json"})
    return json.load(urllib.request.urlopen(request, timeout=1))["result"]
final = call("chain_getHeader", call("chain_getFinalizedHead"))
print(json.dumps([int(final["number"], 16), call("chain_getBlockHash", json.loads(sys.argv[1]))]))
"""
"""Run inside a node's container: what `ChainView` holds, as JSON. The standard library alone loads fast enough."""

CALL = """
import json, sys, urllib.request
body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": sys.argv[1], "params": json.loads(sys.argv[2])}).encode()
request = urllib.request.Request("http://127.0.0.1:9944", body, {"Content-Type": "application/json"})
answer = json.load(urllib.request.urlopen(request, timeout=20))
print(json.dumps(answer["result"])) if "result" in answer else sys.exit(str(answer["error"]))
"""
"""Run inside a node's container: what the node answers, as JSON."""
TIMEOUT_SECONDS = 1200.0


def docker(*arguments: str, timeout: float = 600.0) -> str:
    """Run a docker command, and return its output. Raises `ClusterError`."""
    try:
        done = subprocess.run(
            ["docker", *arguments], cwd=ROOT, capture_output=True, text=True, timeout=timeout, check=False
        )
    except FileNotFoundError:
        raise ClusterError("docker was not found; install Docker Engine with the Compose plugin") from None
    except subprocess.TimeoutExpired:
        raise ClusterError(f"docker {' '.join(arguments)} took more than {timeout:.0f} s") from None
    if done.returncode:
        raise ClusterError(f"docker {' '.join(arguments)}: {done.stderr.strip()[-1000:]}")
    return done.stdout


def compose(*arguments: str, timeout: float = 600.0) -> str:
    """Run a docker compose command on this project."""
    return docker("compose", "--project-name", PROJECT, *arguments, timeout=timeout)


def call_inside(compose: Callable[..., str], node: str, method: str, *parameters: Any) -> Any:
    """Return a node's response to a JSON-RPC call. ``compose`` runs a command on its network."""
    return json.loads(compose("exec", "-T", node, "python", "-S", "-c", CALL, method, json.dumps(list(parameters))))


def have_all_authored(call: Callable[..., Any], after: int) -> bool:
    """Return whether each validator has made one of the newest blocks above ``after`` that are final. ``call`` asks a
    node."""
    session = call(FULL, "explorer_validators")["validators"]
    blocks = call(FULL, "explorer_blocks", 30)["items"]
    authors = {block["author"] for block in blocks if block["finalized"] and int(block["number"], 16) > after}
    return len(authors) == len(session)


def wait(what: str, condition: Callable[[], bool]) -> None:
    """Poll until a condition holds. Raises `ClusterError` on timeout."""
    ends = monotonic() + TIMEOUT_SECONDS
    while not condition():
        if monotonic() > ends:
            raise ClusterError(f"timed out after {TIMEOUT_SECONDS:.0f} s waiting until {what}")
        sleep(2.0)


def require(condition: bool, otherwise: str) -> None:
    """Raise `ClusterError` unless a condition holds."""
    if not condition:
        raise ClusterError(otherwise)


class ContainerCluster:
    """Implements `solvent.bench.network.cluster.Cluster`."""

    kind = "containers"
    can_disconnect = True
    poll_seconds = 0.5

    def __init__(self) -> None:
        described = json.loads(compose("config", "--format", "json"))
        networks = {node: described["services"][node]["networks"]["solvent"] for node in NODES}
        self.addresses = {node: str(network["ipv4_address"]) for node, network in networks.items()}
        self.containers = {node: compose("ps", "--all", "--quiet", node).strip() for node in NODES}

    def poll(self, node: str, heights: Sequence[int]) -> ChainView | None:
        try:
            inside = ("exec", self.containers[node], "python", "-S", "-c", PROBE, json.dumps(list(heights)))
            number, hashes = json.loads(docker(*inside, timeout=3.0))
        except ClusterError:
            return None
        known = {height: hash_ for height, hash_ in zip(heights, hashes, strict=True) if hash_ is not None}
        return ChainView(number, known)

    def stop(self, node: str) -> None:
        compose("stop", node)

    def kill(self, node: str) -> None:
        compose("kill", node)

    def start(self, node: str) -> None:
        compose("start", node)

    def pause(self, node: str) -> None:
        compose("pause", node)

    def resume(self, node: str) -> None:
        compose("unpause", node)

    def disconnect(self, node: str) -> None:
        docker("network", "disconnect", f"{PROJECT}_solvent", self.containers[node])

    def reconnect(self, node: str) -> None:
        docker("network", "connect", "--ip", self.addresses[node], f"{PROJECT}_solvent", self.containers[node])


@contextmanager
def running_containers(progress: Progress) -> Iterator[ContainerCluster]:
    """Start the validators and the full node, and remove them with their volumes afterwards. Raises `ClusterError`."""
    if not (ROOT / "docker-compose.yml").is_file():
        raise ClusterError("docker-compose.yml is not here: run this in a clone of Solvent's repository")
    docker("version", "--format", "{{.Server.Version}}", timeout=20.0)
    try:
        progress("building and starting the containers")
        compose("up", "--detach", "--build", "--wait", *NODES, timeout=1800.0)
        yield ContainerCluster()
    finally:
        compose("down", "--volumes", "--timeout", "2")
