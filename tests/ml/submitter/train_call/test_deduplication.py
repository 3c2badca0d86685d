"""`solvent.train` pays once for a training, whatever a later release changes, and never confuses two trainings."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

import pytest
import torch
from torch import Tensor, nn, optim

import solvent
from solvent.ml.backend.inputs.kept_bundles import kept_bundle, tasks_folder
from solvent.ml.backend.objects import user_objects
from solvent.ml.capture import compiler
from solvent.ml.submitter import Hosting, Request, Start, Submitter
from solvent.ml.submitter.accounting.task_names import NOTE_FILE, read_note
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.inputs import equivalence
from solvent.ml.submitter.inputs.schedule_parts import resumes
from solvent.ml.submitter.train_call import paid_training
from solvent.ml.submitter.train_call.reuse import fingerprint
from solvent.ml.submitter.train_call.reuse.request_text import describe_terms
from solvent.ml.submitter.train_call.reuse.stored_tasks import FINGERPRINT_FILE, decode_spec, read_fingerprint
from tests.support.node import running_node
from tests.support.releases import LaterRequest, change_compiler
from tests.support.seeds import start_unseeded
from tests.support.submitting import list_task_ids

X = torch.arange(160).reshape(32, 5) ** 2 % 89 / 64
Y = X[:, :2].argmax(dim=1)
Submit = Callable[..., bytes]


class Net(nn.Module):
    def __init__(self, between: Callable[[Tensor], Tensor]) -> None:
        super().__init__()
        self.first, self.between, self.last = nn.Linear(5, 6), between, nn.Linear(6, 2)

    def forward(self, x: Tensor) -> Tensor:
        return self.last(self.between(self.first(x)))


@dataclass(frozen=True)
class Notebook:
    """What a user gives to `solvent.train`, but for its keywords."""

    between: Callable[[Tensor], Tensor] = nn.functional.gelu
    loss: Callable[..., Tensor] = nn.functional.cross_entropy
    optimizer: Callable[..., optim.Optimizer] = optim.Adam
    gamma: float = 0.9
    edit: Callable[[Net], object] = lambda _: None
    x: Tensor = X
    seed: int = 0


class Followed(Exception):
    """Ends a call where it would wait for its task."""


@pytest.fixture(scope="module")
def payer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Submitter]:
    with running_node(tmp_path_factory.mktemp("node")) as (_, client), Submitter("//Submitter", client) as me:
        yield me


@pytest.fixture
def submit(payer: Submitter, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Submit:
    """Calls `solvent.train` on a machine that remembers nothing yet; gives the task that the call would wait for."""

    def follow(run: solvent.Run, *_: object) -> NoReturn:
        raise Followed(*run.submit_round())

    def call(given: Notebook = Notebook(), **keywords: Any) -> bytes:
        start_unseeded(given.seed)
        model = Net(given.between)
        given.edit(model)
        optimizer = given.optimizer(model.parameters())
        scheduler = optim.lr_scheduler.ExponentialLR(optimizer, given.gamma)
        usual = {"steps": 6, "scheduler": scheduler, "schedule_interval": "step", "compare": False}
        with pytest.raises(Followed) as followed:
            solvent.train(model, given.loss, optimizer, (given.x, Y), budget=5, account=payer, **usual | keywords)
        return followed.value.args[0]

    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.setattr(paid_training, "follow_round", follow)
    return call


def forget_fingerprint(task: bytes) -> None:
    """Leave what 0.2.0 remembered."""
    (tasks_folder() / task.hex() / FINGERPRINT_FILE).unlink()


def round_otherwise(monkeypatch: pytest.MonkeyPatch) -> None:
    """A compiler whose GELU has other last bits."""
    monkeypatch.setattr(
        user_objects,
        "compile_task",
        lambda config, folder, **options: compiler.compile_task(replace(config, quick_gelu=True), folder, **options),
    )
    monkeypatch.setattr(fingerprint, "COMPILER", ("ml/capture/passes/quick_gelu.py",))


def test_terms_have_the_text_of_the_release_until_a_new_field_is_given() -> None:
    given: dict[str, Any] = {"audits": 2, "hosting": Hosting(data_urls=("https://example.org/data",))}
    text = describe_terms(Request(**given))
    assert "data_urls=('https://example.org/data',), start_urls=()" in text
    assert describe_terms(LaterRequest(**given)) == text != describe_terms(LaterRequest(**given, priority=1))


def test_a_note_with_a_later_field_is_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    (folder := tasks_folder() / bytes(32).hex()).mkdir(parents=True)
    (folder / NOTE_FILE).write_text('{"name": "digits", "chain": "", "written": 1, "colour": "red"}')
    assert getattr(read_note(bytes(32)), "name", None) == "digits"


@pytest.mark.extended
def test_a_new_field_and_another_compiler_cost_nothing(submit: Submit, monkeypatch: pytest.MonkeyPatch) -> None:
    first = submit()
    monkeypatch.setattr(equivalence, "MAX_OPERATIONS", 0)  # as for a training that is too long to replay
    change_compiler(monkeypatch)
    round_otherwise(monkeypatch)
    assert submit(request=LaterRequest()) == first
    assert submit(Notebook(seed=1, optimizer=lambda weights: optim.Adam(weights, eps=1e-8))) == first


def weighted(*weights: float) -> Callable[..., Tensor]:
    outside = torch.tensor(weights)
    return lambda logits, y: nn.functional.cross_entropy(logits, y, outside)


class Reversed(torch.autograd.Function):
    """The identity, with another gradient."""

    forward = staticmethod(lambda _, x: x.view_as(x))
    backward = staticmethod(lambda _, gradient: -gradient)


CHANGES: list[tuple[Notebook, dict[str, Any]]] = [
    (Notebook(), {}),
    (Notebook(between=torch.tanh), {}),
    (Notebook(between=lambda x: nn.functional.gelu(x).clamp(max=99)), {}),
    (Notebook(between=lambda x: nn.functional.gelu(x).clamp(max=98)), {}),
    (Notebook(between=lambda x: nn.functional.gelu(Reversed.apply(x))), {}),
    (Notebook(between=nn.Dropout(0.1)), {}),
    (Notebook(between=nn.Dropout(0.2)), {}),
    (Notebook(loss=weighted(1.0, 2.0)), {}),
    (Notebook(loss=weighted(1.0, 2.5)), {}),
    (Notebook(optimizer=optim.AdamW), {}),
    (Notebook(optimizer=lambda weights: optim.Adam(weights, eps=1e-9)), {}),
    (Notebook(gamma=0.91), {}),
    (Notebook(edit=lambda model: model.first.bias.requires_grad_(False)), {}),
    (Notebook(x=X.index_fill(0, torch.tensor(31), 0.5)), {}),
    (Notebook(), {"steps": 7}),
    (Notebook(), {"batch_size": 16}),
    (Notebook(), {"clip_norm": 99.0}),
    (Notebook(), {"preprocess": lambda x: x * 2}),
    (Notebook(), {"quick_gelu": True}),
    (Notebook(), {"request": Request(seed=3)}),
    (Notebook(), {"request": Request(start=Start(until=4))}),
]


@pytest.mark.extended
@pytest.mark.thorough
def test_every_change_of_the_user_is_another_task(submit: Submit, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each call has a compiler of its own, so that only the fingerprint can tell them apart."""
    tasks = []
    for number, (notebook, keywords) in enumerate(CHANGES):
        monkeypatch.setattr(fingerprint, "COMPILER", ("ml/capture/compile_file.py",) * number)
        tasks.append(submit(notebook, **keywords))
    assert len(set(tasks)) == len(CHANGES)
    change_compiler(monkeypatch)
    assert [submit(CHANGES[number][0]) for number in (0, 4, 5, 7)] == [tasks[number] for number in (0, 4, 5, 7)]


@pytest.mark.extended
def test_other_weights_are_never_silently_ignored(
    submit: Submit, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def with_bias(value: float) -> Notebook:
        return Notebook(edit=lambda model: nn.init.constant_(model.last.bias, value))

    first = submit(with_bias(1))
    change_compiler(monkeypatch)
    assert submit(with_bias(1)) == first
    assert "other initial weights" not in capsys.readouterr().out
    with pytest.raises(InvalidRequest, match="from other initial weights"):
        submit(with_bias(2))
    assert submit(with_bias(2), name="other bias") != first


@pytest.mark.extended
def test_without_a_fingerprint_the_programs_can_only_show_the_same_training(
    submit: Submit, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = submit()
    forget_fingerprint(first)
    change_compiler(monkeypatch)
    for changed in (Notebook(gamma=0.91), Notebook(optimizer=lambda weights: optim.Adam(weights, eps=1e-7))):
        with pytest.raises(InvalidRequest, match="may or may not be"):
            submit(changed)
    assert submit(request=LaterRequest()) == first


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["False"])
@pytest.mark.parametrize("is_long", [False, True])
def test_an_ambiguous_call_is_not_paid_until_the_user_decides(
    submit: Submit, payer: Submitter, monkeypatch: pytest.MonkeyPatch, is_long: bool
) -> None:
    submit = partial(submit, request=Request(seed=1))  # with some seeds both GELUs end in the same bits
    first, count = submit(), len(list_task_ids(payer))
    forget_fingerprint(first)
    if is_long:
        monkeypatch.setattr(equivalence, "MAX_OPERATIONS", 0)
    (change_compiler if is_long else round_otherwise)(monkeypatch)
    with pytest.raises(InvalidRequest, match=f"Nothing was paid.* name='0x{first.hex()}' takes"):
        submit()
    assert submit(name=f"0x{first.hex()}") == first == submit()
    assert len(list_task_ids(payer)) == count


@pytest.mark.extended
def test_a_branch_on_the_data_is_not_judged_by_one_batch(submit: Submit, monkeypatch: pytest.MonkeyPatch) -> None:
    def rarely(factor: float) -> Notebook:
        def between(x: Tensor) -> Tensor:
            large = x[:, 0] > 99
            return torch.where(large[:, None], factor * x, x) if large.any() else x

        return Notebook(between=between)

    first = submit(rarely(0.5))
    assert read_fingerprint(first).operations == ""
    assert submit(rarely(0.25)) != first


@pytest.mark.extended
def test_a_schedule_is_resumed_after_a_change_of_the_compiler(submit: Submit, monkeypatch: pytest.MonkeyPatch) -> None:
    first = submit(request=Request(start=Start(until=4)))
    change_compiler(monkeypatch)
    same, other = (kept_bundle(submit(notebook)) for notebook in (Notebook(), Notebook(between=lambda x: 9 * x)))
    spec = decode_spec(read_note(first))
    assert same.record.train != kept_bundle(first).record.train
    assert resumes(same, first, spec)
    assert not resumes(other, first, spec)
    with pytest.raises(InvalidRequest, match="It ended at step 4 of 6: give that as `first_step`"):
        resumes(same, bytes(32), spec)  # submitted from another machine
