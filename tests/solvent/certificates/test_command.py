"""``solvent verify``: offline without NumPy, and with the task's inputs."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
from click.testing import CliRunner

from solvent.bench.market.harness.accounts import secret_key_of
from solvent.cli.verify import command
from solvent.client import Client
from solvent.errors import NodeUnreachable
from solvent.ml.submitter.outputs.task_verify import verify_task
from solvent.ml.training.bundle import DATA_FILE, RECORD_FILE, SCALARS_FILE, START_FILE
from solvent.ml.training.environment import Environment
from solvent.ml.training.saved_models.input_files import write_environment
from solvent.ml.training.tensor_files import write_tensors
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import proofs
from solvent.runtime.vm.program import Node
from tests.solvent.certificates.chains import PLAN, SUBMITTER, start_development
from tests.solvent.certificates.conftest import Settled
from tests.solvent.certificates.verifying import list_standings, verify
from tests.support.verdicts import ACCEPTING

WEIGHTS = {"w": np.eye(32, dtype="f4")}


@pytest.mark.extended
def test_verification_needs_no_socket_numpy_or_torch(network: Settled) -> None:
    script = (
        "import socket, sys; sys.modules.update(numpy=None, torch=None, safetensors=None); "
        "socket.socket.connect = None; from solvent.cli.main import main; main()"
    )
    arguments = [
        "verify",
        str(network.original),
        "--genesis",
        "0x" + network.site.genesis.hex(),
        *ACCEPTING,
        "--verbose",
    ]
    done = subprocess.run([sys.executable, "-c", script, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert all(words in done.stdout for words in ("Established:", "a set of 3 validators", "Assumed:"))

    done = subprocess.run([*done.args, "--task", __file__], capture_output=True, text=True, check=False)
    assert (done.returncode, "needs the module numpy" in done.stdout) == (3, True)


def test_the_first_screen_has_each_claim_and_the_command_that_checks_more(dev: Settled, tmp_path: Path) -> None:
    folder = dev.site.certify(dev.site.settle(PLAN._replace(salt=2010), WEIGHTS), tmp_path / "model")
    arguments = [str(folder), "--genesis", "0x" + dev.site.genesis.hex(), *ACCEPTING]
    first, *lines = CliRunner().invoke(command, arguments).stdout.splitlines()
    assert first.startswith(f"Verified {folder}: the chain that you named settled these weights;")
    assert [re.split(r"\s{2,}", line.strip())[:2] for line in lines[1:4]] == [
        ["weights", "the chain proves it"],
        ["training", "the publisher says so"],
        ["computation", "workers vouch for it"],
    ]
    assert "until its own verifier is drawn" in lines[5]
    assert not any(re.search("[0-9a-f]{32}", line) for line in lines[:-2])
    assert lines[-2] == f"To check more: solvent verify {' '.join(arguments)} --task FILE --replay all"

    checked = (
        CliRunner().invoke(command, [*arguments, "--task", str(tmp_path / "model-task"), "--replay", "all"]).stdout
    )
    assert checked.count("you checked it") == 1, "a compiled folder only repeats the certificate"
    assert "own verifier" not in checked
    assert f"To check more: solvent verify {' '.join(arguments)} --task FILE --replay all\n" in checked


def test_what_cannot_be_checked_does_not_exit_like_a_forgery(dev: Settled) -> None:
    assert CliRunner().invoke(command, [str(dev.original)]).exit_code == 2
    assert CliRunner().invoke(command, [str(dev.original), "--url", "ftp://localhost"]).exit_code == 2
    with mock.patch.object(Client, "genesis_hash", side_effect=NodeUnreachable("no node answers")):
        result = CliRunner().invoke(command, [str(dev.original), "--url", "http://127.0.0.1:1"])
        document = verify(dev.site, dev.original, "--url", "http://127.0.0.1:1")
    assert (result.exit_code, result.stdout) == (4, f"Not checked {dev.original}\n")
    assert (document["verdict"], document["claims"]) == ("unchecked", [])


def test_a_source_that_cannot_be_read_leaves_the_weights_certified(dev: Settled, tmp_path: Path) -> None:
    document = verify(dev.site, dev.original, "--task", tmp_path)
    assert (document["verdict"], "is not a compiled task" in document["error"]) == ("unconfirmed", True)
    assert "checked" not in list_standings(document).values()


def test_a_task_is_confirmed_and_other_data_or_another_base_is_refused(dev: Settled, tmp_path: Path) -> None:
    site, name = dev.site, dev.site.settle(PLAN._replace(salt=10), WEIGHTS)
    folder, task = site.certify(name, tmp_path / "model"), tmp_path / "model-task"
    confirmed = " ".join(verify(site, folder, "--task", task, "--replay", "all")["established"])
    assert all(
        part in confirmed for part in ("data has the", "base model has the", "compiles to the", "all 5 segments")
    )
    assert verify(site, folder, "--replay", 2, "--data", task / DATA_FILE, "--base", task / START_FILE)["replayed"] == 2
    assert "as --base" in verify(site, folder, "--replay", 2, "--data", task / DATA_FILE)["unconfirmed"][0]
    (folder / "adapter_config.json").touch()
    doubted = verify(site, folder, "--task", task, "--replay", "all")
    assert (doubted["verdict"], doubted["replayed"]) == ("unconfirmed", 5)
    assert list_standings(doubted)["configuration"] == "publisher"
    assert not any(words in " ".join(doubted["established"]) for words in ("bit for bit", "compiles to"))
    write_tensors(task / START_FILE, {"w": 2 * WEIGHTS["w"]})
    assert "base model is not the one" in verify(site, folder, "--task", task)["error"]
    other_base = verify(site, folder, "--replay", 1, "--data", task / DATA_FILE, "--base", task / START_FILE)
    assert (other_base["verdict"], "a base model is not enough" in other_base["error"]) == ("unconfirmed", True)
    write_tensors(task / DATA_FILE, {"x": site.tasks[name][0].inputs.fields["x"][::-1]})
    assert "the data is not what the task was trained on" in verify(site, folder, "--task", task)["error"]


def test_a_task_without_a_test_set_gets_no_score_and_no_warning_about_it(dev: Settled, tmp_path: Path) -> None:
    site = dev.site
    folder = site.certify(site.settle(PLAN._replace(salt=1010), WEIGHTS), tmp_path / "model")
    document = verify(site, folder, "--task", tmp_path / "model-task")
    assert document["ok"]
    assert not document.keys() & {"accuracy", "loss"}
    assert document["warnings"] == verify(site, folder)["warnings"]
    assert verify(site, folder, "--task", tmp_path / "model-task", "--base", tmp_path / "model-task" / START_FILE)["ok"]


@pytest.mark.extended
def test_another_compiler_cannot_be_confirmed_and_other_learning_rates_are_refused(
    dev: Settled, tmp_path: Path
) -> None:
    record, program = dev.site.compile(dev.task, tmp_path).record, dev.site.tasks[dev.task][0].program.program
    commuted = replace(program, nodes=(*program.nodes[:2], Node("mul", (), (2, 4)), program.nodes[3]))
    (tmp_path / RECORD_FILE).write_bytes(encode(replace(record, train=encode(commuted))))
    found = verify(dev.site, dev.original, "--task", tmp_path)
    assert any(line.startswith("Cannot confirm the program") for line in found["unconfirmed"])
    assert list_standings(found)["training"] == "publisher"
    assert "The task file's training data has the certified root." in found["established"]
    (tmp_path / SCALARS_FILE).write_bytes(np.ones(record.steps, "f4").tobytes())
    assert "describes another training" in verify(dev.site, dev.original, "--task", tmp_path)["error"]

    without_table = shutil.copytree(dev.original, tmp_path / "download", ignore=shutil.ignore_patterns("*.bin"))
    doubted = verify(dev.site, without_table, "--task", tmp_path)
    assert list_standings(doubted)["training"] == "publisher", "the folder does not name its compiler"
    write_environment(without_table, dev.task, Environment.of_process(1))
    refused = verify(dev.site, without_table, "--task", tmp_path)
    assert "has other learning rates" in refused["error"]
    assert list_standings(refused)["training"] == "false"


@pytest.mark.extended
def test_a_replay_runs_through_the_parts_of_a_training(dev: Settled, tmp_path: Path) -> None:
    folder = dev.site.certify(dev.site.settle(PLAN._replace(salt=11, base=dev.task)), tmp_path / "model")
    some, whole = (
        verify(dev.site, folder, "--replay", limit, "--data", tmp_path / "model-task" / DATA_FILE)
        for limit in (8, "all")
    )
    assert (some["replayed"], whole["replayed"]) == (8, 9)
    assert [list_standings(found)["computation"] for found in (some, whole)] == ["workers", "checked"]
    assert list_standings(whole)["training"] == "publisher"
    assert [any("solver" in line for line in found["assumed"]) for found in (some, whole)] == [True, False]
    repeated = verify(dev.site, folder, "--task", dev.site.compile(dev.task, tmp_path / "first").folder)
    assert "Of the schedule's 8 steps, the training ran 0 to 8, 0 to 8." in repeated["error"]


@pytest.mark.extended
def test_a_replay_exposes_a_false_segment_that_the_chain_settled(tmp_path: Path) -> None:
    site = start_development(tmp_path, false_step=5)
    folder = site.certify(site.settle(), tmp_path / "model")
    assert verify(site, folder, "--task", tmp_path / "model-task", "--replay", 3)["ok"]
    refused = verify(site, folder, "--task", tmp_path / "model-task", "--replay", "all")
    assert "the replay differs after segment 3" in refused["error"]
    assert list_standings(refused) == {"weights": "chain", "training": "publisher", "computation": "false"}


@pytest.mark.extended
def test_a_start_from_another_training_is_confirmed_only_by_its_state(dev: Settled, tmp_path: Path) -> None:
    name = dev.site.settle(PLAN._replace(salt=12, segments=2, base=dev.task))
    folder = dev.site.certify(name, tmp_path / "model")
    options = ("--task", tmp_path / "model-task")
    assert "initial weights were not used" in verify(dev.site, folder, *options)["unconfirmed"][0]
    write_tensors(tmp_path / "base.safetensors", dev.site.ends[dev.task])
    for replay in ((), ("--replay", "all")):
        document = verify(dev.site, folder, *options, *replay, "--base", tmp_path / "base.safetensors")
        assert document["ok"]
        assert list_standings(document)["training"] == "publisher"  # nobody compared what the base was trained on
    write_tensors(tmp_path / "other.safetensors", WEIGHTS)
    document = verify(dev.site, folder, *options, "--replay", "all", "--base", tmp_path / "other.safetensors")
    assert document["verdict"] == "unconfirmed"
    assert "you checked" not in json.dumps(document["claims"])
    assert (
        "--base STATE"
        in CliRunner().invoke(command, [str(folder), "--genesis", dev.site.genesis.hex(), *ACCEPTING]).output
    )


@pytest.mark.extended
def test_the_card_names_the_mode_of_earlier_tasks(dev: Settled, tmp_path: Path) -> None:
    tolerant = dev.site.settle(PLAN._replace(salt=13, mode="tolerant"))
    folder = dev.site.certify(dev.site.settle(PLAN._replace(salt=14, base=tolerant)), tmp_path / "model")
    assert "- Mode: exact, tolerant\n" in (folder / "README.md").read_text()


@pytest.mark.extended
def test_task_verify_counts_segments_as_a_certificate_does(
    dev: Settled, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    site = dev.site
    client: Any = site.market.connection(SUBMITTER)
    # A task that continues another one has no initialization. `task verify` can replay it only until it settles.
    unsettled = site.submit(PLAN._replace(salt=13, base=dev.task))
    site.market.run(lambda: client.read(proofs.PROOFS, unsettled) is not None)
    checks = [verify_task(client, secret_key_of(SUBMITTER), task_id) for task_id in (dev.task, unsettled)]
    assert [check.segments for check in checks] == [len(check.replayed) for check in checks] == [5, 4]
    site.market.run_to_status(unsettled, "settled")

    folder = site.certify(site.settle(PLAN._replace(salt=14, base=dev.task)), tmp_path / "model")
    document = verify(site, folder, "--replay", "all", "--data", tmp_path / "model-task" / DATA_FILE)
    assert document["replayed"] == 5 + 4
    assert "all 9 segments" in " ".join(document["established"])
