"""What `solvent.train` does with the weights that it starts from: it hashes and writes them no more than it must."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from unittest import mock

import numpy as np
import pytest
import torch
from torch import nn, optim

import solvent
from solvent.downloads.url_policy import PUBLIC_ONLY
from solvent.machine import atomic_files
from solvent.machine.directories import data_path
from solvent.ml.backend.inputs.cache_holds import LIMIT_VARIABLE
from solvent.ml.backend.inputs.kept_bundles import tasks_folder
from solvent.ml.backend.objects import digests
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.submitter.engine.cache_limit import prune_weights
from solvent.ml.submitter.errors import InvalidRequest, NoResult, NothingTrained
from solvent.ml.submitter.tasks.results import Trained, kept_folder
from solvent.ml.submitter.tasks.task_files import compile_into
from solvent.ml.submitter.train_call import backend as network_backend
from solvent.ml.submitter.train_call.reuse import fingerprint, identity
from solvent.ml.submitter.train_call.reuse.stored_tasks import read_fingerprint, write_fingerprint
from solvent.ml.training import hashing
from solvent.ml.training.bundle import START_FILE
from solvent.ml.training.weights.weight_cache import cache_folder, list_shared
from tests.support.notebook import Notebook
from tests.support.restarts import restart_process
from tests.support.seeds import start_unseeded

X = torch.arange(16 * 200).reshape(16, 200) ** 2 % 89 / 64
Y = X[:, :2].argmax(dim=1)


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        yield notebook


def build() -> nn.Sequential:
    start_unseeded(0)
    model = nn.Sequential(nn.Linear(200, 100), nn.Tanh(), nn.Linear(100, 2))
    model[0].weight.data.copy_(torch.arange(20_000).reshape(100, 200) % 17 / 1000)  # as if it were pretrained
    return model


def train(notebook: Notebook, model: nn.Module, **keywords: object) -> None:
    optimizer = optim.SGD(model.parameters(), lr=0.1)
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, (X, Y), steps=2, **notebook.terms, **keywords)


@pytest.mark.extended
def test_an_uploaded_weight_is_written_once_and_hashed_for_its_origin_and_for_the_upload(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    model = build()
    weight = model[0].weight.detach().numpy().tobytes()
    uses = []

    def spy(module: object, name: str, position: int = 0) -> None:
        function = getattr(module, name)

        def note(*arguments: object) -> object:
            if bytes(arguments[position]) == weight and not notebook.tasks:  # afterwards the workers run here too
                uses.append(name)
            return function(*arguments)

        monkeypatch.setattr(module, name, note)

    spy(hashing, "tensor_root")
    spy(digests, "tensor_root")
    spy(atomic_files, "_write_sparsely", position=1)
    monkeypatch.setattr(fingerprint, "digest_weights", mock.Mock(side_effect=AssertionError))
    train(notebook, model)

    assert uses == ["tensor_root", "tensor_root", "_write_sparsely"]
    assert [path.read_bytes() for path in cache_folder().iterdir()] == [weight]


@pytest.mark.extended
def test_the_start_of_a_fingerprint_of_0_4_0_is_recognised(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    train(notebook, build())
    (task_id,) = notebook.tasks
    as_released = digests.digest_json([digests.digest_weights(build()), "[]"])
    stored = replace(read_fingerprint(task_id), weights=as_released, may_hash_bytes=True)
    write_fingerprint(tasks_folder() / task_id.hex(), stored)
    monkeypatch.setattr(identity, "starts_alike", lambda *_: False)  # as when the uploaded weights are pruned

    other = build()
    other[0].weight.data.mul_(2)
    with pytest.raises(InvalidRequest, match="from other initial weights"):
        train(notebook, other)
    restart_process()
    train(notebook, build())
    assert list(notebook.tasks) == [task_id]


@pytest.mark.extended
def test_trained_parameters_that_share_memory_are_refused_with_and_without_the_comparison(notebook: Notebook) -> None:
    model = nn.Sequential(nn.Linear(200, 2), nn.Linear(2, 2), nn.Linear(2, 2))
    model[2].weight.data = model[1].weight.data

    cause = r"1\.weight shares its memory with 2\.weight.*b\.weight = a\.weight"
    with pytest.raises(DifferentTraining, match=cause):
        train(notebook, model)
    with pytest.raises(InvalidRequest, match=cause):
        train(notebook, model, compare=False)
    assert not notebook.tasks

    model[2].weight = model[1].weight
    train(notebook, model, compare=False)
    assert len(notebook.tasks) == 1


@pytest.mark.extended
def test_the_cache_keeps_the_weights_of_a_running_call_but_not_those_of_refused_ones(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    def prune_and_refuse(*_: object) -> None:
        assert prune_weights(0) == 0  # as another process may
        assert len(list(cache_folder().iterdir())) == 1
        raise DifferentTraining("refused")

    monkeypatch.setenv(LIMIT_VARIABLE, "0")
    monkeypatch.setattr(network_backend, "open_run", prune_and_refuse)
    with pytest.raises(DifferentTraining, match="refused"):
        train(notebook, build())
    assert not [*cache_folder().iterdir(), *data_path("runs").iterdir()]

    monkeypatch.setattr(network_backend, "open_run", mock.Mock(side_effect=NoResult("cancelled")))
    with pytest.raises(NoResult, match="cancelled"):
        train(notebook, build())
    assert len(list(cache_folder().iterdir())) == 1  # `solvent task resume` uploads it again


@pytest.mark.extended
def test_a_paid_call_is_repeated_after_its_frozen_weights_are_pruned(notebook: Notebook) -> None:
    model = build()
    model[0].requires_grad_(False)
    train(notebook, model)
    assert prune_weights(0) == 0, "the result that this machine keeps needs them"
    shutil.rmtree(kept_folder())
    assert prune_weights(0) == model[0].weight.nbytes

    with pytest.warns(NothingTrained):
        train(notebook, model, name=f"0x{next(iter(notebook.tasks)).hex()}")
    assert len(notebook.tasks) == 1


def test_a_frozen_weight_is_loaded_only_if_its_bits_differ() -> None:
    model = nn.Linear(2, 1).requires_grad_(False)
    model.bias.data = torch.zeros(1, 3)[:, 1]  # one element, whose stride is not 1
    writes = model.weight._version
    state = {"model.weight": model.weight.numpy().copy(), "model.bias": np.array([-0.0], np.float32)}

    Trained(bytes(32), state, None).load_into(model)

    assert model.weight._version == writes
    assert model.bias.signbit().all()


def test_a_run_compiles_a_configuration_straight_into_the_cache(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    model = build()
    config = from_objects(model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.1), (X, Y), steps=2)
    bundle = compile_into(config, PUBLIC_ONLY, None, None, tmp_path / "task", 1, ())
    assert [entry.name for entry in list_shared(bundle.folder / START_FILE)] == ["model.0.weight"]
    np.testing.assert_array_equal(bundle.start["model.0.weight"], model[0].weight.detach())
