"""Worst cases of dispute moves: whole games over a wide step are played once, then each position is weighed alone."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from solvent.bench.weights import fat_task as fat
from solvent.bench.weights.large_programs import largest, of_distinct_tensors
from solvent.bench.weights.weighing import (
    FINALIZED,
    NUMBER,
    Action,
    Case,
    World,
    account,
    call,
    give_held,
    schedule_alone,
)
from solvent.ml.dispute import Challenger, Defender
from solvent.ml.dispute.reference import Fault, ReferenceTracer, WrongOperand, WrongPack, WrongResult
from solvent.runtime.codec import encode, replace
from solvent.runtime.dispute.game import apply_move, open_game, turn
from solvent.runtime.dispute.moves import Move, Party
from solvent.runtime.dispute.records import Game, Verdict
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import disputes, proofs, tasks
from solvent.runtime.pallets.disputes.calls import weigh_play
from solvent.runtime.pallets.disputes.open_disputes import join
from solvent.runtime.pallets.disputes.storage import TIMEOUTS, Timeout
from solvent.runtime.pallets.tasks.programs import check_bytes, put_program
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.index import measure_index
from solvent.runtime.vm.job import Claim
from solvent.runtime.vm.program import Program
from solvent.runtime.weights import CALLS

PADDING = 2_000
"""Nodes that make the step wide."""
LARGEST_MOVE = "tasks.program.byte.move"
"""The case of a move about the largest program."""
LISTINGS = 3
"""The most times that one call lists a state's tensors."""
OTHERS = 64
"""Other disputes about the task."""
SEGMENT = 1
DISPUTE_BOND = 10 * TOKEN
MATMUL, LOG_TOTAL = 1, 3
"""Values of the step whose elements take several groups: fused multiply-adds, and exponentials."""

FAULTS: dict[str, Fault] = {
    "product": WrongOperand(step=fat.INTERVAL, value=MATMUL, element=0, operand=400, flip=1 << 30),
    "exponential": WrongOperand(step=fat.INTERVAL, value=LOG_TOTAL, element=0, operand=300, flip=1 << 22),
    "result": WrongResult(step=fat.INTERVAL, value=LOG_TOTAL, element=0, flip=1 << 22),
    "pack": WrongPack(step=fat.INTERVAL, tensor=0, element=0),
}


@dataclass(frozen=True)
class Position:
    """A game before one of its moves, and that move. ``decides``: it leads to the verdict."""

    game: Game
    move: Move
    mover: Party
    number: int
    decides: bool


def replay(fault: Fault | None = None) -> ReferenceTracer:
    """A segment of the wide program, computed by the interpreter."""
    program = fat.checked(fat.wide_program(PADDING))
    return ReferenceTracer(program, *fat.fat_job(program.program), fault)


def play_positions(cheat: ReferenceTracer, honest: ReferenceTracer) -> list[Position]:
    """Play a whole game against a faulty defender, and list its positions."""
    players = {Party.DEFENDER: Defender(cheat).next_move, Party.CHALLENGER: Challenger(honest).next_move}
    game: Game | Verdict = open_game(Claim(cheat.job, cheat.state_roots()[-1]))
    positions: list[Position] = []
    while not isinstance(game, Verdict):
        mover = turn(game)
        move = players[mover](game)
        assert move is not None
        after = apply_move(game, cheat.checked, move, mover)
        positions.append(Position(game, move, mover, len(positions), isinstance(after, Verdict)))
        game = after
    assert game.winner is Party.CHALLENGER
    return positions


def heaviest_positions() -> dict[str, Position]:
    """Return the longest move of each kind that continues the game (``Kind``), and one that decides it (``Kind!``)."""
    positions: dict[str, Position] = {}
    honest = replay()
    for name, fault in FAULTS.items():
        for position in play_positions(replay(fault), honest):
            kind = type(position.move).__name__ + ("!" if position.decides else "")
            if kind == "PostGroup":
                positions[f"{kind} {name}"] = position
            elif kind not in positions or len(encode(position.move)) > len(encode(positions[kind].move)):
                positions[kind] = position
    return positions


def moves(world: World) -> Iterator[Case]:
    """Yield ``disputes.play.*``: one case for each kind of move."""
    name = put_disputed_task(world)
    positions = heaviest_positions()
    for number, (kind, position) in enumerate(positions.items(), 1):
        world.write(partial(put_dispute, name=name, number=number, position=position))
        mover = fat.SOLVER if position.mover is Party.DEFENDER else fat.CHALLENGER
        played = disputes.Play(number, position.number, position.move)
        executes = int(weigh_play(played) > CALLS["disputes.play"])
        yield Case(f"disputes.play.{kind}", call(mover, played), unit="disputes.play.group", units=executes)
    yield Case("disputes.timeout", defender_timeout(1))
    yield Case("disputes.stale", stale_deadline(1))
    yield move_about_largest(world, name, len(positions) + 1, positions["PostGroup product"])
    yield tensors_of_widest(world)


def move_about_largest(world: World, name: bytes, number: int, position: Position) -> Case:
    """Return the case of a whole move about the largest program, for each byte that it loads.

    That program begins like the one that was played, so the position holds for it too.
    """
    program = put_alone(world, largest())
    claim = position.game.claim
    game = replace(position.game, claim=replace(claim, job=replace(claim.job, program=program.root)))
    world.write(lambda state: put_record(state, name, number, fat.CHALLENGER, game, position.number))
    played = disputes.Play(number, position.number, position.move)
    loaded = program.encoded_bytes + measure_index(program.summary)
    return Case(LARGEST_MOVE, call(fat.SOLVER, played), repeats=loaded)


def tensors_of_widest(world: World) -> Case:
    """Return the case of listing the most tensors, as often as one call does."""
    program = put_alone(world, of_distinct_tensors())

    def run(ctx: Context) -> None:
        for _ in range(LISTINGS):
            tuple(tasks.checked_program(ctx, program.root).state)

    return Case("tasks.program.tensor", run, repeats=len(program.state))


def put_alone(world: World, program: Program) -> CheckedProgram:
    """Commit a program without a task."""
    data = encode(program)

    def prepare(state: State) -> None:
        put_program(state, data)

    world.write(prepare)
    return check_bytes(data)


def put_disputed_task(world: World) -> bytes:
    """Store a disputed task whose eight verifiers have all passed the wrong segment, and its other disputes."""
    task_ids = list[bytes]()
    program = fat.wide_program(PADDING)
    world.write(lambda state: task_ids.append(fat.put_task(state, program, "disputed", 70)))
    world.write(lambda state: fat.put_board(state, task_ids[0], "auditing", ("passed",) * 8))

    def add_disputes(state: State) -> None:
        board = proofs.AUDITS.get(state, task_ids[0])
        assert board is not None
        proofs.AUDITS.put(state, task_ids[0], replace(board, disputes=OTHERS + 20))
        game = open_game(proofs.segment_claim(*_claimed(state, task_ids[0])))
        for number in range(1000, 1000 + OTHERS):
            put_record(state, task_ids[0], number, account(number), game, 0)

    world.write(add_disputes)
    return task_ids[0]


def _claimed(state: State, task_id: bytes) -> tuple[tasks.TaskSpec, proofs.Proof, int]:
    proof = proofs.PROOFS.get(state, task_id)
    assert proof is not None
    return tasks.require_task(state, task_id).spec, proof, SEGMENT


def put_dispute(state: State, name: bytes, number: int, position: Position) -> None:
    """Store a dispute by the challenger at a position."""
    put_record(state, name, number, fat.CHALLENGER, position.game, position.number)


def put_record(state: State, task_id: bytes, number: int, challenger: bytes, game: Game, played: int) -> None:
    dispute = disputes.Dispute(
        task=task_id,
        attempt=1,
        kind=disputes.PROOF,
        segment=SEGMENT,
        part=0,
        challenger=challenger,
        defender=fat.SOLVER,
        bond=DISPUTE_BOND,
        status="open",
        opened=NUMBER - 40,
        moves=played,
        waits_for=turn(game),
        defender_blocks=600,
        challenger_blocks=600,
        since=FINALIZED - 1,
        deadline=FINALIZED + 600,
        ended=0,
    )
    disputes.DISPUTES.put(state, number, dispute)
    disputes.GAMES.put(state, number, game)
    join(state, task_id, number)
    proofs.DISPUTES.put(state, proofs.DisputeKey(task_id, SEGMENT, challenger, is_demand=False), 1)
    give_held(state, challenger, 10**6 * TOKEN, {disputes.bond_reason(number): DISPUTE_BOND})


def defender_timeout(number: int) -> Action:
    """Return the action of the hook in which the defender's clock has run out, so that it loses."""

    def run(ctx: Context) -> None:
        dispute = disputes.DISPUTES.get(ctx.state, number)
        assert dispute is not None
        disputes.DISPUTES.put(ctx.state, number, replace(dispute, deadline=ctx.clock))
        schedule_alone(ctx, TIMEOUTS, Timeout(number, dispute.moves))
        disputes.process_timeouts(ctx)
        assert disputes.VERDICTS.contains(ctx.state, number)

    return run


def stale_deadline(number: int) -> Action:
    """Return the action of the hook with one deadline that a move has made stale."""

    def run(ctx: Context) -> None:
        schedule_alone(ctx, TIMEOUTS, Timeout(number, 10**6))
        disputes.process_timeouts(ctx)
        assert disputes.GAMES.contains(ctx.state, number)

    return run
