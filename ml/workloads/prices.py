"""What the tasks of a training in shards may cost, and their submission, before any of them is there."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from solvent.client import Client
from solvent.ml.privacy.sealing import sealed_size
from solvent.ml.submitter.chosen import find_chosen
from solvent.ml.submitter.errors import WrongRequest
from solvent.ml.submitter.room import ENVELOPE_BYTES
from solvent.ml.submitter.terms import Offer, Request, make_offer
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.partial_checkpoints import note_roots
from solvent.ml.training.tensor_files import HEADER_ALLOWANCE
from solvent.ml.workloads.course import Course
from solvent.ml.workloads.merging import Base, merge_program, trace_ends
from solvent.ml.workloads.purse import with_rise
from solvent.runtime.codec import encode
from solvent.runtime.pallets import blobs, system, tasks
from solvent.runtime.pallets.tasks.needs import BROUGHT
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.transaction_payment import MULTIPLIER, fee_at
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.weights import CALLS, compute_extrinsic_weight

SPEC_BYTES, READER_BYTES = 768, 160
"""What a submission has besides its programs: a spec, and keys for each who may read a task that not everybody may."""


def last_request(request: Request) -> Request:
    """What is asked of the last merge, which has one empty step."""
    return replace(request, audits=None, checkpoint_interval=None)


def offer_rounds(client: Client, course: Course, request: Request) -> list[Offer]:
    """A shard of each round with its price, and at the end the last merge. All rounds but the first begin with a merge,
    which from the third on are alike. Raises `WrongRequest` where the network does not take merges yet."""
    blank = note_roots(course.whole.blank_state())
    rules = client.read(system.RUNTIME_VERSION)
    if rules < BROUGHT.since:
        raise WrongRequest(
            f"networks merge what several have trained from version {BROUGHT.since} of the rules on, and this one "
            f"runs version {rules}"
        )
    scheme, rounds = course.scheme, course.scheme.numbers
    ends = [dict.fromkeys(scheme.shards_of(number), blank) for number in rounds]
    kinds = [*rounds[:2], *sorted(rounds[2:], key=course.length_of)[-1:]]
    bundles = [course.bundle(number, 0, *(ends[one] for one in scheme.read_by(number))) for number in kinds]
    prices = [make_offer(client, bundle, request) for bundle in bundles]
    last = make_offer(client, course.final_bundle(ends[-1]), last_request(request))
    return [*(prices[min(number, 2)] for number in rounds), last]


def most_of_calls(client: Client, course: Course, request: Request) -> list[int]:
    """Units that the chain and its holders take at most for the submission of one task of each round, and last of the
    last merge, at today's prices. A task is shown to be made of others, tensor by tensor. From the fourth on, rounds
    are alike."""
    scheme, blank = course.scheme, course.whole.blank_state()
    base = Base(bytes(32), blank, dict.fromkeys(blank, bytes(32)))
    ends = [dict.fromkeys(scheme.shards_of(number), base) for number in scheme.numbers]
    record = course.whole.record

    def of_task(merge: list[dict[int, Base]], shards: int) -> int:
        traces, init = list[tuple[int, int]](), record.init
        if merge:
            bases, mix = course.order(merge, 0)
            init = encode(merge_program(course.layout, mix))
            for call in trace_ends(base.task, course.layout, bases, mix):
                weight = CALLS["proofs.trace_start"] + CALLS["proofs.trace_start.tensor"] * len(call.tensors)
                traces.append((len(encode(call)), weight))
        return most_of_submission(client, request, course.whole, init, check_bytes(init), shards, traces)

    kinds = [of_task([ends[one] for one in scheme.read_by(number)], len(ends[number])) for number in scheme.numbers[:4]]
    return [*(kinds[min(number, 3)] for number in scheme.numbers), of_task(ends[-1:], scheme.shards)]


def most_of_submission(
    client: Client, request: Request, bundle: Bundle, init: bytes, first: CheckedProgram, shards: int = 1,
    more: Sequence[tuple[int, int]] = (),
) -> int:  # fmt: skip
    """The same for one task that trains as a bundle does after an ``init`` program, on the samples of one of so many
    ``shards``, and starts from what ``first`` reads. ``more`` has the bytes and the weight of other calls for it."""
    network, multiplier = client.read(system.PARAMETERS), client.read(MULTIPLIER)
    chosen = find_chosen(client, request.readers)
    readers, train = len(chosen.accounts) + 1 if chosen else 0, bundle.record.train
    start = [kind.bytes for _, _, kind in first.start_state]
    submission = tasks.Submit(bytes(SPEC_BYTES), train, init, (bytes(32),) * len(start))
    weight = tasks.weigh_submission(submission, sum(check_bytes(one).distinct_nodes for one in (train, init) if one))
    calls = [*more, (len(encode(submission)) + READER_BYTES * readers, weight + CALLS["groups.key"] * readers)]
    pot = 0
    if network.blobs.receipts:
        weight = CALLS["blobs.holder"] * len(client.read(blobs.ROSTER)) + CALLS["tasks.submit.tensor"] * len(start)
        calls.append((0, CALLS["tasks.place_data"] + weight))
        size = bundle.data_file.stat().st_size // shards + len(bundle.scalars) + sum(start)
        pot = blobs.pot_for(network.blobs, sealed_size(size + HEADER_ALLOWANCE))
    sent = [(length + ENVELOPE_BYTES, weight) for length, weight in calls]
    fees = (fee_at(network.fees, multiplier, one[0], compute_extrinsic_weight(*one)) for one in sent)
    return with_rise(sum(fees)) + pot
