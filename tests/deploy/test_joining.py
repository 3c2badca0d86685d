"""docs/join-a-network.md with real containers: a founder's network, and a newcomer on another Docker network.

``make test-join`` runs it. The newcomer reaches the founder only through its published ports, at the host's address.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[2]
TUTORIAL = ROOT / "docs" / "join-a-network.md"
EXAMPLE_HOST = "192.0.2.1"

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]


def commands_under(heading: str) -> str:
    section = TUTORIAL.read_text("utf-8").split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return "".join(re.findall(r"```sh\n(.*?)```", section, flags=re.DOTALL))


class Machine:
    """A shell in the clone, with a Compose project of its own. Mutable: it keeps its variables between commands."""

    def __init__(self, name: str, folder: Path, **variables: str) -> None:
        inherited = {key: value for key, value in os.environ.items() if not key.startswith(("COMPOSE_", "SOLVENT_"))}
        self.variables = {**inherited, "COMPOSE_PROJECT_NAME": f"solvent-test-{name}", **variables}
        self.saved, self.errors = folder / f"{name}.env", ""

    def run(self, commands: str) -> str:
        """Run commands, fail if one does, and return their output."""
        script = f"trap 'env -0 >{self.saved}' EXIT; set -aeo pipefail\n{commands}"
        done = subprocess.run(
            ["bash", "-c", script], cwd=ROOT, env=self.variables, input="", capture_output=True, text=True
        )
        self.variables = dict(one.split("=", 1) for one in self.saved.read_text().split("\0") if one)
        self.errors = done.stderr
        print(f"$ {commands}\n{done.stdout[-3000:]}")
        assert done.returncode == 0, f"{commands}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
        return done.stdout

    def call(self, service: str, method: str, *params: str) -> Any:
        return json.loads(self.run(f"docker compose exec -T {service} solvent rpc call {method} {' '.join(params)}"))

    def remove(self) -> None:
        if "COMPOSE_FILE" in self.variables:
            self.run("docker compose --profile '*' logs --tail 8 | cut -c-220 | tail -n 30 || true")
            self.run("docker compose --profile '*' down --volumes --timeout 2")


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[tuple[Machine, Machine]]:
    if subprocess.run("docker compose version && docker info", shell=True, capture_output=True).returncode:
        pytest.skip("NOT RUN: joining with containers needs a Docker engine with Compose")
    founder = Machine("founder", tmp_path)
    newcomer = Machine("newcomer", tmp_path, SOLVENT_RPC_PORT="9950", SOLVENT_PEER_PORT="30400")
    try:
        yield founder, newcomer
    finally:
        newcomer.remove()
        founder.remove()


def find_host(machine: Machine) -> str:
    """Return the host's address on Docker's default bridge."""
    subnet = machine.run("docker network inspect bridge --format '{{(index .IPAM.Config 0).Subnet}}'")
    return str(ip_network(subnet.strip())[1])


def wait(condition: Callable[[], Any], what: str, seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"{what}: not within {seconds:.0f} seconds"
        time.sleep(10.0)


def test_by_the_tutorial_a_newcomer_syncs_earns_a_fee_and_authors_a_block(machines: tuple[Machine, Machine]) -> None:
    founder, newcomer = machines
    host = find_host(founder)
    url = founder.run(commands_under("Found a network").replace(EXAMPLE_HOST, host)).splitlines()[-1]
    assert "publicly known" not in founder.errors
    genesis = founder.call("rpc", "chain_getBlockHash", "0")
    assert url == f"http://{host}:9944/#/join/{genesis}"
    assert founder.call("rpc", "explorer_account", "5FA9nQDVg267DEd8m1ZypXLBnvN7SFxYwV7ndqSYGiN9TTpu")["free"] == "0"

    newcomer.run(commands_under("Run a full node").replace("JOIN_URL", url))
    assert newcomer.call("node", "chain_getBlockHash", "0") == genesis
    wait(lambda: newcomer.call("node", "system_health")["peers"] >= 6, "all of the founder's nodes as peers", 180)

    newcomer.run(commands_under("Add workers and a validator"))
    newcomer.run("docker compose --profile verifier up --detach verifier")
    newcomer.run(commands_under("Earn a fee"))
    solver = newcomer.variables["SOLVER"]
    [task] = founder.call("rpc", "tasks_list")["items"]
    assert (task["status"], task["solver"]) == ("settled", solver)
    asks = sorted(int(one["price"]) for one in founder.call("rpc", "workers_list", "solver")["items"])
    assert asks[0] <= int(task["priceLimit"]) < asks[1], "the draw left nothing to luck"
    has_proxies = founder.call("rpc", "system_rules")["version"] >= 4
    assert newcomer.run("docker compose exec -T solver head -c 6 /worker/key").startswith(
        "proxy:" if has_proxies else "0x"
    )
    earnings = json.loads(newcomer.run(f"docker compose run --rm cli worker earnings {solver} --json"))
    assert int(earnings["earned"]) > 0
    assert int(earnings["penalties"]) == 0
    assert len(founder.call("rpc", "workers_list", "verifier")["items"]) == 2

    newcomer.run(commands_under("Author blocks"))
    validator = newcomer.variables["VALIDATOR"]

    def has_authored() -> bool:
        blocks = founder.call("rpc", "explorer_blocks", "30")["items"]
        return any(block["author"] == validator and block["finalized"] for block in blocks)

    wait(has_authored, "a finalized block of the new validator", 1200)
    assert re.search(r"Active +yes", newcomer.run(commands_under("Author blocks")))


def test_a_network_with_known_keys_warns_and_can_be_joined(machines: tuple[Machine, Machine]) -> None:
    founder, newcomer = machines
    commands = commands_under("Found a network").replace(EXAMPLE_HOST, find_host(founder))
    url = founder.run(commands.replace(":docker-compose.fresh.yml", "")).splitlines()[-1]
    assert "publicly known keys" in founder.errors
    newcomer.run(commands_under("Run a full node").replace("JOIN_URL", url))
    newcomer.run("docker compose --profile solver up --detach")
    wait(lambda: len(founder.call("rpc", "workers_list", "solver")["items"]) == 2, "a second solver", 180)
    assert len(founder.call("rpc", "chain_getSpec")["bootnodes"]) == 6

    founder.run("docker compose stop rpc")
    newcomer.run("docker compose up --force-recreate --wait node")
    assert "using the pinned genesis" in newcomer.run("docker compose logs node")
