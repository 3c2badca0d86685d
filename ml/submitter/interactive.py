"""`solvent.train`: a training from a notebook, by one call that can be made again.

What tells a training from another one is its model, loss, optimizer, schedule and data. So the same call finds the task
that it submitted before, also from another process or release, and never pays for it a second time
(`solvent.ml.submitter.remembered`).
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from decimal import Decimal, InvalidOperation
from functools import wraps
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any, ParamSpec, TypedDict, TypeVar, Unpack

from solvent.amounts import format_amount
from solvent.client import Client
from solvent.errors import NodeUnreachable
from solvent.ml.submitter.errors import NoResult, WrongRequest
from solvent.ml.submitter.leavers import KeyWatch
from solvent.ml.submitter.names import read_note, read_notes, write_note
from solvent.ml.submitter.progress import ProgressLine
from solvent.ml.submitter.results import fetch_trained
from solvent.ml.submitter.snapshots import Snapshot, follow, take_snapshot
from solvent.ml.submitter.stacking import FRESH, Start
from solvent.ml.submitter.submitter import Submitter
from solvent.ml.submitter.terms import USUAL, Request
from solvent.ml.submitter.training import paid_for
from solvent.ml.torch_version import warn_if_torch_is_untested
from solvent.runtime.crypto import public_key
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks
from solvent.runtime.parameters import TOKEN

if TYPE_CHECKING:
    import torch

Module = TypeVar("Module", bound="torch.nn.Module")
Given = ParamSpec("Given")
Result = TypeVar("Result")
URL_VARIABLE, USUAL_URL = "SOLVENT_URL", "http://127.0.0.1:9944"
DEVELOPMENT_ACCOUNT = "//Submitter"
TICK = 1.0
"""Seconds after which the line is drawn again, though nothing has changed but the time."""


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
    from solvent.ml.submitter.remembered import Call
    from solvent.ml.submitter.wanted import Wanted

    most = None if limit is None else _units(limit)
    said = _known_settings(variables)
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
        task, label = wanted.find() or wanted.submit(most)
        snapshot = _follow(me.client, task, label, KeyWatch.of_task(me.client, task, me.seed))
        paid = format_amount(paid_for(snapshot.task))
        if snapshot.task.status != "settled":
            reason = snapshot.failure and f": {snapshot.failure}"
            raise NoResult(
                f"{label!r} ended as {snapshot.task.status}{reason}. That cost {paid}; the same call submits it again"
            )
        trained = fetch_trained(me.client, task)
        trained.load_into(model)
        _note_model(task, digest_of(model))
    accuracy = trained.accuracy()
    scores = [] if accuracy is None else [f"accuracy {accuracy:.1%}"]
    scores += [f"{one} {value:.4g}" for one, value in setup.measure(metrics or {}).items()]
    scored = f"; on {len(held_out):,} held-out samples: {', '.join(scores)}" if scores else ""
    print(f"{label!r} is trained and loaded. It cost {paid}{scored}.")
    return model


def _known_settings(variables: Variables) -> dict[str, Any]:
    """Raises `WrongRequest` for a keyword that `train` does not take."""
    strange = next((key for key in variables if key not in Variables.__annotations__), None)
    if strange is not None:
        raise WrongRequest(f"solvent.train takes no `{strange}`; help(solvent.train) lists what it does")
    return dict(variables)


def _follow(client: Client, task: bytes, label: str, keys: KeyWatch) -> Snapshot:
    """Show how a task goes on until it is over; returns the last snapshot."""
    snapshot = take_snapshot(client, task)
    if snapshot.task.status == "settled" and snapshot.task == client.read(tasks.TASKS, task, client.finalized_hash()):
        return snapshot
    try:
        with ProgressLine(label) as line:
            while True:
                for snapshot in follow(client, task, TICK, keys):
                    line.show(snapshot)
                if snapshot.over:
                    return snapshot
    except KeyboardInterrupt:
        raise KeyboardInterrupt(
            f"{label!r} goes on without you. The same call takes it up again, and `solvent task watch {quote(label)}` "
            "shows how it does"
        ) from None


@contextmanager
def _opened(account: Submitter | str | None) -> Iterator[Submitter]:
    """Whoever pays. Raises `NodeUnreachable` or `WrongRequest`, which say what to do."""
    if isinstance(account, Submitter):
        yield account
        return
    url = os.environ.get(URL_VARIABLE, USUAL_URL)
    with Client(url, patience=1.0) as client:
        try:
            is_development = client.call("system_chainType") == "Development"
        except NodeUnreachable:
            raise NodeUnreachable(
                f"no node answers at {url}: `solvent dev` starts a chain for trying things out, and {URL_VARIABLE} "
                "names a node elsewhere"
            ) from None
    if account is None and not is_development:
        raise WrongRequest(
            f"`account` is missing, which pays on the chain at {url}; account=getpass.getpass() asks for its secret"
        )
    with Submitter(account or DEVELOPMENT_ACCOUNT, url) as me:
        yield me


def _units(limit: float | str) -> int:
    """Units of an amount in SOLV."""
    try:
        return int(Decimal(str(limit)) * TOKEN)
    except (InvalidOperation, ValueError, OverflowError):
        raise WrongRequest(f"`limit` is {limit!r}; it is an amount in SOLV, such as 2.5") from None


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
