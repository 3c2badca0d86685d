"""The block of `solvent.record`: its arguments, its folder, resuming, and what it leaves of its patches."""

from __future__ import annotations

import copy
import signal
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn
from torch.autograd.function import _SingleLevelFunction
from torch.nn import functional
from torch.utils.data import DataLoader

import solvent
from solvent.ml.errors import InvalidRequest
from solvent.ml.patching import assigning
from solvent.runtime.errors import SolventError
from tests.ml.loops.own_loops import assert_certifies, build_classifier, copy_weights, descend, draw_batches


def build(*middle: nn.Module) -> tuple[nn.Module, torch.optim.Optimizer]:
    torch.manual_seed(0)
    model = build_classifier(*middle)
    return model, torch.optim.Adam(model.parameters(), 0.01)


def train(model: nn.Module, optimizer: torch.optim.Optimizer, batches: Any) -> None:
    for inputs, targets in batches:
        descend(optimizer, functional.cross_entropy(model(inputs), targets))


def list_patched(optimizer: torch.optim.Optimizer) -> list[Any]:
    owners = (nn.Module, nn.utils.clip_grad, DataLoader, functional, torch.amp.GradScaler, _SingleLevelFunction)
    hooks = [len(value) for name, value in vars(optimizer).items() if name.endswith("_hooks")]
    return [*(dict(vars(owner)) for owner in owners), hooks, torch._C._len_torch_function_stack()]


def test_unusable_arguments_are_refused_on_entry(tmp_path: Path) -> None:
    model, optimizer = build()
    wide, lazy = build_classifier().double(), nn.LazyLinear(3)
    (tmp_path / "other").mkdir()
    (tmp_path / "other" / "model.safetensors").write_bytes(b"a stranger's")
    refused: list[tuple[tuple[Any, Any], dict[str, Any], str]] = [
        ((model, None), {}, "replace that by torch.optim.SGD"),
        ((model, [optimizer, optimizer]), {}, "one model and one optimizer"),
        (("model", optimizer), {}, "got a str as the model"),
        ((model[0], optimizer), {}, r"shape \[3, 16\] that is not the model's"),
        ((wide, torch.optim.SGD(wide.parameters())), {}, r"model.float\(\)"),
        ((lazy, torch.optim.SGD(lazy.parameters())), {}, "has no shape yet"),
        ((model, torch.optim.LBFGS(model.parameters())), {}, "LBFGS"),
        ((model, optimizer), {"include_data": "false"}, "True or False"),
        ((model, optimizer), {"certify": None}, "path of a folder"),
        ((model, optimizer), {"certify": tmp_path / "other"}, "holds another model"),
    ]
    for objects, keywords, cause in refused:
        with (
            pytest.raises(SolventError, match=cause),
            solvent.record(*objects, **{"certify": tmp_path / "model"} | keywords),
        ):
            pytest.fail("the loop must not start")
    assert [path.name for path in tmp_path.iterdir()] == ["other"]


@pytest.mark.parametrize("error", [ValueError, KeyboardInterrupt, SystemExit])
def test_an_error_of_the_loop_passes_and_leaves_no_patch_and_no_folder(error: type, tmp_path: Path) -> None:
    model, optimizer = build()
    before = list_patched(optimizer)

    def fail() -> None:
        with solvent.record(model, optimizer, certify=tmp_path / "model"), torch.device("cpu"):
            model(torch.zeros(1, 6)).sum().backward()
            with (
                pytest.raises(InvalidRequest, match="one optimizer"),
                solvent.record(*build(), certify=tmp_path / "in"),
            ):
                pass
            raise error(1)

    with pytest.raises(error):
        fail()
    assert list_patched(optimizer) == before
    assert not any(tmp_path.iterdir())


@pytest.mark.extended
def test_other_models_and_threads_train_as_without_the_block(tmp_path: Path) -> None:
    batches = list(draw_batches(3))
    (model, optimizer), beside, in_thread, plain = build(), build(), build(), build()

    def scale() -> float:
        return float(torch.amp.GradScaler("cpu", 4.0).scale(torch.ones(())))

    train(*plain, batches)
    with solvent.record(model, optimizer, certify=tmp_path / "model"), ThreadPoolExecutor(1) as pool:
        for batch in batches:
            loss = functional.cross_entropy(model(batch[0]), batch[1])
            train(*beside, [batch])
            pool.submit(train, *in_thread, [batch]).result()
            descend(optimizer, loss)
        assert pool.submit(scale).result() == 4
    for other, _ in (beside, in_thread):
        torch.testing.assert_close(other.state_dict(), plain[0].state_dict(), rtol=0, atol=0)
    assert (tmp_path / "model" / "certificate.json").exists()


@pytest.mark.extended
def test_a_loop_that_loads_its_checkpoint_continues_its_certificate(tmp_path: Path) -> None:
    batches = list(draw_batches(6))
    whole = build(nn.Dropout(0.2))
    with solvent.record(*whole, certify=tmp_path / "whole", include_data=True):
        train(*whole, batches)

    def crash() -> None:
        model, optimizer = build(nn.Dropout(0.2))
        with solvent.record(model, optimizer, certify=tmp_path / "model", include_data=True):
            train(model, optimizer, batches[:3])
            torch.save([model.state_dict(), optimizer.state_dict()], tmp_path / "checkpoint")
            train(model, optimizer, batches[3:5])
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        crash()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["checkpoint", "model-until-update-5", "whole"]
    model, optimizer = build(nn.Dropout(0.2))
    with solvent.record(model, optimizer, certify=tmp_path / "model", include_data=True):
        for owner, saved in zip((model, optimizer), torch.load(tmp_path / "checkpoint"), strict=True):
            owner.load_state_dict(saved)
        train(model, optimizer, batches[3:])
    assert_certifies(tmp_path / "model", copy_weights(whole[0]))
    assert (tmp_path / "model" / "certificate.json").read_bytes() == (
        tmp_path / "whole" / "certificate.json"
    ).read_bytes()


@pytest.fixture
def interruptible() -> Iterator[None]:
    """A shell's background job ignores Ctrl-C."""
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, handler)


def interrupting(place: str, model: Any) -> Any:
    """Return a context in which Ctrl-C is pressed within an update."""
    adam = sys.modules["torch.optim.adam"]
    if place == "forward":
        return model[-1].register_forward_hook(lambda *_: signal.raise_signal(signal.SIGINT))
    step = adam.adam

    def interrupted(*args: Any, **kwargs: Any) -> None:
        step(*args, **kwargs)
        if args[0][0] is model[0].weight:  # and not in the comparison's repetition
            signal.raise_signal(signal.SIGINT)

    return assigning(adam, adam=interrupted)


@pytest.mark.extended
@pytest.mark.usefixtures("interruptible")
@pytest.mark.parametrize("place", ["forward", "step"])
def test_a_loop_that_catches_ctrl_c_ends_with_a_whole_update(place: str, tmp_path: Path) -> None:
    model, optimizer = build(nn.BatchNorm1d(16))
    with solvent.record(model, optimizer, certify=tmp_path / "model", include_data=True), suppress(KeyboardInterrupt):
        train(model, optimizer, draw_batches(2))
        with interrupting(place, model):
            train(model, optimizer, draw_batches(2))
        pytest.fail("Ctrl-C was lost")
    assert_certifies(tmp_path / "model", copy_weights(model))
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.usefixtures("interruptible")
@pytest.mark.parametrize(("place", "done"), [("forward", 2), ("step", 3)])
def test_a_block_that_is_run_again_after_ctrl_c_continues_its_certificate(
    place: str, done: int, tmp_path: Path
) -> None:
    model, optimizer = build(nn.BatchNorm1d(16))

    def stop() -> None:
        with solvent.record(model, optimizer, certify=tmp_path / "model", include_data=True):
            train(model, optimizer, draw_batches(2))
            with interrupting(place, model):
                train(model, optimizer, draw_batches(2))

    with pytest.raises(KeyboardInterrupt):
        stop()
    assert_certifies(tmp_path / f"model-until-update-{done}", copy_weights(model))
    with solvent.record(model, optimizer, certify=tmp_path / "model", include_data=True):
        train(model, optimizer, draw_batches(2))
    assert f"Optimizer updates: {done + 2}" in (tmp_path / "model" / "README.md").read_text()


@pytest.mark.extended
@pytest.mark.thorough
def test_a_block_for_each_epoch_continues_one_folder_which_another_training_cannot_replace(tmp_path: Path) -> None:
    model, optimizer = build()
    for _ in range(2):
        with solvent.record(model, optimizer, certify=tmp_path / "model", include_data=True):
            train(model, optimizer, draw_batches(2))
    other = build(nn.Linear(16, 16))
    with pytest.raises(SolventError, match="not this training"), solvent.record(*other, certify=tmp_path / "model"):
        train(*other, draw_batches(1))
    assert_certifies(tmp_path / "model", copy_weights(model))


@pytest.mark.extended
@pytest.mark.thorough
def test_a_loop_that_exits_in_the_middle_of_an_update_ends_with_the_last_whole_one(tmp_path: Path) -> None:
    model, optimizer = build(nn.BatchNorm1d(16))
    kept = {}

    def leave() -> None:
        with solvent.record(model, optimizer, certify=tmp_path / "model", include_data=True):
            train(model, optimizer, draw_batches(2))
            kept.update(copy.deepcopy(model.state_dict()))
            optimizer.zero_grad()
            model(torch.randn(8, 6)).sum().backward()
            sys.exit(0)

    with pytest.raises(SystemExit):
        leave()
    assert_certifies(tmp_path / "model", kept)
    assert_certifies(tmp_path / "model", copy_weights(model))
