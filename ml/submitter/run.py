"""`Run` prices, submits, follows and resumes a training, for any plan.

`Run.create` compiles the training, `Run.quote` prices it, and `Run.start` writes its journal. None of them pays.
Iterating over the run then calls `Run._advance` after every block, until the plan has no more jobs. Start reading
there: it shows the stages in order.

Each stage compares the journal with the chain, and does what is missing. So it can be repeated at any point: after an
error of the node, or by another process after a crash. `solvent.ml.submitter.engine.pay_once` explains why that does
not pay twice.
"""

from __future__ import annotations

import math
import os
import secrets
import shutil
import tempfile
import weakref
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING

from solvent.amounts import format_amount, show_amount
from solvent.client import Client
from solvent.errors import START_A_CHAIN, NodeUnreachable, ProxyFailed, WaitTimedOut
from solvent.extrinsics.arguments import require_seed
from solvent.keys import ProxySeed, account_of, read_seed
from solvent.machine.directories import data_path
from solvent.ml.backend.acceptance import read_accept
from solvent.ml.backend.inputs.kept_bundles import keep_bundle, kept_bundle
from solvent.ml.backend.trained_state import describe_divergence
from solvent.ml.progress import stage
from solvent.ml.submitter.accounting.journal import (
    BEFORE_THE_RUN,
    JOURNAL_FILE,
    Entry,
    EntryState,
    Journal,
    describe_plan,
    describe_request,
    find_run_by_name,
    locked,
    read_plan,
    read_request,
)
from solvent.ml.submitter.accounting.payment_record import may_be_pruned
from solvent.ml.submitter.accounting.task_names import claim_name, suggest_name
from solvent.ml.submitter.engine import collector
from solvent.ml.submitter.engine.adoption import adopt_task
from solvent.ml.submitter.engine.builder import Compile, make_builder
from solvent.ml.submitter.engine.compilation import make_compiler
from solvent.ml.submitter.engine.context import RunContext
from solvent.ml.submitter.engine.dev_admission import wait_for_own_workers
from solvent.ml.submitter.engine.early_refusal import compile_within_budget
from solvent.ml.submitter.engine.node_space import RoundSizes, has_space_for_round, measure_run, require_node_space
from solvent.ml.submitter.engine.pay_once import log_new_estimate, submit_jobs
from solvent.ml.submitter.engine.publication import require_consent, with_consent
from solvent.ml.submitter.engine.quote import Quote
from solvent.ml.submitter.engine.settlement import InterimProofs, check_interim_proofs, record_costs, roll_back
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest, NotMeasurable, PartFailed
from solvent.ml.submitter.events import Event, RoundFinished, RunFinished, TaskReplaced
from solvent.ml.submitter.matching.detection_guarantee import Guarantee, log_warnings
from solvent.ml.submitter.matching.missing_workers import find_shortage
from solvent.ml.submitter.matching.worker_snapshot import take_worker_snapshot, write_worker_snapshot
from solvent.ml.submitter.plan import ONLY_JOB, ONLY_VARIANT, Finished, Job, Plan, Round, Rule, Single
from solvent.ml.submitter.pricing.audit_level import choose_assurance, with_assurance_of
from solvent.ml.submitter.pricing.task_runtime import require_task_runtime
from solvent.ml.submitter.pricing.task_terms import with_price_limit
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request, parse_solv
from solvent.ml.submitter.retry import Waiting, log, patiently, repeat
from solvent.ml.submitter.tasks.keepers import advise_on_absence
from solvent.ml.submitter.tasks.results import PROVEN, Trained
from solvent.ml.submitter.tasks.settled_audits import require_audited
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.submitter.tasks.task_files import is_url, open_compiled
from solvent.ml.training import compiler_version
from solvent.reads.proven import expect_development_chain
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import TaskSpec

if TYPE_CHECKING:
    from solvent.ml.capture.config import TrainingConfig
    from solvent.ml.submitter.tasks.task_files import Source
    from solvent.ml.training.tensors import Tensors

URL_VARIABLE = "SOLVENT_URL"
DEFAULT_URL = "http://127.0.0.1:9944"
DEVELOPMENT_ACCOUNT = "//Submitter"
SINGLE = Single()
Steps = Generator[Event, None, bool]
"""One attempt to advance a run. It yields events, and returns False if it must be repeated after the next block."""


def submit(  # noqa: PLR0913 - what to train, and how to pay for it
    source: Source | TrainingConfig,
    *,
    budget: float | str,
    plan: Plan = SINGLE,
    request: Request = DEFAULT_REQUEST,
    name: str = "",
    account: str | bytes | None = None,
    node: Client | str | None = None,
    public: bool = False,
    accept: str | Iterable[str] = (),
) -> Run:
    """Start a run, and return it once its first tasks are on chain. Iterate over it, or call `Run.result`.

    :param source: a `TrainingConfig`, a task file, or a compiled folder or its URL. Or a folder that was
        certified locally with ``include_data=True``, as by `solvent.record`: the network then gives the same bits.
    :param budget: the most to pay, in SOLV, as ``2`` or ``"2 SOLV"``. It covers tasks, transaction fees and holders'
        pay.
    :param plan: `Single`, `Parts`, `Shards`, `Sweep`, or one of your own.
    :param request: the terms of each task, such as its mode, its audits, and which workers may read it.
    :param name: the run's name, by default the file's. If it is taken, a number is added.
    :param account: the paying account's secret, or ``@FILE``; on a development chain ``//Submitter`` by default.
    :param node: a node's URL or a `Client`; by default ``SOLVENT_URL``, or the node on this machine.
    :param public: as in `solvent.train`.
    :param accept: the known differences that you allow, as in `solvent.train`.
    :raises BudgetExceeded: before anything is paid, if the plan may cost more than the budget.
    :raises InvalidRequest: if the arguments conflict or are out of range, or the task would be published unasked.
    :raises CaptureFailed: if the task file does not compile.
    :raises KnownDifference: if the task would differ from its file in a way that ``accept`` does not name.
    :raises TaskTooLarge: if the programs do not fit in a block.
    :raises IncompatibleStart: if the task to continue has not settled, or does not match.
    :raises ChainRefused: if the chain rejects a call.
    :raises ClientError: such as `InsufficientBalance` or `NodeUnreachable`.
    """
    limit = parse_solv(budget, "budget")
    request = with_consent(request, public)
    secret_key, client = connect(account, node)

    def require_affordable(run: Run) -> None:
        if run.quote.total > limit:
            maximum = show_amount(run.quote.total, "up")
            raise BudgetExceeded(f"it may cost {maximum}, more than `budget` {format_amount(limit)}")

    with ExitStack() as owned:
        if client is not node:
            owned.callback(client.close)
        require_consent(client, request)
        patiently(client, partial(require_task_runtime, client))
        create = partial(Run.create, secret_key, client, source, plan, request, name, accept=accept)
        run = compile_within_budget(client, request, plan, limit, create, require_affordable)
        require_affordable(run)
        weakref.finalize(run, owned.pop_all().close)
    log_warnings(run.quote.guarantees)

    run.start(limit)
    if advice := advise_on_absence(client, run.submit_round()).text:
        log(advice)
    return run


class Run:
    """A training on the network, from `submit` or `Run.open`. Iterating advances it and yields its events.

    The run pays nothing while your code handles an event. If your process ends, the tasks that are on chain continue,
    and `Run.open` resumes the run. Mutable.
    """

    def __init__(self, seed: bytes, client: Client, folder: Path, journal: Journal, compile_for: Compile) -> None:
        self._secret_key = seed
        self.client = client
        self.folder = folder
        self.journal = journal
        self.request = read_request(journal)
        is_proxy = isinstance(seed, ProxySeed)
        self.builder = make_builder(read_plan(journal), client, folder, self.request, compile_for, is_proxy=is_proxy)
        # A builder may fill in the plan's defaults, such as the number of rounds. A resumed run must use the same.
        self.plan = self.builder.plan
        journal.plan = describe_plan(self.plan)
        if journal.steps is not None:
            self.builder.schedules = {ONLY_VARIANT: range(*journal.steps)}
        self.threads = 1
        """The number of threads that score models."""
        self.patience = 1.0
        """A factor that sets how long a round waits for its slowest tasks. The wait begins once `Plan.count_required`
        tasks have finished. With 0.5, it lasts half as long as those tasks took. The round then ends without the rest.
        """
        self._collector = collector.Collector()

    # --- Creating and opening a run. Nothing here pays.

    @classmethod
    def create(  # noqa: PLR0913 - who pays, what for, and how
        cls,
        seed: bytes,
        client: Client,
        source: Source | TrainingConfig | Compile,
        plan: Plan = SINGLE,
        request: Request = DEFAULT_REQUEST,
        name: str = "",
        steps: int | None = None,
        batch_size: int | None = None,
        former_name: str = "",
        *,
        accept: str | Iterable[str] = (),
    ) -> Run:
        """Compile a run without paying. Read its `quote`, then `start` it. A run that is never started is discarded.

        ``seed`` is the payer's secret key. ``steps`` and ``batch_size`` override the file's. ``former_name`` is a
        second name by which the run can be opened. The rest is as in `submit`. Raises `InvalidRequest`,
        `CaptureFailed`, `KnownDifference` or `NotMeasurable`.
        """
        if not isinstance(plan, Plan) or not isinstance(plan.rule, Rule):
            raise InvalidRequest(f"`plan` is {plan!r}; it must be a plan, such as Parts(200, until=Rule(accuracy=0.9))")
        if isinstance(source, str) and is_url(source):
            request = replace(request, hosting=replace(request.hosting, folder=source))
        wait_for_own_workers(client)
        has_two_names = former_name not in ("", name)
        compile_for = make_compiler(client, request, source, steps, batch_size, read_accept(accept))

        with ExitStack() as on_error:
            name, name_lock = patiently(client, partial(claim_name, name or suggest_name(source), client))
            on_error.callback(name_lock.close)
            journal = Journal(
                name=name,
                chain=client.genesis_hash(),
                account=account_of(seed),
                url=client.url,
                plan=describe_plan(plan),
                request=describe_request(request),
                seed=secrets.randbits(62) if request.seed is None else request.seed,
                compiler_version=compiler_version.CURRENT,
            )
            folder = _make_run_folder()
            on_error.callback(shutil.rmtree, folder)
            run = cls(seed, client, folder, journal, compile_for)
            plan.rule.require_measurable(run.builder.bundle)
            if plan.ranks_models and not all(bundle.record.test_samples for bundle in run.builder.bundles.values()):
                raise NotMeasurable("ranking the variants needs a test set: make DATA a pair (train, test)")
            request = replace(request, assurance=choose_assurance(request))
            # Workers may have come or gone during the compilation.
            run._set_request(patiently(client, partial(with_price_limit, client, request)))
            run._price_for_current_workers()
            if has_two_names:
                run._claim_former_name(former_name)
            on_error.pop_all()

        weakref.finalize(run, _discard_unless_started, folder)
        weakref.finalize(run, name_lock.close)
        return run

    @classmethod
    def open(cls, name: str | Path, account: str | bytes | None = None, node: Client | str | None = None) -> Run:
        """Open a local run by its name or folder. ``account`` is as in `submit`; ``node`` defaults to the run's own.

        :raises InvalidRequest: if there is no such run, or it belongs to another account or chain.
        :raises JournalUnreadable: if its journal is damaged.
        """
        folder = name if isinstance(name, Path) else find_run_by_name(name)
        if folder is None:
            raise InvalidRequest(f"no run on this machine is called {name!r}; `solvent task list` shows them")
        journal = Journal.read(folder)

        secret_key, client = connect(account, node or os.environ.get(URL_VARIABLE, journal.url))
        if account_of(secret_key) != journal.account:
            raise InvalidRequest(f"run {journal.name!r} is paid by {to_ss58(journal.account)}: give its secret")
        if client.genesis_hash() != journal.chain:
            raise InvalidRequest(
                f"run {journal.name!r} is on another chain than {client.url}; it began at {journal.url}"
            )

        first_task = journal.entries[0].task if journal.entries else None
        journal.request["assurance"] = with_assurance_of(client, read_request(journal), first_task).assurance
        run = cls(secret_key, client, folder, journal, open_compiled)
        if client is not node:
            weakref.finalize(run, client.close)
        return run

    @property
    def name(self) -> str:
        """The run's local name, which `open` takes."""
        return self.journal.name

    def _claim_former_name(self, preferred: str) -> None:
        """Before `start`, let the run also answer to a name. If that is taken, a number is added."""
        self.journal.former_name, name_lock = patiently(self.client, partial(claim_name, preferred, self.client))
        weakref.finalize(self, name_lock.close)

    @cached_property
    def quote(self) -> Quote:
        """The run's maximum cost, round by round, excluding tasks that were added with `adopt`."""
        paid_rounds = []
        for entry in self.journal.get_round(0).values():
            if entry.is_adopted:
                spec = take_snapshot(self.client, entry.task).task.spec
                last_step = spec.first_step + spec.steps
                paid_rounds.append(Round({ONLY_JOB: Finished(Job(until=0), task=b"", step=last_step)}))
        with stage("pricing"):
            return patiently(self.client, partial(self.builder.quote, paid_rounds))

    def replan(self, plan: Plan, request: Request) -> None:
        """Before `start`, divide the same compiled training in another way, or on other terms."""
        bundles = iter(self.builder.bundles.values())
        is_proxy = self.builder.is_proxy
        self.builder = make_builder(
            plan, self.client, self.folder, request, lambda *_: next(bundles), is_proxy=is_proxy
        )
        self.plan = self.builder.plan
        self.journal.plan = describe_plan(self.plan)
        self._set_request(request)

    def _set_request(self, request: Request) -> None:
        self.request = request
        self.builder.request = request
        self.journal.request = describe_request(request)
        vars(self).pop("quote", None)

    def adopt(self, task: bytes, spec: TaskSpec, earlier: Mapping[bytes, int] | None = None) -> None:
        """Use an existing task as this run's first task, so that it is not paid for again.

        Call this before `start`, for a task that was sent outside this run. The task may still be waiting for a block.
        If it has not reached the chain when the run advances, the run sends it and counts it in its budget.
        ``earlier`` has the costs of the tasks that it continues, in nano-SOLV, by task id.
        """
        for ancestor, paid in (earlier or {}).items():
            self.journal.entries.append(
                Entry(BEFORE_THE_RUN, ONLY_JOB, name="", task=ancestor, escrow=0, paid=paid, is_adopted=True)
            )
        is_on_chain = self.client.read(tasks.TASKS, task) is not None
        state = EntryState.SUBMITTED if is_on_chain else EntryState.SENDING
        adopt_task(self.journal, self.builder, task, spec, state)
        vars(self).pop("quote", None)

    def start(self, limit: int, **extras: str) -> None:
        """Write the journal with a budget of ``limit`` nano-SOLV, which includes transaction fees and holders' pay.

        ``extras`` are further texts to store in the journal. Raises `InvalidRequest` if the request needs ``readers``
        or ``public``.
        """
        for key, text in extras.items():
            if not isinstance(text, str):
                raise InvalidRequest(f"`{key}` is {text!r}; Run.start takes only texts besides the budget")
        if not self.journal.entries:
            require_consent(self.client, self.request)
            require_private_programs(self)
            patiently(self.client, partial(require_node_space, self.client, self._secret_key, self.quote, self.request))
        self.journal.limit = limit
        self.journal.extras = extras
        self.journal.write(self.folder)

    # --- Advancing a run. Only this pays.

    def __iter__(self) -> Iterator[Event]:
        return self.follow()

    def follow(self, timeout: float | None = None) -> Generator[Event, None, None]:
        """Advance the run and yield its events, until it ends or ``timeout`` seconds pass.

        Raises `PartFailed`, `RunBusy`, `BudgetExceeded`, or the other errors of `submit`. Raises `NoResult` if a task
        has settled without its whole audit.
        """
        return self._repeat(self._advance, timeout)

    def _repeat(self, step: Callable[[RunContext], Steps], timeout: float | None) -> Generator[Event, None, None]:
        """Lock the run, and call ``step`` now and after every block, until it returns True."""
        with locked(self.folder, self.name):
            self.journal = Journal.read(self.folder)  # another process may have advanced the run
            context = RunContext(self.client, self._secret_key, self.folder, self.journal, self.builder)
            yield from repeat(self.client, partial(step, context), timeout)

    def _advance(self, context: RunContext) -> Steps:
        """Take the run through its stages until it must wait for the chain. Return whether it is finished.

        The next call starts from the top, and so does a process that resumes the run. There is no separate path for
        recovery: the journal tells each stage what is done already.
        """
        journal = context.journal
        while not journal.is_finished:
            # 1. Resolve the calls that were sent, but whose outcome was not journaled. While one may still be in the
            # mempool, the chain does not show what has been paid, so nothing else may be sent.
            if not context.budget.recover():
                return False

            # 2. Check the finished rounds. Costs and proofs are read from the chain, so a crash loses nothing.
            interim = yield from self._check_finished_rounds(context)
            if interim.refuted is not None:
                continue
            self._require_not_diverged()

            # 3. Ask the plan for the current round. It is a pure function of the journaled rounds, so after a crash
            # it asks for the same jobs.
            jobs = context.list_jobs()
            if jobs and self._has_node_space(interim):
                # 4. Submit the jobs that the journal does not have as submitted. Each task is journaled first.
                yield from submit_jobs(context, jobs, lambda: self.quote)

                # 5. Wait for their models, score them and journal the round. Until that write, a crash only repeats
                # downloads and scoring.
                is_round_finished = yield from self._collector.collect(context, jobs, self.patience, self.threads)
                if not is_round_finished:
                    return False
            elif interim.unsettled:
                # 6. The plan has ended, but the model rests on proofs that can still be refuted. Wait for them.
                # So does a round for which the node has no room beside them.
                yield from self._report_unsettled(context, interim.unsettled[-1])
                return False
            else:
                journal.is_finished = True
                context.save()

        best = journal.rounds[-1].ranking[0]
        yield RunFinished(best.task, journal.paid, journal.fees, journal.has_storage)
        return True

    def _check_finished_rounds(self, context: RunContext) -> Generator[Event, None, InterimProofs]:
        """Journal the costs of the tasks that have ended, and roll the run back if an interim proof is refuted."""
        context.check_workers()
        record_costs(context)
        interim = check_interim_proofs(context)
        if interim.refuted is not None:
            roll_back(context, interim.refuted.round)
            self._collector.restart_clock()
            yield TaskReplaced(interim.refuted.name, "has lost its proof")
        return interim

    def _has_node_space(self, interim: InterimProofs) -> bool:
        """Return whether the current round need not wait for earlier ones to free their space on the node."""
        if not interim.unsettled or self.journal.current_entries:
            return True
        unsettled = [entry.task for entry in interim.unsettled]
        return has_space_for_round(self.client, self._secret_key, self._round_sizes, unsettled)

    @cached_property
    def _round_sizes(self) -> RoundSizes:
        return measure_run(self.quote)

    def _report_unsettled(self, context: RunContext, entry: Entry) -> Iterator[Event]:
        yield from self._collector.report(context, entry, take_snapshot(self.client, entry.task))
        context.key_watch.rotate_exposed()

    def check_proofs(self, waits: bool = False) -> Generator[Event, None, None]:
        """Roll back the rounds that depend on a refuted proof, without submitting a task.

        With ``waits=True``, also wait until the other proofs of the finished rounds have settled.
        """

        def check(context: RunContext) -> Steps:
            if not context.budget.recover():
                return False
            interim = yield from self._check_finished_rounds(context)
            if waits and interim.unsettled:
                yield from self._report_unsettled(context, interim.unsettled[-1])
                return False
            context.save()  # which proofs have settled
            return True

        return self._repeat(check, timeout=None)

    def _require_not_diverged(self) -> None:
        """Raise `PartFailed` if every model of the last round has diverged, so that more steps would be wasted."""
        if not self.plan.is_scored or not self.journal.rounds:
            return
        settled = [finished for finished in self.journal.rounds[-1].tasks.values() if not finished.job.is_interim]
        if settled and all(_has_diverged(finished) for finished in settled):
            spec = take_snapshot(self.client, settled[0].task).task.spec
            raise PartFailed("the training diverged (the loss is not finite): lower the learning rate", spec)

    def submit_round(self) -> list[bytes]:
        """Submit the current round without waiting for it, and return its task ids. Raises as `follow`."""
        for event in self._repeat(self._submit_current_round, timeout=None):
            if isinstance(event, Waiting):
                log(event)
        return [entry.task for entry in self.journal.current_entries.values()]

    def _submit_current_round(self, context: RunContext) -> Steps:
        """Do only the stages of `_advance` that submit. Return whether the round's tasks are on chain."""
        if not context.budget.recover():
            return False
        yield from submit_jobs(context, context.list_jobs(), lambda: self.quote)
        return True

    def rounds(self, timeout: float | None = None) -> Iterator[RoundFinished]:
        """Advance the run as `follow` does, but yield only finished rounds, and log what holds the run up."""
        for event in self.follow(timeout):
            if isinstance(event, RoundFinished):
                yield event
            elif isinstance(event, Waiting | TaskReplaced):
                log(event)

    # --- Results

    def result(self, timeout: float | None = None) -> Trained:
        """Finish the run, and return the model. Raises `WaitTimedOut` after ``timeout`` seconds, or as `follow`."""
        for _ in self.rounds(timeout):
            pass
        if not self.journal.is_finished:
            raise WaitTimedOut(f"run {self.name!r} is not finished after {timeout:g} seconds")
        finished_tasks = (finished for done in self.journal.rounds for finished in done.tasks.values())
        chosen = (finished for finished in finished_tasks if finished.task == self.journal.result)
        trained = self.trained(next(chosen, self.journal.rounds[-1].ranking[0]))
        patiently(self.client, partial(require_audited, self.client, trained.name, with_ancestors=True))
        if divergence := describe_divergence(trained):
            raise PartFailed(divergence, take_snapshot(self.client, trained.name).task.spec)
        return trained

    def certify(self, folder: Path | str, timeout: float | None = None, *, include_data: bool = False) -> Trained:
        """Return the `result`, after writing the model with its certificate and model card to a folder.

        :param include_data: as in `solvent.train`.
        """
        trained = self.result(timeout)
        trained.certify(folder, self.client, include_data=include_data)
        return trained

    def trained(self, finished: Finished) -> Trained:
        """Return the model of a finished task."""
        bundle = kept_bundle(finished.task)
        if bundle is None:
            bundle = keep_bundle(self.builder.bundles[finished.job.variant], finished.task)
        final_state = patiently(self.client, partial(self.builder.read_end, finished)).end
        return Trained(finished.task, final_state, bundle)

    def read_checkpoint(self, finished: Finished, step: int) -> Trained:
        """Return the model of a finished task after one of the steps in its `Job.checkpoints`."""

        def read() -> Tensors:
            return self.builder.open_checkpoints(self.builder.read_end(finished)).read(step)

        return replace(self.trained(finished), state=patiently(self.client, read))

    # --- Changing a run that has started

    @contextmanager
    def editing(self) -> Iterator[Journal]:
        """Lock and yield the journal, and save it when the ``with`` block ends. Raises `RunBusy`."""
        with locked(self.folder, self.name):
            self.journal = Journal.read(self.folder)
            yield self.journal
            self.journal.write(self.folder)

    def set_budget(self, budget: float | str) -> None:
        """Set the run's total budget, in SOLV. Transaction fees and what is already paid count towards it.

        Raises `InvalidRequest` or `RunBusy`.
        """
        with self.editing() as journal:
            journal.limit = parse_solv(budget, "budget")
            journal.covers_fees = True

    def retry(self) -> None:
        """Mark the current round's failed, expired, cancelled or pruned tasks for resubmission. Raises `RunBusy`.

        Workers may have left since the run was priced. So the run is priced again in two cases: if a task has expired,
        or if the network lacks the workers that a cancelled task requires. The run then logs how likely the current
        workers are to catch cheating.
        """
        cause = ""
        with self.editing() as journal:
            for entry in journal.current_entries.values():
                task = self.client.read(tasks.TASKS, entry.task)
                if task is None:
                    entry.is_dropped = may_be_pruned(self.client, journal, entry)
                    continue
                if task.status in tasks.OVER and task.status not in PROVEN:
                    entry.is_dropped = True
                if task.status == tasks.TaskStatus.EXPIRED:
                    cause = "A task has expired"
                elif task.status == tasks.TaskStatus.CANCELLED and find_shortage(self.client, entry.task, task):
                    cause = "A cancelled task lacks the workers that it required"
            if cause:
                self._price_for_current_workers()
        if cause:
            log_new_estimate(cause, patiently(self.client, self._list_guarantees))

    def _price_for_current_workers(self) -> None:
        """Store today's workers with the run, so that every later round and process sizes its audits for the same."""
        worker_snapshot = patiently(self.client, partial(take_worker_snapshot, self.client, self.journal.account))
        write_worker_snapshot(worker_snapshot, self.folder)
        self.builder.reprice(worker_snapshot)

    def _list_guarantees(self) -> list[Guarantee]:
        """Return what the tasks of the current round guarantee."""
        guarantees = []
        for job in self.plan.next(self.builder.schedules, self.journal.rounds):
            offer, _ = self.builder.price(job, self.journal.rounds)
            guarantees.append(offer.guarantee)
        return guarantees


def require_private_programs(run: Run) -> None:
    """Raise `InvalidRequest` if a new run is private, and its programs would publish what could be data."""
    from solvent.ml.backend.inputs.embedded_tensors import require_no_constants  # it needs NumPy

    if run.request.readers:
        for bundle in run.builder.bundles.values():
            require_no_constants(bundle)


def connect(account: str | bytes | None, node: Client | str | None) -> tuple[bytes, Client]:
    """Return the payer's secret key and a client. Raises `NodeUnreachable`, or `InvalidRequest` for no account."""
    node = node or os.environ.get(URL_VARIABLE, DEFAULT_URL)
    client = Client(node) if isinstance(node, str) else node
    if account is None and not _is_development_chain(client):
        raise InvalidRequest(
            f"`account` is missing: give the secret of the paying account on the chain at {client.url}"
        )
    if not account:
        expect_development_chain(client)
    account = account or DEVELOPMENT_ACCOUNT
    secret_key = read_seed(account) if isinstance(account, str) else require_seed(account)
    return secret_key, client


def _is_development_chain(client: Client) -> bool:
    try:
        chain_type: str = patiently(client, partial(client.call, "system_chainType"))
    except ProxyFailed:  # its message names the proxy, which is better advice
        raise
    except NodeUnreachable:
        advice = f"{START_A_CHAIN}. For another node, set {URL_VARIABLE}"
        raise NodeUnreachable(f"no node answers at {client.url}: {advice}") from None
    return chain_type == "Development"


def _has_diverged(finished: Finished) -> bool:
    return finished.loss is not None and not math.isfinite(finished.loss)


def _make_run_folder() -> Path:
    runs = data_path("runs")
    runs.mkdir(parents=True, exist_ok=True)
    return Path(tempfile.mkdtemp(prefix="", dir=runs))


def _discard_unless_started(folder: Path) -> None:
    if not (folder / JOURNAL_FILE).exists():
        shutil.rmtree(folder, ignore_errors=True)
