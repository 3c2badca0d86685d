"""What Compose makes of the project's files. It needs Docker's client with Compose, but no engine."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from solvent.finality.known_keys import TRIAL_NETWORKS
from tests.deploy.machines import NODES, Machine, require_docker

PLAIN = "docker-compose.yml"
FOUNDER = "docker-compose.yml:docker-compose.public.yml:docker-compose.fresh.yml"
JOINER = "docker-compose.join.yml"
NEIGHBOUR = "docker-compose.join.yml:docker-compose.same-host.yml"


def load_project(files: str, folder: Path, **variables: str) -> Any:
    require_docker("docker compose version")
    machine = Machine("files", folder, COMPOSE_FILE=files, SOLVENT_PUBLIC_HOST="host", SOLVENT_JOIN="url", **variables)
    return json.loads(machine.run("docker compose --profile '*' config --format json"))


@pytest.mark.parametrize("files", [PLAIN, FOUNDER, JOINER])
def test_every_log_is_rotated(files: str, tmp_path: Path) -> None:
    for name, service in load_project(files, tmp_path)["services"].items():
        assert service["logging"]["options"].keys() == {"max-size", "max-file"}, name


@pytest.mark.parametrize("files", [PLAIN, FOUNDER, JOINER])
def test_workers_stop_before_their_nodes_and_keep_temporary_files_on_a_volume(files: str, tmp_path: Path) -> None:
    services = load_project(files, tmp_path)["services"]
    nodes = {"node"} if files == JOINER else set(NODES)
    workers = {name: service for name, service in services.items() if "-worker" in service["image"]}
    assert len(workers) == 4
    for name, worker in workers.items():
        assert name == "cli" or nodes <= worker["depends_on"].keys()
        assert worker["environment"]["TMPDIR"] in {volume["target"] for volume in worker["volumes"]}


@pytest.mark.parametrize("files", [PLAIN, FOUNDER, JOINER])
def test_nodes_and_workers_serve_metrics_only_inside_their_network(files: str, tmp_path: Path) -> None:
    for name, service in load_project(files, tmp_path)["services"].items():
        command = " ".join(service.get("command") or [])
        assert "--prometheus-external" in command or not command.startswith("node "), name
        assert "--metrics-port 9615 --metrics-host 0.0.0.0" in command or not command.startswith("worker "), name
        assert 9615 not in {port["target"] for port in service.get("ports", [])}, name


@pytest.mark.parametrize("files", [PLAIN, FOUNDER, JOINER])
def test_every_image_is_built_and_none_is_pulled(files: str, tmp_path: Path) -> None:
    services = load_project(files, tmp_path)["services"]
    built = {service["image"] for service in services.values() if "build" in service}
    for name, service in services.items():
        assert service.get("pull_policy") == "never", name
        assert service["image"] in built, name


@pytest.mark.parametrize("files", [PLAIN, FOUNDER, JOINER, NEIGHBOUR])
def test_a_client_command_starts_no_other_service(files: str, tmp_path: Path) -> None:
    services = load_project(files, tmp_path)["services"]
    for name in ("cli", *services.keys() & {"invite", "reset"}):
        assert not services[name].get("depends_on"), name


@pytest.mark.parametrize("files", [PLAIN, FOUNDER, JOINER])
def test_no_project_builds_over_the_images_of_another(files: str, tmp_path: Path) -> None:
    project = load_project(files, tmp_path)
    for name, service in project["services"].items():
        assert service["image"].startswith(f"{project['name']}-"), name


@pytest.mark.parametrize("files", [PLAIN, FOUNDER, JOINER])
@pytest.mark.parametrize("index", [None, "http://index.invalid/cpu"], ids=["unset", "set"])
def test_only_the_worker_image_for_cpus_gets_the_index_of_cpu_wheels(
    files: str, index: str | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PIP_EXTRA_INDEX_URL", raising=False)
    services = load_project(files, tmp_path, **({"PIP_EXTRA_INDEX_URL": index} if index else {}))["services"]
    builds = [service["build"] for service in services.values() if "build" in service]
    assert "worker" in {build["target"] for build in builds}
    for build in builds:
        assert build.get("args", {}).get("PIP_EXTRA_INDEX_URL") == (index if build["target"] == "worker" else None)


def test_a_joiner_on_the_same_machine_has_the_founders_network_and_none_of_its_ports(tmp_path: Path) -> None:
    founder = load_project(FOUNDER, tmp_path)
    joiner = load_project(NEIGHBOUR, tmp_path, SOLVENT_FOUNDER=founder["name"])
    assert joiner["networks"]["default"]["name"] == founder["networks"]["solvent"]["name"]

    def list_ports(project: Any) -> set[str]:
        return {port["published"] for service in project["services"].values() for port in service.get("ports", [])}

    assert list_ports(joiner) == {"9950"}
    assert "9950" not in list_ports(founder)


def test_a_second_network_shares_no_address_or_port_with_the_first(tmp_path: Path) -> None:
    variables = {"SOLVENT_SUBNET": "10.30.34", "SOLVENT_RPC_PORT": "9945", "SOLVENT_PEER_PORT_PREFIX": "3034"}
    second = load_project(FOUNDER, tmp_path, **variables)
    assert "10.30.33" not in json.dumps([second["services"], second["networks"]])
    assert "http://host:9945" in second["services"]["invite"]["command"]
    assert second["services"]["rpc"]["environment"]["SOLVENT_RPC_CORS"] == "http://host:9945"
    published = []
    for service in second["services"].values():
        ports = [port["published"] for port in service.get("ports", [])]
        published += ports
        if ports:
            assert service["environment"]["SOLVENT_PUBLIC_ADDR"] == f"host:{ports[-1]}"
    assert sorted(map(int, published)) == [9945, *range(30343, 30349)]


@pytest.mark.parametrize("files", [PLAIN, FOUNDER, JOINER])
def test_a_worker_restarts_after_a_reboot_but_does_not_rejoin_after_leaving(files: str, tmp_path: Path) -> None:
    services = load_project(files, tmp_path)["services"]
    for name in ("solver", "verifier", *services.keys() & {"solver-gpu"}):
        assert services[name]["restart"] == "unless-stopped"
        assert "--no-rejoin" in services[name]["command"]


@pytest.mark.parametrize("files", [PLAIN, FOUNDER, JOINER])
def test_only_workers_with_public_keys_risk_their_stakes_in_tolerant_tasks(files: str, tmp_path: Path) -> None:
    services = load_project(files, tmp_path)["services"]
    consenting = {name for name, service in services.items() if "--tolerant-tasks" in (service.get("command") or [])}
    assert consenting == ({"solver", "verifier"} if files == PLAIN else set())


@pytest.mark.parametrize("files", [FOUNDER, JOINER])
def test_a_variable_limits_the_relay_of_every_node(files: str, tmp_path: Path) -> None:
    services = load_project(files, tmp_path, SOLVENT_RELAY_BANDWIDTH="1MB")["services"]
    for name in ("node", "validator") if files == JOINER else NODES:
        assert services[name]["environment"].items() >= {"SOLVENT_RELAY_BANDWIDTH": "1MB", "TMPDIR": "/data"}.items()


@pytest.mark.parametrize("files", [FOUNDER, JOINER])
def test_workers_and_the_cli_get_the_hashes_from_which_proofs_start(files: str, tmp_path: Path) -> None:
    hashes = {"SOLVENT_GENESIS": "0x" + "11" * 32, "SOLVENT_CHECKPOINT": "0x" + "22" * 32}
    services = load_project(files, tmp_path, **hashes)["services"]
    for name in ("solver", "verifier", "cli", "solver-gpu" if files == JOINER else "whistleblower"):
        assert services[name]["environment"].items() >= hashes.items()


@pytest.mark.parametrize(
    ("files", "genesis"),
    [(PLAIN, f"0x{TRIAL_NETWORKS[0].hex()}"), (FOUNDER, "@/genesis/genesis.json"), (JOINER, "url")],
)
def test_workers_and_the_cli_have_a_named_genesis_by_default(files: str, genesis: str, tmp_path: Path) -> None:
    for name, service in load_project(files, tmp_path)["services"].items():
        if "-worker" in service["image"]:
            assert service["environment"]["SOLVENT_GENESIS"] == genesis, name
            assert files != FOUNDER or "/genesis" in {volume["target"] for volume in service["volumes"]}, name


@pytest.mark.parametrize("mode", ["", "full"])
def test_a_variable_chooses_the_sync_mode_of_a_joiner(mode: str, tmp_path: Path) -> None:
    services = load_project(JOINER, tmp_path, SOLVENT_SYNC=mode)["services"]
    for name in ("node", "validator"):
        assert services[name]["environment"]["SOLVENT_SYNC"] == mode
        assert "--sync" not in services[name]["command"]
