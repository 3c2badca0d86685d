"""Opening a dispute by commit-reveal: a challenger commits to a segment, and reveals it once commitments are closed.

A *commitment* is the hash of the segment, a salt and the challenger's account. It reveals nothing, and a copy is
useless to others. It is made while the challenge window is open, and revealed in the hearing after that. So nobody can
see a challenge and join it, and nobody gains by being earlier than others. A commitment holds the bond of a dispute and
must be revealed in time, or the bond is lost. It keeps the task from settling meanwhile. Verifiers need none: they
were drawn for their segments, and their own verdict names those that failed. Nor does the submitter before the window,
which never opens while verifiers are missing.

A cheat's accomplice may commit just in case, to share the reward if another finds the error. If nobody does, it must
forfeit its bond, or reveal and cost the cheat its fee and half of its stake.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, replace
from solvent.runtime.dispute.game import open_game
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, groups, proofs, system, tasks, treasury, workers
from solvent.runtime.pallets.disputes.clocks import due_gas, first_budget, put_open_dispute, start_clock
from solvent.runtime.pallets.disputes.fees import bill_challenger, replenish_bond
from solvent.runtime.pallets.disputes.open_disputes import join
from solvent.runtime.pallets.disputes.outcome import STALE_AT_ONCE
from solvent.runtime.pallets.disputes.storage import (
    BEFORE_ANY,
    COMMITMENTS,
    FROM_RESERVE,
    NEXT,
    NEXT_COMMITMENT,
    OPEN,
    PALLET,
    PROOF,
    REVELATIONS,
    Commitment,
    CommitmentEnded,
    CommitmentMade,
    Dispute,
    DisputeOpened,
    NotRevealed,
    UnknownCommitment,
    WrongRevelation,
    bond_reason,
    commitment_reason,
    parameters,
)
from solvent.runtime.pallets.proofs.board import owes
from solvent.runtime.pallets.proofs.debts import count_delay
from solvent.runtime.pallets.proofs.storage import FAILED
from solvent.runtime.pallets.tasks.accounting import hold_from_bond, lacks_free_balance
from solvent.runtime.parameters import week_blocks
from solvent.runtime.state import State
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.job import Claim
from solvent.runtime.weights import CALLS


class Commit(Record):
    """Commit to a challenge of a task's proof, or of a report on it."""

    task: Hash
    """The task's id."""
    commitment: Hash
    """`commitment_of` the segment, a salt and this account; for a report, `reports.challenge_of`."""


class Reveal(Record):
    """Open the dispute that a commitment of this account hides."""

    number: U63
    """The commitment's number."""
    segment: U32
    """The segment to dispute."""
    salt: Hash
    """The random value that hid the commitment's contents."""


class Open(Record):
    """Dispute a segment that this account's own verdict failed or, before the challenge window, one of its own task."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment to dispute."""


HEARINGS: dict[int, Callable[[Context, bytes], int]] = {}
"""`Commitment.attempt` -> the function that replaces `proofs.hearing_opens` for such commitments. The profiles pallet
registers one for `BEFORE_ANY`."""


def commitment_of(task: bytes, segment: int, salt: bytes, challenger: bytes) -> bytes:
    """Return the commitment that hides which segment a challenger disputes."""
    return hash_tagged(b"solvent:commit", challenger + task + segment.to_bytes(4, "big") + salt)


def is_at_stake(state: State, task: bytes, who: bytes) -> bool:
    """Return whether an account's call about a proof may use a block's reserved share.

    The proof must be live. The account must be the task's submitter, work on it, or be able to afford a bond.
    """
    board = proofs.AUDITS.get(state, task)
    if board is None or not proofs.is_live(board):
        return False
    is_party = who == tasks.require_task(state, task).submitter or workers.locked(state, who, task) > 0
    return is_party or balances.spendable(state, who) >= parameters(state).bond


def may_commit(state: State, origin: bytes, args: Commit) -> bool:
    """Return whether a commitment may use a block's reserved share (`is_at_stake`)."""
    return is_at_stake(state, args.task, origin)


def may_open(state: State, origin: bytes, args: Open) -> bool:
    """Return whether opening a dispute may use a block's reserved share (`is_at_stake`)."""
    return is_at_stake(state, args.task, origin)


def may_reveal(state: State, origin: bytes, args: Reveal) -> bool:
    """Return whether a reveal is due: its bond is held. It is then operational, and that bond pays its fee."""
    commitment = COMMITMENTS.get(state, args.number)
    return commitment is not None and commitment.challenger == origin


def weigh_segment(state: State, name: bytes, segment: int) -> int:
    """Return the weight of opening the program that a segment runs, in nanoseconds."""
    task = tasks.TASKS.get(state, name)
    if task is None:
        return 0
    program = task.spec.program if segment else task.spec.init_program
    return tasks.weigh_program(state, program) if program else 0


def weigh_open(state: State, args: Open) -> int:
    """Return the weight of opening the disputed segment's program, in nanoseconds."""
    return weigh_segment(state, args.task, args.segment)


def weigh_reveal(state: State, args: Reveal) -> int:
    """Return the weight of opening the revealed segment's program, in nanoseconds; 0 for an unknown commitment."""
    commitment = COMMITMENTS.get(state, args.number)
    return 0 if commitment is None else weigh_segment(state, commitment.task, args.segment)


@PALLET.call(weight=CALLS["disputes.commit"], operational=may_commit)
def commit(ctx: Context, origin: AccountId, args: Commit) -> None:
    """Commit to a challenge: hold the bond that the longest segment's dispute takes."""
    task, board = proofs.on_commitment(ctx, args.task, origin)
    longest = tasks.longest_replay(task.spec, task.estimate)
    hold_commitment(ctx, args.task, board.attempt, origin, args.commitment, task.price * longest, board.window)


def compute_bond(state: State, replaying: int) -> int:
    """Return the bond of a dispute, in units, given the cost of its longest replay."""
    return tasks.dispute_bond(system.parameters(state), replaying)


def hold_commitment(
    ctx: Context, name: bytes, attempt: int, who: bytes, commitment: bytes, replaying: int, window: int
) -> None:
    """Store a commitment and hold its bond, to be revealed after ``window``.

    ``replaying`` is the cost of the longest replay that its dispute may need.
    """
    groups.require_reader(ctx, name, who)
    number = NEXT_COMMITMENT.get(ctx.state)
    bond = compute_bond(ctx.state, replaying)
    balances.hold(ctx, who, commitment_reason(number), bond)
    COMMITMENTS.put(
        ctx.state, number, Commitment(task=name, attempt=attempt, challenger=who, commitment=commitment, bond=bond)
    )
    NEXT_COMMITMENT.put(ctx.state, number + 1)
    REVELATIONS.schedule(ctx.state, _next_check(ctx, window), NotRevealed(number=number, could_be=False))
    ctx.deposit(CommitmentMade(number=number, task=name, challenger=who, bond=bond))


@PALLET.call(weight=CALLS["disputes.reveal"], operational=may_reveal, load=weigh_reveal, free=may_reveal)
def reveal(ctx: Context, origin: AccountId, args: Reveal) -> None:
    """Open the dispute that was committed to, in the hearing."""
    commitment = require_commitment(ctx, args.number, origin)
    end_commitment(ctx, args.number, commitment, commitment_of(commitment.task, args.segment, args.salt, origin))
    begin(ctx, commitment.task, args.segment, origin, committed=True)


def require_commitment(ctx: Context, number: int, who: bytes, is_about_profile: bool = False) -> Commitment:
    """Return a commitment that its author may reveal now. Raises `UnknownCommitment` or `NotHeardYet`.

    For a challenge of a profile, the profiles pallet checks the time. Such a commitment can outlast its profile, and
    must not open a dispute about the proof then: that would be outside any hearing.
    """
    commitment = COMMITMENTS.get(ctx.state, number)
    if commitment is None or commitment.challenger != who:
        raise UnknownCommitment(f"commitment {number} is not one of {who.hex()}")
    if is_about_profile != (commitment.attempt == BEFORE_ANY):
        raise UnknownCommitment(f"commitment {number} is not about a {'profile' if is_about_profile else 'proof'}")
    if not is_about_profile:
        proofs.require_hearing(ctx, commitment.task)
    return commitment


def end_commitment(ctx: Context, number: int, found: Commitment, revealed: bytes) -> None:
    """End commitment ``found`` and refund its bond. Raises `WrongRevelation` unless ``revealed`` is its hash."""
    if revealed != found.commitment:
        raise WrongRevelation("with that salt, this is not what was committed to")
    balances.release(ctx, found.challenger, commitment_reason(number), found.bond)
    _remove_commitment(ctx, number, found, "revealed")


@PALLET.call(weight=CALLS["disputes.open"], operational=may_open, name="open", load=weigh_open)
def call_open(ctx: Context, origin: AccountId, args: Open) -> None:
    """Open a dispute after one's own failing verdict, or as the submitter before the window. Others commit first."""
    begin(ctx, args.task, args.segment, origin, committed=False)


def begin(ctx: Context, name: bytes, segment: int, challenger: bytes, committed: bool) -> None:
    """Start a dispute of a claim of the task's solver."""
    is_duty = not committed and owes(FAILED)(ctx.state, challenger, Open(task=name, segment=segment))
    claim = proofs.on_dispute_opened(ctx, name, segment, challenger, committed)
    solver = tasks.require_task(ctx.state, name).solver
    start(ctx, name, PROOF, segment, claim, challenger, defender=solver, is_duty=is_duty)


def start(  # noqa: PLR0913 - a released signature cannot change
    ctx: Context,
    name: bytes,
    kind: str,
    segment: int,
    claim: Claim,
    challenger: bytes,
    defender: bytes,
    *,
    part: int = 0,
    is_duty: bool = False,
) -> int:
    """Start a dispute of any kind of claim: hold the bond, start the defender's clock. Returns its number.

    If the dispute ``is_duty`` of a worker that lacks free tokens, the bond is what its job's reserve and its spare bond
    allow, even if that is nothing. Otherwise a false claim would stand against a worker whose whole balance is bonded.
    Nobody has two such duties against one opponent at a time, so bonds still limit the number of disputes.
    """
    task = tasks.require_task(ctx.state, name)
    game = open_game(claim)
    number = NEXT.get(ctx.state)
    bond = compute_bond(ctx.state, task.price * due_gas(ctx, game))
    if is_duty and lacks_free_balance(ctx.state, challenger, bond):
        hold_from_bond(ctx, task, challenger, bond_reason(number), bond)
        FROM_RESERVE.put(ctx.state, number, True)
    else:
        balances.hold(ctx, challenger, bond_reason(number), bond)
    dispute = Dispute(
        task=name,
        attempt=task.attempt,
        kind=kind,
        segment=segment,
        part=part,
        challenger=challenger,
        defender=defender,
        bond=bond,
        status=OPEN,
        opened=ctx.number,
        moves=0,
        waits_for="",
        defender_blocks=week_blocks(system.parameters(ctx.state)),
        challenger_blocks=first_budget(ctx.state, name, challenger),
        since=0,
        deadline=0,
        ended=0,
    )
    replenish_bond(ctx, number, dispute, tasks.weigh_program(ctx.state, claim.job.program))
    bill_challenger(ctx, number, dispute)
    dispute = start_clock(ctx, dispute, game)
    NEXT.put(ctx.state, number + 1)
    join(ctx.state, name, number)
    put_open_dispute(ctx.state, number, dispute, game)
    ctx.deposit(
        DisputeOpened(
            dispute=number,
            task=name,
            segment=segment,
            challenger=challenger,
            defender=defender,
            bond=bond,
            deadline=dispute.deadline,
        )
    )
    return number


@PALLET.on_initialize
def process_commitments(ctx: Context) -> None:
    """End the commitments that were not revealed in time, and pay their bonds to the treasury.

    The time starts in the first block that knows the hearing to be final. Counted from the hearing itself, it could
    expire before anybody may reveal, because stalled finality catches up in one jump.
    The delay of demanded states is added, or a cheat could hold up the hearing until its challenger is switched off.
    """
    limit = parameters(ctx.state).timeouts_per_block
    for item in REVELATIONS.drain(ctx, STALE_AT_ONCE * limit, limit * CALLS["disputes.timeout"]):
        ctx.consume(CALLS["disputes.stale"])
        commitment = COMMITMENTS.get(ctx.state, item.number)
        if commitment is None:
            continue
        ctx.consume(CALLS["disputes.commit"])
        opens = HEARINGS.get(commitment.attempt, proofs.hearing_opens)(ctx, commitment.task)
        if opens or not item.could_be:
            when = _next_check(ctx, opens) + (0 if opens else count_delay(ctx, commitment.task))
            REVELATIONS.schedule(ctx.state, when, replace(item, could_be=not opens))
            continue
        balances.move_held(
            ctx, commitment.challenger, commitment_reason(item.number), treasury.ACCOUNT, commitment.bond
        )
        _remove_commitment(ctx, item.number, commitment, "forfeited")


def _next_check(ctx: Context, opens: int) -> int:
    """Return the clock height at which to check a commitment whose hearing ``opens`` at that height, or is open (0).

    A window that demands have lengthened may end sooner, so no check is further away than the time to reveal.
    """
    latest = ctx.clock + parameters(ctx.state).reveal_blocks
    return min(opens or latest, latest)


def _remove_commitment(ctx: Context, number: int, commitment: Commitment, how: str) -> None:
    COMMITMENTS.delete(ctx.state, number)
    ctx.deposit(
        CommitmentEnded(
            number=number, task=commitment.task, challenger=commitment.challenger, how=how, bond=commitment.bond
        )
    )
    if commitment.attempt != BEFORE_ANY:
        proofs.on_commitment_ended(ctx, commitment.task)


@PALLET.check
def check_commitments(state: State) -> None:
    """Check that every commitment holds its bond, has a deadline, and is counted by its board."""
    scheduled = {item.number for _, item in REVELATIONS.pending(state)}
    counts: dict[tuple[bytes, int], int] = {}
    for number, commitment in COMMITMENTS.items(state):
        if (
            balances.held(state, commitment.challenger, commitment_reason(number)) != commitment.bond
            or number not in scheduled
        ):
            raise InvariantBroken(f"commitment {number} has no bond or no deadline")
        counts[(commitment.task, commitment.attempt)] = counts.get((commitment.task, commitment.attempt), 0) + 1
    for task_id, board in proofs.AUDITS.items(state):
        if proofs.is_live(board) and board.commitments != counts.get((task_id, board.attempt), 0):
            raise InvariantBroken(f"task {task_id.hex()} counts {board.commitments} commitments")
