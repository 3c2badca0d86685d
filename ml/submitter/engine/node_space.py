"""Whether a run fits on its node: refusing one that does not, and holding back parts until there is room.

A node evicts finished work, so a run fits if each of its rounds does. Only on a development chain is the solver known
to use the submitter's node. Elsewhere a solver checks its own, and declines.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from solvent.client import Client
from solvent.connection.blob_quota import read_quota
from solvent.machine.sizes import format_size
from solvent.ml.submitter.engine.quote import Price, Quote
from solvent.ml.submitter.errors import TaskTooLarge
from solvent.ml.submitter.pricing.offer import Offer
from solvent.ml.submitter.request import Request
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks.pricing import scalar_bytes
from solvent.runtime.pallets.tasks.programs import check_bytes, check_steps

MAX_UNSETTLED_BYTES = 4 * 1024**3
"""What a run's open parts may take on a development node. Its workers keep their own copies on the same disk."""


class RoundSizes(NamedTuple):
    """The bytes that a round's tasks put on nodes. Tasks that run side by side are assumed to share their start."""

    inputs: int
    """Samples and step scalars."""
    trained: int
    """The tensors of the start that training changes."""
    frozen: int
    """The other tensors of the start, which all rounds share."""
    result: int
    """One task's final state, without those."""
    proofs: int
    """All final states, and the checkpoints that solvers upload unasked or that an audit is reading."""

    @property
    def working_bytes(self) -> int:
        """What the round takes on a node that serves both its submitter and its solvers."""
        return self.inputs + self.trained + self.frozen + self.proofs


def measure_run(quote: Quote) -> RoundSizes:
    """Return the sizes of a run's largest round."""
    return max(_measure_rounds(quote), key=lambda sizes: sizes.working_bytes, default=RoundSizes(0, 0, 0, 0, 0))


def require_node_space(client: Client, secret_key: bytes, quote: Quote, request: Request) -> None:
    """Raise `TaskTooLarge` if the node could not store a round of a run. A node that reports no quota passes."""
    quota = read_quota(client.call, public_key(secret_key))
    if not quote.rounds:
        return
    network = client.read(system.PARAMETERS)
    first_offer = quote.rounds[0][0].offer
    hosting = request.hosting
    needs_copies = network.blobs.receipts > 0  # holders fetch even hosted files from the node
    uploads_inputs = needs_copies or not (hosting.folder or hosting.data_urls)
    uploads_start = needs_copies or not (hosting.folder or hosting.start_urls)
    is_on_hub = bool(first_offer.options.base_url)

    def require(what: str, needed: int, limit: int, taken: int) -> None:
        if needed + taken <= limit:
            return
        space = f"has room for {format_size(limit)}"
        remedy = quota.remedy
        if needed <= limit:
            space += f", of which open tasks and recent uploads take {format_size(taken)}"
            remedy = f"wait for those, or {remedy}"
        raise TaskTooLarge(
            f"this run needs {format_size(needed)} at once for {what}, and the node at {client.url} {space}. Nothing "
            f"was paid: {remedy}"
        )

    reusable = 0
    for number, sizes in enumerate(_measure_rounds(quote)):
        uploads = sizes.inputs if uploads_inputs else 0
        shared_by_solver = sizes.frozen
        if number or (uploads_start and not is_on_hub):
            uploads += sizes.trained
        if (number or uploads_start) and not is_on_hub:
            uploads += sizes.frozen
            shared_by_solver = 0
        if number == 0:  # an interrupted call or another open task may have uploaded the same
            reusable = uploads + shared_by_solver
        require("the submitter's uploads", uploads, quota.quota, max(quota.used - reusable, 0))

        result = sizes.result
        if network.block.instant_finality:
            result += shared_by_solver
            require("its solver's uploads", result, quota.quota, 0)
        taken = max(quota.capacity - quota.room - reusable, 0)
        require("its samples, start state and result", uploads + result, quota.capacity, taken)


def has_space_for_round(client: Client, secret_key: bytes, sizes: RoundSizes, unsettled: Sequence[bytes]) -> bool:
    """Return whether another round fits beside a run's ``unsettled`` tasks. If not, it should wait for their end."""
    quota = read_quota(client.call, public_key(secret_key))
    uploads = sizes.inputs + sizes.trained
    if uploads > quota.available or uploads + sizes.result > quota.room:
        return False
    if not client.read(system.PARAMETERS).block.instant_finality:
        return True

    round_bytes = uploads + sizes.proofs
    if round_bytes > quota.room or (len(unsettled) + 1) * round_bytes > MAX_UNSETTLED_BYTES:
        return False
    solver = client.read(tasks.TASKS, unsettled[-1]).solver
    solvers_quota = read_quota(client.call, solver) if solver else None
    return solvers_quota is None or sizes.proofs <= solvers_quota.available


def _measure_rounds(quote: Quote) -> list[RoundSizes]:
    return [_measure_round(prices, is_first=number == 0) for number, prices in enumerate(quote.rounds)]


def _measure_round(prices: Sequence[Price], is_first: bool) -> RoundSizes:
    task_sizes = [_measure_task(price.offer, is_first) for price in prices]
    inputs = {price.offer.spec.data.root: sizes.inputs for price, sizes in zip(prices, task_sizes, strict=True)}
    largest = max(task_sizes, key=lambda sizes: sizes.working_bytes)
    return largest._replace(inputs=sum(inputs.values()), proofs=sum(sizes.proofs for sizes in task_sizes))


def _measure_task(offer: Offer, is_first: bool) -> RoundSizes:
    # Imported late, since the commands' help must work without NumPy.
    from solvent.ml.training.proof import checkpoint_steps, state_layout
    from solvent.ml.training.tensors import samples_layout
    from solvent.ml.training.upload_sizes import measure_file, measure_summaries
    from solvent.ml.training.weights.start_weights import find_sources, find_untouched
    from solvent.ml.workers.solving.lazy_upload import AT_ONCE

    spec = offer.spec
    record = offer.bundle.record
    train = check_steps(record.train).first
    first_program = check_bytes(record.init) if record.init else train
    sources = find_sources(first_program)
    omitted = find_untouched(train) & sources.keys()

    start = {name: tensor_bytes(kind.dtype, kind.shape) for name, _, kind in first_program.start_state}
    if is_first and not spec.base and offer.bundle.has_weights:  # equal tensors, such as zeros, are one blob
        distinct = {root: name for name, root in offer.bundle.start_roots.items()}
        start = {name: start[name] for name in distinct.values()}
    frozen = sum(start.get(name, 0) for name in {sources[name] for name in omitted})

    file_bytes = measure_file(state_layout(train), omitted)
    all_files = file_bytes * len(checkpoint_steps(spec))
    return RoundSizes(
        inputs=measure_file(samples_layout(spec.data.fields, spec.data.sample_count), ()) + scalar_bytes(spec),
        trained=sum(start.values()) - frozen,
        frozen=frozen,
        result=file_bytes + measure_summaries(spec),
        proofs=(all_files if all_files <= AT_ONCE else 2 * file_bytes) + measure_summaries(spec),
    )
