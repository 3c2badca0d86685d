"""Folders that were made without a chain, and verifying any folder by nothing but a replay."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path
from random import Random

import numpy as np
import pytest

from solvent import verify_by_replay
from solvent.bench.market.harness import tasks as harness
from solvent.certificates import InvalidCertificate, NotChecked, Unconfirmed
from solvent.certificates.card import BY_REPLAY
from solvent.certificates.evidence import LocalEvidence, LocalTask
from solvent.certificates.records import verify_evidence
from solvent.certificates.report import UNWITNESSED
from solvent.certificates.statement import CERTIFICATE_FILE, LOCAL_PREDICATE_TYPE, parse_statement
from solvent.certificates.verifying import verify_unanchored
from solvent.ml.local.folders import LocalResult
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.proof import build_copy_program
from solvent.ml.training.saved_models.folder_update import EarlierResult
from solvent.ml.training.saved_models.suggestion import suggest_verification
from solvent.ml.training.tensor_files import write_tensors
from solvent.ml.training.tensors import layout_of
from solvent.runtime.codec import encode, replace
from tests.solvent.certificates.chains import PLAN, certify_with_inputs, edit_statement, read_evidence
from tests.solvent.certificates.conftest import Settled
from tests.solvent.certificates.local_folders import LocalRun, forge_local, read_verdict, run_local, run_verify
from tests.solvent.certificates.verifying import list_standings
from tests.support.verdicts import ACCEPTING, verify_accepting

WEIGHTS = {"w": np.eye(32, dtype="f4")}
REPLAYED = {"weights": "checked", "training": "publisher", "computation": "checked"}
OF_A_CHAIN = re.compile("settled|validator|verifier|solver|worker|network|the chain|Account")


@pytest.fixture(scope="module")
def first(tmp_path_factory: pytest.TempPathFactory) -> LocalRun:
    return run_local(tmp_path_factory.mktemp("first"))


@pytest.fixture(scope="module")
def second(first: LocalRun, tmp_path_factory: pytest.TempPathFactory) -> LocalRun:
    return run_local(tmp_path_factory.mktemp("second"), after=first)


@pytest.fixture
def folder(second: LocalRun, tmp_path: Path) -> Path:
    return second.certify(tmp_path / "model")


def read_local(folder: Path) -> LocalEvidence:
    evidence = parse_statement((folder / CERTIFICATE_FILE).read_bytes()).evidence
    assert isinstance(evidence, LocalEvidence)
    return evidence


@pytest.mark.parametrize(("inside", "given"), [(".", "."), ("notes", "..")])
def test_the_verdict_names_a_folder_that_was_given_as_dots(
    folder: Path, inside: str, given: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    (folder / inside).mkdir(exist_ok=True)
    monkeypatch.chdir(folder / inside)
    assert run_verify(Path(given), "--replay", "all").stdout.startswith(f"Verified {folder.resolve()}: its programs")
    (folder / "model.safetensors").write_bytes(b"")
    assert run_verify(Path(given), "--replay", "all").stdout.startswith(f"Failed {folder.resolve()}\n")

    monkeypatch.chdir(folder.parent)
    assert run_verify(Path(folder.name), "--replay", "all").stdout.startswith(f"Failed {folder.name}\n")


def test_the_cards_command_verifies_a_local_folder_and_says_what_that_means(folder: Path) -> None:
    card = (folder / "README.md").read_text()
    assert re.findall("^    (solvent verify.*)", card, re.MULTILINE) == ["solvent verify . --replay all"]
    assert shlex.split(suggest_verification(folder)) == ["solvent", "verify", str(folder), "--replay", "all"]

    result = run_verify(folder, "--replay", "all", "--verbose")
    assert result.exit_code == 0
    assert result.stdout.startswith(f"Verified {folder}: its programs, on its stated inputs, give these files\n")
    assert UNWITNESSED in result.stdout
    assert "you replayed all 9 segments" in result.stdout
    assert not OF_A_CHAIN.search(result.stdout + card)
    document = read_verdict(folder, "--replay", "all")
    assert list_standings(document) == REPLAYED
    assert [document[key] for key in ("local", "anchored", "genesis", "block")] == [True, False, None, None]


def test_a_task_file_that_needs_pytorch_leaves_the_replayed_weights_checked(folder: Path) -> None:
    file = folder.with_name("train.py")
    file.write_text("import torch\n\ndef build(): ...\n")
    script = "import sys; sys.modules.update(torch=None); from solvent.cli.main import main; main()"
    arguments = ["verify", str(folder), "--json", "--replay", "all", "--task", str(file)]
    done = subprocess.run([sys.executable, "-c", script, *arguments], capture_output=True, text=True, check=False)
    document = json.loads(done.stdout)
    assert (done.returncode, list_standings(document)) == (3, REPLAYED)
    doubts = {claim["subject"]: claim["unconfirmed"] for claim in document["claims"] if claim["unconfirmed"]}
    assert doubts == {"training": ["What you asked for needs the module torch. Install the extra [ml]."]}


def test_the_verdict_excepts_an_allowed_file(folder: Path) -> None:
    (folder / "config.json").write_text("{}")
    result = run_verify(folder, "--replay", "all", "--allow", "config.json")
    assert result.exit_code == 0
    assert result.stdout.splitlines()[0].endswith("give these files, except what you allowed")


def test_the_verdict_names_uploaded_first_weights(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(harness, "RESUME", build_copy_program(layout_of(WEIGHTS)))
    folder = run_local(tmp_path / "task", WEIGHTS).certify(tmp_path / "model")
    result = run_verify(folder, "--replay", "all")
    assert result.exit_code == 0
    assert "from uploaded weights" in result.stdout
    assert "uploaded by the publisher, 1 tensor (4.1 kB): `w`" in result.stdout


@pytest.mark.parametrize("options", [(), ("--replay", "1"), ("--replay", "8")])
def test_a_local_folder_is_not_confirmed_without_a_complete_replay(folder: Path, options: tuple[str, ...]) -> None:
    document = read_verdict(folder, *options)
    assert document["verdict"] == "unconfirmed"
    assert set(list_standings(document).values()) == {"publisher"}
    assert run_verify(folder, *options).stdout.endswith(f"To check more: solvent verify {folder} --replay all\n")


def test_a_base_that_stands_in_for_an_earlier_task_confirms_nothing(first: LocalRun, folder: Path) -> None:
    write_tensors(folder.with_name("state.safetensors"), first.states[-1])
    document = read_verdict(folder, "--replay", "all", "--base", folder.with_name("state.safetensors"))
    assert (document["verdict"], document["replayed"]) == ("unconfirmed", 4)


def test_a_missing_input_is_not_confirmed_until_the_reader_brings_it(second: LocalRun, tmp_path: Path) -> None:
    folder = second.certify(tmp_path / "model", include_data=False)
    assert suggest_verification(folder).endswith("--replay all --task SCRIPT")
    assert read_verdict(folder, "--replay", "all")["verdict"] == "unconfirmed"
    assert read_verdict(folder, "--replay", "all", "--data", second.lineage[0].bundle.data_file)["ok"]


def test_a_private_task_keeps_its_inputs_out_of_the_folder(tmp_path: Path) -> None:
    run = run_local(tmp_path / "task", WEIGHTS, is_private=True)
    with pytest.warns(UserWarning, match="no inputs of 1 private task"):
        folder = run.certify(tmp_path / "model")
    names = {path.name for path in folder.rglob("*")}
    assert names == {".gitattributes", "README.md", "certificate.json", "model.safetensors"}


def test_the_suggested_command_names_the_cards_base_only_if_the_folder_lacks_it(tmp_path: Path) -> None:
    folder = run_local(tmp_path / "task", WEIGHTS).certify(tmp_path / "model")
    (folder / "README.md").write_text(BY_REPLAY.format(base=" --base owner/base"))
    assert suggest_verification(folder).endswith("--replay all")
    next(folder.rglob("start-*.safetensors")).unlink()
    assert suggest_verification(folder).endswith("--replay all --base owner/base")
    (folder / "README.md").unlink()
    assert suggest_verification(folder).endswith("--replay all --task SCRIPT")


def test_an_uncovered_file_is_not_confirmed_by_a_replay(folder: Path) -> None:
    (folder / "config.json").write_text("{}")
    result = run_verify(folder, "--replay", "all")
    assert (result.exit_code, UNWITNESSED in result.stdout) == (3, False)


@pytest.mark.parametrize("steps", [2, 3, 6])
def test_a_task_that_stopped_early_is_verified(first: LocalRun, steps: int, tmp_path: Path) -> None:
    ((task, bundle),) = first.lineage
    state = first.states[steps // 2]
    stopped = LocalRun([LocalResult(task.stop_at(steps, compute_state_root(state)), bundle)], [state])
    verdict = read_verdict(stopped.certify(tmp_path / "model"), "--replay", "all")["verdict"]
    assert verdict == ("failed" if steps % 2 else "verified")  # that state is not the one after 3 steps


def test_no_chain_vouches_for_a_local_folder(dev: Settled, folder: Path) -> None:
    for option in ("--genesis", "--checkpoint"):
        document = read_verdict(folder, option, dev.site.genesis.hex(), "--replay", "all")
        assert (document["verdict"], document["claims"]) == ("unchecked", [])
    with pytest.raises(NotChecked, match="made without a chain"):
        verify_accepting(folder, client=dev.site.client)


def test_python_verifies_either_kind_of_folder_only_by_a_replay(dev: Settled, folder: Path, tmp_path: Path) -> None:
    with pytest.raises(Unconfirmed, match="only a complete replay"):
        verify_accepting(folder)
    assert verify_by_replay(folder).ok
    assert verify_by_replay(certify_with_inputs(dev.site, dev.task, dev.task, tmp_path / "settled")).ok
    with pytest.raises(Unconfirmed, match="lacks the rows"):
        verify_by_replay(dev.original)


@pytest.mark.extended
def test_a_tolerant_task_is_not_confirmed_without_its_chain(dev: Settled, tmp_path: Path) -> None:
    task_id = dev.site.settle(PLAN._replace(salt=3901, mode="tolerant"))
    folder = certify_with_inputs(dev.site, task_id, task_id, tmp_path / "model")
    assert read_verdict(folder, "--replay", "all")["verdict"] == "unconfirmed"
    assert suggest_verification(folder).endswith(f"--genesis 0x{dev.site.genesis.hex()} --accept development")


def test_a_chains_certificate_fails_without_its_evidence_and_has_no_standing_as_a_local_one(
    dev: Settled, tmp_path: Path
) -> None:
    folder = certify_with_inputs(dev.site, dev.task, dev.task, tmp_path / "model")
    evidence = read_evidence(folder)
    task = verify_evidence(evidence).last
    assert task.checkpoints
    edit_statement(folder, lambda document: document.update(predicateType=LOCAL_PREDICATE_TYPE))
    assert read_verdict(folder, "--replay", "all")["verdict"] == "failed"
    edit_statement(folder, lambda document: document["predicate"].pop("evidence"))
    assert read_verdict(folder, "--replay", "all")["verdict"] == "failed"

    forge_local(folder, LocalEvidence((LocalTask(task.spec, task.checkpoints, False),), evidence.programs))
    assert read_verdict(folder, "--genesis", dev.site.genesis.hex(), *ACCEPTING)["verdict"] == "unchecked"
    assert set(list_standings(read_verdict(folder)).values()) == {"publisher"}
    document = read_verdict(folder, "--replay", "all")
    assert list_standings(document) == REPLAYED
    assert not OF_A_CHAIN.search(json.dumps(document))


Forgery = Callable[[LocalTask, LocalTask], tuple[LocalTask, ...]]


def change(task: LocalTask, **spec: object) -> LocalTask:
    return replace(task, spec=replace(task.spec, **spec))


def skip_to_end(task: LocalTask, **spec: object) -> tuple[LocalTask]:
    """Return a lineage that has only the last state of a task."""
    return (replace(change(task, base=b"", start=task.final_root, **spec), checkpoints=(task.final_root,)),)


FORGERIES: dict[str, tuple[Forgery, str]] = {
    "no task": (lambda last, base: (), "has no task"),
    "no checkpoint": (lambda last, base: (replace(last, checkpoints=()), base), "no checkpoint roots"),
    "too few checkpoints": (lambda last, base: (replace(last, checkpoints=last.checkpoints[::2]), base), "it needs 5"),
    "no base": (lambda last, base: (last,), "does not start from"),
    "another base": (lambda last, base: (last, change(base, seed=1)), "does not start from"),
    "another start": (lambda last, base: (change(last, start=bytes(32)), base), "does not start from"),
    "a task twice": (lambda last, base: (last, base, base), "does not start from"),
    "a first state from nowhere": (
        lambda last, base: (replace(last, checkpoints=(bytes(32), *last.checkpoints[1:])), base),
        "is not its start",
    ),
    "no steps": (lambda last, base: (change(last, steps=0), base), "0 steps"),
    "no interval": (lambda last, base: (change(last, checkpoint_interval=0), base), "every 0 steps"),
    "endless steps": (lambda last, base: (change(last, steps=2**62), base), "steps: 1 to"),
    "no segment": (lambda last, base: skip_to_end(last, steps=0, init_program=base.spec.init_program), "0 steps"),
    "an unknown program": (lambda last, base: (change(last, program=bytes(32)), base), "lacks a program"),
    "another order": (
        lambda last, base: (change(last, data=replace(last.spec.data, order_seed=b"o" * 32)), base),
        "replay differs after segment 1",
    ),
    "another result": (
        lambda last, base: (replace(base, checkpoints=(*base.checkpoints[:-1], last.final_root)),),
        "replay differs after segment 4",
    ),
}


@pytest.mark.parametrize("name", FORGERIES)
def test_a_forged_local_record_fails(folder: Path, name: str) -> None:
    forgery, cause = FORGERIES[name]
    evidence = read_local(folder)
    forge_local(folder, replace(evidence, tasks=forgery(*evidence.tasks)))
    document = read_verdict(folder, "--replay", "all")
    assert document["verdict"] == "failed"
    assert cause in document["error"]


def test_a_task_without_an_init_program_or_a_base_fails(second: LocalRun, folder: Path) -> None:
    program = second.lineage[-1].bundle.record.train
    forge_local(folder, LocalEvidence((change(second.task, base=b""),), (program,)))
    assert "starts from an init program" in read_verdict(folder, "--replay", "all")["error"]


@pytest.mark.extended
def test_any_changed_bytes_of_the_evidence_are_refused(folder: Path) -> None:
    random = Random(0)
    original = encode(read_local(folder))
    for _ in range(300):
        data = bytearray(original)
        position = random.randrange(len(data))
        data[position : position + random.choice([0, 1, 1, 9])] = random.randbytes(random.choice([0, 1, 1, 2]))
        evidence = b64encode(data).decode()
        edit_statement(folder, lambda document, text=evidence: document["predicate"].update(evidence=text))  # type: ignore[misc]
        EarlierResult.read(folder).describe()  # type: ignore[union-attr]
        if data != original:
            with pytest.raises(InvalidCertificate):
                verify_unanchored(folder)


def test_a_folder_is_replaced_by_one_of_the_other_kind(dev: Settled, second: LocalRun, tmp_path: Path) -> None:
    folder = Path(shutil.copytree(dev.original, tmp_path / "model"))
    with pytest.warns(UserWarning, match="were replaced"):
        second.certify(folder)
    assert verify_by_replay(folder).ok
    with pytest.warns(UserWarning, match="were replaced"):
        dev.site.certify(dev.task, folder)
    assert verify_accepting(folder, dev.site.genesis).ok
