"""The page says what the command says, sentence for sentence. One engine checks all the folders."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from solvent.certificates.records import WITHOUT_CHAIN
from tests.finetuning.claims.cases import KINDS
from tests.solvent.certificates.chains import rewrite_digests
from tests.web import folders
from tests.web.folders import CASES, MALFORMATIONS, Inputs
from tests.web.page import Page

pytestmark = pytest.mark.thorough

UNFINISHED_DOWNLOADS = ("Git LFS pointer", "truncated")


@pytest.fixture(scope="module")
def generated(tmp_path_factory: pytest.TempPathFactory) -> dict[int, Inputs]:
    return folders.generate_claims(tmp_path_factory.mktemp("claims"))


def spoil(path: Path, malformation: str) -> None:
    path.write_bytes(MALFORMATIONS[malformation](path.read_bytes()))


def test_the_generated_folders_have_every_verdict_on_a_claim(generated: dict[int, Inputs]) -> None:
    assert len(generated) >= 50
    documents = {seed: inputs.run_command() for seed, inputs in generated.items()}
    assert {document["verdict"] for document in documents.values()} == {
        "verified",
        "unconfirmed",
        "failed",
        "unchecked",
    }
    # Only a local folder whose reader names a chain goes unchecked.
    unchecked = {seed: document["error"] for seed, document in documents.items() if document["verdict"] == "unchecked"}
    assert unchecked == {case.seed: WITHOUT_CHAIN for case in CASES if KINDS[case.kind].is_local and case.names_chain}


@pytest.mark.parametrize("seed", [case.seed for case in CASES])
def test_a_generated_folder_gets_the_report_of_the_command(page: Page, generated: dict[int, Inputs], seed: int) -> None:
    page.check_as_command(generated[seed])


@pytest.mark.parametrize("malformation", MALFORMATIONS)
def test_malformed_weights_fail_as_in_the_command(page: Page, lora: Inputs, malformation: str) -> None:
    spoil(lora.folder / "adapter_model.safetensors", malformation)
    rewrite_digests(lora.folder)
    verdict = "unchecked" if malformation in UNFINISHED_DOWNLOADS else "failed"
    assert page.check_as_command(lora)["verdict"] == verdict


@pytest.mark.parametrize("malformation", MALFORMATIONS)
def test_malformed_rows_get_the_report_of_the_command(page: Page, lora: Inputs, malformation: str) -> None:
    spoil(next(lora.folder.glob("reproduce/inputs/data-*")), malformation)
    verdicts = dict.fromkeys(UNFINISHED_DOWNLOADS, "unconfirmed") | {"repeated keys": "verified"}  # the same rows
    assert page.check_as_command(lora)["verdict"] == verdicts.get(malformation, "failed")


@pytest.mark.parametrize("malformation", MALFORMATIONS)
def test_a_malformed_base_accuses_nobody(page: Page, lora: Inputs, tmp_path: Path, malformation: str) -> None:
    assert lora.base
    base = shutil.copytree(lora.base, tmp_path / "base")
    spoil(base / "model.safetensors", malformation)
    assert page.check_as_command(replace(lora, base=base))["verdict"] != "failed"


def test_a_recording_whose_rows_are_stored_once_is_replayed(page: Page, tmp_path: Path) -> None:
    from tests.ml.live.loops import Loop

    loop = Loop.of(certify=tmp_path / "model", include_data=True)
    loop.run(range(20))
    loop.finish(folder=tmp_path / "model")
    loop.live.close()
    inputs = Inputs(tmp_path / "model", "", "all")
    assert page.check_as_command(inputs)["verdict"] == "verified"

    spoil(next(inputs.folder.glob("reproduce/inputs/data-*.distinct.safetensors")), "flipped bit")
    assert page.check_as_command(inputs)["verdict"] == "failed"
