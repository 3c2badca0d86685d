"""`solvent.train`: a training from a notebook, by one call that can be made again.

What tells a training from another one is its model, loss, optimizer, schedule and data. So the same call finds the task
that it submitted before, also from another process, and never pays for it a second time.
"""

from __future__ import annotations

import hashlib
import os
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from decimal import Decimal, InvalidOperation
from functools import wraps
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any, NamedTuple, ParamSpec, TypedDict, TypeVar, Unpack

from solvent.amounts import format_amount
from solvent.client import Client
from solvent.errors import NodeUnreachable
from solvent.ml.submitter.chosen import Chosen, describe_readers, find_chosen, kept_keys, stays_at_home
from solvent.ml.submitter.errors import ChainRefused, NoResult, TooDear, WrongRequest
from solvent.ml.submitter.files import keep_bundle, kept_bundle
from solvent.ml.submitter.leavers import KeyWatch
from solvent.ml.submitter.names import Note, free_name, is_public, publish_name, read_note, read_notes, write_note
from solvent.ml.submitter.progress import ProgressLine
from solvent.ml.submitter.results import fetch_trained
from solvent.ml.submitter.snapshots import Snapshot, follow, take_snapshot
from solvent.ml.submitter.stacking import FRESH, Start
from solvent.ml.submitter.submission import prepare, seal_samples, submit_bundle
from solvent.ml.submitter.submitter import Submitter
from solvent.ml.submitter.terms import USUAL, Offer, Request
from solvent.ml.submitter.training import paid_for
from solvent.ml.torch_version import warn_if_torch_is_untested
from solvent.runtime.codec import decode, encode
from solvent.runtime.crypto import public_key
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import TaskSpec, task_id
from solvent.runtime.parameters import TOKEN

if TYPE_CHECKING:
    import torch

    from solvent.ml.training.bundle import Bundle

Module = TypeVar("Module", bound="torch.nn.Module")
Given = ParamSpec("Given")
Result = TypeVar("Result")
URL_VARIABLE, USUAL_URL = "SOLVENT_URL", "http://127.0.0.1:9944"
DEVELOPMENT_ACCOUNT = "//Submitter"
LOST = ("failed", "cancelled", "expired")
"""What became of tasks that have to be submitted anew."""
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
    :param name: what the task is called, also on the chain, where everybody sees it.
    :param account: a `Submitter`, or the secret of the account that pays. A development chain has one to begin with.
        The node is that at the address in ``SOLVENT_URL``, or the one on this machine.
    :param request: audits, verifiers, the mode: see `solvent.ml.submitter.Request`.
    :param variables: ``target``, ``clip_norm``, ``learning_rates``, ``preprocess``, ``initial`` and ``quick_gelu``, as
        in a task file (docs/models.md), and ``features`` and ``mapped`` (docs/private-data.md).
    :raises SolventError: with what is wrong and what to do. Nothing was paid unless it says so.
    """
    warn_if_torch_is_untested()
    from solvent.ml.submitter.live import Setup, choose_batch_size, count_steps, digest_of, read_samples, stand_ins

    most = None if limit is None else _units(limit)
    said = _as_in_a_file(variables, steps, epochs)
    with _opened(account) as me, tempfile.TemporaryDirectory(prefix="solvent-") as folder:
        before = _find_trainer(me.client, digest_of(model))
        if before is not None and request.start == FRESH:
            request = replace(request, start=Start(fine_tunes=before))
        samples, held_out = read_samples(data, validation, variables.get("target"))
        if samples.note:
            print(f"{samples.note[0].upper()}{samples.note[1:]}.")
        size = choose_batch_size(batch_size, data, len(samples))
        length = count_steps(epochs, len(samples), size) if epochs is not None else steps
        if before is not None:
            said["INITIAL"] = stand_ins(model) | dict(variables.get("initial", {}))
        setup = Setup(model, loss, optimizer, scheduler, samples, held_out, size, length, said)
        print("Trying out a few steps here, beside PyTorch ...", flush=True)
        given = setup.compile(Path(folder))
        if given.compared_steps:
            print(f"The network would train the same as PyTorch: {given.compared_steps} steps agree.")
        if given.comparison_note:
            print(given.comparison_note)
        wanted = Wanted(me, given, request, name or type(model).__name__, name is not None)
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


def _as_in_a_file(variables: Variables, steps: int | None, epochs: float | None) -> dict[str, Any]:
    """What a task file would say. Raises `WrongRequest`."""
    if steps is not None and epochs is not None:
        raise WrongRequest("`steps` and `epochs` both say how long it trains: give one")
    strange = next((key for key in variables if key not in Variables.__annotations__), None)
    if strange is not None:
        raise WrongRequest(f"solvent.train takes no `{strange}`; help(solvent.train) lists what it does")
    return {key.upper(): value for key, value in variables.items()} | ({"EPOCHS": epochs} if epochs else {})


class Wanted(NamedTuple):
    """A training that somebody wants: of a compiled task, under some terms."""

    me: Submitter
    given: Bundle
    request: Request
    name: str
    is_named: bool
    """Whether the submitter gave the name; else it is a suggestion."""

    @property
    def chain(self) -> str:
        return self.me.client.genesis_hash().hex()

    @property
    def training(self) -> str:
        """What another call for the same training has in common with this one. The first weights are left out: a
        model that is built again after a restart has others, if only in the new last layer of a pretrained one."""
        record = self.given.record
        terms = repr(replace(self.request, start=FRESH))
        parts = (record.train, record.data_root, str((record.batch_size, record.steps, terms)).encode())
        digest = hashlib.blake2b(public_key(self.me.seed), digest_size=32)
        for part in (*parts, self.given.scalars):
            digest.update(hashlib.blake2b(part).digest())
        return digest.hexdigest()

    def _known(self) -> tuple[bytes, Note] | None:
        """The task that an earlier call submitted. Raises `WrongRequest` where its name is another training's."""
        training, chain = self.training, self.chain
        notes = [
            (task, note)
            for task, note in read_notes()
            if note.chain == chain and (note.name == self.name if self.is_named else note.training == training)
        ]
        for task, note in sorted(notes, key=lambda one: not self._begins_as(one[0])):
            if note.training != training:
                raise WrongRequest(
                    f"`name` {self.name!r} is that of another training, task 0x{task.hex()}: model, data, steps or "
                    "terms differ. Give this one another name"
                )
            return task, note
        return None

    def _begins_as(self, task: bytes) -> bool:
        """Whether the model has the weights that an earlier call brought or wrote into its program, or those that it
        got back."""
        kept = kept_bundle(task)
        if self.request.start.fine_tunes == task or kept is None:
            return True
        return (kept.start_root, kept.record.init) == (self.given.start_root, self.given.record.init)

    def find(self) -> tuple[bytes, str] | None:
        """Id and name of an earlier call's task that is on chain, if it came to something or still may."""
        known = self._known()
        found = known and self.me.client.read(tasks.TASKS, known[0])
        if not known or found is None or found.status in LOST:
            return None
        task, note = known
        is_other = not self._begins_as(task)
        if is_other and note.model and not self.is_named:
            raise WrongRequest(
                f"{note.name!r} was this very training, from other first weights: name={note.name!r} loads what it "
                "learned, and another `name` trains anew from these"
            )
        print(f"{note.name!r} was submitted before, and is {found.status}: task 0x{task.hex()}.")
        if is_other:
            print("It began with the weights that the model had then; another `name` trains anew from these.")
        return task, note.name

    def submit(self, most: int | None) -> tuple[bytes, str]:
        """Put it on the market, if the price suits; returns id and name. What an interrupted call has sent, or not, is
        sent again just as it was: the chain takes it once."""
        client, known = self.me.client, self._known()
        chosen = find_chosen(client, self.request.readers, public_key(self.me.seed))
        offer, locations, state = prepare(client, self.given, self.request)
        _agree(offer, most, chosen)
        spec, label = offer.spec, known[1].name if known else free_name(self.name, client)
        if known and known[1].spec and client.read(tasks.TASKS, known[0]) is None and self._begins_as(known[0]):
            spec = decode(bytes.fromhex(known[1].spec), TaskSpec)
            chosen = chosen and chosen._replace(keys=kept_keys(known[0]))
        elif chosen is not None:
            spec, chosen = seal_samples(client, self.me.seed, offer.bundle, spec, chosen)
        task = task_id(spec)
        keep_bundle(self.given, task)
        write_note(task, Note(label, self.chain, time.time(), self.training, encode(spec).hex()))
        try:
            sent = submit_bundle(client, self.me.seed, offer.bundle, spec, locations, state, chosen)
            if sent != task:  # somebody had copied it
                task, spec = sent, client.read(tasks.TASKS, sent).spec
                keep_bundle(self.given, task)
                write_note(task, Note(label, self.chain, time.time(), self.training, encode(spec).hex()))
        except ChainRefused:
            if client.read(tasks.TASKS, task) is None:
                raise
        if self.is_named and is_public(client, self.name):
            publish_name(client, self.me.seed, task, self.name)
        return task, label


def _agree(offer: Offer, most: int | None, chosen: Chosen | None) -> None:
    """Show the price, and ask where no limit was given. Raises `TooDear` or `WrongRequest`."""
    escrow, steps, size = offer.estimate.escrow, offer.spec.steps, offer.bundle.record.batch_size
    what = f"{steps:,} steps of {size:,} samples"
    if most is not None and escrow > most:
        raise TooDear(f"{what} may cost {format_amount(escrow)}, more than `limit` {format_amount(most)}")
    going = f", at the price of {offer.spec.price_limit:,} a unit of gas" if offer.needs.going else ""
    print(f"{what} cost at most {format_amount(escrow)}{going}; what is not needed comes back.")
    print(describe_readers(chosen, stays_at_home(offer.bundle)))
    if not offer.needs.solvers or not offer.needs.verifiers:
        print(
            "Nobody is here to do it yet: `solvent worker solver` and `solvent worker verifier` start those it takes."
        )
    elif offer.needs.obstacle:
        print(offer.needs.obstacle)
    if most is not None:
        return
    suggested = float(round(escrow / TOKEN + 0.005, 2))
    try:
        answer = input("Train? [y/N] ")
    except (EOFError, OSError, RuntimeError):
        raise WrongRequest(f"nobody can answer here; `limit={suggested:g}` trains without a question") from None
    if answer.strip().lower() not in ("y", "yes"):
        raise TooDear("nothing was submitted")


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
