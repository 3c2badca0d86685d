"""Extrinsics of full audits (`shares`): opening a sample, and taking over a share that nobody replays."""

from __future__ import annotations

from solvent.runtime.codec import AccountId, Hash, Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.pallets.proofs.board import (
    IS_DOUBTED,
    advance,
    is_quiet,
    owes,
    put_audit,
    require_audit,
    watch_verifier,
    weigh_share,
)
from solvent.runtime.pallets.proofs.events import AuditOpened, WitnessOpened
from solvent.runtime.pallets.proofs.lost_disputes import LOSSES, LossKey
from solvent.runtime.pallets.proofs.overdue import drop_unstaked
from solvent.runtime.pallets.proofs.rewards import pay_pot_for
from solvent.runtime.pallets.proofs.shares import checked_segments, count_shares, list_open_shares
from solvent.runtime.pallets.proofs.storage import (
    CALLED,
    OPENED,
    PALLET,
    PASSED,
    SEARCHING,
    Board,
    NoOpenShare,
    WrongSeal,
)
from solvent.runtime.pallets.proofs.witness import witness_seal, witnessed_steps
from solvent.runtime.state import State
from solvent.runtime.trees import Tree, verify_path
from solvent.runtime.weights import CALLS


class SegmentWitness(Record):
    """The witness of one segment of a full audit."""

    leaves: tuple[Hash, ...]
    """Its `witness_leaves`, one for each witnessed step."""
    path: tuple[Hash, ...]
    """The Merkle path from the root of those leaves to the root of the verifier's tree."""


class OpenSample(Record):
    """Open one of a full audit's seals: the false one if `is_forced`, else the true one."""

    task: Hash
    """The task's id."""
    root: Hash
    """The root of the tree behind that seal, which has one witness for each segment."""
    salt: Hash
    """The salt of that seal."""
    witnesses: tuple[SegmentWitness, ...]
    """The witness of each of `checked_segments`, in order."""


class TakeShare(Record):
    """Replay a share for which no verifier was found, besides the one that this verifier has passed."""

    task: Hash
    """The task's id."""
    forcing: Hash
    """A new `forcing_commitment`."""


def _weigh_opening(args: OpenSample) -> int:
    return CALLS["proofs.open_sample"] + CALLS["proofs.open_sample.segment"] * len(args.witnesses)


@PALLET.call(weight=_weigh_opening, operational=owes(CALLED))
def open_sample(ctx: Context, origin: AccountId, args: OpenSample) -> None:
    """Open the witnesses of a full audit's sample. Together they are the witness that whistleblowers can bet on."""
    task, _, board, index, audit = require_audit(ctx.state, args.task, origin, CALLED)
    options = tasks.options_of(ctx.state, args.task)
    if not options.full_audit:
        raise WrongSeal("this audit has no sample: use proofs.open_witness")
    if witness_seal(args.root, args.salt, origin, args.task) not in audit.seals:
        raise WrongSeal("root and salt open neither of the seals")
    sample = checked_segments(task.spec, options, audit)
    if len(args.witnesses) != len(sample):
        raise WrongSeal(f"{len(args.witnesses)} witnesses for the segments {sample}")
    for segment, opened in zip(sample, args.witnesses, strict=True):
        width = len(audit.segments)
        position = audit.segments.index(segment)
        is_complete = len(opened.leaves) == len(witnessed_steps(task.spec, (segment,)))
        if not is_complete or not verify_path(args.root, width, position, Tree(opened.leaves).root, opened.path):
            raise WrongSeal(f"the witness of segment {segment} is not the one that was sealed")
    witness = Tree([leaf for opened in args.witnesses for leaf in opened.leaves]).root
    board = put_audit(ctx, args.task, board, index, replace(audit, status=PASSED, witness=witness, deadline=0))
    ctx.deposit(WitnessOpened(task=args.task, verifier=origin, witness=witness))
    advance(ctx, args.task, task, board)


def is_share_offered(board: Board) -> bool:
    """Return whether verifiers that have passed may take an open share: a draw has failed to find a new verifier."""
    return board.phase == SEARCHING and board.since > board.begun and is_quiet(board)


def _weigh_shares(state: State, args: TakeShare) -> int:
    return weigh_share(state, args.task)


@PALLET.call(weight=CALLS["proofs.take_share"], load=_weigh_shares)
def take_share(ctx: Context, origin: AccountId, args: TakeShare) -> None:
    """Add the first open share to a passed audit. This locks another stake, and needs a new verdict on all segments."""
    task, _, board, index, audit = require_audit(ctx.state, args.task, origin, PASSED)
    shares = list_open_shares(task.spec, board) if tasks.options_of(ctx.state, args.task).full_audit else []
    if not shares or not is_share_offered(board):
        raise NoOpenShare("the proof has no share for which a draw has failed, or it is being disputed")
    if any(is_doubted(ctx.state, args.task, board, index) for is_doubted in IS_DOUBTED):
        raise NoOpenShare("the bets on this verifier's witness are not decided yet")
    # A new deadline would let it leave for a fine, before it is slashed.
    if LOSSES.contains(ctx.state, LossKey(task=args.task, attempt=board.attempt, loser=origin)):
        raise NoOpenShare("this verifier has lost a dispute about the proof")
    lock = tasks.reservation_of(ctx.state, task, workers.VERIFIER)
    staked = workers.locked(ctx.state, origin, args.task) or lock.stake * count_shares(task.spec, audit)  # `overdue`
    stake = staked + lock.stake
    workers.unlock(ctx, origin, args.task)
    workers.lock(ctx, origin, workers.VERIFIER, args.task, stake, lock.reserve)
    drop_unstaked(ctx.state, args.task, origin, workers.VERIFIER)
    pay_pot_for(ctx, task, audit)
    deadline = ctx.clock + task.estimate.verdict_blocks
    required = tuple(sorted((*audit.required, *shares[0])))
    unsealed = replace(audit, forcing=args.forcing, seals=(), decider=b"", witness=b"", jackpot=0, proven=False)
    put_audit(ctx, args.task, board, index, replace(unsealed, status=OPENED, required=required, deadline=deadline))
    watch_verifier(ctx, args.task, origin)
    ctx.deposit(AuditOpened(task=args.task, verifier=origin, beacon=audit.beacon, deadline=deadline))
