"""`Run`: the engine that prices, submits, follows and resumes a training, for any plan.

Each step compares the journal with the chain and does what is missing. So a step can be repeated at any point: after
an error of the node, or by another process after a crash.
"""

from __future__ import annotations

import math
import os
import pkgutil
import secrets
import shutil
import tempfile
import time
import weakref
from collections import Counter, deque
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, fields, replace
from functools import cached_property, partial
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from solvent.amounts import format_amount, show_amount
from solvent.client import Client
from solvent.errors import NodeUnreachable, ProxyFailed, WaitTimedOut
from solvent.extrinsics.arguments import require_seed
from solvent.extrinsics.sending import send_all, send_and_wait
from solvent.keys import account_of, seed_of
from solvent.machine.directories import data_path
from solvent.ml import training
from solvent.ml.progress import stage
from solvent.ml.submitter.compat.shuffled_loaders import match_base, plan_recompile
from solvent.ml.submitter.engine.budget import Budget
from solvent.ml.submitter.engine.builder import Compile, Quote, make_builder
from solvent.ml.submitter.engine.cache_limit import prune_weights, read_limit
from solvent.ml.submitter.engine.journal import JOURNAL_FILE, Entry, Journal, list_runs, locked
from solvent.ml.submitter.engine.retry import Waiting, is_transient, log, patiently, repeat
from solvent.ml.submitter.engine.snapshots import Snapshot, Watcher, look, take_snapshot
from solvent.ml.submitter.engine.submission import require_accepted, require_kept_private, seal_samples, submit_bundle
from solvent.ml.submitter.engine.task_names import Note, claim_name, suggest_name, write_note
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest, NoResult, PartFailed
from solvent.ml.submitter.events import Event, RoundFinished, RunFinished, TaskProgress, TaskReplaced, TaskSubmitted
from solvent.ml.submitter.inputs.private_tasks import KeyWatch, find_chosen, kept_keys
from solvent.ml.submitter.inputs.start_state import Start, without_configuration
from solvent.ml.submitter.inputs.task_files import (
    Hosting,
    compile_into,
    is_url,
    keep_bundle,
    kept_bundle,
    open_compiled,
    settle_folder,
)
from solvent.ml.submitter.outputs.results import PROVEN, End, Trained, find_end, forget_end
from solvent.ml.submitter.plan import Finished, Job, Plan, Round, Rule, Single
from solvent.ml.submitter.pricing.detection_guarantee import Promise, describe_promises, log_warnings
from solvent.ml.submitter.pricing.market import find_value
from solvent.ml.submitter.pricing.worker_snapshot import take_census, write_census
from solvent.ml.submitter.request import USUAL, Request, choose_halves, offer_as_is, paid_for, parse_solv, with_limit
from solvent.ml.training.updates import ENDS, choose_order
from solvent.runtime import codec
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import TaskSpec, task_id
from solvent.runtime.trees import hash_tagged

if TYPE_CHECKING:
    from solvent.ml.capture.config import TrainingConfig
    from solvent.ml.submitter.inputs.task_files import Source
    from solvent.ml.training.bundle import Bundle

URL_VARIABLE, USUAL_URL = "SOLVENT_URL", "http://127.0.0.1:9944"
DEVELOPMENT_ACCOUNT = "//Submitter"
SINGLE = Single()
REPORT_SECONDS = 2.0
"""A task that does not change is reported so often."""
DOWNLOAD_LOOKS = 64
"""A settled task is lost if its state cannot be fetched in so many looks. The 1st, 2nd, 4th ... look try."""
AUDIT_TERMS = attrgetter("audits", "verifiers", "price_limit", "checkpoint_interval")
"""The fields of a spec that may change with the market between two estimates, and that decide its pool."""
Steps = Generator[Event, None, bool]


def connect(account: str | bytes | None, node: Client | str | None) -> tuple[bytes, Client]:
    """Return the payer's seed and a client. Raises `NodeUnreachable`, or `InvalidRequest` if an account is needed."""
    url = node or os.environ.get(URL_VARIABLE, USUAL_URL)
    client = Client(url) if isinstance(url, str) else url
    try:
        if account is None and patiently(client, partial(client.call, "system_chainType")) != "Development":
            raise InvalidRequest(
                f"`account` is missing: give the secret of the paying account on the chain at {client.url}"
            )
    except ProxyFailed:
        raise
    except NodeUnreachable:
        advice = f"start a development chain with `solvent dev`, or set {URL_VARIABLE}"
        raise NodeUnreachable(f"no node answers at {client.url}: {advice}") from None
    account = account or DEVELOPMENT_ACCOUNT
    return seed_of(account) if isinstance(account, str) else require_seed(account), client


def submit(
    source: Source | TrainingConfig, *, budget: float | str, plan: Plan = SINGLE, request: Request = USUAL,
    name: str = "", account: str | bytes | None = None, node: Client | str | None = None,
) -> Run:  # fmt: skip
    """Start a run, and return it once its first tasks are on chain. Iterate over it, or call `Run.result`.

    :param source: a `TrainingConfig`, a task file, or a compiled folder or its URL.
    :param budget: the most to pay, in SOLV, as ``2`` or ``"2 SOLV"``. It covers tasks, transaction fees and holders.
    :param plan: `Single`, `Parts`, `Shards`, `Sweep`, or one of your own.
    :param request: the terms of each task, such as audits, mode and readers.
    :param name: the run's name, by default the file's. If it is taken, a number is added.
    :param account: the secret of the account that pays; on a development chain ``//Submitter`` by default.
    :param node: a node's URL or a `Client`; by default ``SOLVENT_URL``, or the node on this machine.
    :raises BudgetExceeded: before anything is paid, if the plan may cost more than the budget.
    :raises SolventError: the other errors of `Submitter.submit`.
    """
    limit = parse_solv(budget, "budget")
    run = Run.create(*connect(account, node), source, plan, request, name)
    if run.client is not node:
        weakref.finalize(run, run.client.close)
    if run.quote.total > limit:
        raise BudgetExceeded(
            f"it may cost {show_amount(run.quote.total, 'up')}, more than `budget` {format_amount(limit)}"
        )
    log_warnings(run.quote.promises)
    run.start(limit)
    run.submit_round()
    return run


def _log_new_estimate(cause: str, promises: Sequence[Promise]) -> None:
    log(" ".join([f"{cause}, so this replaces the estimate.", *describe_promises(promises)]))


class Run:
    """A training on the network, from `submit` or `Run.open`. Iterating advances it and yields its events.

    Nothing is paid between two events. Tasks on chain continue without a process, and `Run.open` resumes. Mutable.
    """

    def __init__(self, seed: bytes, client: Client, folder: Path, journal: Journal, compile_for: Compile) -> None:
        self.client, self.folder, self.journal, self._seed = client, folder, journal, seed
        self.request = _read_request(journal.request)
        self.builder = make_builder(read_plan(journal), client, folder, self.request, compile_for)
        self.plan = self.builder.plan
        journal.plan = describe_plan(self.plan)
        if journal.steps is not None:
            self.builder.schedules = {"": range(*journal.steps)}
        self.threads, self.patience = 1, 1.0
        """Threads that score models; how long stragglers get, as a multiple of what the required tasks took."""
        self._seen: dict[bytes, tuple[Snapshot, float]] = {}
        self._misses, self._replaced = Counter[tuple[bytes, bytes]](), set[tuple[int, str]]()
        self._began, self._deadline = time.monotonic(), math.inf

    @classmethod
    def create(  # noqa: PLR0913 - who pays, what for, and how
        cls, seed: bytes, client: Client, source: Source | TrainingConfig | Compile, plan: Plan = SINGLE,
        request: Request = USUAL, name: str = "", steps: int | None = None, batch_size: int | None = None,
    ) -> Run:  # fmt: skip
        """Compile a run without paying; read its `quote`, then `start` it, or it is discarded.

        ``seed`` is the payer's, and ``steps`` and ``batch_size`` override the file's. The other arguments are those of
        `submit`. Raises `InvalidRequest`, `CaptureFailed` or `NotMeasurable`.
        """
        if not isinstance(plan, Plan) or not isinstance(plan.rule, Rule):
            raise InvalidRequest(f"`plan` is {plan!r}; it must be a plan, such as Parts(200, until=Rule(accuracy=0.9))")
        if isinstance(source, str) and is_url(source):
            request = replace(request, hosting=replace(request.hosting, folder=source))
        request = patiently(client, partial(with_limit, client, request))
        compile_for = (
            source if callable(source) else partial(_compile_source, client, request, source, steps, batch_size)
        )
        compile_for = partial(_compile_for_network, client, request, compile_for)
        with ExitStack() as undo:
            name, lock = patiently(client, partial(claim_name, name or suggest_name(source), client))
            undo.callback(lock.close)
            journal = Journal(
                name, client.genesis_hash(), account_of(seed), client.url, describe_plan(plan),
                describe_request(request), secrets.randbits(62) if request.seed is None else request.seed,
            )  # fmt: skip
            data_path("runs").mkdir(parents=True, exist_ok=True)
            folder = Path(tempfile.mkdtemp(prefix="", dir=data_path("runs")))
            undo.callback(shutil.rmtree, folder)
            run = cls(seed, client, folder, journal, compile_for)
            plan.rule.require_measurable(run.builder.bundle)
            run._take_census()
            undo.pop_all()
        weakref.finalize(run, _discard_unless_started, folder)
        weakref.finalize(run, lock.close)
        return run

    @classmethod
    def open(cls, name: str | Path, account: str | bytes | None = None, node: Client | str | None = None) -> Run:
        """Open a local run by its name or folder. ``account`` is as in `submit`; ``node`` defaults to the run's own.

        :raises InvalidRequest: if there is no such run, or it belongs to another account or chain.
        :raises JournalUnreadable: if its journal is damaged.
        """
        folder = name if isinstance(name, Path) else next((k for k, v in list_runs().items() if v.name == name), None)
        if folder is None:
            raise InvalidRequest(f"no run on this machine is called {name!r}; `solvent task list` shows them")
        journal = Journal.read(folder)
        seed, client = connect(account, node or os.environ.get(URL_VARIABLE, journal.url))
        if account_of(seed) != journal.account:
            raise InvalidRequest(f"run {journal.name!r} is paid by {to_ss58(journal.account)}: give its secret")
        if client.genesis_hash() != journal.chain:
            raise InvalidRequest(
                f"run {journal.name!r} is on another chain than {client.url}; it began at {journal.url}"
            )
        run = cls(seed, client, folder, journal, open_compiled)
        if client is not node:
            weakref.finalize(run, client.close)
        return run

    @property
    def name(self) -> str:
        """The run's local name, which `open` takes."""
        return self.journal.name

    @cached_property
    def quote(self) -> Quote:
        """The run's maximum cost, round by round, excluding adopted tasks."""
        begun = [one for one in self.journal.get_round(0).values() if one.is_adopted]
        specs = [take_snapshot(self.client, one.task).task.spec for one in begun]
        done = [Round({"": Finished(Job(0), b"", spec.first_step + spec.steps)}) for spec in specs]
        with stage("pricing"):
            return patiently(self.client, partial(self.builder.quote, done))

    def adopt(self, task: bytes, spec: TaskSpec, earlier: Mapping[bytes, int] | None = None) -> None:
        """Before `start`, adopt a task that may be on chain. ``earlier`` has its ancestors' costs, in nano-SOLV."""
        entries, is_known = self.journal.entries, self.client.read(tasks.TASKS, task) is not None
        entries += [Entry(-1, "", "", one, 0, paid=paid, is_adopted=True) for one, paid in (earlier or {}).items()]
        entries.append(Entry(0, "", self.name, task, 0, b"" if is_known else codec.encode(spec), is_adopted=is_known))
        self.journal.steps = spec.first_step, min(self.request.start.until or spec.scalar_rows, spec.scalar_rows)
        self.builder.schedules = {"": range(*self.journal.steps)}
        base, until = spec.base or None, self.request.start.until
        start = Start(None, base, None, until) if spec.init_program else Start(base, None, spec.first_step, until)
        self.journal.request = describe_request(replace(self.request, start=start))  # in case it must be done again

    def start(self, limit: int, covers_fees: bool = True, **extras: str) -> None:
        """Write the journal with a budget of ``limit`` nano-SOLV, which includes fees if ``covers_fees``."""
        journal = self.journal
        journal.limit, journal.covers_fees, journal.extras = limit, covers_fees, extras
        self._save()

    @contextmanager
    def editing(self) -> Iterator[Journal]:
        """Lock and yield the journal, and save it when the ``with`` block ends. Raises `RunBusy`."""
        with locked(self.folder, self.name):
            self.journal = Journal.read(self.folder)
            yield self.journal
            self._save()

    def set_budget(self, budget: float | str) -> None:
        """Set the budget, in SOLV, including fees and what has been paid. Raises `InvalidRequest` or `RunBusy`."""
        with self.editing() as journal:
            journal.set_budget(parse_solv(budget, "budget"))

    def retry(self) -> None:
        """Mark the current round's failed, expired or cancelled tasks for resubmission. Raises `RunBusy`.

        If one has expired, the workers that it waited for may be gone, so the run continues with today's workers, and
        logs what they guarantee.
        """
        with self.editing() as journal:
            has_expired = False
            for entry in journal.get_round(len(journal.rounds)).values():
                task = self.client.read(tasks.TASKS, entry.task)
                entry.is_dropped = task is not None and task.status in tasks.OVER and task.status not in PROVEN
                has_expired |= task is not None and task.status == tasks.TaskStatus.EXPIRED
            if has_expired:
                self._take_census(self.builder.census.may_split)
        if has_expired:
            _log_new_estimate("A task has expired", patiently(self.client, self._list_promises))

    def _list_promises(self) -> list[Promise]:
        """Return what the tasks of the current round guarantee."""
        return [self.builder.price(job, self.journal.rounds)[0].promise for job in self._jobs()]

    def _take_census(self, may_split: bool = True) -> None:
        census = patiently(self.client, partial(take_census, self.client, self.journal.account, may_split))
        write_census(census, self.folder)
        self.builder.reprice(census)

    def __iter__(self) -> Iterator[Event]:
        return self.follow()

    def follow(self, timeout: float | None = None) -> Generator[Event, None, None]:
        """Advance the run and yield its events, until it ends or ``timeout`` seconds pass.

        Raises `PartFailed`, `RunBusy`, `BudgetExceeded`, or the other errors of `submit`.
        """
        return self._repeat(self._advance, timeout)

    def submit_round(self) -> list[bytes]:
        """Submit the current round without waiting for it, and return its task ids. Raises as `follow`."""
        for event in self._repeat(self._submit_round, None):
            if isinstance(event, Waiting):
                log(event)
        return [entry.task for entry in self.journal.get_round(len(self.journal.rounds)).values()]

    def rounds(self, timeout: float | None = None) -> Iterator[RoundFinished]:
        """Advance the run as `follow` does, but yield only finished rounds, and log delays."""
        for event in self.follow(timeout):
            if isinstance(event, RoundFinished):
                yield event
            elif isinstance(event, Waiting | TaskReplaced):
                log(event)

    def result(self, timeout: float | None = None) -> Trained:
        """Finish the run, and return the model. Raises `WaitTimedOut` after ``timeout`` seconds, or as `follow`."""
        deque(self.rounds(timeout), maxlen=0)
        if not self.journal.is_finished:
            raise WaitTimedOut(f"run {self.name!r} is not finished after {timeout:g} seconds")
        return self.trained(self.journal.rounds[-1].ranking[0])

    def certify(self, folder: Path | str, timeout: float | None = None) -> Trained:
        """Return the `result`, after writing the model with its certificate and model card to a folder."""
        (trained := self.result(timeout)).certify(folder, self.client)
        return trained

    def trained(self, finished: Finished) -> Trained:
        """Return the model of a finished task."""
        bundle = kept_bundle(finished.task) or keep_bundle(self.builder.bundles[finished.job.variant], finished.task)
        return Trained(finished.task, patiently(self.client, partial(self.builder.read_end, finished)).end, bundle)

    def _save(self) -> None:
        self.journal.write(self.folder)

    def _repeat(self, step: Callable[[], Steps], timeout: float | None) -> Generator[Event, None, None]:
        from solvent.ml.submitter.outputs.delivery import Delivery

        with locked(self.folder, self.name):
            self.journal = Journal.read(self.folder)  # another process may have advanced it
            self._budget = Budget(self.client, self.journal, self._save, public_key(self._seed))
            self._keys = KeyWatch.of_readers(self.client, self._seed, self.request.readers, self._budget)
            self._delivery = Delivery(self.client, self._seed, self._budget, self.builder.fetch)
            self._watcher = Watcher(self.client)
            yield from repeat(self.client, step, timeout)

    def _jobs(self) -> Sequence[Job]:
        return self.plan.next(self.builder.schedules, self.journal.rounds)

    def _advance(self) -> Steps:
        """Do all that can be done now, and return whether the run is finished."""
        journal = self.journal
        while not journal.is_finished:
            if not self._budget.recover():
                return False
            unsettled = yield from self._check_proofs()
            self._require_finite()
            if not (jobs := self._jobs()):
                journal.is_finished = not unsettled
                if unsettled:
                    yield from self._report(unsettled[-1], take_snapshot(self.client, unsettled[-1].task))
                    self._keys.look()
                    return False
                self._save()
            elif not ((yield from self._submit_round()) and (yield from self._collect(jobs))):
                return False
        yield RunFinished(journal.rounds[-1].ranking[0].task, journal.paid, journal.fees)
        return True

    def _submit_round(self) -> Steps:
        if not self._budget.recover():
            return False
        for job in self._jobs():
            entry = self.journal.get_round(len(self.journal.rounds)).get(job.key)
            if entry is None or entry.spec:
                entry = self._submit_once(job, entry)
                yield TaskSubmitted(entry.name, entry.task)
        return True

    def _submit_once(self, job: Job, entry: Entry | None) -> Entry:
        """Submit a job's task, or complete its submission if it already has an ``entry``."""
        client, journal, done = self.client, self.journal, self.journal.rounds
        fees = self.builder.price(job, done)[1] if entry is None and journal.covers_fees else 0
        bundle, (offer, locations, state), seed = self.builder.prepare(job, done, journal.seed)
        chosen = find_chosen(client, self.request.readers, journal.account)
        if entry is None:
            require_kept_private(client, offer.spec, chosen)
            self._budget.require(offer.estimate.escrow, fees, "the next task")
            spec = offer.spec if offer.spec.first_step else _seeded(offer.spec, seed)
            if chosen is not None:
                spec, chosen = seal_samples(client, self._seed, offer.bundle, spec, chosen)
            entry = Entry(len(done), job.key, self.name + self.builder.name(job, len(done)), b"", 0)
            journal.entries.append(entry)
        else:
            spec = codec.decode(entry.spec, TaskSpec)
            chosen = chosen and chosen._replace(keys=kept_keys(entry.task))
            # An interrupted submission keeps its spec, or it could be paid twice. That spec may have another pool.
            if AUDIT_TERMS(spec) != AUDIT_TERMS(offer.spec):
                offer = offer_as_is(client, offer.bundle, spec, offer.options, self.request, self.builder.census)
                _log_new_estimate("An interrupted task keeps its terms", [offer.promise])

        def record(spec: TaskSpec) -> None:
            entry.task, entry.spec, entry.escrow = task_id(spec), codec.encode(spec), offer.estimate.escrow
            self._save()
            keep_bundle(bundle, entry.task)
            training = journal.extras.get("training", "")
            note = Note(entry.name, journal.chain.hex(), time.time(), training, training and entry.spec.hex())
            write_note(entry.task, note)

        record(spec)
        later = self.quote.rounds[len(done) + 1 :] if job.is_interim else []  # these may start before it settles
        at_risk = sum(one.offer.estimate.escrow + one.fees for each in later for one in each)
        at_risk *= not offer.options.challenge_blocks  # the wait is priced by the stake, which a value would raise
        options = codec.replace(offer.options, value=find_value(client, spec, offer.estimate, at_risk))
        submit_bundle(
            client,
            self._seed,
            offer.bundle,
            spec,
            locations,
            state,
            chosen,
            self._budget,
            record,
            options,
            offer.promise.requirements,
        )
        calls = self.builder.complete(entry.task, job, done, bundle)
        for outcome in send_all(self._budget, self._seed, "proofs", calls):
            require_accepted(outcome, f"the lineage of task {entry.name}")
        if (public := journal.extras.get("public")) and client.read(tasks.NAMES, entry.task) is None:
            suffix = self.builder.name(job, len(done))
            outcome = send_and_wait(self._budget, self._seed, "tasks", tasks.Name(entry.task, public + suffix))
            require_accepted(outcome, f"the name of task 0x{entry.task.hex()}, which is on chain")
        entry.spec = b""
        self._save()
        return entry

    def _report(self, entry: Entry, snapshot: Snapshot) -> Iterator[Event]:
        last, when = self._seen.get(entry.task, (None, 0.0))
        if last != snapshot or time.monotonic() - when >= REPORT_SECONDS:
            self._seen[entry.task] = snapshot, time.monotonic()
            if ENDS in snapshot.task.spec.scalar_names:
                bundle = self.builder.bundles.get(entry.key, self.builder.bundle)
                snapshot = replace(snapshot, update_ends=bundle.update_ends)
            yield TaskProgress(entry.name, entry.key, snapshot)

    def _collect(self, jobs: Sequence[Job]) -> Steps:
        """Poll the current round's tasks, and return whether the round has finished."""
        number, required = len(self.journal.rounds), self.plan.count_required(len(jobs))
        entries, arrived, lost = self.journal.get_round(number), dict[str, Finished](), dict[Job, str]()
        self._keys.look()
        snapshots = self._watcher.look([entries[job.key].task for job in jobs])
        for job in jobs:
            entry = entries[job.key]
            if (snapshot := snapshots[entry.task]) is None:
                continue
            yield from self._report(entry, snapshot)
            spec, status = snapshot.task.spec, snapshot.task.status
            is_here = yield from self._delivery.look(entry.task)
            is_due = status in PROVEN and (snapshot.over or (job.is_interim and is_here))
            end = find_end(self.client, entry.task) if is_due else None
            if end is not None and (yield from self._download(entry, end)):
                arrived[job.key] = Finished(job, entry.task, spec.first_step + spec.steps, end.root, snapshot.loss)
            elif snapshot.over and (end is None or self._misses[entry.task, end.root] >= DOWNLOAD_LOOKS):
                failure = snapshot.failure and f": {snapshot.failure}"
                lost[job] = "has a state that cannot be fetched" if end else f"ended as {status}{failure}"
        for job in [one for one in lost if len(arrived) < required and one.is_interim]:
            if (number, job.key) not in self._replaced:
                self._replaced.add((number, job.key))
                entries[job.key].is_dropped = True
                self._save()
                yield TaskReplaced(entries[job.key].name, lost.pop(job))
        if len(jobs) - len(lost) < required:
            job, reason = lost.popitem()
            entry, task = entries[job.key], self._seen[entries[job.key].task][0].task
            cost = show_amount(paid_for(task))
            raise PartFailed(f"{entry.name}, task 0x{entry.task.hex()}, {reason}; that cost {cost}", task.spec)
        now = time.monotonic()
        if len(arrived) >= required:
            self._deadline = min(self._deadline, now + self.patience * (now - self._began))
        if len(arrived) < required or (len(arrived) + len(lost) < len(jobs) and now < self._deadline):
            return False
        with stage("scoring"):
            finished = replace(self.builder.score(arrived, self.threads), seconds=now - self._began)
        self._note_costs()
        self.journal.rounds.append(finished)
        self._save()
        self.builder.release(self.journal.rounds)
        for one in (one for done in self.journal.rounds[-2:-1] for one in done.tasks.values()):
            if not self.plan.keeps_states:
                forget_end(one.task)
        self._began, self._deadline = time.monotonic(), math.inf
        yield RoundFinished(number, self.builder.title(number, finished), finished, len(jobs) - len(arrived))
        return True

    def _download(self, entry: Entry, end: End) -> Steps:
        """Return whether a task's final state is here. A proof is not enough: its solver may withhold the state."""
        key = entry.task, end.root
        try:
            if (self._misses[key] + 1).bit_count() == 1:
                self.builder.fetch(entry.task, end)
                return True
        except SolventError as error:
            if is_transient(error) or isinstance(error, NoResult):  # such as a key that is missing here
                raise
            if not self._misses[key]:
                yield Waiting(f"The state of {entry.name} cannot be fetched ({error}); trying again.")
        self._misses[key] += 1
        return False

    def _note_costs(self) -> None:
        """Journal the costs of ended tasks, which frees the rest of their escrow in the budget."""
        for entry in [one for one in self.journal.entries if one.paid is None and (one.is_dropped or not one.spec)]:
            task = self.client.read(tasks.TASKS, entry.task)
            if task is not None and task.status in tasks.OVER and look(self.client, entry.task):
                entry.paid = paid_for(task)
                self._save()

    def _check_proofs(self) -> Generator[Event, None, list[Entry]]:
        """Return finished rounds' unsettled tasks. On a refuted proof, roll back and cancel later unstarted tasks."""
        self._note_costs()
        journal, unsettled = self.journal, []
        entries = {entry.task: entry for entry in journal.entries}
        for number, one in [(number, one) for number, done in enumerate(journal.rounds) for one in done.tasks.values()]:
            entry = entries[one.task]
            if entry.is_settled or not one.job.is_interim:
                continue
            end = find_end(self.client, one.task)
            if end is not None and end.root == one.root:
                entry.is_settled = entry.paid is not None
                unsettled += [] if entry.is_settled else [entry]
                continue
            take_snapshot(self.client, one.task)  # a node that does not know the task refutes nothing
            for later in [other for other in journal.entries if other.round > number and not other.is_dropped]:
                task = self.client.read(tasks.TASKS, later.task)
                later.paid = 0 if task is None and later.spec else later.paid
                if task is not None and task.status == tasks.TaskStatus.POOLED:
                    with suppress(BudgetExceeded):  # then it is trained, for the escrow that is counted already
                        send_and_wait(self._budget, self._seed, "tasks", tasks.Cancel(later.task))
            for later in journal.entries:
                later.is_dropped |= later.round > number
            del journal.rounds[number:]
            self._began, self._deadline = time.monotonic(), math.inf
            self._save()
            yield TaskReplaced(entry.name, "has a refuted proof")
            return (yield from self._check_proofs())
        return unsettled

    def _require_finite(self) -> None:
        """Raise `PartFailed` if every model of the last round has diverged, so that more steps would be wasted."""
        last = [one for done in self.journal.rounds[-1:] for one in done.tasks.values() if not one.job.is_interim]
        if last and self.plan.is_scored and not any(math.isfinite(one.loss or 0) for one in last):
            spec = take_snapshot(self.client, last[0].task).task.spec
            raise PartFailed("the training diverged (the loss is not finite): lower the learning rate", spec)


def _compile_source(  # noqa: PLR0913 - the arguments of `Run.create`, and those of `Compile`
    client: Client,
    request: Request,
    source: Source | TrainingConfig,
    steps: int | None,
    batch_size: int | None,
    folder: Path,
    shards: int,
    overrides: Sequence[str],
) -> Bundle:
    """Compile a source into a run's folder, in the form that resumes the task which ``request`` continues."""
    given = compile_into(source, request.hosting.reach, steps, batch_size, folder, shards, overrides)
    if not isinstance(source, str | Path | training.bundle.Bundle):  # 0.2.0 had no `TrainingConfig`
        return given
    recompile = plan_recompile(source, steps, batch_size, *overrides)
    return patiently(client, partial(match_base, client, request.start, given, recompile, folder))


def _compile_for_network(
    client: Client, request: Request, compile_for: Compile, folder: Path, shards: int, overrides: Sequence[str]
) -> Bundle:
    """Compile a bundle of a new run, fix the format of its weights for all rounds, and move them into the cache."""
    limit, given = read_limit(), compile_for(folder, shards, overrides)
    given.require_weights()
    bundle = patiently(client, partial(choose_halves, client, given, request))
    bundle = without_configuration(bundle) if request.readers else bundle
    if given.folder == folder:
        settle_folder(given, bundle)
        prune_weights(limit)
    return bundle


def _discard_unless_started(folder: Path) -> None:
    if not (folder / JOURNAL_FILE).exists():
        shutil.rmtree(folder, ignore_errors=True)


def _seeded(spec: TaskSpec, seed: int) -> TaskSpec:
    """Return a spec whose weights, dropout and sample order follow from a seed, however often it is prepared."""
    order = choose_order(spec.scalar_names, hash_tagged(b"solvent:order", seed.to_bytes(8) + spec.start))
    return codec.replace(spec, seed=seed, data=codec.replace(spec.data, order_seed=order))


def describe_plan(plan: Plan) -> tuple[str, dict[str, Any]]:
    """Return a plan as a journal holds it."""
    return f"{type(plan).__module__}:{type(plan).__qualname__}", msgspec.to_builtins(plan)


def read_plan(journal: Journal) -> Plan:
    """Return a journal's plan. Raises `InvalidRequest` if its class cannot be imported."""
    try:
        plan: Plan = msgspec.convert(journal.plan[1], pkgutil.resolve_name(journal.plan[0]))
    except (ImportError, AttributeError) as error:
        raise InvalidRequest(
            f"run {journal.name!r} needs its plan {journal.plan[0]} to be importable: {error}"
        ) from None
    return plan


def describe_request(request: Request) -> dict[str, Any]:
    """Return a request as a journal holds it."""
    start, base = request.start, request.start.base
    named = {"continues" if start.continues else "fine_tunes": base.hex()} if base else {}
    return asdict(request) | {"start": asdict(start) | named}


def _read_request(stored: Mapping[str, Any]) -> Request:
    start: Any = {name: bytes.fromhex(one) if isinstance(one, str) else one for name, one in stored["start"].items()}
    hosting, readers = msgspec.convert(stored["hosting"], Hosting), tuple(stored["readers"])
    known = {one.name: stored[one.name] for one in fields(Request) if one.name in stored}  # as of any release
    return Request(**{**known, "start": Start(**start), "hosting": hosting, "readers": readers})
