"""`solvent.train`: train a model in one call, which can be repeated without paying twice.

A training is identified by its model, loss, optimizer, schedule and data (`solvent.ml.submitter.reuse`).
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from functools import wraps
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any, ParamSpec, TypedDict, TypeVar, Unpack

from solvent.amounts import show_amount
from solvent.client import Client
from solvent.keys import account_of
from solvent.ml.submitter.continuing import FRESH, Start
from solvent.ml.submitter.errors import NoResult, PartFailed, WrongRequest
from solvent.ml.submitter.events import Display, TaskProgress
from solvent.ml.submitter.names import read_note, read_notes, write_note
from solvent.ml.submitter.results import Trained
from solvent.ml.submitter.run import Run, connect
from solvent.ml.submitter.submitter import Submitter
from solvent.ml.submitter.terms import USUAL, Request, parse_solv
from solvent.ml.submitter.waiting import Waiting
from solvent.ml.torch_version import warn_if_torch_is_untested
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks

if TYPE_CHECKING:
    import torch

Module = TypeVar("Module", bound="torch.nn.Module")
Given = ParamSpec("Given")
Result = TypeVar("Result")


class Variables(TypedDict, total=False):
    """Keywords of `train` that a task file has too, in upper case."""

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
    """Re-raise Solvent's own errors without their traceback through Solvent and PyTorch."""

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
    """Train ``model`` on the network, load the trained weights into it, and return it.

    The price is shown first. If the call is interrupted, the task continues, and the same call resumes it, also after a
    restart. A training that has finished is loaded at no cost; give another ``name`` to train again.

    :param loss: None if the model returns its own, as Hugging Face models do.
    :param data: arrays, tensors, a data frame, a ``Dataset`` or ``DataLoader``, a path, or a pair (train, test).
    :param steps: optimizer steps; 1000 unless ``epochs`` is given.
    :param batch_size: by default the loader's, or 64.
    :param scheduler: from ``torch.optim.lr_scheduler``; stepped after every step, unless ``schedule_interval="epoch"``.
    :param validation: held-out samples that score the model, in any form that ``data`` may have.
    :param metrics: functions of (outputs, targets) by name, evaluated on the held-out samples at the end.
    :param limit: the most to pay for the task, in SOLV. Without it, you are asked.
    :param name: the task's name, which is public on chain. The id of an earlier task (``0x...``) confirms that it is
        this training, where Solvent cannot tell.
    :param account: a `Submitter`, or the secret of the paying account or of its proxy; optional on a development
        chain. The node is at ``SOLVENT_URL``, or on this machine.
    :param request: ``assurance``, ``value``, audits, verifiers and mode: see `solvent.ml.submitter.Request`.
    :param variables: ``target``, ``clip_norm``, ``learning_rates``, ``preprocess``, ``initial`` and ``quick_gelu``, as
        in a task file (docs/models.md), and ``features`` and ``mapped`` (docs/private-data.md).
    :raises TooDear: if the price exceeds ``limit``, or you decline it.
    :raises NoResult: if the task ends without a model. The message has its cost.
    :raises SolventError: for an unsupported model, unreadable data or an unreachable node; nothing was paid.
    """
    warn_if_torch_is_untested()
    from solvent.ml.submitter.live import Setup, digest_of, stand_ins
    from solvent.ml.submitter.reuse import Call, Wanted

    most = None if limit is None else parse_solv(limit, "limit")
    if steps is not None and epochs is not None:
        raise WrongRequest("`steps` and `epochs` both set the length of the training: give one")
    if unknown := [key for key in variables if key not in Variables.__annotations__]:
        raise WrongRequest(f"solvent.train has no argument `{unknown[0]}`; help(solvent.train) lists them")
    settings: dict[str, Any] = {**variables, "steps": steps, "epochs": epochs, "batch_size": batch_size}
    with _connected(account) as (seed, client), tempfile.TemporaryDirectory(prefix="solvent-") as folder:
        payer, before = account_of(seed), _find_trainer(client, digest_of(model))
        start = Start(fine_tunes=before) if request.start == FRESH else request.start
        if before is not None:
            settings["initial"] = stand_ins(model) | dict(variables.get("initial", {}))
        setup = Setup.of(model, loss, optimizer, data, scheduler=scheduler, validation=validation, **settings)
        given = setup.compile(Path(folder))
        call = Call(payer, request, given, setup.take_fingerprint(payer, request, given, variables.get("initial")))
        label = name or type(model).__name__
        run = Wanted(seed, client, call, replace(request, start=start), label, name is not None).open(most)
        trained = _follow(run)
        trained.load_into(model)
        if (note := read_note(trained.name)) is not None:
            write_note(trained.name, replace(note, model=digest_of(model)))
    accuracy = trained.accuracy()
    scores = [] if accuracy is None else [f"accuracy {accuracy:.1%}"]
    if accuracy is None and (held_out := trained.loss()) is not None:
        scores.append(f"loss {held_out:.4g}")
    scores += [f"{one} {value:.4g}" for one, value in setup.measure(metrics or {}).items()]
    scored = f"; on {len(setup.config.test):,} held-out samples: {', '.join(scores)}" if scores else ""
    print(f"{run.name!r} is trained and loaded. It cost {show_amount(run.journal.paid)}{scored}.")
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
        advice = f"Repeat the call to resume, or follow it with `solvent task watch {quote(run.name)}`"
        raise KeyboardInterrupt(f"{run.name!r} continues on the network. {advice}") from None


@contextmanager
def _connected(account: Submitter | str | None) -> Iterator[tuple[bytes, Client]]:
    """Yield the payer's seed and a client. Raises `NodeUnreachable` or `WrongRequest`."""
    seed, client = (account.seed, account.client) if isinstance(account, Submitter) else connect(account, None)
    with nullcontext() if isinstance(account, Submitter) else client:
        yield seed, client


def _find_trainer(client: Client, model: str) -> bytes | None:
    """Return the settled task that produced the weights with this digest. A development chain may have lost it."""
    found = ((task, client.read(tasks.TASKS, task)) for task, note in read_notes() if note.model == model)
    return next((task for task, record in found if record is not None and record.status == "settled"), None)
