"""A seed means to `solvent.train` what it means to PyTorch, and a call that finds its training says what it gets."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn, optim
from torch.utils.data import DataLoader, TensorDataset

import solvent
from solvent.ml.samples.global_generators import list_generator_texts
from solvent.ml.submitter.errors import InvalidRequest, NothingTrained, TrainingDiffers
from solvent.ml.submitter.tasks.task_files import tasks_folder
from solvent.ml.submitter.train_call import call, model_origin
from solvent.ml.submitter.train_call.reuse import named_seeds
from solvent.ml.submitter.train_call.reuse.stored_tasks import FINGERPRINT_FILE
from solvent.ml.submitter.train_call.user_objects import digest_weights
from tests.support.notebook import Notebook
from tests.support.seeds import start_unseeded

pytestmark = pytest.mark.extended
X = torch.sin(torch.arange(48.0) ** 2).reshape(16, 3)
Y = (X[:, 0] > 0).long()
RECORDED = DataLoader(TensorDataset(X, Y), 4, sampler=torch.utils.data.SubsetRandomSampler(range(12)))


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


def build(seed: int | None = None) -> nn.Sequential:
    """Return a model whose weights a task draws again."""
    if seed is not None:
        torch.manual_seed(seed)
    return nn.Sequential(nn.Dropout(0.2), nn.Linear(3, 2))


def build_uploaded() -> nn.Sequential:
    model = build()
    nn.init.orthogonal_(model[1].weight)
    return model


def build_pretrained(seed: int) -> nn.Sequential:
    model = build(seed)
    for parameter in model.parameters():
        nn.init.ones_(parameter)
    return model


def train(notebook: Notebook, model: nn.Module, data: Any = (X, Y), **keywords: Any) -> str:
    """Return the digest of the trained weights."""
    keywords = {"steps": 3, "compare": False} | notebook.terms | keywords
    solvent.train(model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.5), data, **keywords)
    return digest_weights(model)


@contextmanager
def paying_as_0_6() -> Iterator[None]:
    """Ignore the script's seed in this block, and leave the fingerprints without what that release did not store."""
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(call, "find_user_seed", lambda *_: None)
        yield
    for path in tasks_folder().glob(f"*/{FINGERPRINT_FILE}"):
        stored = json.loads(path.read_text())
        keys = ("settings", "operations", "weights", "tracer", "compiler", "compiled", "origin", "stops", "fresh")
        path.write_text(json.dumps({key: stored[key] for key in keys} | {"is_released": False, "is_after_0_5": True}))


@pytest.mark.parametrize("data", [(X, Y), RECORDED], ids=["shuffled", "recorded"])
def test_a_seed_decides_the_bits_whatever_the_name_and_the_earlier_runs(notebook: Notebook, data: Any) -> None:
    first = train(notebook, build(1), data)
    second = train(notebook, build(2), data)
    assert train(notebook, build(1), data) == first != second
    assert len(notebook.tasks) == 2

    notebook.move_to("colleague")
    assert train(notebook, build(2), data, name="theirs") == second
    with pytest.warns(TrainingDiffers, match="begun with the seed 2, and that holds: this call's seed 1 is not used"):
        assert train(notebook, build(1), data, name="theirs") == second
    with pytest.raises(InvalidRequest, match="belongs to another training"):
        train(notebook, build(1), data, name="theirs", steps=4)
    assert len(notebook.tasks) == 3


@pytest.mark.thorough
@pytest.mark.parametrize("seeds", [(1, 2), (None, 2)], ids=["seeded", "unseeded at first"])
def test_a_name_resumes_uploaded_weights_under_a_fresh_seed_and_a_new_name_trains_again(
    notebook: Notebook, seeds: tuple[int | None, int], capsys: pytest.CaptureFixture[str]
) -> None:
    def script(seed: int | None, name: str) -> str:
        build(seed)
        return train(notebook, build_uploaded(), RECORDED, name=name)

    first = script(seeds[0], "mine")
    with pytest.warns(TrainingDiffers, match="that holds"):
        assert script(seeds[1], "mine") == first
    printed = capsys.readouterr().out
    assert "other initial weights" in printed
    assert "sets no seed" not in printed
    assert script(seeds[1], "new") != first
    assert len(notebook.tasks) == 2


@pytest.mark.thorough
def test_a_named_script_that_draws_its_own_data_is_told_the_seed_that_resumes_it(notebook: Notebook) -> None:
    def script(seed: int) -> str:
        named_seeds._HELD.clear()  # as in a new process
        model = build(seed)
        rows = torch.randperm(16)[:12]
        return train(notebook, model, (X[rows], Y[rows]), name="split")

    first = script(1)
    with pytest.raises(InvalidRequest, match="set the seed 1 to resume"):
        script(2)
    assert script(1) == first
    assert len(notebook.tasks) == 1


def train_loop(notebook: Notebook, seeds: list[int], name: str = "mine") -> list[str]:
    """Run a script that sets one of the ``seeds`` before each call."""
    named_seeds._HELD.clear()  # as in a new process
    model = build(seeds[0])
    results = []
    for seed in seeds:
        torch.manual_seed(seed)
        results.append(train(notebook, model, RECORDED, name=name, advance=True))
    return results


@pytest.mark.thorough
def test_a_named_loop_keeps_its_first_seed_for_paid_and_unpaid_calls(notebook: Notebook) -> None:
    train_loop(notebook, [1, 1])
    with pytest.warns(TrainingDiffers, match="begun with the seed 1"):
        resumed = train_loop(notebook, [2, 2, 2])
    with pytest.warns(TrainingDiffers, match="begun with the seed 1"):
        assert train_loop(notebook, [3, 3, 3]) == resumed
    assert len(notebook.tasks) == 3
    assert train_loop(notebook, [1, 1, 1], "uninterrupted") == resumed


@pytest.mark.thorough
def test_a_named_loop_that_seeds_each_call_keeps_each_seed(notebook: Notebook) -> None:
    first = train_loop(notebook, [1, 2])
    assert train_loop(notebook, [1, 2]) == first
    with pytest.warns(TrainingDiffers, match="that holds"):
        assert train_loop(notebook, [7, 8]) == first
    assert len(notebook.tasks) == 2
    assert train_loop(notebook, [1, 1], "one seed")[1] != first[1]


@pytest.mark.thorough
def test_a_named_loop_of_0_6_resumes_under_fresh_seeds(notebook: Notebook) -> None:
    with paying_as_0_6():
        paid = train_loop(notebook, [1, 1])
    with pytest.warns(TrainingDiffers):
        resumed = [train_loop(notebook, [seed] * 3) for seed in (2, 3)]
    assert resumed[0] == resumed[1]
    assert resumed[0][:2] == paid
    assert len(notebook.tasks) == 3


def test_the_seed_of_a_task_is_the_same_in_every_release_unless_the_request_has_one(notebook: Notebook) -> None:
    train(notebook, build(0))
    request = replace(notebook.terms["request"], seed=5)
    assert train(notebook, build(0), request=request) == train(notebook, build(1), request=request)
    assert [spec.seed for spec in notebook.tasks.values()] == [3243331418946818215, 5]


@pytest.mark.parametrize("build_member", [build, build_uploaded])
def test_each_model_of_a_seeded_ensemble_is_trained_once(
    notebook: Notebook, build_member: Callable[[], nn.Module]
) -> None:
    def script() -> list[str]:
        torch.manual_seed(0)
        members = [build_member(), build_member()]
        return [train(notebook, member) for member in members]

    first, second = script()
    assert first != second
    assert script() == [first, second]
    assert len(notebook.tasks) == 2


@pytest.mark.thorough
def test_another_seed_trains_the_same_weights_into_another_model(notebook: Notebook) -> None:
    assert train(notebook, build_pretrained(1)) != train(notebook, build_pretrained(2))


@pytest.mark.thorough(except_cases=["recorded"])
@pytest.mark.parametrize("data", [(X, Y), RECORDED], ids=["shuffled", "recorded"])
def test_neither_training_nor_finding_a_model_advances_a_generator(notebook: Notebook, data: Any) -> None:
    for _ in range(2):
        model = build(0)
        before = [generator.read() for generator in list_generator_texts([])]
        train(notebook, model, data, validation=(X, Y), compare=True)
        assert [generator.read() for generator in list_generator_texts([])] == before
    torch.rand(1)
    with pytest.warns(NothingTrained):
        train(notebook, model, data)
    assert len(notebook.tasks) == 1


def test_an_unseeded_script_is_told_whose_model_it_gets(notebook: Notebook, capsys: pytest.CaptureFixture[str]) -> None:
    first = train(notebook, build())
    assert "sets no seed" not in capsys.readouterr().out
    start_unseeded(1)
    assert train(notebook, build()) == first
    assert "sets no seed, so it gets the earlier call's model" in capsys.readouterr().out
    assert train(notebook, build(1)) != first


@pytest.mark.thorough
def test_weights_that_initial_replaces_count_by_their_draw_and_not_by_their_rounding(notebook: Notebook) -> None:
    def train_member(index: int, rounding: float = 1.0, **keywords: Any) -> str:
        torch.manual_seed(0)
        model = [build_uploaded(), build_uploaded()][index]
        model[1].weight.data.mul_(rounding)
        return train(notebook, model, initial={"1.weight": (-1.0, 1.0), "1.bias": (-1.0, 1.0)}, **keywords)

    assert train_member(0) == train_member(0, rounding=1 + 2**-22, name="another CPU") != train_member(1)


@pytest.mark.thorough
@pytest.mark.parametrize("draws", [0, 5])
def test_a_script_that_seeds_after_building_its_model_does_not_pay_at_each_restart(
    notebook: Notebook, draws: int
) -> None:
    def script(process: int, **keywords: Any) -> str:
        start_unseeded(process)
        model_origin._EVER_LOADED.clear()
        model = build()
        torch.manual_seed(0)
        torch.rand(draws)
        return train(notebook, model, **keywords)

    first = script(1)
    with pytest.raises(InvalidRequest, match="from other initial weights"):
        script(2)
    with pytest.warns(TrainingDiffers, match="set the seed right before you build the model"):
        assert script(2, name="Sequential") == first


def test_a_seeded_loop_trains_again_under_a_new_name_and_finds_its_own_tasks(notebook: Notebook) -> None:
    def script(name: str) -> list[str]:
        model = build(0)
        return [train(notebook, model, name=name, advance=True, certify=notebook.folder / name) for _ in range(2)]

    assert script("one") == script("other") == script("one")
    first, second, third, fourth = (spec.seed for spec in notebook.tasks.values())
    assert first == third != second == fourth


def test_a_task_of_0_6_is_found_by_its_start_and_asked_about_under_a_borrowed_seed(
    notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    drawn = DataLoader(TensorDataset(X, Y), 4, sampler=torch.utils.data.WeightedRandomSampler([1.0] * 16, 12))

    def script(name: str | None = None) -> list[str]:
        return [train(notebook, build(2), drawn, steps=2), train(notebook, build(3), drawn, name=name)]

    with paying_as_0_6():
        paid = script()
    _, borrowed = (f"0x{task_id.hex()}" for task_id in notebook.tasks)
    with pytest.raises(InvalidRequest, match=f"name='{borrowed}' takes"):
        script()
    assert script(borrowed) == script() == paid
    assert capsys.readouterr().out.count("It was trained with a random seed") == 5
    assert len(notebook.tasks) == 2

    longer = train(notebook, build(3), RECORDED, steps=4)
    notebook.move_to("colleague")
    assert train(notebook, build(3), RECORDED, steps=4) == longer


@pytest.mark.thorough
@pytest.mark.parametrize("is_start_known", [True, False])
def test_a_task_of_an_earlier_release_is_one_model_of_a_sweep(notebook: Notebook, is_start_known: bool) -> None:
    with paying_as_0_6():
        paid = train(notebook, build(1))
    if not is_start_known:
        next(tasks_folder().glob(f"*/{FINGERPRINT_FILE}")).unlink()
    assert [train(notebook, build(seed)) == paid for seed in (1, 2, 1)] == [True, False, True]


@pytest.mark.thorough
def test_a_second_seed_that_gets_a_task_of_0_6_is_warned(notebook: Notebook) -> None:
    with paying_as_0_6():
        paid = train(notebook, build_pretrained(1))
    assert train(notebook, build_pretrained(1)) == paid
    with pytest.warns(TrainingDiffers, match="has the seed 2, but gets the model of 'Sequential'"):
        assert train(notebook, build_pretrained(2)) == paid


@pytest.mark.thorough
def test_a_new_chain_does_not_get_the_random_seed_of_a_lost_task(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with paying_as_0_6():
        train(notebook, build(1))
    seeded = train(notebook, build(1), name="seeded")
    with closing(Notebook(tmp_path / "restarted", monkeypatch)) as restarted:
        assert restarted.client.genesis_hash() == notebook.client.genesis_hash()
        notebook.move_to("home")
        assert train(restarted, build(1), name="Sequential") == seeded


def test_a_training_that_is_found_is_scored_on_this_calls_rows(
    notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    for rows, labels in [(X, Y), (X[:5], 1 - Y[:5])]:
        model = build(0)
        train(notebook, model, validation=(rows, labels))
        accuracy = (model.eval()(rows).argmax(1) == labels).float().mean()
        assert f"on {len(rows)} held-out samples: accuracy {accuracy:.1%}" in capsys.readouterr().out
    train(notebook, build(0))
    assert not re.search("held-out|accuracy", capsys.readouterr().out)
    assert len(notebook.tasks) == 1


def test_a_second_copy_of_loaded_weights_is_told_how_to_become_another_model(
    notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    first, second = build_pretrained(0), build_pretrained(0)
    assert train(notebook, first) == train(notebook, second)
    assert capsys.readouterr().out.count("as in an ensemble, set another seed") == 1
