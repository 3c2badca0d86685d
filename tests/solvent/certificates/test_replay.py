"""``solvent verify --replay`` with nothing but a folder and the reader's base model."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
from click.testing import CliRunner, Result

from solvent.bench.market.harness import tasks as harness
from solvent.certificates import card, verifying
from solvent.certificates.claims import TRAINING, Check, Standing
from solvent.certificates.findings import Findings
from solvent.certificates.folder import LFS_POINTER
from solvent.cli.verify import command
from solvent.formats.model_format import ModelFormat, digest_names, with_format
from solvent.ml.certificates import segments
from solvent.ml.certificates.provenance import Supplied, report_start
from solvent.ml.certificates.reader_inputs import Options
from solvent.ml.certificates.replaying import Loss, replay_folder
from solvent.ml.certificates.shown_rows import Vocabulary, show_row
from solvent.ml.certificates.start_tensors import BASE, PUBLISHER, HashedState
from solvent.ml.exact.executor import ExecutorError
from solvent.ml.training.proof import build_copy_program
from solvent.ml.training.replay import StepRunner
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.tensor_files import write_tensors
from solvent.ml.training.tensors import layout_of
from solvent.runtime import known_answers
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.vm.check import check_program, decode_program
from solvent.runtime.vm.program import Named, Node, Program
from tests.solvent.certificates.chains import PLAN, Site
from tests.solvent.certificates.conftest import Settled
from tests.solvent.certificates.verifying import list_standings, verify
from tests.support.other_systems import WITHOUT_NODE, WITHOUT_POSIX
from tests.support.verdicts import ACCEPTING, verify_accepting

WEIGHTS = {"w": np.eye(32, dtype="f4")}
HUB_NAME = "owner/base"


def publish(site: Site, task_id: bytes, folder: Path, has_start: bool = False) -> None:
    tiny, start = site.tasks[task_id]
    input_files.write_samples(folder, tiny.spec, dict(tiny.inputs.fields))
    input_files.write_scalars(folder, tiny.spec, tiny.scalars_blob)
    input_files.write_start(folder, tiny.spec, HashedState(start).leaves, start if has_start else {})


@pytest.fixture(scope="module")
def tuned(dev: Settled, tmp_path_factory: pytest.TempPathFactory) -> Settled:
    """A folder with its rows, whose card names the base that it lacks."""
    with mock.patch.object(harness, "RESUME", build_copy_program(layout_of(WEIGHTS))):
        task_id = dev.site.settle(PLAN._replace(salt=3010), WEIGHTS)
    folder = dev.site.certify(task_id, tmp_path_factory.mktemp("tuned") / "model")
    publish(dev.site, task_id, folder)
    (folder / "README.md").write_text(f"---\nbase_model: {HUB_NAME}\n---\n")
    return Settled(dev.site, task_id, folder)


@pytest.fixture
def whole(tuned: Settled, tmp_path: Path) -> Settled:
    """A copy that has its base too."""
    folder = tuned.copy(tmp_path / "model")
    publish(tuned.site, tuned.task, folder, has_start=True)
    return tuned._replace(original=folder)


@pytest.fixture(autouse=True)
def hub(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> mock.Mock:
    """Give the reader an empty hub cache. Return the download function of a hub that is down."""
    library = mock.Mock(**{"snapshot_download.side_effect": OSError("the hub is down")})
    monkeypatch.setenv("HF_HUB_CACHE", str(tmp_path / "hub"))
    monkeypatch.setitem(sys.modules, "huggingface_hub", library)
    return library.snapshot_download


def save_base(folder: Path, factor: int = 1) -> Path:
    write_tensors(folder / "model-1.safetensors", {"head": np.ones(3, "f4")})
    write_tensors(folder / "model-2.safetensors", {"renamed": factor * WEIGHTS["w"]})
    return folder


def replay(settled: Settled, *options: object) -> dict[str, Any]:
    return verify(settled.site, settled.original, "--replay", "all", *options)


def run(settled: Settled, *options: str) -> Result:
    return CliRunner().invoke(command, [str(settled.original), *options], catch_exceptions=False)


def read_training(document: dict[str, Any]) -> str:
    return next(claim["how"] for claim in document["claims"] if claim["subject"] == "training")


@pytest.mark.extended
def test_a_replay_needs_no_pytorch_compiler_submitter_process_or_socket(whole: Settled, tmp_path: Path) -> None:
    blocked = ["torch", "huggingface_hub", "libp2p", "plyvel", "solvent.ml.capture", "solvent.ml.submitter"]
    script = (
        f"import os, socket, subprocess, sys; sys.modules.update(dict.fromkeys({blocked})); "
        "socket.socket.connect = subprocess.Popen.__init__ = os.fork = None; from solvent.cli.main import main; main()"
    )
    arguments = [
        "verify",
        str(whole.original),
        "--genesis",
        whole.site.genesis.hex(),
        *ACCEPTING,
        "--replay",
        "all",
        "--verbose",
    ]
    done = subprocess.run([sys.executable, "-c", script, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "you replayed all 5 segments" in done.stdout
    assert done.stdout.count("- training: `x`") == 3


@pytest.mark.extended
def test_a_replay_needs_only_numpy_and_warns_of_its_speed(tuned: Settled, tmp_path: Path) -> None:
    main = "sys.modules['solvent.ml.exact._kernels'] = None; from solvent.cli.main import main; main()"
    solvent = [sys.executable, "-c", WITHOUT_NODE + WITHOUT_POSIX + main]
    options = [
        "--genesis",
        tuned.site.genesis.hex(),
        *ACCEPTING,
        "--replay",
        "all",
        "--base",
        save_base(tmp_path / "base"),
    ]
    done = subprocess.run([*solvent, "verify", tuned.original, *options], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "you replayed all 5 segments" in done.stdout
    assert done.stderr.startswith("Warning: the compiled kernels cannot be loaded")
    assert done.stderr.count("Falling back to NumPy") == 1


@pytest.mark.parametrize("source", ["file", "folder", "name", "cache"])
def test_the_base_is_found_without_a_download(tuned: Settled, source: str, hub: mock.Mock, tmp_path: Path) -> None:
    snapshot = save_base(tmp_path / "hub/models--owner--base/snapshots/commit")
    base = {"file": snapshot / "model-2.safetensors", "folder": snapshot, "name": HUB_NAME}.get(source)
    document = replay(tuned, *(["--base", base] if base else []))
    assert document["ok"], document["error"]
    assert list_standings(document) == {"weights": "chain", "training": "publisher", "computation": "checked"}
    name = "the base model" if source in ("file", "folder") else f"`{HUB_NAME}`"
    assert read_training(document).endswith(f"; first weights: from your copy of {name}")
    hub.assert_not_called()


def test_only_a_base_that_the_reader_names_is_downloaded(tuned: Settled, hub: mock.Mock, tmp_path: Path) -> None:
    assert "which the folder calls `owner/base`, as --base" in replay(tuned)["unconfirmed"][0]
    assert run(tuned, "--replay", "all", "--base", "mistyped/model.safetensors").exit_code == 2
    hub.assert_not_called()
    assert "the hub is down" in replay(tuned, "--base", HUB_NAME)["unconfirmed"][0]
    hub.side_effect = [str(save_base(tmp_path / "download"))]
    assert replay(tuned, "--base", HUB_NAME)["ok"]


@pytest.mark.parametrize(("command_base", "options"), [(HUB_NAME, ()), ("other/base", ("--replay", "all"))])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_the_suggested_replay_works_with_an_empty_cache(
    tuned: Settled, command_base: str, options: tuple[str, ...], newline: str, hub: mock.Mock, tmp_path: Path
) -> None:
    folder = tuned.copy(tmp_path / "model")
    text = (folder / "README.md").read_text() + card.BY_REPLAY.format(base=f" --base {command_base}")
    (folder / "README.md").write_text(text, newline=newline)
    first = run(tuned._replace(original=folder), "--genesis", tuned.site.genesis.hex(), *ACCEPTING, *options)
    hub.assert_not_called()

    hub.side_effect = [str(save_base(tmp_path / "download"))]
    suggested = first.stdout.partition("To check more: solvent verify")[2]
    second = CliRunner().invoke(command, shlex.split(suggested))
    assert second.exit_code == 0, second.output
    assert "you replayed all 5 segments" in second.stdout
    assert hub.call_args.args == (HUB_NAME,)


def test_a_replay_with_another_base_suggests_the_named_one(tuned: Settled, tmp_path: Path) -> None:
    result = run(tuned, "--replay", "all", "--base", str(save_base(tmp_path / "other", factor=2)))
    assert result.stdout.splitlines()[0].endswith(f": the replay needs the base model `{HUB_NAME}`")
    assert result.stdout.endswith(f" --replay all --base {HUB_NAME}\n")


def test_the_folders_own_files_are_never_the_readers_base(whole: Settled) -> None:
    start = next(whole.original.rglob("start-*.safetensors"))
    for options in ((), ("--base", whole.original), ("--base", start)):
        document = replay(whole, *options)
        assert document["ok"]
        assert read_training(document).endswith("; first weights: uploaded by the publisher, 1 tensor (4.1 kB): `w`")


def test_a_base_that_the_init_program_rewrites_is_the_publishers(dev: Settled, tmp_path: Path) -> None:
    task_id = dev.site.settle(PLAN._replace(salt=3012), WEIGHTS)  # its init program multiplies them by a constant
    scaled = Settled(dev.site, task_id, dev.site.certify(task_id, tmp_path / "model"))
    publish(dev.site, task_id, scaled.original)
    row = read_training(replay(scaled, "--base", save_base(tmp_path / "base")))
    assert row.endswith("; first weights: set by the publisher's program, 1 tensor (4.1 kB): `w`")


def test_a_folder_without_rows_still_shows_whose_start_it_has(whole: Settled, tmp_path: Path) -> None:
    next(whole.original.rglob("data-*")).unlink()
    document = replay(whole, "--base", save_base(tmp_path / "base"))
    assert "--include-data" in document["unconfirmed"][0]
    assert read_training(document).endswith("first weights: from your copy of the base model")


@pytest.mark.parametrize("mistake", ["other base", "empty base", "broken base", "other data"])
def test_a_readers_wrong_input_is_a_doubt_and_the_replay_still_runs(
    whole: Settled, mistake: str, tmp_path: Path
) -> None:
    (tmp_path / "empty").mkdir()
    options = {
        "other base": ("--base", save_base(tmp_path / "base", 2)),
        "empty base": ("--base", tmp_path / "empty"),
        "broken base": ("--base", __file__),
        "other data": ("--data", tmp_path / "base/model-1.safetensors"),
    }[mistake]
    document = replay(whole, *options)
    assert (document["verdict"], list_standings(document)["computation"]) == ("unconfirmed", "checked")
    assert options[0] in document["unconfirmed"][0]


@pytest.mark.parametrize("pattern", ["data-*", "start-*.safetensors", "start-*.json"])
def test_an_input_that_git_lfs_has_not_downloaded_is_a_doubt(whole: Settled, pattern: str) -> None:
    pointer = f"version https://git-lfs.github.com/spec/v1\noid sha256:{64 * '0'}\nsize 4096\n"
    next(whole.original.rglob(pattern)).write_text(pointer)
    assert "LFS" in replay(whole)["unconfirmed"][0]


@pytest.mark.parametrize("pattern", ["data-*", "start-*.safetensors"])
def test_an_interrupted_download_of_an_input_is_a_doubt(whole: Settled, pattern: str) -> None:
    path = next(whole.original.rglob(pattern))
    path.write_bytes(path.read_bytes()[:-4])
    assert "download it again" in replay(whole)["unconfirmed"][0]


def test_a_base_that_git_lfs_has_not_downloaded_is_named(tuned: Settled, tmp_path: Path) -> None:
    (tmp_path / "model.safetensors").write_bytes(LFS_POINTER)
    assert "run git lfs pull" in replay(tuned, "--base", tmp_path)["unconfirmed"][0]


def test_without_a_trusted_chain_nothing_is_the_word_of_a_chain_or_of_workers(whole: Settled) -> None:
    for limit, standing, exit_code in (("all", "checked", 0), ("2", "publisher", 3)):
        result = run(whole, "--replay", limit, "--json")
        document = json.loads(result.stdout)
        assert (result.exit_code, document["anchored"], document["local"]) == (exit_code, False, False)
        assert list_standings(document) == {"weights": standing, "training": "publisher", "computation": standing}
        assert not re.search("chain|validator|verifier|solver", " ".join(document["assumed"] + document["warnings"]))
        assert [sentence[:11] for sentence in document["established"]] == ["A replay of"]
        assert "are certified" not in result.stdout + run(whole, "--replay", limit).stdout


def test_the_work_is_stated_and_all_cores_are_used(whole: Settled) -> None:
    with mock.patch("solvent.cli.verify.count_cores", return_value=3):
        assert "of memory, on 3 threads." in run(whole, "--replay", "all").stderr
        assert "on 2 threads." in run(whole, "--replay", "all", "--threads", "2").stderr
    assert run(whole, "--genesis", whole.site.genesis.hex(), *ACCEPTING).stdout.endswith(
        f"{whole.site.genesis.hex()} {' '.join(ACCEPTING)} --replay all\n"
    )


def test_callbacks_get_the_work_and_then_the_progress_without_a_thread(whole: Settled) -> None:
    verified = verify_accepting(whole.original, whole.site.genesis)
    events: list[Any] = []
    with mock.patch("threading.Thread", side_effect=AssertionError):
        assert replay_folder(verified, Options(replay="all"), on_plan=events.append, on_progress=events.append) == 5
    work, *progress = (event for event in events if getattr(event, "stage", "replaying") == "replaying")
    assert (work.segments, work.steps) == (5, 9)
    assert (progress[0].done, progress[-1].done, progress[-1].total) == (0, 9, 9)


def test_each_training_step_reports_its_loss(whole: Settled) -> None:
    losses: list[Loss] = []
    advance = StepRunner.advance

    def with_loss(runner: StepRunner, step: int) -> dict[str, np.ndarray]:
        metrics = advance(runner, step)
        return metrics | {"loss": np.array(step / 2)} if runner.job.steps > 1 else metrics

    with mock.patch.object(StepRunner, "advance", with_loss):
        replay_folder(
            verify_accepting(whole.original, whole.site.genesis), Options(replay="all"), on_loss=losses.append
        )
    assert losses == [Loss(step + 1, 8, step / 2) for step in range(8)]


def test_a_replay_that_exceeds_the_memory_does_not_start(whole: Settled) -> None:
    with (
        mock.patch.object(segments, "available_memory", return_value=999),
        mock.patch.object(StepRunner, "load") as load,
    ):
        assert "but only 999 B is available" in replay(whole)["unconfirmed"][0]
    load.assert_not_called()


@pytest.mark.parametrize(
    "fault", [MemoryError(), OSError("no space"), ExecutorError("short"), [{"w": n * WEIGHTS["w"]} for n in (2, 3)]]
)
def test_a_machine_that_fails_or_miscomputes_accuses_nobody(whole: Settled, fault: Any) -> None:
    with mock.patch.object(StepRunner, "state", side_effect=fault):
        document = replay(whole)
    assert document["unconfirmed"][0].startswith("Cannot replay")
    assert list_standings(document)["computation"] == "workers"


def test_a_machine_that_cannot_check_the_certificate_accuses_nobody(whole: Settled) -> None:
    with mock.patch.object(known_answers, "is_valid", return_value=True):
        assert replay(whole)["verdict"] == "unchecked"
    with mock.patch.object(verifying, "verify_weights", side_effect=MemoryError):
        assert replay(whole)["verdict"] == "unchecked"


@pytest.mark.extended
def test_a_replay_runs_through_an_earlier_training_if_that_has_its_inputs(dev: Settled, tmp_path: Path) -> None:
    task_id = dev.site.settle(PLAN._replace(salt=3011, segments=2, base=dev.task))
    later = Settled(dev.site, task_id, dev.site.certify(task_id, tmp_path / "model"))
    publish(dev.site, task_id, later.original)
    assert "To leave out that earlier training" in replay(later)["unconfirmed"][0]
    publish(dev.site, dev.task, later.original)
    document = replay(later)
    assert (document["replayed"], list_standings(document)["computation"]) == (5 + 2, "checked")


def test_a_large_base_does_not_hide_the_publishers_tensors() -> None:
    findings = Findings(checks=[Check(TRAINING, Standing.PUBLISHER, "not compared")])
    adapter = [Supplied(f"model.layers.{layer}.lora_A.default.weight", 8, PUBLISHER) for layer in range(30)]
    report_start(findings, [Supplied("model.base", 10**9, BASE), Supplied("model.head\x1b", 4, PUBLISHER), *adapter])
    assert findings.claims[0].how == (
        "not compared; first weights: from your copy of the base model, 99.9 % of 1.0 GB; "
        r"uploaded by the publisher, 31 tensors (244 B): 30 of `*.lora_A.default.weight`, `head\x1b`"
    )


@pytest.mark.parametrize(
    ("tokenizer", "text"),
    [
        ({"model": {"type": "WordPiece", "vocab": {"a": 0, "caf": 1, "##é": 2}}}, "'a café'"),
        ({"model": {"vocab": {"a": 0, "Ġcaf": 1, "Ã©": 2}}, "decoder": {"type": "ByteLevel"}}, "'a café'"),
        ({"model": {"vocab": [["a▁caf", 0], ["<0xC3>", 0], ["<0xA9>", 0]]}}, "'a café'"),
        ({"model": {"vocab": {"\x1b[2J": 0, "\n\u202e": 1}}}, r"'\x1b[2J\n\u202e<2>'"),
    ],
)
def test_a_row_is_shown_as_text_without_padding_or_control_characters(tokenizer: dict[str, Any], text: str) -> None:
    row = {"attention_mask": np.array([1, 1, 1, 0]), "input_ids": np.array([0, 1, 2, 0]), "labels": np.array(1)}
    assert show_row(row, Vocabulary.parse(json.dumps(tokenizer).encode())) == f"`input_ids` {text}, `labels` 1"


@pytest.mark.parametrize("text", [b"", b"[]", b'{"model": {"vocab": [1]}}', b'{"model": {"vocab": {"a": []}}}'])
def test_a_malformed_tokenizer_has_no_vocabulary(text: bytes) -> None:
    assert Vocabulary.parse(text) is None


@pytest.mark.extended
@pytest.mark.thorough
def test_planted_weights_beside_a_draw_are_not_drawn_from_the_seed(dev: Settled, tmp_path: Path) -> None:
    planted = np.random.default_rng(0).uniform(-1, 1, harness.SHAPE).astype("f4").view("u4")
    nodes = [Node("uniform", (0, 0, 0, *harness.SHAPE), (0,))]  # all zeros
    for row in planted.tolist():
        first = len(nodes) + 1
        nodes += [Node("fill", (bits, 1, 1), ()) for bits in row]
        for start in range(first, first + len(row), 8):
            nodes.append(Node("concat", (1,), tuple(range(start, start + 8))))
        nodes.append(Node("concat", (1,), tuple(range(len(nodes) - 3, len(nodes) + 1))))
        if first > 2:
            nodes.append(Node("concat", (0,), (first - 1, len(nodes))))
    nodes.append(Node("add", (), (1, len(nodes))))
    init = replace(harness.START, nodes=tuple(nodes), state=(Named("w", len(nodes)),))
    with mock.patch.object(harness, "START", init):
        task_id = dev.site.settle(PLAN._replace(salt=3013, segments=2))
    folder = dev.site.certify(task_id, tmp_path / "model")
    publish(dev.site, task_id, folder)
    row = read_training(replay(Settled(dev.site, task_id, folder)))
    assert row.endswith("; first weights: set by the publisher's program, 1 tensor (4.1 kB): `w`")


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_base_that_a_later_task_replaces_is_named(dev: Settled, tmp_path: Path, is_replaced: bool) -> None:
    start = {"base": WEIGHTS["w"], "w": WEIGHTS["w"]}
    copy = build_copy_program(layout_of(start))
    adapter = ModelFormat(digest_names(start), transient=["base"])
    first_init = decode_program(with_format(encode(copy), adapter))
    zeroing = replace(copy, nodes=(Node("fill", (0, *harness.SHAPE), ()),), state=(Named("base", 2), copy.state[1]))
    inputs = (*copy.inputs, *harness.TRAINING.inputs[1:])
    step = Program(1, inputs, (Node("add", (), (0, 1)),), (Named("base", 0), Named("w", 4)), ())
    plan = PLAN._replace(segments=2, program=step)
    with mock.patch.object(harness, "RESUME", first_init):
        first = dev.site.settle(plan._replace(salt=3014 + is_replaced), start)
    later_init = zeroing if is_replaced else copy

    def with_init(**fields: Any) -> TaskSpec:
        return TaskSpec(**fields | {"init_program": check_program(later_init).root})

    with mock.patch.multiple(harness, RESUME=later_init, TaskSpec=with_init):
        last = dev.site.settle(plan._replace(salt=3016 + is_replaced, base=first))
    folder = dev.site.certify(last, tmp_path / "model")
    for task_id in (first, last):
        publish(dev.site, task_id, folder)
    document = replay(Settled(dev.site, last, folder), "--base", save_base(tmp_path / "base"))
    remark = "; changed or added later, and not in the folder: `base`" if is_replaced else ""
    assert document["ok"]
    assert read_training(document).endswith(f"first weights: from your copy of the base model{remark}")
