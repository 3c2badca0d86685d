"""Tasks that nobody computes, and the calls with which a member of the coalition pretends to work on any task.

The metadata cannot give these calls their arguments, which must open earlier commitments.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Iterator
from random import Random
from typing import NamedTuple

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.tasks import START, TRAINING, Order, TaskTerms, build_order, build_task
from solvent.bench.market.profit.world import LEADER, World
from solvent.runtime.codec import Record, replace
from solvent.runtime.dispute.moves import Move, Phase, Select, SelectElement, SelectOperand
from solvent.runtime.dispute.records import Game
from solvent.runtime.pallets import disputes, proofs, tasks, workers
from solvent.runtime.pallets.disputes.models import ReleaseModel
from solvent.runtime.pallets.proofs.storage import CALLED, DISPUTING, DRAWN, FAILED, HEARING, OPENED, WINDOW
from solvent.runtime.pallets.proofs.witness import witness_seal
from solvent.runtime.pallets.tasks.models import KEPT_MODELS
from solvent.runtime.pallets.tasks.storage import ASSIGNED
from solvent.runtime.state import State
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Input, Named, Node, Program

SECRET = bytes(32)
"""Every secret and salt of made-up work."""
WITNESSES = (b"\1" * 32, b"\2" * 32)
SHAM_SPEED = 10**7
"""What sham tasks ask for, in gas per block. Honest workers promise no speed, so they are never drawn."""
MATRIX_SIDES = (1, 2**10, 2**13, 2**13)
"""The possible matrix sizes of the extra matmul in each step."""
STATE_FLOATS = (1, 1, 2**20, 2**31)


class Opportunity(NamedTuple):
    """A call that a member can make from clock height ``earliest`` until ``deadline``.

    With the kind of call, ``subject`` distinguishes it from the member's other opportunities.
    """

    who: str
    subject: tuple[object, ...]
    call: Record
    deadline: int
    earliest: int = 0


def order_sham_task(world: World, rng: Random, salt: int) -> Order:
    """Return a task of a random size, from tiny to hours of replay and gigabytes of state, at the lowest price."""
    segments = rng.choice((1, 2, 5))
    terms = TaskTerms(
        segments=segments,
        interval=rng.choice((1, 7, 30)),
        audits=rng.randint(1, segments),
        verifiers=rng.choice((1, 1, 2)),
        price_limit=1,
        salt=salt,
        training_blocks=10_000,
        minimum_speed=SHAM_SPEED,
    )
    training, start = _enlarge(rng.choice(MATRIX_SIDES), rng.choice(STATE_FLOATS))
    task = build_task(terms._replace(program=training), {})
    init_program = check_program(start)
    task = dataclasses.replace(task, spec=replace(task.spec, init_program=init_program.root), init_program=init_program)
    return build_order(world.rules, world.market.state, LEADER, task, {}, options=terms.options)


def _enlarge(side: int, floats: int) -> tuple[Program, Program]:
    """Return the harness's two programs with a further matmul in each step, and a further tensor in the state."""
    inputs = (Input("state", "a", "f32", (floats,)), *TRAINING.inputs)
    nodes = [Node(node.op, node.attributes, tuple(index + 1 for index in node.inputs)) for node in TRAINING.nodes]
    matrix = len(inputs) + len(nodes)
    nodes += [Node("fill", (0, side, side), ()), Node("matmul", (0, 0), (matrix, matrix))]
    training = Program(1, inputs, tuple(nodes), (Named("a", 0), Named("w", TRAINING.state[0].value + 1)), ())
    zeros = Named("a", len(START.inputs) + len(START.nodes))
    start = replace(START, nodes=(*START.nodes, Node("fill", (0, floats), ())), state=(zeros, *START.state))
    return training, start


def list_opportunities(world: World, names: Collection[str], rng: Random) -> Iterator[Opportunity]:
    """Yield what these members can do about any task without computing anything."""
    state = world.market.state
    members = {account(name): name for name in names}
    for who, job in workers.LOCKS.keys(state):
        if who in members:
            yield from _list_duties(state, members[who], job, rng)
    for task_id, board in proofs.AUDITS.items(state):
        if board.phase == WINDOW:
            yield from _list_challenges(state, names, task_id, board, rng)
        elif tasks.awaits_model(state, task_id):
            yield from _list_releases(state, members, task_id)
    for number, commitment in disputes.COMMITMENTS.items(state):
        if commitment.challenger in members:
            yield from _list_reveals(state, members[commitment.challenger], number, commitment)
    for number, game in disputes.GAMES.items(state):
        dispute = world.market.dispute(number)
        move = _guess_move(game, rng)
        if move is not None and dispute.challenger in members:
            play = disputes.Play(number, dispute.moves, move)
            yield Opportunity(members[dispute.challenger], (number, dispute.moves), play, dispute.deadline)


def _list_duties(state: State, name: str, task_id: bytes, rng: Random) -> Iterator[Opportunity]:
    task = tasks.require_task(state, task_id)
    attempt = (task_id, task.attempt)
    if task.solver == account(name) and task.status == ASSIGNED:
        yield Opportunity(name, attempt, tasks.Accept(task_id), task.deadline)
    elif task.solver == account(name) and task.status == tasks.storage.TRAINING:
        roots = tuple(rng.randbytes(32) for _ in range(tasks.segment_count(task.spec)))
        magnitudes = (0,) * (len(roots) - 1) if task.spec.mode == tasks.TOLERANT else ()
        yield Opportunity(name, attempt, proofs.RegisterProof(task_id, roots, magnitudes, SECRET), task.deadline)
    board = proofs.AUDITS.get(state, task_id)
    index = proofs.find_audit(board, account(name)) if board else None
    if board is not None and index is not None:
        audit = board.audits[index]
        for call in _list_audit_calls(state, task_id, audit, rng):
            yield Opportunity(name, (*attempt, getattr(call, "segment", None)), call, audit.deadline)


def _list_releases(state: State, members: Collection[bytes], task_id: bytes) -> Iterator[Opportunity]:
    """A made-up model cannot be delivered, so its proof gets a verifier only if the submitter releases the model."""
    task = tasks.require_task(state, task_id)
    proof, kept = proofs.PROOFS.get(state, task_id), KEPT_MODELS.get(state, task_id)
    if proof is not None and kept is not None and task.submitter == account(LEADER) and task.solver in members:
        yield Opportunity(LEADER, (task_id, task.attempt), ReleaseModel(task_id, proof.checkpoints[-1]), kept.until)


def _list_audit_calls(state: State, task_id: bytes, audit: proofs.Audit, rng: Random) -> Iterator[Record]:
    if audit.status == DRAWN:
        yield proofs.Decline(task_id)
        yield proofs.AcceptAudit(task_id, proofs.draw_commitment(SECRET, audit.verifier, task_id), SECRET)
    elif audit.status == OPENED:
        spec = tasks.require_task(state, task_id).spec
        options = tasks.options_of(state, task_id)
        segments = proofs.audit_segments(spec, audit, SECRET, options)
        # A sham task mostly passes, so that it reaches its challenge window.
        fails = rng.random() < (0.3 if options.minimum_speed == SHAM_SPEED else 0.75)
        count = rng.randint(1, min(len(segments), 4)) if fails else 0
        failed = tuple(sorted(rng.sample(segments, count)))
        seals = sorted(witness_seal(witness, SECRET, audit.verifier, task_id) for witness in WITNESSES)
        yield proofs.SubmitVerdict(task_id, SECRET, failed, () if failed else tuple(seals))
    elif audit.status == CALLED:
        yield proofs.OpenWitness(task_id, rng.choice(WITNESSES), SECRET)
    elif audit.status in (FAILED, DISPUTING):
        yield from (disputes.Open(task_id, segment) for segment in audit.failed)


def _list_challenges(
    state: State, names: Collection[str], task_id: bytes, board: proofs.Board, rng: Random
) -> Iterator[Opportunity]:
    segments = tasks.segment_count(tasks.require_task(state, task_id).spec)
    for name in names:
        commitment = disputes.commitment_of(task_id, rng.randrange(segments), SECRET, account(name))
        demand = disputes.DemandState(task_id, rng.randint(1, segments), b"")
        for call in (disputes.Commit(task_id, commitment), demand):
            yield Opportunity(name, (task_id, board.attempt), call, board.window)


def _list_reveals(state: State, name: str, number: int, commitment: disputes.Commitment) -> Iterator[Opportunity]:
    board = proofs.AUDITS.get(state, commitment.task)
    if board is None or board.phase != HEARING:
        return
    deadline = board.window + disputes.parameters(state).reveal_blocks
    for segment in range(tasks.segment_count(tasks.require_task(state, commitment.task).spec)):
        if disputes.commitment_of(commitment.task, segment, SECRET, commitment.challenger) == commitment.commitment:
            yield Opportunity(name, (number,), disputes.Reveal(number, segment, SECRET), deadline, board.window)


def _guess_move(game: Game, rng: Random) -> Move | None:
    """Return a random move of the challenger, if it is its turn. A defender cannot guess."""
    if game.phase is Phase.SELECT:
        return Select(rng.randrange(len(game.revealed)))
    if game.phase is Phase.ELEMENT:
        return SelectElement(0)
    if game.phase is Phase.OPERAND:
        return SelectOperand(rng.randrange(max(len(game.operands), 1)))
    return None
