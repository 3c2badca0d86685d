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
from solvent.ml.backend.inputs.kept_bundles import tasks_folder
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.samples.global_generators import list_generator_texts
from solvent.ml.submitter import Start
from solvent.ml.submitter.accounting.journal import list_runs, locked
from solvent.ml.submitter.errors import InvalidRequest, NoResult, TrainingDiffers
from solvent.ml.submitter.tasks.results import fetch_result
from solvent.ml.submitter.train_call import call
from solvent.ml.submitter.train_call.reuse.stored_tasks import (
    FINGERPRINT_FILE,
    read_fingerprint,
    was_delivered,
    write_fingerprint,
)
from tests.support.notebook import Notebook
from tests.support.restarts import crashing_before_load, restart_process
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
    """Return a model with PyTorch's own first weights."""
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


def read_id(question: Exception) -> str:
    """Return the task's id that a question suggests as ``name``."""
    (task,) = re.findall(r"name='(0x\w+)'", str(question))
    return str(task)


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


@pytest.mark.thorough(except_cases=["shuffled"])
@pytest.mark.parametrize("data", [(X, Y), RECORDED], ids=["shuffled", "recorded"])
def test_a_seed_decides_the_bits_whatever_the_name_and_the_earlier_runs(notebook: Notebook, data: Any) -> None:
    first = train(notebook, build(1), data)
    second = train(notebook, build(2), data)
    assert train(notebook, build(1), data) == first != second
    assert len(notebook.tasks) == 2

    notebook.move_to("colleague")
    assert train(notebook, build(2), data, name="theirs") == second
    with pytest.raises(InvalidRequest, match="If it differs only in its seed") as question:
        train(notebook, build(1), data, name="theirs")
    with pytest.warns(TrainingDiffers, match="begun with the seed 2, and that holds: this call's seed 1 is not used"):
        assert train(notebook, build(1), data, name=read_id(question.value)) == second
    with pytest.raises(InvalidRequest, match="belongs to another training"):
        train(notebook, build(1), data, name="theirs", steps=4)
    assert len(notebook.tasks) == 3


@pytest.mark.thorough
@pytest.mark.parametrize("seeds", [(1, 2), (None, 2)], ids=["seeded", "unseeded at first"])
def test_an_id_resumes_uploaded_weights_under_a_fresh_seed_and_a_new_name_trains_again(
    notebook: Notebook, seeds: tuple[int | None, int], capsys: pytest.CaptureFixture[str]
) -> None:
    def script(seed: int | None, name: str) -> str:
        build(seed)
        return train(notebook, build_uploaded(), RECORDED, name=name)

    with crashing_before_load():
        script(seeds[0], "mine")
    with pytest.raises(InvalidRequest, match="from other initial weights") as question:
        script(seeds[1], "mine")
    with pytest.warns(TrainingDiffers, match="that holds"):
        first = script(seeds[1], read_id(question.value))
    printed = capsys.readouterr().out
    assert "other initial weights" in printed
    assert "sets no seed" not in printed
    assert script(seeds[1], "new") != first
    assert len(notebook.tasks) == 2


@pytest.mark.thorough
def test_a_named_script_that_draws_its_own_data_is_told_the_seed_that_resumes_it(notebook: Notebook) -> None:
    def script(seed: int) -> str:
        model = build(seed)
        rows = torch.randperm(16)[:12]
        return train(notebook, model, (X[rows], Y[rows]), name="split")

    with crashing_before_load():
        script(1)
    with pytest.raises(InvalidRequest, match="set the seed 1 to resume"):
        script(2)
    script(1)
    assert len(notebook.tasks) == 1


def train_loop(notebook: Notebook, seeds: list[int], name: str = "mine") -> list[str]:
    """Run a script that sets one of the ``seeds`` before each call."""
    restart_process()
    model = build(seeds[0])
    results = []
    for seed in seeds:
        torch.manual_seed(seed)
        results.append(train(notebook, model, RECORDED, name=name, advance=True))
    return results


@pytest.mark.thorough
def test_a_named_loop_keeps_its_first_seed_for_paid_and_unpaid_calls(notebook: Notebook) -> None:
    with crashing_before_load(earlier_loads=1):
        train_loop(notebook, [1, 1])
    with pytest.warns(TrainingDiffers, match="begun with the seed 1"):
        resumed = train_loop(notebook, [2, 2, 2])
    with pytest.raises(InvalidRequest, match="belongs to another training"):
        train_loop(notebook, [3, 3, 3])
    assert len(notebook.tasks) == 3
    assert train_loop(notebook, [1, 1, 1], "uninterrupted") == resumed


@pytest.mark.thorough
def test_a_named_loop_that_seeds_each_call_keeps_each_seed(notebook: Notebook) -> None:
    with crashing_before_load(earlier_loads=1):
        train_loop(notebook, [1, 2])
    with pytest.warns(TrainingDiffers, match="that holds"):
        first = train_loop(notebook, [7, 8])
    assert train_loop(notebook, [1, 2]) == first
    with pytest.raises(InvalidRequest, match="belongs to another training"):
        train_loop(notebook, [7, 8])
    assert len(notebook.tasks) == 2
    assert train_loop(notebook, [1, 1], "one seed")[1] != first[1]


@pytest.mark.thorough
def test_a_named_loop_of_0_6_resumes_under_a_fresh_seed(notebook: Notebook) -> None:
    with paying_as_0_6(), crashing_before_load(earlier_loads=1):
        train_loop(notebook, [1, 1])
    with pytest.warns(TrainingDiffers):
        train_loop(notebook, [2, 2, 2])
    assert len(notebook.tasks) == 3


def test_the_seed_of_a_task_is_the_same_in_every_release_unless_the_request_has_one(notebook: Notebook) -> None:
    train(notebook, build(0))
    request = replace(notebook.terms["request"], seed=5)
    drawn = [train(notebook, build(seed), request=request, reinitialize=True) for seed in (0, 1)]
    assert drawn[0] == drawn[1]
    assert [spec.seed for spec in notebook.tasks.values()] == [3243331418946818215, 5]


@pytest.mark.thorough(except_cases=["build"])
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
    with pytest.raises(InvalidRequest, match="already holds the result"):
        train(notebook, model, data)
    assert len(notebook.tasks) == 1


@pytest.mark.thorough(except_cases=["False-None"])
@pytest.mark.parametrize("name", [None, "mine"])
@pytest.mark.parametrize("reinitialize", [False, True])
def test_an_unseeded_script_resumes_after_a_crash_and_then_asks(
    name: str | None, reinitialize: bool, notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    def script(process: int, name: str | None) -> str:
        start_unseeded(process)
        restart_process()
        return train(notebook, build(), name=name, reinitialize=reinitialize)

    with crashing_before_load():
        script(1, name)
    assert "sets no seed" not in capsys.readouterr().out
    first = script(2, name)
    assert "sets no seed, so it gets the earlier call's model" in capsys.readouterr().out
    with pytest.raises(InvalidRequest, match="from other initial weights") as question:
        script(3, name)
    assert script(4, read_id(question.value)) == first
    assert len(notebook.tasks) == 1
    assert script(5, "new") != first


def test_only_an_interrupted_run_is_taken_over(notebook: Notebook) -> None:
    def require_question(model: nn.Module) -> None:
        with pytest.raises(InvalidRequest, match="from other initial weights"):
            train(notebook, model)

    start_unseeded(1)
    with crashing_before_load():
        train(notebook, build())
    (task_id,), (folder,) = notebook.tasks, list_runs()
    require_question(build_uploaded())
    with locked(folder, "in another thread"):
        require_question(build())
    assert not was_delivered(task_id)
    fetch_result(notebook.client, task_id, None, notebook.folder / "model.safetensors")
    require_question(build())
    assert len(notebook.tasks) == 1


@pytest.mark.thorough
def test_a_diverged_run_is_not_taken_over(notebook: Notebook) -> None:
    start_unseeded(1)
    with pytest.raises(NoResult, match="diverged"):
        solvent.train(
            model := build(),
            nn.MSELoss(),
            optim.SGD(model.parameters(), lr=1e30),
            (X, X[:, :2]),
            steps=4,
            compare=False,
            **notebook.terms,
        )
    assert list(map(was_delivered, notebook.tasks)) == [True]


def test_an_unseeded_copy_of_the_same_weights_asks_only_in_the_same_process(notebook: Notebook) -> None:
    members = [build_pretrained(0) for _ in range(3)]
    start_unseeded(0)
    first = train(notebook, members[0])
    with pytest.raises(InvalidRequest, match="this process has already loaded"):
        train(notebook, members[1])
    restart_process()
    assert train(notebook, members[2]) == first


def test_a_name_does_not_give_its_model_to_other_pretrained_weights(notebook: Notebook) -> None:
    train(notebook, build_pretrained(0), name="mine")
    other = build_pretrained(0)
    nn.init.zeros_(other[1].weight)
    with pytest.raises(InvalidRequest, match="from other initial weights"):
        train(notebook, other, name="mine")
    assert len(notebook.tasks) == 1


def test_kept_and_reinitialized_weights_are_two_trainings(notebook: Notebook) -> None:
    def script() -> list[str]:
        return [train(notebook, build(0), reinitialize=flag) for flag in (False, True)]

    kept, drawn = script()
    assert kept != drawn
    assert script() == [kept, drawn]
    with pytest.raises(InvalidRequest, match="finds no trainable weights"):
        train(notebook, build_pretrained(0), reinitialize=True)
    assert len(notebook.tasks) == 2


@pytest.mark.thorough(except_cases=["None"])
@pytest.mark.parametrize("seed", [0, None])
def test_a_script_gets_the_model_that_0_7_drew_for_it(
    seed: int | None, notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    paid = train(notebook, build(seed), reinitialize=True)
    (task_id,) = notebook.tasks
    write_fingerprint(tasks_folder() / task_id.hex(), replace(read_fingerprint(task_id), version=3, reinitializes=None))
    for _ in range(2):
        restart_process()
        assert train(notebook, build(seed)) == paid
        assert "as with reinitialize=True" in capsys.readouterr().out
    assert len(notebook.tasks) == 1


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
        restart_process()
        model = build()
        torch.manual_seed(0)
        torch.rand(draws)
        return train(notebook, model, **keywords)

    first = script(1)
    with pytest.raises(InvalidRequest, match="from other initial weights") as question:
        script(2)
    with pytest.warns(TrainingDiffers, match="set the seed right before you build the model"):
        assert script(2, name=read_id(question.value)) == first


@pytest.mark.thorough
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

    longer = train(notebook, build(3), RECORDED, steps=4, name="longer")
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
def test_a_second_seed_does_not_get_a_task_of_0_6(notebook: Notebook) -> None:
    with paying_as_0_6():
        paid = train(notebook, build_pretrained(1))
    assert train(notebook, build_pretrained(1)) == paid
    with pytest.raises(InvalidRequest, match="or with another seed"):
        train(notebook, build_pretrained(2))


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


def test_a_second_copy_of_loaded_weights_is_told_how_to_become_another_model(
    notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    first, second = build_pretrained(0), build_pretrained(0)
    assert train(notebook, first) == train(notebook, second)
    assert capsys.readouterr().out.count("as in an ensemble, set another seed") == 1


@pytest.mark.thorough
def test_a_seeded_ensemble_that_continues_one_task_trains_each_model(notebook: Notebook) -> None:
    train(notebook, build(0))
    (base,) = notebook.tasks
    request = replace(notebook.terms["request"], start=Start(continues=base))
    assert train(notebook, build(), request=request) != train(notebook, build(), request=request)
    assert len(notebook.tasks) == 3
