"""The calls that bet on, expose and reveal witnesses, and the pallet's invariants."""

from __future__ import annotations

from solvent.runtime.codec import U32, AccountId, Hash, Record, replace
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, disputes, groups, proofs, system, tasks, treasury, workers
from solvent.runtime.pallets.disputes.fees import ROOT_BYTES
from solvent.runtime.pallets.jackpot.storage import (
    EMPTY,
    MAXIMUM_COMMITMENTS,
    PALLET,
    ROUNDS,
    AlreadyCommitted,
    NotChallengeable,
    NotExposedYet,
    NotRevealing,
    RoleConflict,
    Round,
    RoundFull,
    RoundKey,
    Sealed,
    UnknownLeaf,
    WitnessCommitted,
    WitnessExposed,
    WitnessForfeited,
    WitnessRevealed,
    WrongOpening,
)
from solvent.runtime.pallets.proofs.board import BETTORS, IS_DOUBTED, schedule_jackpot_check
from solvent.runtime.pallets.proofs.storage import PASSED, REVEALING, WINDOW, Audit, Board, Proof
from solvent.runtime.pallets.proofs.witness import (
    forcing_commitment,
    inner_claim,
    is_forced,
    witness_root,
    witness_seal,
    witnessed_steps,
)
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.duties import EXPOSE, OPEN_BET
from solvent.runtime.pallets.transaction_payment import compute_duty_fee, prepay
from solvent.runtime.state import State
from solvent.runtime.trees import hash_tagged
from solvent.runtime.weights import CALLS

EXPOSURE_BYTES = 3 * ROOT_BYTES
"""The encoded size of an exposure's secret, witness and salt."""


class Commit(Record):
    """Bet that a replay of a verifier's segments gives another witness than it has shown."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    commitment: Hash
    """`commitment_of` the witness that this account's replay gave."""


class Expose(Record):
    """Answer the bets on this account's witness."""

    task: Hash
    """The task's id."""
    secret: Hash
    """The secret behind the audit's `forcing_commitment`."""
    witness: Hash
    """The witness that it has not opened yet; in a full audit, that of the sample in the other tree."""
    salt: Hash
    """The salt of that witness's seal; ignored in a full audit."""
    roots: tuple[Hash, ...]
    """The state roots behind the witness that it claims to be true."""


class Reveal(Record):
    """Reveal a bet."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    witness: Hash
    """The witness that was committed to."""
    salt: Hash
    """The random value that hid the commitment's contents."""
    leaf: U32
    """If that differs from the verifier's claim, the leaf to dispute: the first in which they differ."""


def commitment_of(task: bytes, verifier: bytes, witness: bytes, salt: bytes, account: bytes) -> bytes:
    """Return the commitment that hides a whistleblower's witness. It is bound to the account, so a copy is useless."""
    return hash_tagged(b"solvent:commit", account + task + verifier + witness + salt)


def bond_reason(key: RoundKey) -> bytes:
    """Return the hold reason of the bond of a bet on an audit."""
    return b"witness:" + key.task + key.attempt.to_bytes(4, "big") + key.place.to_bytes(4, "big")


def compute_fee(least: int, stake: int, taken: int) -> int:
    """Return the fee of a bet on an audit that already has ``taken`` bets.

    It at least doubles with each, and the last slot costs the verifier's ``stake``. So its accomplices cannot keep
    others out for less than it saves by not replaying.
    """
    slots_left = max(MAXIMUM_COMMITMENTS - 1 - taken, 0)
    doubled_fee = least << taken
    share_of_stake = stake >> (2 * slots_left)
    return max(doubled_fee, share_of_stake)


@PALLET.call(weight=CALLS["jackpot.commit"])
def commit(ctx: Context, origin: AccountId, args: Commit) -> None:
    """Bet on a witness in the challenge window.

    This holds a bond, and costs a fee that rises with each bet. The first bet also pays for the verifier's `expose`.
    """
    task, _, board = proofs.require_board(ctx.state, args.task)
    index, audit = _require_passed_audit(board, args.verifier)
    if board.phase != WINDOW or ctx.clock >= board.window or audit.proven:
        raise NotChallengeable(f"the board is {board.phase} until {board.window}, the audit {audit.status}")
    if origin in (task.submitter, task.solver) or proofs.find_audit(board, origin) is not None:
        raise RoleConflict("this account has another role on the task")
    key = RoundKey(task=args.task, attempt=board.attempt, place=index)
    betting = ROUNDS.get(ctx.state, key) or EMPTY
    groups.require_reader(ctx, args.task, origin)
    if any(earlier.account == origin for earlier in betting.sealed):
        raise AlreadyCommitted(f"{origin.hex()} committed to a witness of this audit")
    if len(betting.sealed) >= MAXIMUM_COMMITMENTS:
        raise RoundFull(f"{MAXIMUM_COMMITMENTS} have committed about this audit")
    market = workers.parameters(ctx.state)
    options = tasks.options_of(ctx.state, args.task)
    checked = proofs.checked_segments(task.spec, options, audit)
    root_count = len(witnessed_steps(task.spec, checked))
    if options.full_audit and not root_count:
        raise NotChallengeable(f"the sampled segments {checked} have no inner steps")
    operations = tasks.SEGMENT_OPERATIONS.get(ctx.state, args.task)
    longest = max(tasks.replayed_gas(task.spec, task.estimate, (segment,), operations) for segment in checked)
    bond = max(disputes.compute_bond(ctx.state, task.price * longest), audit.gas * task.spec.price_limit)
    fee = compute_fee(market.witness_fee, task.estimate.verifier_lock, len(betting.sealed))
    balances.transfer(ctx, origin, groups.pot_of(ctx.state, args.task), fee)
    if not ROUNDS.contains(ctx.state, key):
        answer_fee = compute_duty_fee(ctx.state, EXPOSURE_BYTES + ROOT_BYTES * root_count, _weigh_roots(root_count))
        prepay(ctx, origin, args.task, answer_fee)
    balances.hold(ctx, origin, bond_reason(key), bond)
    bet = Sealed(account=origin, commitment=args.commitment, bond=bond, block=ctx.number)
    ROUNDS.put(ctx.state, key, replace(betting, sealed=(*betting.sealed, bet)))
    ctx.deposit(WitnessCommitted(task=args.task, verifier=args.verifier, account=origin, bond=bond, fee=fee))


def _weigh_roots(count: int) -> int:
    return CALLS["jackpot.expose"] + CALLS["jackpot.expose.root"] * count


def _exposure_weight(args: Expose) -> int:
    return _weigh_roots(len(args.roots))


def may_expose(state: State, origin: bytes, args: Expose) -> bool:
    """Return whether an exposure is free and operational: the verifier owes it, and is slashed without it."""
    board = proofs.AUDITS.get(state, args.task)
    index = None if board is None else proofs.find_audit(board, origin)
    if board is None or index is None or board.phase != REVEALING or board.audits[index].status != PASSED:
        return False
    betting = ROUNDS.get(state, RoundKey(task=args.task, attempt=board.attempt, place=index)) or EMPTY
    return not betting.exposed and not board.audits[index].proven


@PALLET.call(weight=_exposure_weight, operational=may_expose, free=may_expose)
def expose(ctx: Context, origin: AccountId, args: Expose) -> None:
    """Reveal the forcing secret and the other witness, after the challenge window.

    The bets on this verifier's witness can be revealed from then on.
    """
    task, _, board = proofs.require_board(ctx.state, args.task)
    index, audit = _require_passed_audit(board, origin)
    key = RoundKey(task=args.task, attempt=board.attempt, place=index)
    betting = ROUNDS.get(ctx.state, key) or EMPTY
    network = system.parameters(ctx.state)
    deadline = board.begun + EXPOSE.blocks(network)
    if not _is_revealing(ctx, board) or ctx.clock >= deadline or betting.exposed or audit.proven:
        raise NotRevealing(f"the board is {board.phase}; its verifiers open before clock height {deadline}")
    if forcing_commitment(args.secret, origin, args.task) != audit.forcing:
        raise WrongOpening("the secret is not the one committed to on acceptance")
    other_seal = witness_seal(args.witness, args.salt, origin, args.task)
    options = tasks.options_of(ctx.state, args.task)
    if (other_seal not in audit.seals and not options.full_audit) or args.witness == audit.witness:
        raise WrongOpening("witness and salt do not open the other seal")
    forced = is_forced(args.secret, audit.decider, workers.parameters(ctx.state).forced_rarity)
    claim = args.witness if forced else audit.witness
    root_count = len(witnessed_steps(task.spec, proofs.checked_segments(task.spec, options, audit)))
    if len(args.roots) != root_count or witness_root(origin, args.roots) != claim:
        raise WrongOpening(f"{len(args.roots)} roots are not the {root_count} behind the witness that stands")
    exposed = replace(betting, exposed=ctx.number, forced=forced, claim=claim, roots=args.roots)
    ROUNDS.put(ctx.state, key, exposed)
    ctx.deposit(WitnessExposed(task=args.task, verifier=origin, forced=forced, claim=claim))
    # The bettors also get the time that the verifier has used, or it could answer when they have just switched off.
    end = ctx.clock + OPEN_BET.blocks(network) + (ctx.clock - board.begun)
    if end > board.window or all(_is_exposed(ctx.state, args.task, board, index) for index in unproven(board)):
        board = replace(board, window=end)
        proofs.AUDITS.put(ctx.state, args.task, board)
        schedule_jackpot_check(ctx, args.task, board, board.window)
    schedule_jackpot_check(ctx, args.task, board, ctx.clock)


def unproven(board: Board) -> list[int]:
    """Return the indices of the passed audits whose witnesses are not yet decided."""
    return [index for index, audit in enumerate(board.audits) if audit.status == PASSED and not audit.proven]


def _is_exposed(state: State, task_id: bytes, board: Board, index: int) -> bool:
    betting = ROUNDS.get(state, RoundKey(task=task_id, attempt=board.attempt, place=index))
    return betting is not None and betting.exposed > 0


def is_doubted(state: State, name: bytes, board: Board, place: int) -> bool:
    """Return whether somebody has bet against the witness of an audit, or has found that it was a forced error."""
    return ROUNDS.contains(state, RoundKey(task=name, attempt=board.attempt, place=place))


def list_bettors(state: State, name: bytes, board: Board, place: int) -> list[bytes]:
    """Return the accounts with an unrevealed bet on the witness of an audit."""
    betting = ROUNDS.get(state, RoundKey(task=name, attempt=board.attempt, place=place)) or EMPTY
    return [bet.account for bet in betting.sealed]


IS_DOUBTED.append(is_doubted)
BETTORS.append(list_bettors)


def may_reveal(state: State, origin: bytes, args: Reveal) -> bool:
    """Return whether a reveal is due: its bond is held. It is then operational, and that bond pays its fee."""
    board = proofs.AUDITS.get(state, args.task)
    index = None if board is None else proofs.find_audit(board, args.verifier)
    if board is None or index is None:
        return False
    betting = ROUNDS.get(state, RoundKey(task=args.task, attempt=board.attempt, place=index)) or EMPTY
    return any(bet.account == origin for bet in betting.sealed)


def weigh_reveal(state: State, args: Reveal) -> int:
    """Return the weight of opening the task's program, since a reveal may open a dispute."""
    task = tasks.TASKS.get(state, args.task)
    return 0 if task is None else tasks.weigh_program(state, task.spec.program)


@PALLET.call(weight=CALLS["jackpot.reveal"], operational=may_reveal, load=weigh_reveal, free=may_reveal)
def reveal(ctx: Context, origin: AccountId, args: Reveal) -> None:
    """Reveal a bet. It has found a forced error, or disputes the verifier's claim at one leaf, or is forfeited."""
    task, proof, board = proofs.require_board(ctx.state, args.task)
    index, audit = _require_passed_audit(board, args.verifier)
    key = RoundKey(task=args.task, attempt=board.attempt, place=index)
    betting = ROUNDS.get(ctx.state, key) or EMPTY
    if not _is_revealing(ctx, board):
        raise NotRevealing(f"the board is {board.phase} until {board.window}")
    if not betting.exposed:
        raise NotExposedYet("if the verifier lets its time pass, the bet is refunded without being opened")
    bet = next((other for other in betting.sealed if other.account == origin), None)
    if bet is None or commitment_of(args.task, args.verifier, args.witness, args.salt, origin) != bet.commitment:
        raise WrongOpening("witness and salt are not what this account committed to")

    agrees = args.witness == betting.claim
    # After the exposure, anybody could copy the true witness.
    wins = agrees and betting.forced and bet.block < betting.exposed
    fee = min(ctx.waived, bet.bond) if agrees else 0  # otherwise the bond of its dispute pays
    balances.move_held(ctx, origin, bond_reason(key), treasury.ACCOUNT, fee)
    after_fee = replace(bet, bond=bet.bond - fee)
    if agrees and not wins:
        forfeit_bet(ctx, key, after_fee, audit, task.spec.price_limit)
    else:
        balances.release(ctx, origin, bond_reason(key), after_fee.bond)
    betting = replace(betting, sealed=tuple(other for other in betting.sealed if other != bet))
    ctx.deposit(WitnessRevealed(task=args.task, verifier=args.verifier, account=origin, agrees=agrees))
    if not agrees:
        _dispute_leaf(ctx, origin, args, task, proof, audit, betting)
        betting = replace(betting, disputes=betting.disputes + 1)
    elif wins:
        betting = replace(betting, winners=(*betting.winners, origin))
    ROUNDS.put(ctx.state, key, betting)
    schedule_jackpot_check(ctx, args.task, board, ctx.clock)


def forfeit_bet(ctx: Context, key: RoundKey, bet: Sealed, audit: Audit, price: int) -> None:
    """Charge the audit's pay to a bet that found nothing, or was not revealed in time."""
    lost = min(audit.gas * price, bet.bond)
    balances.move_held(ctx, bet.account, bond_reason(key), groups.pot_of(ctx.state, key.task), lost)
    balances.release(ctx, bet.account, bond_reason(key), bet.bond - lost)
    ctx.deposit(WitnessForfeited(task=key.task, verifier=audit.verifier, account=bet.account, bond=lost))


def _dispute_leaf(
    ctx: Context, bettor: bytes, args: Reveal, task: Task, proof: Proof, audit: Audit, betting: Round
) -> None:
    """Open a dispute about one of the state roots behind a verifier's claim. Raises `UnknownLeaf`."""
    if args.leaf >= len(betting.roots):
        raise UnknownLeaf(f"leaf {args.leaf} of {len(betting.roots)}")
    root = betting.roots[args.leaf]
    checked = proofs.checked_segments(task.spec, tasks.options_of(ctx.state, args.task), audit)
    segment, claim = inner_claim(task.spec, proof.checkpoints, checked, args.leaf, root)
    disputes.start(ctx, args.task, disputes.WITNESS, segment, claim, bettor, args.verifier)


def _require_passed_audit(board: Board, verifier: bytes) -> tuple[int, Audit]:
    index = proofs.find_audit(board, verifier)
    if index is None or board.audits[index].status != PASSED:
        raise NotChallengeable(f"{verifier.hex()} has passed nothing here")
    return index, board.audits[index]


def _is_revealing(ctx: Context, board: Board) -> bool:
    return board.phase == REVEALING and ctx.clock < board.window


@PALLET.check
def check(state: State) -> None:
    """Check that every bet holds its bond, and that every round belongs to a live board or is about to be cleared."""
    scheduled = {(item.task, item.attempt) for _, item in proofs.REVELATIONS.pending(state)}
    for key, betting in ROUNDS.items(state):
        for bet in betting.sealed:
            if balances.held(state, bet.account, bond_reason(key)) != bet.bond:
                raise InvariantBroken(f"a commitment about {key} holds no bond")
        board = proofs.AUDITS.get(state, key.task)
        live = board is not None and board.attempt == key.attempt and proofs.is_live(board)
        if not live and (key.task, key.attempt) not in scheduled:
            raise InvariantBroken(f"nobody will clear the round of {key}")
    now = system.CLOCK.get(state)
    for task_id, board in proofs.AUDITS.items(state):
        if board.phase != REVEALING or (task_id, board.attempt) in scheduled:
            continue
        rounds = [
            ROUNDS.get(state, RoundKey(task=task_id, attempt=board.attempt, place=index))
            for index in range(len(board.audits))
        ]
        if board.window <= now and not any(betting and betting.disputes for betting in rounds):
            raise InvariantBroken(f"nobody ends the revealing of task {task_id.hex()}")
        tasks.require_task(state, task_id)
