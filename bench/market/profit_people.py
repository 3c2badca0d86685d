"""What honest people do, as a function of the chain's state and of what is true.

`duties` are all calls that are due now; who keeps its word makes them at once.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

from solvent.bench.market import profit_groups
from solvent.bench.market.profit_chain import account
from solvent.bench.market.profit_scene import FALSE, NAMES, SALT, SUBMITTER, WATCHMAN, Act, Scene, secret
from solvent.bench.market.profit_tasks import LESS, MOVED, first_state, state_root, tensor
from solvent.bench.market.profit_tolerant import doubts, profile, reports, volunteer
from solvent.runtime.codec import replace


def duties(scene: Scene) -> Iterator[Act]:
    """Everything that is due, by whom."""
    task, rules, name = scene.task, scene.rules, scene.name
    solver = NAMES.get(task.solver, "")
    is_unplaced = rules.blobs.is_on(scene.state) and rules.blobs.status(scene.state, name) in ("", rules.blobs.LOST)
    if task.status in ("profiling", "pooled") and is_unplaced:
        yield SUBMITTER, rules.tasks.PlaceData(name, 4096)
    yield from profile(scene)
    if scene.is_tolerant:
        yield from volunteer(scene)
    if task.status == "assigned":
        if scene.truth.has_data:
            yield solver, rules.tasks.Accept(name)
        elif hasattr(rules.tasks, "Decline"):
            yield solver, rules.tasks.Decline(name)
    if task.status == "training":
        first, count = first_state(task.spec), rules.tasks.segment_count(task.spec)
        roots = tuple(state_root(first + number) for number in range(count))
        moved = (LESS if number in scene.truth.misstated else MOVED for number in range(1, count))
        yield solver, rules.proofs.RegisterProof(name, roots, tuple(moved) if scene.is_tolerant else (), bytes(32))
    board = scene.board
    for place, audit in enumerate(board.audits if board else ()):
        yield from verifier(scene, audit)
        yield from defence(scene, solver, audit)
        yield from bets(scene, place, audit)
    yield from challenges(scene)
    yield from keepers(scene, solver)


def verifier(scene: Scene, audit: Any) -> Iterator[Act]:
    """What is due from a verifier."""
    rules, name, truth, who, me = scene.rules, scene.name, scene.truth, NAMES[audit.verifier], audit.verifier
    proofs = rules.proofs
    if audit.status == "drawn":
        draws = proofs.draw_commitment(secret("draw", who), me, name)
        yield who, proofs.AcceptAudit(name, draws, proofs.forcing_commitment(secret("force", who), me, name))
    elif audit.status == "opened":
        segments = proofs.audit_segments(scene.task.spec, audit, secret("draw", who))
        if scene.is_tolerant and frozenset(segments) - {0, *audit.reported}:
            yield from reports(scene, audit, segments)
            return
        failed = tuple(one for one in segments if one in truth.wrong or who in truth.accusing)
        if who in truth.made_up or scene.is_tolerant:
            failed = ()
        both = (scene.witness(replace(audit, segments=segments), is_true=False), FALSE)
        seals = () if failed else tuple(sorted(proofs.witness_seal(one, SALT, me, name) for one in both))
        yield who, proofs.SubmitVerdict(name, secret("draw", who), failed, seals)
    elif audit.status == "called":
        yield who, proofs.OpenWitness(name, scene.witness(audit, is_true=False), SALT)
    elif audit.status == "failed":
        yield who, rules.disputes.Open(name, audit.failed[0])
    elif audit.status == "passed" and scene.board.phase == "revealing" and not audit.proven:
        roots = scene.roots(audit, who not in truth.made_up)
        yield who, rules.jackpot.Expose(name, secret("force", who), FALSE, SALT, roots)


def bets(scene: Scene, place: int, audit: Any) -> Iterator[Act]:
    """The watchman bets against every witness that is made up, and whoever has bet opens that."""
    if audit.status != "passed" or audit.proven:
        return
    name, jackpot, found, true = scene.name, scene.rules.jackpot, scene.round(place), scene.witness(audit)
    if scene.board.phase == "window" and audit.witness != true:
        yield WATCHMAN, jackpot.Commit(name, audit.verifier, hidden_bet(scene, audit, WATCHMAN, true))
    if scene.board.phase == "revealing" and found and found.exposed:
        for one in found.sealed:
            who = NAMES[one.account]
            yield who, jackpot.Reveal(name, audit.verifier, true if who == WATCHMAN else FALSE, SALT, 0)


def hidden_bet(scene: Scene, audit: Any, who: str, witness: bytes) -> bytes:
    """What a whistleblower posts."""
    hides = scene.rules.module("pallets.jackpot.calls").commitment_of
    hidden: bytes = hides(scene.name, audit.verifier, witness, SALT, account(who))
    return hidden


def defence(scene: Scene, solver: str, audit: Any) -> Iterator[Act]:
    """A solver disputes a report that accuses it of what is not true."""
    if audit.status == "accusing" and audit.failed[0] not in scene.truth.wrong:
        yield solver, scene.rules.reports.Contest(scene.name, audit.verifier, audit.failed[0], 0)


def challenges(scene: Scene) -> Iterator[Act]:
    """The watchman commits to a challenge of what is false, and whoever has committed opens that."""
    board, wrong = scene.board, min(scene.truth.wrong, default=-1)
    made = [one for one in scene.rules.disputes.COMMITMENTS.items(scene.state) if one[1].task == scene.name]
    if all(one.challenger != account(WATCHMAN) for _, one in made):
        if scene.is_tolerant:
            yield from doubts(scene)
        elif board is not None and board.phase == "window" and wrong >= 0:
            yield challenge(scene, WATCHMAN, wrong)
    is_heard = scene.profile.heard if scene.profile else board is not None and board.phase == "hearing"
    for number, one in made if is_heard else ():
        yield NAMES[one.challenger], scene.truth.openings[one.commitment](number)


def challenge(scene: Scene, who: str, segment: int) -> Act:
    """Commit to a challenge of where a segment ends."""
    disputes = scene.rules.disputes
    hidden = disputes.commitment_of(scene.name, segment, SALT, account(who))
    scene.truth.openings[hidden] = partial(disputes.Reveal, segment=segment, salt=SALT)
    return who, disputes.Commit(scene.name, hidden)


def demands(scene: Scene, who: str) -> Iterator[Act]:
    """A verifier demands every state that it has drawn, anybody else some state."""
    audit = next((one for one in scene.board.audits if one.verifier == account(who)), None)
    opened = secret("draw", who) if audit else b""
    drawn = scene.rules.proofs.audit_segments(scene.task.spec, audit, opened) if audit else (2,)
    for segment in filter(None, drawn):
        yield who, scene.rules.disputes.DemandState(scene.name, segment, opened)


def keepers(scene: Scene, solver: str) -> Iterator[Act]:
    """Holders sign for what they were given, and solvers place what is demanded."""
    blobs, disputes = scene.rules.blobs, scene.rules.disputes
    if not blobs.is_on(scene.state):
        return
    for name, placement in blobs.PLACEMENTS.items(scene.state):
        for seat in placement.seats:
            if not seat.signed:
                yield NAMES[seat.holder], blobs.SignReceipt(name)
    for key, demand in disputes.DEMANDS.items(scene.state):
        if demand.open and not demand.answered and solver:
            state = first_state(scene.task.spec) + key.segment - 1
            yield solver, profit_groups.place(scene, key.segment, tensor(state))
