"""Tasks that only chosen people can read, in the search for profit: here everybody is chosen, until the submitter gives
the keys to fewer.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from solvent.bench.market.profit_chain import Rules, account
from solvent.bench.market.profit_scene import HOLDERS, NAMES, SOLVERS, SUBMITTER, VERIFIERS, Act, Scene
from solvent.runtime.codec import Record

ACTS = ("lock out",)


def declare(rules: Rules, chain: Any, ctx: Any) -> None:
    """Let every worker say that it knows these rules: others are drawn for no such task."""
    for role, people in (("solver", SOLVERS), ("verifier", VERIFIERS)) if rules.version > 1 else ():
        for who in people:
            assert chain.act(ctx, who, rules.workers.Declare(role, rules.version))


def keys(rules: Rules, people: Sequence[str], count: int = 1) -> tuple[Any, ...]:
    """So many keys of a task in a box for each of them."""
    storage = rules.module("pallets.groups.storage")
    box = bytes(storage.BOX_BYTES + count * storage.KEY_BYTES)
    return tuple(rules.groups.SealedKeys(account(who), box) for who in people)


def submit_for_all(rules: Rules, state: Any, submission: Any) -> Record:
    """The call that submits a task for everybody who plays."""
    counted = rules.tasks.count_distinct(submission, rules.workers.parameters(state))
    people = [who for who in NAMES.values() if who not in HOLDERS]
    call: Record = rules.tasks.SubmitFor(
        rules.tasks.SubmitCounted(submission, counted), "", keys(rules, people), (), bytes(32)
    )
    return call


def place(scene: Scene, segment: int, tensor: bytes) -> Record:
    """The call that gives holders a state of one tensor, in the form that the task wants."""
    rules = scene.rules
    if rules.version > 1 and rules.groups.is_closed(scene.state, scene.name):
        sealed: Record = rules.disputes.PlaceSealed(scene.name, segment, (tensor,), (tensor,), bytes(32))
        return sealed
    plain: Record = rules.disputes.PlaceState(scene.name, segment, (tensor,))
    return plain


def lock_out(scene: Scene, coalition: Sequence[str]) -> Act:
    """Leave the keys to friends."""
    friends = [who for who in coalition if who != SUBMITTER] or [SOLVERS[0]]
    readers = scene.rules.groups.READERS.get(scene.state, scene.name)
    boxes = keys(scene.rules, [SUBMITTER, *friends], len(readers.publics) + 1 if readers else 1)
    return SUBMITTER, scene.rules.groups.ChangeKeys(scene.name, boxes, bytes(32))
