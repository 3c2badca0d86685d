"""The standard scripts in examples/: with their one changed line, they end where PyTorch does, and replay anywhere."""

from __future__ import annotations

import json
import os
import runpy
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import datasets
import pytest
from huggingface_hub import constants

import solvent
from solvent.ml.backend.folders.kept_inputs import find_start, list_bundles
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.submitter import Request
from solvent.ml.training.saved_models.input_files import read_start_tensors
from tests.finetuning import tiny, tiny_vision
from tests.solvent.certificates.verifying import list_standings
from tests.support.hub import REPOSITORY, cache_commit
from tests.support.notebook import Notebook
from tests.support.verdicts import ACCEPTING

EXAMPLES = Path(__file__).parents[2] / "examples" / "finetuning"
SCRIPTS = {
    "sft": (tiny.build_llama, "chats"),
    "qlora": (tiny.build_llama, "chats"),
    "dpo": (tiny.build_llama, "preferences"),
    "text_classification": (tiny.build_bert, "reviews"),
    "masked_lm": (partial(tiny.build_bert, "BertForMaskedLM"), "reviews"),
    "embeddings": (partial(tiny.build_bert, "BertModel"), "pairs"),
    "image_classification": (tiny.build_vit, "images"),
    "vision_language": None,
    "lightning_module": None,
}
NOISE = 0.1
"""The share of PyTorch's progress by which two trainings may differ: dropout, masks and precision are not the same."""
WITHOUT_LIBRARIES = """
import sys
sys.modules.update(dict.fromkeys(["torch", "transformers", "peft", "tokenizers", "bitsandbytes"]))
from solvent.cli.root import solvent
solvent()
"""

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings")]


def as_it_was(trainer: Any, *others: Any, budget: float) -> None:
    trainer.fit(*others) if others else trainer.train()


def assert_replays_for_a_stranger(folder: Path, genesis: bytes | None, base: Path) -> None:
    """Replay a folder in an empty home, without PyTorch, on the kernels that every CPU of this kind has."""
    home = folder.with_name("stranger")
    home.mkdir()
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("XDG_", "HF_"))}
    environment |= {"HOME": str(home), "HF_HUB_OFFLINE": "1", "SOLVENT_INSTRUCTION_SET": "baseline"}
    arguments = ["verify", str(folder), "--replay", "all", "--json"]
    if genesis is not None:
        arguments += ["--genesis", f"0x{genesis.hex()}", *ACCEPTING]
    if base.exists():
        arguments += ["--base", str(base)]
    command = [sys.executable, "-c", WITHOUT_LIBRARIES, *arguments]
    result = subprocess.run(command, cwd=home, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr + result.stdout
    standings = list_standings(json.loads(result.stdout))
    assert (standings["computation"], standings["training"]) == ("checked", "publisher")


def assert_has_only_fresh_tensors(folder: Path, notebook: Notebook) -> None:
    task_id, spec = next(iter(notebook.tasks.items()))
    start = find_start(list_bundles(task_id, None), spec)
    assert start is not None
    assert read_start_tensors(folder, spec, start.leaves).keys() <= start.list_fresh()


def prepare_script(script: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give a script a tiny base in the hub's cache, data, and a working directory."""
    arguments = []
    if SCRIPTS[script]:
        build, kind = SCRIPTS[script]
        build().save_pretrained(tmp_path / "base")
        if kind != "images":
            tiny.build_tokenizer().save_pretrained(tmp_path / "base")
        arguments = [REPOSITORY, str(tiny.write_data(kind, 105, tmp_path))]
    if script == "vision_language":
        for part in tiny_vision.build_smolvlm("Idefics3"):
            part.save_pretrained(tmp_path / "base")
        arguments = [REPOSITORY, str(tiny_vision.write_questions(105, tmp_path / "photos"))]
    cache_commit(tmp_path / "hub", {path.name: path.read_bytes() for path in tmp_path.glob("base/*")})
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path / "hub"))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", [script, *arguments])
    monkeypatch.setattr(datasets.config, "HF_DATASETS_CACHE", tmp_path / "cache")


@pytest.mark.thorough
@pytest.mark.parametrize("script", SCRIPTS)
def test_a_script_ends_within_noise_of_pytorch(
    script: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    found = dict[str, Any]()
    prepare_script(script, tmp_path, monkeypatch)

    def held_out(train: Callable[..., Any]) -> float:
        with monkeypatch.context() as patches:
            patches.setattr(solvent, "train", train)
            found.update(runpy.run_path(str(EXAMPLES / f"{script}.py")))
        return float(found["held_out"])

    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        folder = tmp_path / "result"
        terms: dict[str, Any] = {"account": notebook.me, "request": notebook.terms["request"]}
        ours = held_out(partial(solvent.train, certify=folder, include_data=True, **terms))
        assert_replays_for_a_stranger(folder, notebook.site.genesis, tmp_path / "base")
        if script not in ("qlora", "lightning_module"):  # the hub has neither one's weights
            assert_has_only_fresh_tensors(folder, notebook)
            assert "--replay all --base tests/tiny" in capsys.readouterr().out, "the folder lacks the base"
        if script == "embeddings":
            loaded, texts = type(found["model"])(str(folder)), ["w1 w2", "w3"]
            assert loaded.encode(texts) == pytest.approx(found["model"].encode(texts), abs=1e-6)
    theirs, untrained = held_out(as_it_was), held_out(lambda *_, **__: None)
    print(f"{script}: untrained {untrained:.4f}, PyTorch {theirs:.4f}, Solvent {ours:.4f}")
    assert theirs < 0.95 * untrained
    assert abs(ours - theirs) < NOISE * (untrained - theirs)


@pytest.mark.thorough
@pytest.mark.parametrize("script", SCRIPTS)
def test_a_script_has_the_same_weights_locally_and_on_a_chain(
    script: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    prepare_script(script, tmp_path, monkeypatch)

    def train(**keywords: Any) -> str:
        with monkeypatch.context() as patches:
            patches.setattr(solvent, "train", partial(solvent.train, **keywords))
            found = runpy.run_path(str(EXAMPLES / f"{script}.py"))
        return digest_weights(found.get("module") or found["trainer"].model)

    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        request = Request(price_limit=10)
        paid = train(account=notebook.me, request=request)
        if len(notebook.tasks) > 1:  # its parts draw one task's dropout only under a seed of the request
            request = Request(price_limit=10, seed=0)
            paid = train(account=notebook.me, request=request)

    folder = tmp_path / "result"
    assert train(local=True, request=request, certify=folder, include_data=True) == paid
    assert_replays_for_a_stranger(folder, None, tmp_path / "base")
