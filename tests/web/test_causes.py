"""The page checks a folder as it is now, and its headline has the cause of the verdict and what to do."""

from __future__ import annotations

import json
import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from safetensors.numpy import save_file

from tests.web.folders import Inputs
from tests.web.page import Page

pytestmark = pytest.mark.thorough

LINKS = "symbolic links, which the page cannot read"


def test_a_dropped_folder_is_read_again_for_each_check(page: Page, example: Inputs) -> None:
    page.drop("model", example.folder)
    assert page.run("#replay")["verdict"] == "verified"
    assert "does not cover symbolic links" in page.one("#verdict > header").text
    assert "as it was at" in page.one("#verdict > header").text

    (example.folder / "modeling.py").touch()
    report = page.run("#replay")
    assert report["verdict"] == "unconfirmed"
    assert "`modeling.py`" in report["reason"]

    shutil.rmtree(example.folder)
    assert page.refuse("#replay") == "Choose the model's folder."


def test_a_picked_folder_serves_one_check(page: Page, settled: Inputs) -> None:
    assert page.check(settled)["verdict"] == "verified"
    (settled.folder / "modeling.py").touch()
    assert page.refuse("#replay-all").startswith("Choose the folder again")
    page.pick("model", settled.folder)
    assert "`modeling.py`" in page.run("#verify")["reason"]


def test_what_the_reader_accepts_holds_for_one_model(page: Page, settled: Inputs, lora: Inputs) -> None:
    (settled.folder / "modeling.py").touch()
    page.enter(replace(settled, allow=("modeling.py",)))
    page.pick("model", settled.folder)
    assert page.run("#verify")["verdict"] == "verified"
    page.pick("model", lora.folder)
    assert [page.one(field).get_property("value") for field in ("#allow", "#accept")] == ["", ""]


@pytest.mark.parametrize("gesture", ["pick", "drop"])
@pytest.mark.parametrize(
    ("field", "names", "cause"),
    [
        ("model", ["model.zip"], "model.zip is an archive"),
        ("model", ["model.tar.gz", "README.md"], "model.tar.gz is an archive"),
        ("model", ["config.json", "model.safetensors"], "That model has no certificate.json"),
        ("model", ["config.json", "pytorch_model.bin", "runs.zip"], "That model has no certificate.json"),
        ("model", ["notes.txt"], "neither a model nor a certificate.json"),
        ("base", ["config.json", "pytorch_model.bin"], "only safetensors, not pytorch_model.bin"),
        ("base", ["base.zip"], "base.zip is an archive"),
        ("base", ["config.json"], "no safetensors file"),
    ],
)
def test_an_unusable_folder_gets_its_own_cause(
    page: Page, tmp_path: Path, gesture: str, field: str, names: list[str], cause: str
) -> None:
    for name in names:
        (tmp_path / name).write_text("some content")
    getattr(page, gesture)(field, tmp_path)
    problem = page.one(f"#{field} [role=alert]").text
    assert cause in problem
    assert "link" not in problem


def test_a_single_file_of_another_format_is_no_base(page: Page, tmp_path: Path) -> None:
    (tmp_path / "pytorch_model.bin").write_text("some content")
    page.drop("base", tmp_path / "pytorch_model.bin")
    assert "only safetensors, not pytorch_model.bin" in page.one("#base [role=alert]").text


@pytest.mark.parametrize("is_chain_named", [True, False])
def test_a_replay_asks_for_its_base_and_takes_it_on_the_verdict(
    page: Page, lora: Inputs, tmp_path: Path, is_chain_named: bool
) -> None:
    assert lora.base
    lora = replace(lora, genesis=lora.genesis if is_chain_named else "")
    name = json.loads((lora.folder / "adapter_config.json").read_text())["base_model_name_or_path"]
    report = page.check_as_command(replace(lora, base=None))
    assert (report["verdict"], report["reason"]) == ("unconfirmed", f"The replay needs the base model `{name}`.")
    assert report["unconfirmed"][0].startswith("Cannot replay")
    assert page.list_commands()[-1].endswith(f" --replay all --base {name}")
    assert not page.all("#replay-all")

    other = tmp_path / "other.safetensors"
    save_file({"weight": np.arange(8, dtype=np.float32)}, other)
    page.drop("model", lora.folder)
    page.drop("output", other)
    assert page.run("#replay")["reason"].endswith(f"`{name}`. The one that you gave lacks some of the weights.")
    assert page.list_commands()[-1].endswith(f" --replay all --base {name}")

    page.drop("verdict", lora.base)
    assert page.run("#replay")["verdict"] == "verified"
    page.drop("verdict", lora.base)  # this verdict has not asked for a base
    assert "has no certificate.json" in page.one("#model [role=alert]").text


def test_a_forgotten_genesis_hash_is_shown_with_a_local_folder(page: Page, example: Inputs) -> None:
    page.type_genesis("12" * 32)
    page.click("#chain > summary")
    assert "in use" in page.script("return getComputedStyle(chain.firstElementChild, '::after').content")
    page.drop("model", example.folder)
    report = page.run("#replay")
    assert (report["verdict"], report["advice"]) == (
        "unchecked",
        "Clear the genesis hash, and press Replay and verify.",
    )
    assert page.one("#genesis").is_displayed()


@pytest.mark.parametrize("pattern", ["reproduce/inputs/data-*", "reproduce/inputs/start-*.json", "reproduce", "tok*"])
def test_a_linked_input_is_not_held_against_the_publisher(
    page: Page, lora: Inputs, tmp_path: Path, pattern: str
) -> None:
    path = min(lora.folder.glob(pattern))
    path.symlink_to(path.rename(tmp_path / "elsewhere"))
    report = page.check(lora)
    assert report["verdict"] == "unconfirmed"
    assert LINKS in report["reason"]
    assert "cp -RL" in report["advice"]
    assert page.check(lora.copy_to(tmp_path / "copy"))["verdict"] == "verified"


def test_a_development_chain_needs_a_replay_or_an_acceptance(page: Page, settled: Inputs) -> None:
    report = page.check_as_command(replace(settled, accept=()))
    assert (report["verdict"], report["reason"]) == ("unconfirmed", "It is from a development chain.")
    assert report["advice"].startswith("Replay all of it")
    assert report["advice"].endswith("enter `development` under More options.")
    assert page.all("#replay-all")
    assert page.check_as_command(replace(settled, accept=(), replay="all"))["verdict"] == "verified"

    report = page.check_as_command(settled)
    assert report["verdict"] == "verified"
    assert "you accepted development" in report["reason"]
    assert "the names are" in page.check(replace(settled, accept=("dev",)))["reason"]
