"""What each release stored opens whole: genesis files, keys, blocks, chains, a validator's memory, tasks.

``data/VERSION/`` was made by that release itself, and its ``expected.json`` says what the release found there. Each
test runs for every folder that has its file. The chains are archives of data folders:

- ``dev``: transfers and tasks on ``solvent dev``. From 0.2.0 on, the tasks are those of ``notebook.py``, and ``home``
  is what `solvent.train` remembered of them. From 0.4.0 on, ``certified`` is the folder of that notebook's model.
- ``rehearsed``: a development chain that voted for the rehearsal "version 3".
- ``upgraded``: the ``dev`` of 0.1.0 after ``solvent upgrade --try --keep``.

Those of 0.2.0 keep the states of their last 16 blocks only, to be small. `record.py` records a new release.
"""

from __future__ import annotations

import json
import re
import runpy
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from solvent.cli import root
from solvent.cli.worker.main import command as worker
from solvent.ml.submitter.errors import InvalidRequest
from solvent.node.keystore import Keystore, read_password
from solvent.runtime import merkle
from solvent.runtime.block import genesis_header, header_hash
from solvent.runtime.crypto import WrongPassword, derive_seed, public_key
from solvent.runtime.genesis import NoAuthorities, build_genesis, parse_genesis
from solvent.runtime.pallets import balances, system, tasks
from tests.compat.surface import DATA
from tests.support.archives import extract_tar
from tests.support.node import running_node
from tests.support.releases import LaterRequest, change_compiler, raise_compiler_version
from tests.support.verdicts import ACCEPTING


def each(*patterns: str) -> pytest.MarkDecorator:
    """Run a test for every ``file`` of every release that matches a pattern."""
    files = sorted(file for pattern in patterns for file in DATA.glob(f"*/{pattern}"))
    assert files, patterns
    return pytest.mark.parametrize("file", files, ids=lambda file: f"{file.parent.name}/{file.name}")


each_chain = each("dev.tar.xz", "rehearsed.tar.xz", "upgraded.tar.xz")


def upgrade_notebook(file: Path, folder: Path) -> Path:
    """Copy the notebook beside a file, with the changelog's upgrade step applied."""
    source = file.with_name("notebook.py").read_text(encoding="utf-8")
    copy = folder / "notebook.py"
    copy.write_text(source.replace("limit=", "budget="), encoding="utf-8")
    return copy


def expected(file: Path) -> dict[str, Any]:
    """What the release that made a file has recorded."""
    return json.loads((file.parent / "expected.json").read_text())


def solvent(*words: object) -> str:
    """What a command prints, which must succeed."""
    done = CliRunner().invoke(root.solvent, [str(word) for word in words])
    assert done.exit_code == 0, f"solvent {' '.join(map(str, words))}: {done.output}"
    return done.stdout


def unpack(file: Path, into: Path) -> Path:
    """A copy of the folder in an archive."""
    extract_tar(file, into)
    return into / file.name.removesuffix(".tar.xz")


@pytest.fixture(autouse=True)
def _as_users_run_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SOLVENT_DRAFT_RUNTIME", raising=False)


@each("expected.json")
def test_genesis_files_make_the_same_chains(file: Path) -> None:
    def hash_of(name: str) -> str:
        state = build_genesis(parse_genesis(file.with_name(name).read_bytes()))
        return header_hash(genesis_header(merkle.update(lambda path: None, state.changes()).root)).hex()

    known = expected(file)["genesis"]
    assert {name: hash_of(name) for name in known} == known


@each("genesis-mainnet-template.json")
def test_a_genesis_template_waits_for_its_founder(file: Path) -> None:
    assert parse_genesis(file.read_bytes(), template=True)["id"] == "mainnet"
    with pytest.raises(NoAuthorities):
        parse_genesis(file.read_bytes())


@each("keystore")
def test_a_stored_key_opens_with_its_password_and_no_other(file: Path) -> None:
    keystore = Keystore(file)
    (address,) = keystore.addresses()
    assert keystore.open(address, read_password(file.with_name("password"))).seed == derive_seed("//Alice//fixture")
    with pytest.raises(WrongPassword):
        keystore.open(address, "wrong horse")


@each("worker.toml")
def test_a_workers_settings_are_accepted(file: Path) -> None:
    settings = worker.commands["solver"].make_context("solver", ["--config", str(file)]).params
    assert (settings["threads"], settings["max_memory"]) == (1, 2**31)


def import_blocks(file: Path, genesis: Path, height: int, folder: Path) -> str:
    """Execute a file's blocks in a fresh folder; returns the hash of the block at a height."""
    output = solvent("import-blocks", "--chain", genesis, "--base-path", folder, file)
    assert f"best #{height}, final #{height}" in output
    return json.loads(solvent("check-block", "--base-path", folder, height, "--json"))["hash"]


@each("*.blocks", "*.jsonl")
def test_a_fresh_folder_imports_all_exported_blocks(file: Path, tmp_path: Path) -> None:
    known = expected(file)["blocks"][file.name]
    assert import_blocks(file, file.with_name(known["chain"]), known["height"], tmp_path) == known["hash"]


@each("rehearsed.tar.xz")
def test_a_chain_that_rehearsed_is_exported_and_executes_again_from_genesis(file: Path, tmp_path: Path) -> None:
    known, blocks = expected(file)["rehearsed"], tmp_path / "blocks"
    solvent("export-blocks", "--base-path", unpack(file, tmp_path), "--to", known["height"], blocks)
    last = import_blocks(blocks, file.with_name("genesis-dev.json"), known["height"], tmp_path / "fresh")
    assert last == "0x" + known["hash"]


@each("signed.json")
def test_a_validator_keeps_its_signing_history(file: Path, tmp_path: Path) -> None:
    chain, folder = ("--chain", file.with_name("genesis-net.json")), ("--base-path", tmp_path / "moved")
    solvent("validator", "import-signing-history", *chain, *folder, file)
    solvent("import-blocks", *chain, *folder, file.with_name("net.blocks"))
    solvent("validator", "export-signing-history", *folder, tmp_path / "again.json")
    assert json.loads((tmp_path / "again.json").read_text()) == json.loads(file.read_text())


@pytest.mark.extended(except_cases=["0.1.0/dev.tar.xz", "0.2.0/dev.tar.xz"])
@each_chain
def test_the_blocks_of_a_folder_execute_again_to_the_same_results(file: Path, tmp_path: Path) -> None:
    folder = unpack(file, tmp_path)
    known = expected(file)[folder.name]
    heights = f"{known['first with state']}..{known['height']}"
    last = json.loads(solvent("check-block", "--base-path", folder, heights, "--invariants", "--json"))[-1]
    assert last["number"] == known["height"]
    assert last["hash"] == "0x" + known["hash"]
    assert last["stateRoot"] == "0x" + known["state root"]


@each_chain
def test_a_stored_development_chain_resumes(file: Path, tmp_path: Path) -> None:
    folder = unpack(file, tmp_path)
    known = expected(file)[folder.name]
    block = bytes.fromhex(known["hash"])
    with running_node(folder) as (_, client):
        assert client.block_hash(known["height"]) == block
        assert client.header(block).state_root.hex() == known["state root"]
        assert client.read(system.RUNTIME_VERSION, at=block) == known["runtime"]
        for person, account in known["accounts"].items():
            public = public_key(derive_seed(person))
            assert client.read(balances.ACCOUNTS, public, at=block).free == account["free"]
            assert client.call("system_accountNextIndex", "0x" + public.hex()) == account["nonce"]
        assert {name.hex(): task.status for name, task in client.items(tasks.TASKS)} == known["tasks"]
        paid = balances.Transfer(public_key(derive_seed("//Bob")), 10**9)
        outcome = client.submit_and_wait(derive_seed("//Alice"), "balances", paid)
        assert outcome.ok
        assert client.header(outcome.block_hash).number > known["height"]


@each("bundle")
def test_a_compiled_task_trains_to_the_same_bits(file: Path) -> None:
    assert json.loads(solvent("task", "run", file, "--json"))["root"] == "0x" + expected(file)["training root"]


def verify(file: Path, folder: Path, *options: object) -> dict[str, Any]:
    """What ``solvent verify`` reports offline about a folder of the release that made a file."""
    genesis = "0x" + expected(file)["genesis"]["genesis-dev.json"]
    words = ("verify", folder, "--genesis", genesis, *ACCEPTING, "--json", *options)
    return json.loads(CliRunner().invoke(root.solvent, [str(word) for word in words]).stdout)


@each("certified.tar.xz")
def test_a_certified_folder_verifies_unless_a_weight_has_changed(file: Path, tmp_path: Path) -> None:
    folder = unpack(file, tmp_path)
    assert verify(file, folder)["verdict"] == "verified"
    weights = bytearray((folder / "model.safetensors").read_bytes())
    weights[-1] ^= 1
    (folder / "model.safetensors").write_bytes(weights)
    assert verify(file, folder)["verdict"] == "failed"


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["0.6.0/certified.tar.xz"])
@each("certified.tar.xz")
def test_a_certified_training_replays_from_its_notebook(file: Path, tmp_path: Path) -> None:
    checks = ("--task", upgrade_notebook(file, tmp_path), "--replay", "all", "--accept", "other-training")
    report = verify(file, unpack(file, tmp_path), *checks)
    assert report["verdict"] == "verified", report["unconfirmed"]
    has_random_seed = file.parent.name in ("0.4.0", "0.5.0", "0.6.0")  # their tasks ignored a script's seed
    assert report["accepted"] == (["other-training"] if has_random_seed else [])
    checked = [claim["subject"] for claim in report["claims"] if claim["standing"] == "checked"]
    assert checked == ["training", "computation"]


@pytest.mark.extended
def test_a_folder_with_its_data_replays_without_the_notebook(tmp_path: Path) -> None:
    file = DATA / "0.6.1" / "certified.tar.xz"
    report = verify(file, unpack(file, tmp_path), "--replay", "all")
    assert (report["verdict"], report["replayed"]) == ("verified", 4), report


@pytest.mark.extended
@pytest.mark.parametrize(
    "is_changed",
    [False, pytest.param(True, marks=pytest.mark.thorough)],
    ids=["today", "with a new field and another compiler"],
)
@each("notebook.py")
def test_a_notebook_loads_its_models_and_pays_nothing(
    file: Path, is_changed: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(unpack(file.with_name("home.tar.xz"), tmp_path)))
    monkeypatch.setattr(
        "solvent.ml.submitter.engine.pay_once.submit_bundle", Mock(side_effect=AssertionError("it pays again"))
    )
    if is_changed:
        change_compiler(monkeypatch)
        monkeypatch.setattr("solvent.ml.submitter.Request", LaterRequest)
    with running_node(unpack(file.with_name("dev.tar.xz"), tmp_path)) as (_, client):
        monkeypatch.setenv("SOLVENT_URL", client.url)
        assert runpy.run_path(str(upgrade_notebook(file, tmp_path)))["first_biases"] == expected(file)["notebook"]


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["0.7.0/notebook.py"])
@each("notebook.py")
def test_a_notebook_that_a_later_version_reads_otherwise_asks_and_then_loads_its_models(
    file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(unpack(file.with_name("home.tar.xz"), tmp_path)))
    monkeypatch.setattr(
        "solvent.ml.submitter.engine.pay_once.submit_bundle", Mock(side_effect=AssertionError("it pays again"))
    )
    raise_compiler_version(monkeypatch)
    script = upgrade_notebook(file, tmp_path).read_text()
    misread = tmp_path / "misread.py"
    with running_node(unpack(file.with_name("dev.tar.xz"), tmp_path)) as (_, client):
        monkeypatch.setenv("SOLVENT_URL", client.url)
        misread.write_text(script.replace("batch_size=16", "batch_size=8"))
        with pytest.raises(InvalidRequest, match="may or may not be") as question:
            runpy.run_path(str(misread))
        (answer,) = re.findall(r"name='0x\w+'", str(question.value))
        misread.write_text(script.replace("batch_size=16", f"batch_size=8, {answer}"))
        assert runpy.run_path(str(misread))["first_biases"] == expected(file)["notebook"]
