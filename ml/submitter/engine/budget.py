"""A run's budget: escrows, transaction fees and holders' pay are journaled at their maximum before they are sent."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from solvent.amounts import format_amount, show_amount
from solvent.client import Client, Outcome
from solvent.ml import training
from solvent.ml.submitter.engine.journal import Journal
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.inputs.private_tasks import find_chosen
from solvent.ml.submitter.inputs.task_files import Hosting
from solvent.ml.submitter.pricing.market import ENVELOPE_BYTES
from solvent.ml.submitter.request import Request
from solvent.runtime.block import Header
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.executive import Failure
from solvent.runtime.pallets import blobs, disputes, groups, system, tasks
from solvent.runtime.pallets.tasks.keeping import sealed_sizes
from solvent.runtime.pallets.tasks.names import MAXIMUM_NAME
from solvent.runtime.pallets.tasks.pricing import scalar_bytes, state_bytes
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.transaction_payment import MULTIPLIER, fee_at
from solvent.runtime.weights import CALLS, compute_extrinsic_weight

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

RISE = 8
"""A fee may rise by one part in so many until its call is in a block: twice what full blocks make of it in an era."""
SPEC_BYTES, READER_BYTES = 768, 160
"""What a submission has besides its programs: a spec, and keys for each reader of a private task."""
HOSTED_FILES = 3
"""The files of a compiled folder that workers may fetch from its URL: samples, step scalars and start state."""
LOCATION_BYTES = 80
"""What a location has besides the URL that the user gave: a root, a file's name, and their encoding."""


class Budget:
    """The `Line` by which a run sends every call. Mutable: it counts in the journal, which ``save`` writes."""

    def __init__(self, client: Client, journal: Journal, save: Callable[[], None], signer: bytes = b"") -> None:
        """``signer`` is the key whose nonces the calls use, if that is a proxy."""
        self._signer = signer or journal.account
        self._client, self._journal, self._save = client, journal, save

    def require(self, escrow: int, fees: int, what: str) -> None:
        """Raise `BudgetExceeded` if these further costs could exceed the budget."""
        journal = self._journal
        held = sum(one.escrow if one.paid is None else one.paid for one in journal.entries if not one.is_adopted)
        left, units = journal.limit - held - journal.fees * journal.covers_fees, escrow + fees * journal.covers_fees
        if units > max(left, 0):
            raise BudgetExceeded(
                f"{what} may cost {show_amount(units, 'up')}, and {show_amount(max(left, 0), 'down')} are left of the "
                f"budget of {format_amount(journal.limit)}; resume with a higher `budget`"
            )

    def recover(self) -> bool:
        """Resolve calls of unknown outcome; return False while the mempool still has one. Calls that reached no block
        cost nothing, and the others stay counted at their maximum."""
        journal = self._journal
        if journal.pending:
            queued, nonce = self._client.call("system_accountNextIndex", to_ss58(self._signer)), self._nonce()
            if queued > nonce:
                return False
            journal.fees -= sum(most for number, most in journal.pending if number >= nonce)
            journal.pending.clear()
            self._save()
        return True

    def foresee(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Failure | None:
        return self._client.foresee(seed, pallet, args, anchor=anchor)

    def submit(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Any:
        """Count a call and submit it. Raises `BudgetExceeded`."""
        fee = self._client.estimate_fee(seed, pallet, args)
        most, holders = fee + fee // RISE, self._cost_of(args)
        self.require(-self._refunded(args), most + holders, "the next call to the chain")
        pending = max([self._nonce(), *(nonce + 1 for nonce, _ in self._journal.pending)]), most + holders
        self._journal.pending.append(pending)
        self._journal.fees += most + holders
        self._save()
        return self._client.submit(seed, pallet, args, anchor=anchor), pending, most

    def wait(self, submitted: Any, timeout: float = 60.0) -> Outcome:
        """Wait for a call's block, and count its actual fee."""
        sent, pending, most = submitted
        outcome = self._client.wait(sent, timeout)
        self._journal.pending.remove(pending)
        self._journal.fees += outcome.fee - (most if outcome.ok else pending[1])
        self._save()
        return outcome

    def _refunded(self, call: Record) -> int:
        """Return the listing fee of a task whose model a call secures. It comes back, since the task was trained."""
        if not isinstance(call, disputes.DemandState | disputes.RejectState):
            return 0
        return int(self._client.read(tasks.TASKS, call.task).estimate.listing_fee)

    def _nonce(self) -> int:
        return self._client.read(system.NONCES, self._signer) or 0

    def _cost_of(self, call: Record) -> int:
        """Return the most that a call costs besides its fee and an escrow."""
        if isinstance(call, disputes.DemandState):
            return price_demand(self._client, call.task)
        if isinstance(call, blobs.ChallengeChunk):
            bond: int = self._client.read(system.PARAMETERS).blobs.challenge_bond
            return bond + _price_answer(self._client, call)
        return self._pay_of_holders(call) if isinstance(call, tasks.PlaceData) else 0

    def _pay_of_holders(self, call: tasks.PlaceData) -> int:
        read = self._client.read
        spec, readers = read(tasks.TASKS, call.task).spec, read(groups.READERS, call.task)
        start = readers.start if readers is not None else read(tasks.STARTS, call.task) or ()
        size = call.data_size + scalar_bytes(spec) + sum(item.size for item in start)
        return blobs.pot_for(read(system.PARAMETERS).blobs, size)


def price_demand(client: Client, name: bytes) -> int:
    """Return the most that its submitter pays for a task's final state, if that is delivered on its demand."""
    task, network = client.read(tasks.TASKS, name), client.read(system.PARAMETERS)
    program = check_bytes(client.read(tasks.PROGRAMS, task.spec.program))
    size = sum(sealed_sizes(program)) if client.read(groups.READERS, name) else state_bytes(program)
    pot = blobs.pot_for(network.blobs, size)
    demand = disputes.DemandState(name, tasks.segment_count(task.spec), b"")
    return pot + disputes.compute_delivery_price(network, task, pot) + _price_answer(client, demand)


def _price_answer(client: Client, call: disputes.DemandState | blobs.ChallengeChunk) -> int:
    """Return the most that a call pays in advance for the fees of its answer."""
    from solvent.ml.workers.common.demand_costs import compute_prepaid_fees  # the workers are slow to import

    fees = compute_prepaid_fees(client, call)
    return fees + fees // RISE


def estimate_fees(
    client: Client, request: Request, bundle: Bundle, init: bytes, shards: int = 1,
    more: Sequence[tuple[int, int]] = (), options: tasks.Options = tasks.NO_OPTIONS,
) -> int:  # fmt: skip
    """Return the maximum transaction and holder fees for submitting a bundle with an ``init`` program, on the samples
    of one of ``shards`` shards. ``more`` has the bytes and weight of the task's other calls."""
    from solvent.ml.privacy.encryption import sealed_size

    network = client.read(system.PARAMETERS)
    chosen = find_chosen(client, request.readers)
    readers, train = len(chosen.accounts) + 1 if chosen else 0, bundle.record.train
    start = [kind.bytes for _, _, kind in check_bytes(init or train).start_state]
    submission = tasks.Submit(bytes(SPEC_BYTES), train, init, (bytes(32),) * len(start))
    weight = tasks.weigh_submission(submission, sum(check_bytes(one).distinct_nodes for one in (train, init) if one))
    if client.read(system.RUNTIME_VERSION) >= tasks.OPTIONS_SINCE:  # nearly every task then has requirements
        weight += tasks.weigh_options(submission, options)
    length = len(encode(submission)) + len(options.base_url) + READER_BYTES * readers
    calls = [*more, (length, weight + CALLS["groups.key"] * readers)]
    if urls_length := _measure_urls(request.hosting):
        calls.append((urls_length, CALLS["tasks.locate"]))
    pot = 0
    if network.blobs.receipts:
        weight = CALLS["blobs.holder"] * len(client.read(blobs.ROSTER)) + CALLS["tasks.submit.tensor"] * len(start)
        calls.append((0, CALLS["tasks.place_data"] + weight))
        size = bundle.data_file.stat().st_size // shards + len(bundle.scalars) + sum(start)
        pot = blobs.pot_for(network.blobs, sealed_size(size + training.tensor_files.HEADER_ALLOWANCE))
    return _price_calls(client, calls) + pot


def estimate_naming_fee(client: Client) -> int:
    """Return the maximum transaction fee for giving a task a public name."""
    return _price_calls(client, [(MAXIMUM_NAME, CALLS["tasks.name"])])


def _measure_urls(hosting: Hosting) -> int:
    """Return the most bytes that the URLs of a task's hosted files take in a call; 0 if all files are uploaded."""
    folder_urls = [hosting.folder] * HOSTED_FILES if hosting.folder else []
    return sum(len(url) + LOCATION_BYTES for url in (*folder_urls, *hosting.data_urls, *hosting.start_urls))


def _price_calls(client: Client, calls: Sequence[tuple[int, int]]) -> int:
    """Return the maximum transaction fees of calls, given the bytes and weight of each."""
    schedule = client.read(system.PARAMETERS).fees
    multiplier = client.read(MULTIPLIER)
    fees = 0
    for call_length, weight in calls:
        length = call_length + ENVELOPE_BYTES
        fees += fee_at(schedule, multiplier, length, compute_extrinsic_weight(length, weight))
    return fees + fees // RISE
