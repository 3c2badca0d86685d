"""A run's budget: escrows, transaction fees and holders' pay are journaled at their maximum before they are sent.

A crash can therefore leave the journal with more than was paid, but never with less.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from solvent.amounts import format_amount, show_amount
from solvent.client import Client, Outcome
from solvent.errors import ExtrinsicUsurped
from solvent.ml import training
from solvent.ml.submitter.accounting.journal import Journal, PendingCall
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.inputs.base_models import find_best
from solvent.ml.submitter.pricing.block_space import ENVELOPE_BYTES, list_storing_calls, measure_plan
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.tasks.keepers import places_data
from solvent.ml.submitter.tasks.private_tasks import resolve_allowlist
from solvent.ml.submitter.tasks.task_files import Hosting
from solvent.reads.step_programs import read_first
from solvent.runtime.block import Header
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.executive import Failure
from solvent.runtime.pallets import blobs, disputes, groups, session, system, tasks
from solvent.runtime.pallets.disputes.demands import DEMANDS_VERSION
from solvent.runtime.pallets.tasks.frozen import locate_frozen
from solvent.runtime.pallets.tasks.names import MAXIMUM_NAME
from solvent.runtime.pallets.tasks.pricing import state_bytes
from solvent.runtime.pallets.tasks.programs import check_bytes, check_steps
from solvent.runtime.pallets.tasks.size_limits import sealed_sizes
from solvent.runtime.pallets.tasks.tolerance import derive_programs
from solvent.runtime.pallets.transaction_payment import MULTIPLIER, fee_at
from solvent.runtime.releases.versions import as_of
from solvent.runtime.vm.plan import unpack_steps
from solvent.runtime.weights import CALLS, compute_extrinsic_weight

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

FEE_RISE_DIVISOR = 8
"""A fee may rise by an eighth until its call is in a block: twice what full blocks make of it in an era."""
SPEC_BYTES = 768
"""The bytes that a submission needs for its spec."""
READER_BYTES = 160
"""The bytes that a private task's submission needs for each reader's keys."""
HOSTED_FILES = 3
"""The files of a compiled folder that workers may fetch from its URL: samples, step scalars and start state."""
INDEX_BYTES = 3
"""The bytes with which a call names a start tensor that it does not place."""
LOCATION_BYTES = 80
"""What a location has besides the URL that the user gave: a root, a file's name, and their encoding."""


class _SentCall(NamedTuple):
    """What `Budget.submit` hands to `Budget.wait`."""

    handle: Any
    """The result of `Client.submit`."""
    pending: PendingCall
    max_fee: int
    """The part of the pending call's maximum that is its transaction fee."""


class Budget:
    """The `Sender` by which a run sends every call. Mutable: it counts in the journal, which ``save`` writes."""

    def __init__(self, client: Client, journal: Journal, save: Callable[[], None], signer: bytes = b"") -> None:
        """``signer`` is the key whose nonces the calls use, if that is a proxy."""
        self._client = client
        self._journal = journal
        self._save = save
        self._signer = signer or journal.account

    def require(self, escrow: int, fees: int, what: str, refund: int = 0) -> None:
        """Raise `BudgetExceeded` if these further costs could exceed the budget.

        :param refund: a part of an escrow that is counted, but certain to come back.
        """
        journal = self._journal
        committed = sum(entry.max_cost for entry in journal.entries if not entry.is_adopted)
        cost = escrow - refund
        if journal.covers_fees:
            committed += journal.fees
            cost += fees
        remaining = max(journal.limit - committed, 0)
        if cost > remaining:
            sufficient = show_amount(committed + cost + fees // FEE_RISE_DIVISOR, "up")  # also if fees rise
            raise BudgetExceeded(
                f"{what} may cost {show_amount(cost, 'up')}, and {show_amount(remaining, 'down')} are left of the "
                f"budget of {format_amount(journal.limit)}; resume with a higher `budget` ({sufficient} cover it)"
            )

    def recover(self) -> bool:
        """Resolve the calls whose outcome was not journaled. Return False while the mempool may still have one."""
        journal = self._journal
        if not journal.pending:
            return True
        if has_calls_in_mempool(self._client, self._signer):
            return False

        # A call whose nonce is unused reached no block, and cost nothing. The others stay counted at their maximum.
        chain_nonce = read_nonce(self._client, self._signer)
        journal.fees -= sum(call.max_cost for call in journal.pending if call.nonce >= chain_nonce)
        journal.pending.clear()
        self._save()
        return True

    def foresee(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Failure | None:
        """Dry-run a call, which costs nothing."""
        return self._client.foresee(seed, pallet, args, anchor=anchor)

    def submit(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Any:
        """Journal a call at its maximum cost, then submit it. Raises `BudgetExceeded`."""
        journal = self._journal
        max_fee = _allow_for_rise(self._client.estimate_fee(seed, pallet, args))
        max_cost = max_fee + self._price_charges(args)
        self.require(escrow=0, fees=max_cost, what="the next call to the chain", refund=self._read_refund(args))

        # The write comes before the call, so that after a crash `recover` knows which nonce to ask about.
        pending = PendingCall(self._predict_nonce(), max_cost)
        journal.pending.append(pending)
        journal.fees += max_cost
        journal.has_storage |= isinstance(args, tasks.PlaceData | tasks.PlaceUnhosted)
        self._save()
        handle = self._client.submit(seed, pallet, args, anchor=anchor)
        return _SentCall(handle, pending, max_fee)

    def wait(self, submitted: Any, timeout: float = 60.0) -> Outcome:
        """Wait for a call's block, and journal its actual fee instead of the maximum."""
        handle, pending, max_fee = submitted
        journal = self._journal
        try:
            outcome = self._client.wait(handle, timeout)
        except ExtrinsicUsurped:
            # It cost nothing. `recover` would keep it counted, since another program has used its nonce.
            journal.pending.remove(pending)
            journal.fees -= pending.max_cost
            self._save()
            raise
        journal.pending.remove(pending)
        if outcome.ok:  # its other charges stay counted
            journal.fees -= max_fee
        else:
            journal.fees -= pending.max_cost
        journal.fees += outcome.fee
        self._save()
        return outcome

    def _predict_nonce(self) -> int:
        """Return the nonce of the next call, which follows those on chain and those that are pending."""
        nonce = read_nonce(self._client, self._signer)
        for call in self._journal.pending:
            nonce = max(nonce, call.nonce + 1)
        return nonce

    def _read_refund(self, call: Record) -> int:
        """Return the listing fee of a task whose model a call secures. It comes back, since the task was trained."""
        if not isinstance(call, disputes.DemandState | disputes.RejectState):
            return 0
        return int(self._client.read(tasks.TASKS, call.task).estimate.listing_fee)

    def _price_charges(self, call: Record) -> int:
        """Return the most that a call costs besides its transaction fee and an escrow."""
        if isinstance(call, disputes.DemandState):
            return price_demand(self._client, call.task)
        if isinstance(call, blobs.ChallengeChunk):
            bond: int = self._client.read(system.PARAMETERS).blobs.challenge_bond
            return bond + _price_answer(self._client, call)
        if isinstance(call, tasks.PlaceData | tasks.PlaceUnhosted):
            return _price_placement(self._client, call)
        return 0


def read_nonce(client: Client, signer: bytes) -> int:
    """Return a key's first nonce that no block has used."""
    return client.read(system.NONCES, signer) or 0


def has_calls_in_mempool(client: Client, signer: bytes) -> bool:
    """Return whether a call of a key waits for a block. If none does, the chain shows all that the key has paid."""
    nonce_after_mempool: int = client.call("system_accountNextIndex", to_ss58(signer))
    return nonce_after_mempool > read_nonce(client, signer)


# --- What calls cost besides their transaction fee


def price_demand(client: Client, task_id: bytes) -> int:
    """Return the most that its submitter pays for a task's final state, if that is delivered on its demand.

    Where the chain places the model itself, that demand is an appeal, and costs only the fees of its answer.
    """
    task = client.read(tasks.TASKS, task_id)
    demand = disputes.DemandState(task_id, tasks.segment_count(task.spec), b"")
    if client.read(tasks.MODELS, task_id) is not None:
        return _price_answer(client, demand)
    program = check_bytes(read_first(client.read, task.spec.program) or b"")
    is_private = bool(client.read(groups.READERS, task_id))
    size = sum(sealed_sizes(program)) if is_private else state_bytes(program)
    frozen = client.read(tasks.FROZEN, task_id)
    if frozen is not None:
        size -= sum(kind.bytes for (_, _, kind), root in zip(program.state, frozen, strict=True) if root)
    return _price_delivery(client, task, size) + _price_answer(client, demand)


def _price_delivery(client: Client, task: tasks.Task, size: int) -> int:
    """Return what the solver and the holders get for a final state of ``size`` bytes."""
    network = client.read(system.PARAMETERS)
    holders_pay = blobs.pot_for(network.blobs, size)
    version = max(client.read(system.RUNTIME_VERSION), DEMANDS_VERSION)  # models are fetched on any runtime
    return holders_pay + as_of(version, disputes.compute_delivery_price)(network, task, holders_pay)


def _price_answer(client: Client, call: disputes.DemandState | blobs.ChallengeChunk) -> int:
    """Return the most that a call pays in advance for the fees of its answer."""
    from solvent.ml.workers.admission.demand_costs import compute_prepaid_fees  # the workers are slow to import

    return _allow_for_rise(compute_prepaid_fees(client, call))


def _price_placement(client: Client, call: tasks.PlaceData | tasks.PlaceUnhosted) -> int:
    """Return the most that holders or validators are paid for a task's samples, step scalars and start state."""
    spec = client.read(tasks.TASKS, call.task).spec
    readers = client.read(groups.READERS, call.task)
    # A private task's start state is encrypted, and so has other sizes.
    start_blobs = client.read(tasks.STARTS, call.task) if readers is None else readers.start
    hosted = frozenset(call.hosted if isinstance(call, tasks.PlaceUnhosted) else ())
    size = sum(blob.size for blob in tasks.list_inputs(spec, call.data_size, start_blobs or (), hosted))
    return blobs.pot_for(client.read(system.PARAMETERS).blobs, size)


# --- Estimates for a quote, before the calls exist


def estimate_fees(  # noqa: PLR0913 - all that decides the fees
    client: Client,
    request: Request,
    spec: tasks.TaskSpec,
    bundle: Bundle,
    init: bytes,
    shards: int = 1,
    other_calls: Sequence[tuple[int, int]] = (),
    options: tasks.Options = tasks.NO_OPTIONS,
    *,
    is_proxy: bool = False,
) -> int:
    """Return the maximum transaction fees and storage fees for submitting a bundle with an ``init`` program.

    :param shards: the task has the samples of one of so many shards.
    :param other_calls: the bytes and weight of each further call that the task needs.
    :param is_proxy: whether a proxy key signs the calls.
    """
    from solvent.ml.privacy.encryption import sealed_size

    network = client.read(system.PARAMETERS)
    train = bundle.record.train
    start_sizes = [tensor_type.bytes for _, _, tensor_type in check_steps(init or train).first.start_state]
    calls = [*other_calls, measure_submission(client, request, spec, train, init, len(start_sizes), options)]
    calls += [(len(encode(call)), tasks.weigh_storing(call)) for call in list_storing_calls(train, options)]

    urls_length = _measure_urls(request.hosting)
    if urls_length:
        calls.append((urls_length, CALLS["tasks.locate"]))

    if not places_data(client):
        return _price_calls(client, calls, is_proxy)
    keepers = len(client.read(blobs.ROSTER)) + len(client.read(session.MEMBERS))
    weight = CALLS["blobs.holder"] * keepers + 2 * CALLS["tasks.submit.tensor"] * (len(start_sizes) + 2)
    calls.append((INDEX_BYTES * len(start_sizes), CALLS["tasks.place_data"] + weight))
    data_bytes = bundle.data_file.stat().st_size // shards
    size = data_bytes + len(bundle.scalars) + sum(start_sizes)
    if not network.blobs.receipts:  # validators are spared what URLs serve
        size -= _measure_hosted(bundle, init, options)
        size -= data_bytes if request.hosting.folder or request.hosting.data_urls else 0
    storage_fees = blobs.pot_for(network.blobs, sealed_size(size + training.tensor_files.HEADER_ALLOWANCE))
    return _price_calls(client, calls, is_proxy) + storage_fees


def estimate_demand(client: Client) -> int:
    """Return the most that a demand for the model of a new task costs, besides its own and its answer's fee."""
    from solvent.ml.workers.admission.demand_costs import compute_receipt_fees  # the workers are slow to import

    return _allow_for_rise(compute_receipt_fees(client))


def estimate_naming_fee(client: Client, is_proxy: bool) -> int:
    """Return the maximum transaction fee for giving a task a public name."""
    return _price_calls(client, [(MAXIMUM_NAME, CALLS["tasks.name"])], is_proxy)


def measure_submission(
    client: Client,
    request: Request,
    spec: tasks.TaskSpec,
    train: bytes,
    init: bytes,
    start_tensors: int,
    options: tasks.Options,
) -> tuple[int, int]:
    """Return the most bytes and weight of the call that submits a task with these programs."""
    plan_length, weight = measure_plan(train)
    first = unpack_steps(train).programs[0]
    placeholder = tasks.Submit(encode(spec).ljust(SPEC_BYTES), first, init, (bytes(32),) * start_tensors)
    length = len(encode(placeholder)) + len(options.base_url) + plan_length
    derived = derive_programs(spec, check_bytes(first), client.read(system.PARAMETERS).market.noise_replays)
    distinct_nodes = sum(check_bytes(program).distinct_nodes for program in (first, init, *(derived or ())) if program)
    version = client.read(system.RUNTIME_VERSION)
    weight += as_of(version, tasks.weigh_submission)(placeholder, distinct_nodes)
    weight += as_of(version, tasks.weigh_options)(placeholder, options)  # nearly every task has requirements

    allowlist = resolve_allowlist(client, request.readers)
    if allowlist:
        readers = len(allowlist.accounts) + 1  # the submitter is one too
        length += READER_BYTES * readers
        weight += CALLS["groups.key"] * readers
    return length, weight


def _measure_hosted(bundle: Bundle, init: bytes, options: tasks.Options) -> int:
    """Return the frozen bytes of a start state that its hub serves. It does so in every round of a run."""
    train = bundle.programs.first
    init_program = check_bytes(init) if init else None
    start = (init_program or train).start_state
    indexes = {index for index in locate_frozen(train, init_program) if index is not None}
    frozen = {start[index][0]: start[index][2].bytes for index in indexes}
    if not frozen or not options.base_url:
        return 0
    roots = bundle.start_roots
    best = find_best(bundle.repository or "", bundle.start, roots)
    return sum(size for name, size in frozen.items() if best and roots.get(name) in best[1])


def _measure_urls(hosting: Hosting) -> int:
    """Return the most bytes that the URLs of a task's hosted files take in a call; 0 if all files are uploaded."""
    folder_urls = [hosting.folder] * HOSTED_FILES if hosting.folder else []
    return sum(len(url) + LOCATION_BYTES for url in (*folder_urls, *hosting.data_urls, *hosting.start_urls))


def _price_calls(client: Client, calls: Sequence[tuple[int, int]], is_proxy: bool) -> int:
    """Return the maximum transaction fees of calls, given the bytes and weight of each."""
    schedule = client.read(system.PARAMETERS).fees
    multiplier = client.read(MULTIPLIER)
    proxy_weight = CALLS["proxy.proxy"] if is_proxy else 0
    fees = 0
    for call_length, weight in calls:
        length = call_length + ENVELOPE_BYTES
        fees += fee_at(schedule, multiplier, length, compute_extrinsic_weight(length, weight + proxy_weight))
    return _allow_for_rise(fees)


def _allow_for_rise(fee: int) -> int:
    return fee + fee // FEE_RISE_DIVISOR
