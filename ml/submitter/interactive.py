"""`solvent.train`: a training from a notebook, by one call that can be made again.

What tells a training from another one is its model, loss, optimizer, schedule and data. So the same call finds the task
that it submitted before, also from another process or release, and never pays for it a second time
(`solvent.ml.submitter.reuse`).
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from functools import wraps
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any, ParamSpec, TypedDict, TypeVar, Unpack

from solvent.amounts import format_amount
from solvent.client import Client
from solvent.ml.submitter.budget import parse_solv
from solvent.ml.submitter.continuing import FRESH, Start
from solvent.ml.submitter.errors import NoResult, PartFailed, WrongRequest
from solvent.ml.submitter.events import TaskProgress
from solvent.ml.submitter.names import read_note, read_notes, write_note
from solvent.ml.submitter.progress import Display
from solvent.ml.submitter.results import Trained
from solvent.ml.submitter.run import Run, connect
from solvent.ml.submitter.submitter import Submitter
from solvent.ml.submitter.terms import USUAL, Request
from solvent.ml.submitter.waiting import Waiting
from solvent.ml.torch_version import warn_if_torch_is_untested
from solvent.runtime.crypto import public_key
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks

if TYPE_CHECKING:
    import torch

Module = TypeVar("Module", bound="torch.nn.Module")
Given = ParamSpec("Given")
Result = TypeVar("Result")


class Variables(TypedDict, total=False):
    """What a task file may say, too, under the same names in capitals."""

    target: str
    clip_norm: float
    learning_rates: Any
    schedule_interval: str
    compare: bool
    preprocess: Callable[[torch.Tensor], torch.Tensor]
    initial: Mapping[str, Any]
    features: int | str
    mapped: bool
    quick_gelu: bool


def in_one_sentence(function: Callable[Given, Result]) -> Callable[Given, Result]:
    """Let errors that explain themselves come up where the function was called, without the hundred lines of Solvent's
    and PyTorch's own code that led to them."""

    @wraps(function)
    def call(*args: Given.args, **kwargs: Given.kwargs) -> Result:
        try:
            return function(*args, **kwargs)
        except (SolventError, KeyboardInterrupt) as error:
            raise error.with_traceback(None) from None

    return call


@in_one_sentence
def train(  # noqa: PLR0913 - a training loop has so many parts
    model: Module,
    loss: Callable[..., torch.Tensor] | None,
    optimizer: torch.optim.Optimizer,
    data: Any,
    *,
    steps: int | None = None,
    epochs: float | None = None,
    batch_size: int | None = None,
    scheduler: torch.optim.lr_scheduler.LRScheduler | None = None,
    validation: Any = None,
    metrics: Mapping[str, Callable[..., Any]] | None = None,
    limit: float | str | None = None,
    name: str | None = None,
    account: Submitter | str | None = None,
    request: Request = USUAL,
    **variables: Unpack[Variables],
) -> Module:
    """Have a network train ``model``; returns that very object with what it has learned.

    ::

        model = nn.Sequential(nn.Linear(4, 16), nn.ReLU(), nn.Linear(16, 3))
        optimizer = torch.optim.Adam(model.parameters(), lr=0.01)
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, (features, labels), epochs=20, limit=2)

    The price is shown first. With a ``limit``, in SOLV, training begins if it costs no more; without one you are asked.
    Interrupt it as you like: the task goes on, and the same call takes it up again, after a restart of the kernel, too.
    What was trained before is loaded, and costs nothing. Another ``name`` trains anew.

    :param loss: None where the model returns its own, as those of Hugging Face do.
    :param data: arrays, tensors, a data frame, a ``Dataset`` or ``DataLoader``, a path, or a pair (train, test).
    :param steps: of the optimizer; 1000 unless ``epochs`` are given.
    :param batch_size: that of the loader, if ``data`` is one; else 64.
    :param scheduler: of ``torch.optim.lr_scheduler``, stepped after every step, unless ``schedule_interval="epoch"``.
    :param validation: samples that are held out to score the model, in any form that ``data`` may have.
    :param metrics: by name, functions of (outputs, targets), computed on these samples in the end.
    :param name: what the task is called, also on the chain, where everybody sees it. The id of an earlier task
        (``0x...``) confirms that it is this training, where Solvent cannot tell.
    :param account: a `Submitter`, or the secret of the account that pays. A development chain has one to begin with.
        The node is that at the address in ``SOLVENT_URL``, or the one on this machine.
    :param request: audits, verifiers, the mode: see `solvent.ml.submitter.Request`.
    :param variables: ``target``, ``clip_norm``, ``learning_rates``, ``preprocess``, ``initial`` and ``quick_gelu``, as
        in a task file (docs/models.md), and ``features`` and ``mapped`` (docs/private-data.md).
    :raises SolventError: with what is wrong and what to do. Nothing was paid unless it says so.
    """
    warn_if_torch_is_untested()
    from solvent.ml.submitter.live import Setup, digest_of, stand_ins
    from solvent.ml.submitter.reuse import Call, Wanted

    most = None if limit is None else parse_solv(limit, "limit")
    if steps is not None and epochs is not None:
        raise WrongRequest("`steps` and `epochs` both say how long it trains: give one")
    said: dict[str, Any] = dict(variables)
    if strange := [key for key in said if key not in Variables.__annotations__]:
        raise WrongRequest(f"solvent.train takes no `{strange[0]}`; help(solvent.train) lists what it does")
    with _opened(account) as me, tempfile.TemporaryDirectory(prefix="solvent-") as folder:
        before = _find_trainer(me.client, digest_of(model))
        start = Start(fine_tunes=before) if request.start == FRESH else request.start
        if before is not None:
            said["initial"] = stand_ins(model) | dict(variables.get("initial", {}))
        said |= {"steps": steps, "epochs": epochs, "batch_size": batch_size}
        setup = Setup.of(model, loss, optimizer, data, scheduler=scheduler, validation=validation, **said)
        note, held_out = setup.config.train.note, setup.config.test
        if note:
            print(f"{note[0].upper()}{note[1:]}.")
        print("Trying out a few steps here, beside PyTorch ...", flush=True)
        given = setup.compile(Path(folder))
        if given.compared_steps:
            print(f"The network would train the same as PyTorch: {given.compared_steps} steps agree.")
        if given.comparison_note:
            print(given.comparison_note)
        payer = public_key(me.seed)
        call = Call(payer, request, given, setup.take_fingerprint(payer, request, given, variables.get("initial")))
        wanted = Wanted(me, call, replace(request, start=start), name or type(model).__name__, name is not None)
        run = wanted.open(most)
        trained, label, paid = _follow(run), run.name, format_amount(run.journal.paid)
        trained.load_into(model)
        _note_model(trained.name, digest_of(model))
    accuracy = trained.accuracy()
    scores = [] if accuracy is None else [f"accuracy {accuracy:.1%}"]
    scores += [f"{one} {value:.4g}" for one, value in setup.measure(metrics or {}).items()]
    scored = f"; on {len(held_out):,} held-out samples: {', '.join(scores)}" if scores else ""
    print(f"{label!r} is trained and loaded. It cost {paid}{scored}.")
    return model


def _follow(run: Run) -> Trained:
    """Show a run's progress until it has its model."""
    display = Display()
    try:
        for event in run:
            if isinstance(event, TaskProgress | Waiting):
                display(event)
        return run.result()
    except PartFailed as error:
        raise NoResult(f"{error}; the same call submits it again") from None
    except KeyboardInterrupt:
        raise KeyboardInterrupt(
            f"{run.name!r} goes on without you. The same call takes it up again, and "
            f"`solvent task watch {quote(run.name)}` shows how it does"
        ) from None


@contextmanager
def _opened(account: Submitter | str | None) -> Iterator[Submitter]:
    """Whoever pays. Raises `NodeUnreachable` or `WrongRequest`, which say what to do."""
    if isinstance(account, Submitter):
        yield account
        return
    seed, client = connect(account, None)
    with client, Submitter(seed, client) as me:
        yield me


def _find_trainer(client: Client, model: str) -> bytes | None:
    """The settled task that gave a model its weights, by their digest."""
    for task, note in read_notes():
        if note.model == model:
            found = client.read(tasks.TASKS, task)  # a development chain may have begun anew since
            if found is not None and found.status == "settled":
                return task
    return None


def _note_model(task: bytes, model: str) -> None:
    note = read_note(task)
    if note is not None:
        write_note(task, replace(note, model=model))
