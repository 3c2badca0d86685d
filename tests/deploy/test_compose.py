"""The network of a plain ``docker compose up``, in real containers and by the manual. ``make test-join`` runs it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.runtime.releases.versions import newest_sealed
from tests.deploy.machines import NODES, Machine, commands_under, require_docker, wait
from tests.support.sealed import COMMITS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    require_docker()
    # Not the defaults, which a developer's own network may have.
    variables = {"SOLVENT_SUBNET": "10.30.35", "SOLVENT_RPC_PORT": "9946"}
    machine = Machine("plain", tmp_path, COMPOSE_FILE="docker-compose.yml", **variables)
    yield machine
    machine.remove()


@pytest.fixture
def neighbour(tmp_path: Path) -> Iterator[Machine]:
    neighbour = Machine("neighbour", tmp_path, COMPOSE_FILE="docker-compose.yml")
    settings = commands_under("Several networks on one machine", "guides/running-a-network.md")
    neighbour.run(settings.replace("=second", "=solvent-test-neighbour"))
    yield neighbour
    neighbour.remove()


def get_finalized_number(machine: Machine, node: str) -> int:
    return int(machine.call(node, "chain_getHeader", machine.call(node, "chain_getFinalizedHead"))["number"], 16)


def test_a_new_network_certifies_a_task_on_the_newest_runtime(
    machine: Machine, neighbour: Machine, tmp_path: Path
) -> None:
    machine.run(commands_under("Docker Compose", "guides/running-a-network.md"))
    report = json.loads(machine.run("docker compose run --rm cli verify mnist-model --genesis $GENESIS --json"))
    assert report["ok"]
    assert not report["lacks"]
    assert [match["kind"] for match in machine.call("rpc", "explorer_search", "mnist")] == ["task"]
    copy_model = commands_under("Images and files", "guides/running-a-network.md")
    machine.run(f"{copy_model.strip()} -C {tmp_path}")
    assert (tmp_path / "mnist-model" / "model.safetensors").is_file()
    assert machine.call("rpc", "system_rules")["version"] == newest_sealed()
    assert "outdated" not in machine.run("docker compose logs")
    print_folder = "import tempfile; print(tempfile.gettempdir())"
    assert machine.run(f"docker compose run --rm --entrypoint python cli -c '{print_folder}'") == "/data\n"

    neighbour.run("docker compose up --wait validator-1 validator-2 validator-3 rpc")
    wait(lambda: get_finalized_number(neighbour, "rpc") > 0, "a finalized block of the second network", 120)
    assert neighbour.call("rpc", "chain_getBlockHash", "1") != machine.call("rpc", "chain_getBlockHash", "1")
    neighbour.remove()

    machine.assert_workers_leave_the_draw("solver", "verifier")
    machine.run("docker compose down --volumes")
    assert not machine.run("docker volume ls --quiet --filter label=com.docker.compose.project=$COMPOSE_PROJECT_NAME")


def test_a_joiner_on_the_same_machine_syncs_and_no_query_touches_a_node(machine: Machine, tmp_path: Path) -> None:
    machine.run("docker compose up --build --wait")
    list_containers = "docker compose ps --all --format '{{.ID}} {{.State}}' | sort"
    containers = machine.run(list_containers)
    invite, *join = commands_under("Join it from the same machine", "guides/running-a-network.md").splitlines()
    machine.run(invite)
    assert "docker-compose.same-host.yml" in machine.errors
    project, url = machine.variables["COMPOSE_PROJECT_NAME"], machine.variables["SOLVENT_JOIN"]
    joiner = Machine("joiner", tmp_path, SOLVENT_FOUNDER=project, SOLVENT_JOIN=url, SOLVENT_RPC_PORT="9951")
    try:
        joiner.run("\n".join(join))
        height = get_finalized_number(machine, "rpc")
        wait(lambda: get_finalized_number(joiner, "node") > height, "the joiner has caught up", 180)
        joiner.run("docker compose run --build --rm cli setup account /keys/me.key")
    finally:
        joiner.remove()
    machine.run("docker compose run --rm cli query stats")
    assert machine.run(list_containers) == containers

    machine.run("docker compose stop validator-3 validator-4")
    containers = machine.run(list_containers)
    machine.run("docker compose run --rm cli query stats")
    assert machine.run(list_containers) == containers


@pytest.mark.parametrize(("release", "version"), [("0.4.0", 2), ("0.5.0", 5)])
def test_volumes_of_a_release_come_up_whole_and_can_be_upgraded(
    machine: Machine, tmp_path: Path, release: str, version: int
) -> None:
    # The release's sources and Compose file, with today's Dockerfile so that the images share their layers.
    machine.run(f"""
        mkdir {tmp_path}/old
        git archive {COMMITS[release]} | tar -x -C {tmp_path}/old
        cp Dockerfile {tmp_path}/old
        cd {tmp_path}/old
        sed -i -E 's/image: solvent-(node|worker)$/&:{release}/' docker-compose.yml
        sed -i "s/10.30.33/$SOLVENT_SUBNET/g; s/:9944:9944/:$SOLVENT_RPC_PORT:9944/" docker-compose.yml
        docker compose up --build --wait
        docker compose run --rm cli task submit examples/mnist.py --suri //Submitter --steps 100 --yes
        docker compose run --rm cli task watch mnist
    """)
    assert machine.call("rpc", "system_rules")["version"] == version
    [task] = machine.call("rpc", "tasks_list")["items"]
    height = get_finalized_number(machine, "rpc")
    block = machine.call("rpc", "chain_getBlockHash", str(height))

    resume, upgrade = commands_under("A Compose network", "guides/upgrading.md").splitlines()
    machine.run(resume)
    assert machine.call("rpc", "chain_getSpec")["upgrades"] == {str(version): 1}
    for service in (*NODES, "solver", "verifier", "whistleblower"):
        assert machine.run(f"docker compose logs {service}").count(f"runtime version {version} is outdated") == 1

    machine.run(upgrade)
    activation = machine.call("rpc", "chain_getSpec")["upgrades"][str(newest_sealed())]
    for node in NODES:
        wait(lambda: get_finalized_number(machine, node) > activation, f"{node} past the upgrade", 300)  # noqa: B023
        assert machine.call(node, "system_rules")["version"] == newest_sealed()
        assert machine.call(node, "chain_getBlockHash", str(height)) == block
    [kept] = machine.call("rpc", "tasks_list")["items"]
    assert kept["task"] == task["task"]
    assert kept["status"] == "settled"
    machine.run("docker compose run --rm cli task result mnist --out mnist.safetensors")
    assert "already runs" in machine.run(upgrade)
