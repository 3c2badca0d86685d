"""Worst cases of the jackpot pallet: eight verifiers with the longest witnesses, and the most bets on each."""

from __future__ import annotations

from collections.abc import Iterator

from solvent.bench.weights import fat_task as fat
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
from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import jackpot, proofs, treasury
from solvent.runtime.pallets.disputes.open_disputes import join
from solvent.runtime.pallets.jackpot.storage import EMPTY, MAXIMUM_COMMITMENTS
from solvent.runtime.pallets.proofs.witness import INNER_STEPS
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State
from solvent.runtime.trees import hash_tagged

VERIFIERS = 8
ROOTS = tuple(hash_tagged(b"bench:inner", number.to_bytes(4, "big")) for number in range(64 * INNER_STEPS))
"""The state roots of every inner step that a witness covers."""
FIRST_BETTOR = 6_000
JACKPOT = fat.LOCK // 2


def witnesses(world: World) -> Iterator[Case]:
    """Yield the jackpot pallet's cases: tasks at each point between the end of their audits and settlement."""
    last = fat.verifier(fat.BOARD - 1)
    window = put_bets(world, 80, "window", bets(EMPTY, MAXIMUM_COMMITMENTS - 1))
    yield Case("jackpot.commit", call(fat.CHALLENGER, jackpot.Commit(window, last, bytes(32))))
    for name, interval in (("jackpot.expose.short", fat.INTERVAL), ("jackpot.expose", INNER_STEPS + 1)):
        sealed = put_bets(world, 81 + interval, "revealing", bets(EMPTY), interval)
        roots = ROOTS[: 64 * (interval - 1)]
        opening = jackpot.Expose(sealed, fat.SECRET, fat.OTHER, fat.SECRET, roots)
        yield Case(name, call(last, opening), unit="jackpot.expose.root", units=len(roots))
    exposed = replace(EMPTY, exposed=NUMBER - 1, claim=fat.WITNESS, roots=ROOTS)
    revealing = put_bets(world, 100, "revealing", exposed)
    world.write(lambda state: prepare_reveal(state, revealing))
    opened = jackpot.Reveal(revealing, last, fat.OTHER, fat.SECRET, len(ROOTS) - 1)
    yield Case("jackpot.reveal", call(fat.CHALLENGER, opened))
    waiting = put_bets(world, 101, "revealing", exposed)
    key = jackpot.RoundKey(waiting, 1, fat.BOARD - 1)
    world.write(lambda state: jackpot.ROUNDS.put(state, key, bets(exposed)))
    yield Case("jackpot.look", due_board(waiting))
    yield Case("jackpot.look.searching", due_board(fat.put_audited(world, 79, "searching", ("passed",) * VERIFIERS)))
    yield Case("jackpot.clear", due_board(put_bets(world, 102, "void", bets(exposed))), repeats=VERIFIERS)
    world.write(lambda state: give_held(state, treasury.POT, 10**6 * TOKEN, {}))
    winners = tuple(bettor(0, number) for number in range(MAXIMUM_COMMITMENTS))
    rounds = {"jackpot.deadline": bets(EMPTY), "jackpot.deadline.stood": replace(exposed, winners=winners)}
    for salt, (name, ending) in enumerate(rounds.items(), 103):
        for count in (1, VERIFIERS):
            task = put_bets(world, salt + 10 * count, "revealing", ending, count=count)
            world.write(lambda state, task=task: fat.change_board(state, task, window=FINALIZED))  # type: ignore[misc]
            yield Case(
                f"{name}.{count}" if count > 1 else name, due_board(task), unit="jackpot.deadline.audit", units=count
            )


def bettor(index: int, number: int) -> bytes:
    return account(FIRST_BETTOR + index * MAXIMUM_COMMITMENTS + number)


def bets(round_: jackpot.Round, count: int = MAXIMUM_COMMITMENTS) -> jackpot.Round:
    """A round with ``count`` sealed bets, whose accounts `put_bets` sets."""
    return replace(round_, sealed=(jackpot.Sealed(bytes(32), bytes(32), TOKEN, NUMBER - 9),) * count)


def put_bets(
    world: World,
    salt: int,
    phase: str,
    round_: jackpot.Round,
    interval: int = INNER_STEPS + 1,
    count: int = VERIFIERS,
) -> bytes:
    """Store a task whose eight audits have passed, some of them with such a round, and return its id."""
    name = fat.put_audited(world, salt, phase, ("passed",) * VERIFIERS, checkpoint_interval=interval)

    def prepare(state: State) -> None:
        board = proofs.AUDITS.get(state, name)
        assert board is not None
        audits = (
            *board.audits[: fat.BOARD - count],
            *(_unproven(audit, ROOTS[: 64 * (interval - 1)], name) for audit in board.audits[fat.BOARD - count :]),
        )
        window = FINALIZED + 3_000  # verifiers open, and those who bet have their time after it
        proofs.AUDITS.put(state, name, replace(board, audits=audits, window=window))
        for index in range(fat.BOARD - count, fat.BOARD):
            key = jackpot.RoundKey(name, 1, index)
            sealed = tuple(replace(bet, account=bettor(index, at)) for at, bet in enumerate(round_.sealed))
            jackpot.ROUNDS.put(state, key, replace(round_, sealed=sealed))
            for bet in sealed:
                give_held(state, bet.account, TOKEN, {jackpot.bond_reason(key): bet.bond})

    world.write(prepare)
    return name


def _unproven(audit: proofs.Audit, roots: tuple[bytes, ...], task_id: bytes) -> proofs.Audit:
    witness = proofs.witness_root(audit.verifier, roots)
    seals = tuple(
        sorted(
            proofs.witness_seal(candidate, fat.SECRET, audit.verifier, task_id) for candidate in (witness, fat.OTHER)
        )
    )
    return replace(audit, witness=witness, seals=seals, proven=False, jackpot=JACKPOT)


def prepare_reveal(state: State, task_id: bytes) -> None:
    """Store the challenger's bet on the last audit, and 64 open disputes about the task."""
    key = jackpot.RoundKey(task_id, 1, fat.BOARD - 1)
    round_ = jackpot.ROUNDS.get(state, key)
    assert round_ is not None
    hidden = jackpot.commitment_of(task_id, fat.verifier(fat.BOARD - 1), fat.OTHER, fat.SECRET, fat.CHALLENGER)
    mine = jackpot.Sealed(fat.CHALLENGER, hidden, TOKEN, NUMBER - 9)
    jackpot.ROUNDS.put(state, key, replace(round_, sealed=(mine,)))
    give_held(state, fat.CHALLENGER, 10**6 * TOKEN, {jackpot.bond_reason(key): TOKEN})
    for number in range(2 * 10**6, 2 * 10**6 + 64):
        join(state, task_id, number)


def due_board(task_id: bytes) -> Action:
    """Return the action of the hook with one board to process."""

    def run(ctx: Context) -> None:
        schedule_alone(ctx, proofs.REVELATIONS, proofs.Appointment(task_id, 1, fat.BOARD, "revealing"))
        jackpot.process_rounds(ctx)

    return run
