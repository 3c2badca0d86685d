"""The runs of one or several evaluations: finding those of an earlier call, and fitting all into one budget.

A run's journal has the digest of its evaluation, and is written before anything is paid. So a repeated call reopens the
run, and `Run` sees to it that its task is paid once. Under another `compiler_version`, the same call may have had
another digest, so the user decides about such a run.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, fields
from hashlib import blake2b
from pathlib import Path

from solvent.amounts import format_amount, show_amount
from solvent.client import Client
from solvent.development import is_own_chain
from solvent.formats.evaluation_format import TABLE_PREFIX
from solvent.keys import account_of
from solvent.machine.directories import data_path
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.submitter.accounting.journal import JOURNAL_FILE, EntryState, Journal, list_runs, locked
from solvent.ml.submitter.engine.publication import require_consent
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.inputs.equivalence import have_same_shapes, have_same_weights
from solvent.ml.submitter.launch.cost_cap import (
    count_spent,
    describe_excess,
    estimate_reserve,
    explain_fees,
    quote_maximum,
    round_budget,
)
from solvent.ml.submitter.matching.detection_guarantee import summarize_guarantees
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request, to_solv
from solvent.ml.submitter.run import SINGLE, Run, require_private_programs
from solvent.ml.submitter.tasks.private_tasks import describe_readers, resolve_allowlist
from solvent.ml.submitter.train_call.confirmation import FULL_ASSURANCE, describe_obstacle
from solvent.ml.submitter.train_call.reuse.question import PaidTask, build_question
from solvent.ml.submitter.train_call.reuse.stored_tasks import is_in_series, read_live_task
from solvent.ml.training import compiler_version
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.proof import state_layout
from solvent.runtime.codec import encode
from solvent.runtime.pallets import tasks
from solvent.runtime.vm.plan import unpack_steps
from solvent.text.terminal import print_line

PUBLIC = "The rows, their labels and the weights become public."
PRIVATE = "You choose the workers of a private evaluation, so its score convinces others less."
RETURNS_SCORE = "in `solvent.evaluate` or `solvent task evaluate` returns its score, of its own rows and output"


@dataclass(frozen=True)
class Payment:
    """Who pays for some evaluations, and at most how much for all of them together, in nano-SOLV."""

    secret_key: bytes
    client: Client
    budget: int | None
    confirm: Callable[[int], None]
    """Gets the most that is still to pay, before any of it is. It raises to decline."""


def digest_evaluation(bundle: Bundle, request: Request) -> str:
    """Return what a repeated evaluation has in common with the first: program, rows, weights and terms."""
    terms = [
        (option.name, getattr(request, option.name))
        for option in fields(Request)
        if option.name not in ("start", "hosting", "public")
        and getattr(request, option.name) != getattr(DEFAULT_REQUEST, option.name)
    ]
    record = bundle.record
    # Programs for shorter lengths give the same bits. So a call finds its task after the network has learnt plans.
    program = unpack_steps(record.train).programs[0]
    identity = (program, record.data_root, record.fields, bundle.start_root, repr(sorted(terms)))
    return blake2b(encode(identity), digest_size=32).hexdigest()


@contextmanager
def claiming(payment: Payment, digests: Iterable[str], name: str) -> Iterator[None]:
    """Keep other calls from these evaluations, since two that find no journal would both pay. Raises `RunBusy`."""
    owner = (payment.client.genesis_hash(), account_of(payment.secret_key))
    with ExitStack() as locks:
        for digest in sorted(set(digests)):
            folder = data_path("locks") / blake2b(encode((*owner, digest)), digest_size=16).hexdigest()
            folder.mkdir(parents=True, exist_ok=True)
            locks.enter_context(locked(folder, name))
        yield


def _list_own_runs(payment: Payment) -> dict[Path, Journal]:
    """Return the payer's runs on its chain by folder, the latest first."""
    owner = (payment.client.genesis_hash(), account_of(payment.secret_key))
    return {folder: journal for folder, journal in list_runs().items() if (journal.chain, journal.account) == owner}


def has_evaluations(payment: Payment) -> bool:
    """Return whether the payer has begun any evaluation from this machine."""
    return any(journal.evaluation_digest for journal in _list_own_runs(payment).values())


def is_paid(run: Run) -> bool:
    """Return whether a run has a task that has a result or may still get one."""
    task_id = run.journal.latest
    return task_id is not None and read_live_task(run.client, task_id) is not None


def _list_misread(payment: Payment, bundle: Bundle, base: bytes | None) -> dict[Path, Journal]:
    """Return the paid runs that another `compiler_version` may have made of an evaluation of the same weights.

    :param base: the task whose weights are evaluated; None if they are the ``bundle``'s.
    """
    misread = {}
    for folder, journal in _list_own_runs(payment).items():
        task_id = journal.latest
        if not journal.evaluation_digest or journal.compiler_version == compiler_version.CURRENT or task_id is None:
            continue
        task = read_live_task(payment.client, task_id)
        if task is None or task.spec.base != (base or b""):
            continue
        earlier_bundle = kept_bundle(task_id)
        if earlier_bundle is None or _has_same_model(earlier_bundle, bundle, base):
            misread[folder] = journal
    return misread


def _has_same_model(earlier: Bundle, bundle: Bundle, base: bytes | None) -> bool:
    return have_same_shapes(earlier, bundle) and (base is not None or have_same_weights(earlier, bundle))


def require_not_misread(payment: Payment, runs: Sequence[Run], names: Sequence[str]) -> None:
    """Raise `InvalidRequest` if any of the ``runs`` is new, and a run with one of the ``names`` may have paid."""
    new_run = next((run for run in runs if not (run.folder / JOURNAL_FILE).exists()), None)
    if new_run is None:
        return
    namesakes = [
        PaidTask(journal.latest, journal.name, journal.created)
        for journal in _list_misread(payment, new_run.builder.bundle, new_run.request.start.base).values()
        if journal.latest
        and any(is_in_series(theirs, ours) for theirs in (journal.name, journal.former_name) for ours in names)
    ]
    if namesakes:
        raise InvalidRequest(build_question("evaluation", namesakes, RETURNS_SCORE, new_run.builder.bundle))


def find_confirmed_digest(payment: Payment, bundle: Bundle, request: Request, task_id: bytes) -> str:
    """Return the digest of the task that the user takes for an evaluation. Raises `InvalidRequest` if it cannot be."""
    for journal in _list_misread(payment, bundle, request.start.base).values():
        earlier_bundle = kept_bundle(task_id) if journal.latest == task_id else None
        if earlier_bundle is not None and _list_tables(earlier_bundle) == _list_tables(bundle):
            return journal.evaluation_digest
    digest = digest_evaluation(bundle, request)
    if any(run.latest == task_id and run.evaluation_digest == digest for run in _list_own_runs(payment).values()):
        return digest
    raise InvalidRequest(
        f"task 0x{task_id.hex()} is not a paid evaluation of this model with these weights and this `scorer`: give "
        "those, or a new `name` to evaluate again"
    )


def _list_tables(bundle: Bundle) -> set[str]:
    return {name for name in state_layout(bundle.programs.first) if name.startswith(TABLE_PREFIX)}


def open_evaluation(
    payment: Payment,
    bundle: Bundle,
    request: Request,
    digest: str,
    name: str,
    former_name: str = "",
    is_confirmed: bool = False,
) -> Run:
    """Return the run of an earlier call with this digest, or else a new one that has not started. Neither pays.

    :param is_confirmed: whether the digest is that of a task which the user has named, and not of the ``bundle``.
    """
    client = payment.client
    for folder, journal in _list_own_runs(payment).items():
        if journal.evaluation_digest != digest:
            continue
        run = Run.open(folder, payment.secret_key, client)
        if journal.is_finished and client.read(tasks.TASKS, journal.latest) is None:
            continue  # a development chain began again
        if journal.compiler_version != compiler_version.CURRENT and not is_confirmed:
            with run.editing() as edited:  # today's compiler makes the same of it, so no other call asks about it
                edited.compiler_version = compiler_version.CURRENT
        if not journal.is_finished:
            for _ in run.check_proofs():  # this journals the refund of a task that has ended since
                pass
            run.retry()
        if any(entry.state is EntryState.SUBMITTED for entry in run.journal.get_round(0).values()):
            print_line(f"{run.name!r} was submitted before, so it is not paid again.")
        return run
    require_consent(client, request)
    run = Run.create(payment.secret_key, client, bundle, SINGLE, request, name, former_name=former_name)
    require_private_programs(run)
    run.journal.extras["evaluation"] = digest
    return run


def start_within_budget(payment: Payment, runs: Sequence[Run]) -> None:
    """Show what the runs may still cost and, if the budget covers all of them, give each its share. Nothing is paid.

    :raises BudgetExceeded: if it does not, or the user declines.
    """
    unpaid = {run: amount for run in runs if (amount := _quote_rest(run))}
    if not unpaid:
        return
    to_pay = sum(unpaid.values())
    total = to_pay + sum(map(count_spent, runs))
    reserves = {run: estimate_reserve(run, run.quote) if payment.budget is None else 0 for run in unpaid}
    reserved = sum(reserves.values())
    budget = round_budget(total + reserved) if payment.budget is None else payment.budget
    _require_within(budget, total, to_pay)
    _show_price(list(unpaid), to_pay, describe_excess(total, budget))
    payment.confirm(budget)

    for run, amount in unpaid.items():
        limit = count_spent(run) + amount + reserves[run] + (budget - total - reserved) * amount // to_pay
        if (run.folder / JOURNAL_FILE).exists():
            run.set_budget(to_solv(limit))
        else:
            run.start(limit, **run.journal.extras)


def require_affordable(
    payment: Payment, request: Request, own_requests: Sequence[Request], bundles: Sequence[Bundle]
) -> None:
    """Raise the `BudgetExceeded` that `start_within_budget` would, unless an earlier call has begun one of these."""
    begun = {journal.evaluation_digest for journal in _list_own_runs(payment).values()}
    if payment.budget is None or any(digest_evaluation(bundle, request) in begun for bundle in bundles):
        return
    runs = [
        Run.create(payment.secret_key, payment.client, bundle, SINGLE, own_request)
        for bundle, own_request in zip(bundles, own_requests, strict=True)
    ]
    total = sum(map(quote_maximum, runs))
    _require_within(payment.budget, total, total)


def _require_within(budget: int, total: int, to_pay: int) -> None:
    if total > budget:
        earlier = f", of which {show_amount(total - to_pay)} was paid before" if total > to_pay else ""
        raise BudgetExceeded(
            f"it may cost {show_amount(total, 'up')} with transaction fees{earlier}, more than `budget` "
            f"{format_amount(budget)}"
        )


def _quote_rest(run: Run) -> int:
    """Return the most that a run may take besides `count_spent`."""
    entries = run.journal.get_round(0).values()
    if not entries:
        return quote_maximum(run)
    return run.quote.fees if any(entry.state is EntryState.SENDING for entry in entries) else 0


def _show_price(runs: Sequence[Run], maximum: int, excess: str) -> None:
    offers = [run.quote.prices[0].offer for run in runs]
    rows = sum(offer.spec.data.sample_count for offer in offers)
    in_tasks = f" in {len(runs):,} tasks" if len(runs) > 1 else ""
    print_line(
        f"Evaluating {rows:,} rows{in_tasks} costs at most {show_amount(maximum, 'up')} with transaction fees; the "
        "unused part is refunded."
    )
    allowlist = resolve_allowlist(runs[0].client, runs[0].request.readers, runs[0].journal.account)
    notes = (
        explain_fees(sum(run.quote.fees for run in runs), maximum),
        excess,
        f"{describe_readers(allowlist, False)} {PRIVATE}" if allowlist else PUBLIC,
        *summarize_guarantees([offer.guarantee for offer in offers], FULL_ASSURANCE, is_own_chain(runs[0].client)),
        offers[0].needs.base_model,
        *map(describe_obstacle, offers),
    )
    for note in dict.fromkeys(filter(None, notes)):
        print_line(note)
