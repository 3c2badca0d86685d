"""The network of a plain ``docker compose up``, in real containers and by the manual. ``make test-join`` runs it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from solvent.runtime.releases.versions import newest_sealed
from solvent.version import VERSION
from tests.deploy.machines import NODES, Machine, commands_under, require_docker, require_release_to_upgrade, wait
from tests.support.sealed import ALL_COMMITS, unpack_release

GUIDE = "guides/upgrading.md"
SUBMIT = "docker compose run --rm cli task submit examples/mnist.py --from //Submitter --seed 1 --yes"
WORKERS = ("solver", "verifier", "whistleblower")
CHEATER = "$COMPOSE_PROJECT_NAME-cheater"
"""The container of a solver that gets one multiplication wrong."""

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


def assert_logged_once(machine: Machine, service: str, text: str) -> None:
    command = f"docker compose logs {service}"
    wait(lambda: text in machine.run(command), f"{text!r} in the log of {service}", 120)
    assert machine.run(command).count(text) == 1


def get_finalized_number(machine: Machine, node: str) -> int:
    return int(machine.call(node, "chain_getHeader", machine.call(node, "chain_getFinalizedHead"))["number"], 16)


def test_a_new_network_certifies_a_task_on_the_newest_runtime(
    machine: Machine, neighbour: Machine, tmp_path: Path
) -> None:
    machine.run(commands_under("Docker Compose", "guides/running-a-network.md"))
    report = json.loads(
        machine.run("docker compose run --rm cli verify mnist-model --genesis $GENESIS --accept development --json")
    )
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
    # The release's sources and Compose file, with today's Dockerfile and constraints so that images share layers.
    machine.run(f"""
        mkdir {tmp_path}/old
        git archive {ALL_COMMITS[release]} | tar -x -C {tmp_path}/old
        cp -p Dockerfile constraints.txt {tmp_path}/old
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

    resume, upgrade = commands_under("A Compose network", GUIDE).splitlines()
    machine.run(resume)
    assert machine.call("rpc", "chain_getSpec")["upgrades"] == {str(version): 1}
    for node in NODES:
        assert machine.run(f"docker compose logs {node}").count(f"runtime version {version} is outdated") == 1
    refusal = f"the network runs runtime version {version}, and this release's workers need"
    for worker in WORKERS:
        assert_logged_once(machine, worker, refusal)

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


def get_task(machine: Machine, name: str) -> Any:
    [summary] = [task for task in machine.call("rpc", "tasks_list")["items"] if task["name"] == name]
    return machine.call("rpc", "tasks_get", summary["task"])


def wait_for_finality(machine: Machine, node: str, height: int = 0) -> int:
    """Wait until a node has finalized a block above ``height`` and above its present head. Return that bound."""
    bound = max(height, int(machine.call(node, "chain_getHeader")["number"], 16))
    wait(lambda: get_finalized_number(machine, node) > bound, f"finality on {node}", 180, interval=2)
    return bound


def interrupt_training_and_dispute(machine: Machine, release: Path) -> None:
    """Leave the task `honest` in training with its solver stopped, and `forged` disputed with its solver paused."""
    machine.run(f"cd {release}; {SUBMIT} --name honest --steps 10000")
    list_checkpoints = "docker compose exec -T solver find /data -name 'step-*.safetensors'"
    wait(lambda: len(machine.run(list_checkpoints).split()) > 1, "a checkpoint", 300, interval=0.5)
    machine.run(f"""
        cd {release}
        docker compose stop solver
        docker compose run --detach --name {CHEATER} cli worker solver --from //Eve --strategy corrupt
    """)
    wait(lambda: len(machine.call("rpc", "workers_list", "solver")["items"]) == 2, "the cheater's ask", 180, interval=2)
    # The default price would follow the cheater's ask, and be too low for the honest solver that takes over.
    machine.run(f"cd {release}; {SUBMIT} --name forged --steps 100 --assurance full --price-limit 100")
    wait(lambda: machine.call("rpc", "disputes_list")["items"], "a dispute", 600, interval=2)
    machine.run(f"docker pause {CHEATER}")


def update_service_by_service(machine: Machine) -> None:
    """Update all but the cheater, and see the others finalize while a node is down. Leave the solver paused."""
    machine.run("docker compose build")
    for node in NODES:
        machine.run(f"docker compose stop {node}")
        height = wait_for_finality(machine, next(other for other in NODES if other != node))
        machine.run(f"docker compose up --no-deps --wait {node}")
        assert machine.call(node, "system_version") == VERSION
        wait_for_finality(machine, node, height)
    machine.run("docker compose up --no-deps --detach verifier whistleblower")
    machine.run("docker compose up --no-deps --detach solver")
    wait(lambda: "Resuming" in machine.run("docker compose logs solver"), "resuming", 180, interval=0.5)
    machine.run("docker compose pause solver")


def upgrade_by_a_vote(machine: Machine) -> None:
    try_upgrade = commands_under("Upgrading a network", GUIDE).replace("DATA", "/data")
    assert "all would have the same result" in machine.run(f"docker compose exec -T validator-1 {try_upgrade}")
    commands = commands_under("By a vote", GUIDE).replace("KEY", "//Alice")
    propose, status, vote, watch = commands.replace("solvent ", "docker compose run --rm cli ").splitlines()
    machine.run(propose)
    wait(lambda: machine.call("rpc", "governance_referenda")["items"], "a referendum", 300)
    machine.run(f"{status}\n{vote}")
    wait(lambda: machine.call("rpc", "system_rules")["version"] == newest_sealed(), "the upgrade", 900)
    assert f"Runtime  version {newest_sealed()}" in machine.run(watch)


def test_the_last_release_is_updated_node_by_node_and_upgraded_by_a_vote_during_a_task_and_a_dispute(
    machine: Machine, tmp_path: Path
) -> None:
    previous = require_release_to_upgrade(GUIDE)
    release = unpack_release(previous, tmp_path / "release")
    machine.run("docker compose build")  # into the cache: later, the cheater's clock is running
    # With today's Dockerfile and constraints, file modes included, the images share their layers.
    machine.run(f"cp -p Dockerfile constraints.txt {release}; cd {release}; docker compose up --build --wait")
    assert machine.call("rpc", "system_version") == previous

    # The pauses stand for a long training and a long dispute. The cheater's clock gives the update and the vote
    # 600 blocks, or 20 minutes, so this needs a machine that does little else.
    interrupt_training_and_dispute(machine, release)
    update_service_by_service(machine)
    assert machine.call("rpc", "system_rules")["version"] == newest_sealed() - 1
    upgrade_by_a_vote(machine)
    assert [get_task(machine, name)["status"] for name in ("honest", "forged")] == ["training", "disputed"]
    machine.run(f"docker compose unpause solver; docker unpause {CHEATER}")

    wait(lambda: len(machine.call("rpc", "tasks_list", "settled")["items"]) == 2, "both tasks settled", 900)
    honest, forged = get_task(machine, "honest"), get_task(machine, "forged")
    assert (honest["attempt"], honest["slashes"]) == (1, [])
    assert (forged["attempt"], forged["solver"]) == (2, honest["solver"])
    dispute = machine.call("rpc", "disputes_get", "0")
    assert (dispute["status"], dispute["reason"]) == ("challenger_won", "wrong_result")
    assert [(slash["account"], slash["role"]) for slash in forged["slashes"]] == [(dispute["defender"], "solver")]

    height = wait_for_finality(machine, "rpc")
    for node in NODES:
        wait_for_finality(machine, node, height)
        assert machine.call(node, "system_rules")["version"] == newest_sealed()
    assert len({machine.call(node, "chain_getBlockHash", str(height)) for node in NODES}) == 1
    genesis = machine.call("rpc", "chain_getBlockHash", "0")
    for task in (honest, forged):
        machine.run(f"docker compose run --rm cli task result {task['task']} --folder {task['name']}")
        machine.run(f"docker compose run --rm cli verify {task['name']} --genesis {genesis} --accept development")
