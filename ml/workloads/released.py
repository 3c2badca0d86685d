"""`train_together` and the journals of release 0.2.0 (``workload.json``), as adapters of `Run` and `Shards`."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from solvent.client import Client
from solvent.keys import account_of
from solvent.machine.directories import data_path
from solvent.ml.submitter import plan
from solvent.ml.submitter.accounting.journal import (
    DEFAULT_PRICED,
    Entry,
    Journal,
    describe_plan,
    describe_request,
    find_run,
    read_plan,
)
from solvent.ml.submitter.accounting.task_names import free_name, read_note
from solvent.ml.submitter.compat.submitter import Submitter
from solvent.ml.submitter.errors import InvalidRequest, JournalUnreadable
from solvent.ml.submitter.inputs.start_state import FRESH
from solvent.ml.submitter.launch.max_fee import start_with_max_fee
from solvent.ml.submitter.plan import NEVER, Rule, Score
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.workloads.round_schedule import MEAN, MOMENTUM, UNDIVIDED, Merging
from solvent.ml.workloads.shards import MERGED, Shards
from solvent.runtime.pallets import tasks


class Division(NamedTuple):
    """How `train_together` divides a data-parallel training.

    The defaults are four ``shards``, automatic ``rounds`` and ``merging``, and the task file's ``steps`` and
    ``batch_size``.
    """

    shards: int | None = None
    rounds: int | None = None
    merging: Merging | None = None
    steps: int | None = None
    batch_size: int | None = None


@dataclass(frozen=True)
class Round:
    """A finished round: its tasks by shard, the shards that arrived in time, and the score of their mean."""

    number: int
    tasks: Mapping[int, bytes]
    arrived: tuple[int, ...]
    score: Score
    seconds: float


SUITED = Division()


def train_together(
    me: Submitter,
    source: Path | str,
    division: Division = SUITED,
    rule: Rule = NEVER,
    request: Request = DEFAULT_REQUEST,
    max_fee: int | None = None,
    tell: Callable[[Round], None] = lambda _: None,
) -> Trained:
    """Train with `Shards` for at most ``max_fee`` nano-SOLV, fees included; call ``tell`` after each merged round.

    To resume an earlier training, pass ``request=Request(start=Start(continues=TASK))``, with any task of that
    training. Raises `SubmitterError`.
    """
    run = resume_shards(me.seed, me.client, division, rule, request, max_fee)
    if run is None:
        run = create_shards(me.seed, me.client, source, division, rule, request)
        start_with_max_fee(run, max_fee)
    for event in run.rounds():
        if MERGED not in event.round.tasks:
            tell(describe_round(run.journal, event.number))
    return run.result()


def describe_round(journal: Journal, number: int) -> Round:
    """Return a finished round of shards, which count from 0 here."""
    done = journal.rounds[number]
    task_ids = {int(key) - 1: entry.task for key, entry in journal.get_round(number).items()}
    arrived = tuple(sorted(int(key) - 1 for key in done.tasks))
    return Round(number, task_ids, arrived, done.score, done.seconds)


def create_shards(
    seed: bytes, client: Client, source: Path | str, asked: Division, rule: Rule, request: Request
) -> Run:
    """Create a run in shards."""
    shards = Shards(asked.shards or Shards.count, asked.rounds, asked.merging, rule)
    return Run.create(seed, client, source, shards, request, "", asked.steps, asked.batch_size)


def resume_shards(
    seed: bytes, client: Client, asked: Division, rule: Rule, request: Request, max_fee: int | None
) -> Run | None:
    """Open the sharded run whose task a request continues, if any. Omitted settings keep their original values."""
    task = request.start.continues
    folder = find_run(task) or _migrate(seed, client, task, request) if isinstance(task, bytes) else None
    if folder is None or not isinstance(shards := read_plan(Journal.read(folder)), Shards):
        return None
    run = Run.open(folder, seed, client)
    began = Division(shards.count, shards.rounds, shards.merging, run.builder.bundle.record.steps)
    for name, value, wanted in zip(Division._fields[:4], began, asked, strict=False):
        if wanted not in (None, value):
            raise InvalidRequest(f"this training started with {value} {name}, and cannot resume with {wanted}")
    overrides = {name: value for name in ("readers", "price_limit") if (value := getattr(request, name))}
    with run.editing() as journal:
        journal.request |= overrides
        if request.price_limit:
            journal.request.pop(DEFAULT_PRICED, None)
        journal.limit = journal.limit if max_fee is None else max_fee
        journal.plan = describe_plan(shards if rule == NEVER else replace(shards, until=rule))
    run.retry()
    return Run.open(folder, seed, client)


def _migrate(secret_key: bytes, client: Client, task: bytes, request: Request) -> Path | None:
    """Turn the workload of release 0.2.0 that a task belongs to into a run, and return its folder."""
    for path in data_path("workloads").glob("*/workload.json"):
        if task.hex() in path.read_text(encoding="utf-8"):
            try:
                _read_workload(path, client, account_of(secret_key), request, task).write(path.parent)
            except (OSError, ValueError, KeyError) as error:
                raise JournalUnreadable(f"{path.parent} cannot be read ({error!r}): restore it") from None
            data_path("runs").mkdir(exist_ok=True)
            return path.parent.rename(data_path("runs") / path.parent.name)
    return None


def _read_workload(path: Path, client: Client, account: bytes, request: Request, task: bytes) -> Journal:
    notes = json.loads(path.read_bytes())
    agreed = json.loads(path.with_name("agreed.json").read_bytes())
    record = client.read(tasks.TASKS, task)
    if record is not None and record.submitter != account:
        raise InvalidRequest(f"task 0x{task.hex()} was paid by another account: give its secret")
    shards = Shards(agreed["shards"], agreed["rounds"], MOMENTUM if path.with_name(UNDIVIDED).exists() else MEAN)
    request = replace(request, start=FRESH, readers=tuple(agreed["readers"]), price_limit=agreed["price_limit"])
    name = note.name.partition(".")[0] if (note := read_note(task)) else "shards"
    journal = Journal(
        name=free_name(name, client),
        chain=client.genesis_hash(),
        account=account,
        url=client.url,
        plan=describe_plan(shards),
        request=describe_request(request),
        seed=int(notes["seed"]["first"]),
        limit=agreed["most"],
        fees=int(notes.get("fees", {}).get("0", 0)),
    )
    count = sum(section.isdecimal() and bool(notes[section]) for section in notes)
    listed = [(n, str(int(shard) + 1), task_hex) for n in range(count) for shard, task_hex in notes[str(n)].items()]
    listed += [(count, MERGED, task_hex) for task_hex in notes.get(MERGED, {}).values()]
    set_aside = [(-1, "", task_hex) for task_hex in notes.get("aside", {})]
    costs = notes.get("ended", {}) | notes.get("settled", {})
    for number, key, task_hex in [*listed, *set_aside]:
        task_id = bytes.fromhex(task_hex)
        record = client.read(tasks.TASKS, task_id)
        spec = bytes.fromhex(notes.get("sent", {}).get(task_hex, ""))
        note = read_note(task_id)
        label = note.name if note else f"{name}.{number + 1}.{key}"
        escrow = record.estimate.escrow if record else 0
        paid = int(costs[task_hex]) if task_hex in costs else None
        settled = task_hex in notes.get("settled", {})
        journal.entries.append(Entry(number, key, label, task_id, escrow, spec, paid, settled, number < 0))
    for number in range(max(number for number, _, _ in listed)):  # the latest round is merged again
        ends = {str(int(shard) + 1): bytes.fromhex(root) for shard, root in notes[f"ends-{number}"].items()}
        jobs, entries = [plan.Job(0, key, is_interim=True) for key in ends], journal.get_round(number)
        journal.rounds.append(plan.Round({j.key: plan.Finished(j, entries[j.key].task, 0, ends[j.key]) for j in jobs}))
    return journal
