"""``solvent.train(..., certify=FOLDER)``: which folders are refused, and what is written with ``include_data``."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors.torch import load_file
from torch import nn, optim

import solvent
from solvent.certificates import Unconfirmed, plans
from solvent.certificates.statement import parse_statement
from solvent.ml.submitter.errors import InvalidRequest
from solvent.runtime.errors import SolventError
from tests.ml.train.layers import X, Y, build, train
from tests.support.backends import Backend, copy_bits, read_files, read_lineage
from tests.support.printed import join_lines
from tests.support.restarts import restart_process

pytestmark = pytest.mark.extended
WIDE_ROWS = torch.sin(torch.arange(1024.0)).view(8, 128), torch.arange(8) % 2


def has_backup(tmp_path: Path) -> bool:
    """Return whether a call has moved files of an earlier folder into the user's home."""
    return any(tmp_path.glob("home/*/replaced"))


def list_inputs(folder: Path, pattern: str = "*") -> list[Path]:
    return sorted(folder.glob(f"reproduce/inputs/{pattern}"))


def train_pretrained(backend: Backend, **keywords: Any) -> nn.Module:
    """Train the user's own layer in a new process. Its weight is large enough for the cache, and its bias is frozen."""
    restart_process()
    torch.manual_seed(0)
    model = nn.Linear(128, 128)
    model.load_state_dict({"weight": torch.cos(torch.arange(128 * 128)).view(128, 128) / 9, "bias": WIDE_ROWS[0][0]})
    model.bias.requires_grad_(False)
    train(backend, model, optim.SGD(model.parameters(), lr=0.1), WIDE_ROWS, steps=2, **keywords)
    return model


@pytest.mark.thorough(except_cases=["chain"])
def test_an_unusable_folder_is_refused_before_training(backend: Backend, tmp_path: Path, steps_run: list[int]) -> None:
    taken = tmp_path / "taken"
    train(backend, *build(), certify=taken)
    for path in ("file", Path("project", "README.md"), "base/model.safetensors", "damaged/certificate.json"):
        (tmp_path / path).parent.mkdir(exist_ok=True)
        (tmp_path / path).write_text("mine")
    before = read_files(taken)
    steps_run.clear()
    reasons: dict[Any, str] = {
        True: "must be the path of a folder",
        tmp_path / "file": "cannot write",
        tmp_path / "file" / "below": "cannot write",
        tmp_path / "project": "README.md exists",
        tmp_path / "base": "holds another model",
        tmp_path / "damaged": "unreadable certificate.json",
        taken: "which is not this training",
    }
    model, optimizer = build(rate=0.1)
    untrained = copy_bits(model)
    for certify, reason in reasons.items():
        with pytest.raises(InvalidRequest, match=reason):
            train(backend, model, optimizer, certify=certify)
    with pytest.raises(InvalidRequest, match=r"not this training\. (C|Nothing was paid; c)hoose another folder"):
        train(backend, *build(seed=1), certify=taken)
    assert (copy_bits(model), read_files(taken), steps_run) == (untrained, before, [])
    backend.assert_paid(tasks=1, runs=1)


@pytest.mark.thorough(except_cases=["chain"])
def test_each_round_of_a_loop_replaces_the_folder_also_after_a_restart(backend: Backend, tmp_path: Path) -> None:
    folder = tmp_path / "model"
    results = []
    for is_restart in (False, True):
        restart_process()
        model, optimizer = build()
        for rounds in (1, 2):
            train(backend, model, optimizer, advance=True, certify=folder, include_data=True)
            backend.assert_certifies(folder, model)
            assert len(read_lineage(folder)) == rounds
            results.append(copy_bits(model))
        backend.assert_paid(tasks=2)
        assert has_backup(tmp_path) == is_restart  # the first round replaced the second one's model
    assert results[:2] == results[2:]


def test_rows_and_own_weights_are_published_only_while_the_user_consents(
    backend: Backend, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / "model"
    train_pretrained(backend, certify=folder)
    without_consent = list_inputs(folder)
    assert not list_inputs(folder, "*.safetensors")
    assert list_inputs(folder, "start-*.json")
    (environment,) = (json.loads(path.read_text()) for path in list_inputs(folder, "environment-*"))
    assert (environment["threads"], environment["versions"]["torch"]) == (torch.get_num_threads(), torch.__version__)

    model = train_pretrained(backend, certify=folder, include_data=True)
    assert "Included 4.3 kB of rows and 65.6 kB of first weights" in join_lines(capsys.readouterr().out)
    rows, start = map(load_file, list_inputs(folder, "*.safetensors"))
    assert any(torch.equal(field, WIDE_ROWS[0]) for field in rows.values())
    assert list(start) == ["model.weight"]  # the folder's weights have the frozen bias
    backend.assert_certifies(folder, model)

    (folder / "reproduce/train.py").touch()
    train_pretrained(backend, certify=folder)
    assert "Removed rows or first weights" in join_lines(capsys.readouterr().out)
    assert list_inputs(folder) == without_consent
    assert (folder / "reproduce/train.py").exists()
    assert not has_backup(tmp_path)
    backend.assert_paid(tasks=1)


def test_readers_keep_the_inputs_out_of_the_folder(
    backend: Backend, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / "model"
    request = replace(backend.terms["request"], readers=backend.list_readers())
    train_pretrained(backend, certify=folder, include_data=True, request=request)
    assert "no inputs of 1 private task" in join_lines(capsys.readouterr().out)
    assert [path.name.partition("-")[0] for path in list_inputs(folder)] == ["environment"]
    assert not any(WIDE_ROWS[0].numpy().tobytes() in content for content in read_files(folder).values())
    with pytest.raises(Unconfirmed):
        solvent.verify_by_replay(folder)


def test_an_unclear_consent_is_refused(backend: Backend, tmp_path: Path) -> None:
    with pytest.raises(InvalidRequest, match="`include_data`"):
        train(backend, *build(), certify=tmp_path / "model", include_data="false")
    with pytest.raises(InvalidRequest, match=r"`include_data`.*name that with `certify`"):
        train(backend, *build(), include_data=True)
    with pytest.raises(InvalidRequest, match=r"`include_data`.*name that with `certify`"):
        backend.evaluate(build()[0], (X, Y), include_data=True)
    backend.assert_paid(tasks=0)


@pytest.mark.thorough(except_cases=["local"])
def test_a_lineage_whose_programs_would_not_fit_is_refused_before_it_trains_or_pays(
    backend: Backend, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    model, optimizer = build()
    train(backend, model, optimizer, advance=True, certify=tmp_path / "first")
    evidence = parse_statement((tmp_path / "first/certificate.json").read_bytes()).evidence
    monkeypatch.setattr(plans, "PROGRAM_ROOM", sum(map(len, evidence.programs)) * 3 // 2)
    before = copy_bits(model)

    with pytest.raises(SolventError, match="a certificate has room for"):
        train(backend, model, optimizer, advance=True, batch_size=8, certify=tmp_path / "second")

    assert copy_bits(model) == before
    backend.assert_paid(tasks=1)
    if backend.is_local:  # as the message advises
        fresh, optimizer = build()
        fresh.load_state_dict(model.state_dict())
        train(backend, fresh, optimizer, batch_size=8, certify=tmp_path / "second")
        assert len(read_lineage(tmp_path / "second")) == 1
    else:
        train(backend, model, optimizer, advance=True, batch_size=8)
        backend.assert_paid(tasks=2)
