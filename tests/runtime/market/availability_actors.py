"""What the actors of a `Crowd` do about blobs and states: submitters place data, holders sign, verifiers demand states,
and solvers place them."""

from __future__ import annotations

from collections.abc import Iterator

from solvent.runtime import vrf
from solvent.runtime.codec import Record
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import public_key
from solvent.runtime.encrypted_tensors import part_input
from solvent.runtime.pallets import blobs, disputes, groups, proofs, tasks
from solvent.runtime.pallets.tasks import Task
from tests.runtime.market.crowd import HONEST, NAMES, SECRET, SUBMITTER, WATCHMAN, Act, Crowd
from tests.runtime.market.market import secret_of

FORGED = bytes(16)
"""What dishonest solvers have holders keep in place of a tensor."""


def availability_calls(crowd: Crowd) -> Iterator[Act]:
    """All that is asked of people now about what somebody must keep."""
    for name, task in crowd.live():
        is_waiting = blobs.is_on(crowd.state) and task.status in ("profiling", "pooled")
        if is_waiting and blobs.status(crowd.state, name) in ("", blobs.LOST):
            yield SUBMITTER, tasks.PlaceData(name, 10_000)
        yield from demands(crowd, name, task)
    yield from receipts(crowd)


def receipts(crowd: Crowd) -> Iterator[Act]:
    """Holders sign for what they are asked to keep, and so does the validator, for which a demand waits for ever."""
    for name, placement in blobs.PLACEMENTS.items(crowd.state):
        for seat in placement.seats:
            who = NAMES[seat.holder]
            if not seat.signed and crowd.will_act(who):
                yield who, blobs.SignReceipt(name)


def demands(crowd: Crowd, name: bytes, task: Task) -> Iterator[Act]:
    """Verifiers miss a state, now and then of an honest solver and mostly of another, and solvers are asked for it."""
    board = crowd.board(name)
    for audit in board.audits if board else ():
        who = NAMES[audit.verifier]
        if audit.status == "opened" and crowd.dice.random() < (0.1 if NAMES[task.solver] in HONEST else 0.9):
            drawn = [one for one in proofs.audit_segments(task.spec, audit, secret_of(who)) if one]
            yield who, disputes.DemandState(name, crowd.dice.choice(drawn), secret_of(who))
    for key, demand in disputes.DEMANDS.items(crowd.state):
        is_due = key.task == name and demand.open and not demand.answered and demand.attempt == task.attempt
        who = NAMES[task.solver] if is_due else ""
        if who and not crowd.withholds(name) and crowd.will_act(who):
            yield who, answer(crowd, key, who)
        if key.task == name and demand.attempt == task.attempt and is_forged(crowd, demand):
            proof = vrf.prove(SECRET, part_input(demand.placement, 0, 0))
            yield WATCHMAN, disputes.RejectState(name, key.segment, 0, 0, (disputes.Part(FORGED, (), proof),))


def answer(crowd: Crowd, key: disputes.DemandKey, who: str) -> Record:
    """What a solver places. Where nobody else can tell, only the honest ones place what they should."""
    tensors = (crowd.tensors(key.task)[key.segment - 1],)
    if not groups.is_private(crowd.state, key.task):
        return disputes.PlaceState(key.task, key.segment, tensors)
    sealed = crowd.seeded_random("sealed", key).randbytes(32) if who in HONEST else tensor_root(FORGED)
    return disputes.PlaceSealed(key.task, key.segment, tensors, (sealed,), public_key(SECRET))


def is_forged(crowd: Crowd, demand: disputes.Demand) -> bool:
    """Whether holders have something else than the state that was demanded."""
    is_sealed = disputes.SEALED.contains(crowd.state, demand.placement)
    items = blobs.ITEMS.get(crowd.state, demand.placement) if is_sealed else None
    return bool(items) and items[0].root == tensor_root(FORGED)
