"""Placements: their lifecycle from a committee's draw to the release of its seats, and the API for other pallets.

A parameter ``name`` is a placement's id. Its *pot* is the committee's pay, and has nothing to do with the jackpot pool.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from solvent.runtime.blob_parameters import BlobParameters
from solvent.runtime.codec import AccountId, Hash, Record, encode, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, system, treasury
from solvent.runtime.pallets.blobs.holders import can_take_seat, leave_seat, take_seat
from solvent.runtime.pallets.blobs.storage import (
    CHALLENGED,
    COMMITTEES,
    DEFAULTERS,
    DRAWING,
    DUES,
    FAILED,
    FALLBACKS,
    ITEMS,
    KEEPING,
    LOST,
    OPEN,
    PALLET,
    PLACED,
    PLACEMENTS,
    PLACING,
    POOL,
    RELEASES,
    ROSTER,
    AlreadyPlaced,
    AvailabilityOff,
    CommitteeDrawn,
    Due,
    Fallback,
    Item,
    Keeping,
    NotAsked,
    NotEnoughHolders,
    Placed,
    Placement,
    PlacementFailed,
    PlacementLost,
    PlacementOpened,
    PlacementReleased,
    PlacementTooLarge,
    Pointless,
    ReceiptSigned,
    Seat,
    default_reason,
    parameters,
    pot_reason,
)
from solvent.runtime.pallets.blobs.validators import (
    REPORT_BLOCKS,
    asked_validators,
    has_quorum,
    is_data,
    is_inconclusive,
    is_session_key,
    list_validators,
    renew_seats,
    seat_owner,
    weigh_validators,
)
from solvent.runtime.parameters import day_blocks
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

MIB = 1024 * 1024
RELEASED_AT_ONCE = 4
"""How many placements one step of `release_all` releases."""
ITEMS_PER_BLOCK = 4
"""Blobs that a committee fetches in a block however small they are: each takes some round trips."""
ON_DECIDED: list[Callable[[Context, bytes], None]] = []
"""Callbacks for a placement that has just been stored as placed or failed."""


class SignReceipt(Record):
    """Attest that this account's node stores every blob of a placement, and will until it is released."""

    placement: Hash
    """The placement's id."""


# --- for other pallets


def is_on(state: State) -> bool:
    """Return whether this network uses holders. Without them, validators hold everything that is placed."""
    return parameters(state).receipts > 0


def places_data(state: State) -> bool:
    """Return whether this network places tasks' data. A single author's node has them already, from the upload."""
    return is_on(state) or not system.has_one_author(state)


def status(state: State, name: bytes) -> str:
    """Return a placement's status, or an empty string if it does not exist."""
    placement = PLACEMENTS.get(state, name)
    return placement.status if placement else ""


def compute_pot(state: State, items: Sequence[Item]) -> int:
    """Return the units that opening a placement of these items holds from its payer."""
    return pot_for(parameters(state), sum(item.size for item in items))


def pot_for(figures: BlobParameters, size: int) -> int:
    """Return the total pay, in units, of all seats that may sign for blobs of this size."""
    return COMMITTEES * figures.committee * figures.price * -(-size // MIB)


def compute_time(state: State, items: Sequence[Item]) -> int:
    """Return the number of blocks that one committee has for its receipts."""
    return parameters(state).placement_blocks + transfer_time(state, items) + len(items) // ITEMS_PER_BLOCK


def transfer_time(state: State, items: Sequence[Item]) -> int:
    """Return the number of blocks that transferring these blobs takes at the minimum bandwidth."""
    return sum(item.size for item in items) // parameters(state).bytes_per_block


def open_placement(ctx: Context, name: bytes, payer: bytes, items: tuple[Item, ...], room: int = 0) -> None:
    """Place a task's data with holders or else validators, who also reserve ``room`` bytes, and hold their pay.

    Raises `AvailabilityOff`, `AlreadyPlaced`, `PlacementTooLarge`, `NotEnoughHolders`, or what `balances.hold` raises.
    """
    if not places_data(ctx.state):
        raise AvailabilityOff("nothing has to be placed on this network")
    if CHALLENGED.contains(ctx.state, name):
        raise AlreadyPlaced("chunks of an earlier committee are still challenged")
    if status(ctx.state, name) in (DRAWING, PLACING, PLACED):
        raise AlreadyPlaced(f"placement {name.hex()} is {status(ctx.state, name)}")
    if items or is_on(ctx.state):  # if URLs serve everything, validators only reserve the room
        require_size(ctx.state, items)
    require_holders(ctx.state)
    defaulter = charge_defaulter(ctx, name, name)
    release(ctx, name)
    if items and not defaulter:
        balances.hold(ctx, payer, pot_reason(name), compute_pot(ctx.state, items))
    KEEPING.put(ctx.state, name, Keeping(room=room, within=b""))
    placement = _open(ctx, name, defaulter or payer, items)
    if is_on(ctx.state):
        _await_draw(ctx, name, placement, ctx.number)
    else:
        _ask_validators(ctx, name, placement)


def open_state(ctx: Context, name: bytes, payer: bytes, items: tuple[Item, ...], to_holders: bool) -> None:
    """Place a demanded state, for the pot that ``payer`` holds already, if any. It goes ``to_holders`` first, and to
    the validators if those have no room or do not sign."""
    placement = _open(ctx, name, payer, items)
    if to_holders:
        FALLBACKS.put(ctx.state, name, Fallback(validators=(), reporters=()))
        _await_draw(ctx, name, placement, ctx.number)
    else:
        _ask_validators(ctx, name, placement)


def ask_again(ctx: Context, name: bytes) -> None:
    """Ask the validators once more for the blobs of a failed placement, which has no pot left."""
    placement = PLACEMENTS.get(ctx.state, name)
    if placement is not None and placement.status == FAILED:
        ctx.consume(weigh_validators(ctx.state))
        _ask_validators(ctx, name, placement)


def open_model(ctx: Context, name: bytes, payer: bytes, items: tuple[Item, ...], task_id: bytes) -> None:
    """Place a model as `open_state` does, in the room that the signers of its task's data have reserved."""
    state = ctx.state
    KEEPING.put(state, name, Keeping(room=0, within=task_id))
    placement = _open(ctx, name, payer, items)
    data = None if asked_validators(state, task_id) else PLACEMENTS.get(state, task_id)
    signers = [seat.holder for seat in data.seats if seat.signed and seat.holder != payer] if data else []
    committee = tuple(account for account in signers if can_take_seat(state, account, placement.lock, ctx.number))
    if not committee or len(committee) < parameters(state).receipts:
        _ask_validators(ctx, name, placement)
        return
    for account in committee:
        take_seat(ctx, account, placement.lock)
    FALLBACKS.put(state, name, Fallback(validators=(), reporters=()))
    _seat_committee(ctx, name, replace(placement, committees=1), committee)


def keep_as_model(ctx: Context, name: bytes, task_id: bytes) -> None:
    """Let a delivered state last as a task's model, as if `open_model` had placed it."""
    KEEPING.put(ctx.state, name, Keeping(room=0, within=task_id))
    placement = PLACEMENTS.get(ctx.state, name)
    if placement is not None and _is_renewed(ctx.state, name):
        _renew(ctx, name, placement)


def _open(ctx: Context, placement_id: bytes, payer: bytes, items: tuple[Item, ...]) -> Placement:
    """Store a new placement's blobs, and return its record, which the caller stores."""
    config = parameters(ctx.state)
    pot = balances.held(ctx.state, payer, pot_reason(placement_id))
    ITEMS.put(ctx.state, placement_id, items)
    ctx.deposit(
        PlacementOpened(
            placement=placement_id, payer=payer, items=len(items), size=sum(item.size for item in items), pot=pot
        )
    )
    pay_per_seat = pot // (COMMITTEES * config.committee)
    return Placement(
        payer=payer,
        status=DRAWING,
        committees=0,
        since=ctx.number,
        deadline=0,
        seats=(),
        pot=pot,
        pay=pay_per_seat,
        lock=config.lock,
    )


def charge_defaulter(ctx: Context, lost: bytes, name: bytes) -> bytes | None:
    """Pay for placement ``name`` out of the slash by which the placement with the id ``lost`` was lost.

    Return the slashed holder, which becomes the new placement's payer, or None if there is none.
    """
    defaulter = DEFAULTERS.get(ctx.state, lost)
    if defaulter is not None:
        kept = balances.held(ctx.state, defaulter, default_reason(lost))
        balances.move_hold(ctx, defaulter, default_reason(lost), pot_reason(name), kept)
        DEFAULTERS.delete(ctx.state, lost)
    return defaulter


def weigh_holders(state: State) -> int:
    """Return the weight of scanning all holders, which placing data costs before runtime version 4."""
    return CALLS["blobs.holder"] * len(ROSTER.get(state))


def fits_placement(limits: BlobParameters, sizes: Sequence[int]) -> bool:
    """Return whether blobs of these sizes can be placed together."""
    return len(sizes) <= limits.maximum_items and 0 < sum(sizes) <= limits.maximum_bytes


def require_size(state: State, items: Sequence[Item]) -> None:
    """Raise `PlacementTooLarge` if a placement is empty or exceeds the limits."""
    config = parameters(state)
    sizes = [item.size for item in items]
    if not fits_placement(config, sizes):
        raise PlacementTooLarge(
            f"{len(items)} blobs of {sum(sizes)} bytes; at most {config.maximum_items} of {config.maximum_bytes}"
        )


def require_holders(state: State) -> None:
    """Raise `NotEnoughHolders` if no committee could ever sign enough receipts."""
    count = len(ROSTER.get(state))
    needed = parameters(state).receipts
    if count < needed:
        raise NotEnoughHolders(f"{count} holders are registered; {needed} receipts are needed")


def release(ctx: Context, name: bytes) -> None:
    """Release a placement: pay the seats that signed, unlock all seats, refund the rest of the pot, and delete it."""
    placement = PLACEMENTS.get(ctx.state, name)
    if placement is None:
        return
    if placement.status in OPEN:
        _close(ctx, name, placement)
    PLACEMENTS.delete(ctx.state, name)
    ITEMS.delete(ctx.state, name)
    FALLBACKS.delete(ctx.state, name)
    KEEPING.delete(ctx.state, name)
    if (defaulter := DEFAULTERS.get(ctx.state, name)) is not None:
        unused = balances.held(ctx.state, defaulter, default_reason(name))
        balances.move_held(ctx, defaulter, default_reason(name), treasury.ACCOUNT, unused)
        DEFAULTERS.delete(ctx.state, name)


def release_all(ctx: Context, names: tuple[bytes, ...]) -> None:
    """Release several placements: a few at once, and the others over later blocks.

    A solver may have had to place every state of its proof, and each has seats to pay and unlock.
    """
    for placement_id in names[:RELEASED_AT_ONCE]:
        ctx.consume(CALLS["blobs.deadline"])
        release(ctx, placement_id)
    if len(names) > RELEASED_AT_ONCE:
        RELEASES.schedule(ctx.state, ctx.clock, Pointless(names=names[RELEASED_AT_ONCE:]))


# --- what holders do


def _is_asked(state: State, origin: bytes, args: SignReceipt) -> bool:
    """Return whether the signer owes a receipt now, and so may use a block's reserved share."""
    placement = PLACEMENTS.get(state, args.placement)
    seat = Seat(holder=seat_owner(state, args.placement, origin), signed=False)
    return placement is not None and seat in placement.seats and system.CLOCK.get(state) < placement.deadline


def _is_free(state: State, origin: bytes, args: SignReceipt) -> bool:
    """Return whether a receipt pays no fee: a validator's session key signs it, whose account owns nothing."""
    return is_session_key(state, args.placement, origin) and _is_asked(state, origin, args)


def _weigh_receipt(state: State, args: SignReceipt) -> int:
    return CALLS["blobs.holder"] * len(asked_validators(state, args.placement))


@PALLET.call(weight=CALLS["blobs.sign_receipt"], operational=_is_asked, load=_weigh_receipt, free=_is_free)
def sign_receipt(ctx: Context, origin: AccountId, args: SignReceipt) -> None:
    """Sign for a seat; with enough receipts the blobs are available."""
    placement = PLACEMENTS.get(ctx.state, args.placement)
    holder = seat_owner(ctx.state, args.placement, origin)
    if placement is None or Seat(holder=holder, signed=False) not in placement.seats or ctx.clock >= placement.deadline:
        raise NotAsked(f"no receipt of placement {args.placement.hex()} is asked of this account now")
    seats = tuple(Seat(holder=holder, signed=True) if seat.holder == holder else seat for seat in placement.seats)
    changed = replace(placement, seats=seats)
    ctx.deposit(ReceiptSigned(placement=args.placement, holder=holder, receipts=count_receipts(changed)))
    is_awaited = placement.status == PLACING or (placement.status == LOST and _is_renewed(ctx.state, args.placement))
    if is_awaited and has_quorum(ctx.state, args.placement, changed):
        _mark_placed(ctx, args.placement, changed)
    else:
        PLACEMENTS.put(ctx.state, args.placement, changed)


def _mark_placed(ctx: Context, placement_id: bytes, placement: Placement) -> None:
    PLACEMENTS.put(ctx.state, placement_id, replace(placement, status=PLACED))
    ctx.deposit(Placed(placement=placement_id))
    _announce(ctx, placement_id)


def _announce(ctx: Context, placement_id: bytes) -> None:
    for on_decided in ON_DECIDED:
        on_decided(ctx, placement_id)


def count_receipts(placement: Placement) -> int:
    """Count the seats that signed and have not been slashed since."""
    return sum(seat.signed for seat in placement.seats)


def drop_seat(ctx: Context, name: bytes, placement: Placement, holder: bytes) -> None:
    """Drop a slashed seat. If too few receipts remain, the placement is lost.

    The other holders can still be challenged, so that they cannot escape by failing together.
    """
    changed = replace(placement, seats=tuple(seat for seat in placement.seats if seat.holder != holder))
    if placement.status == PLACED and not has_quorum(ctx.state, name, changed):
        ctx.deposit(PlacementLost(placement=name, receipts=count_receipts(changed)))
        changed = replace(changed, status=LOST)
    PLACEMENTS.put(ctx.state, name, changed)


# --- deadlines


@PALLET.on_initialize
def process_dues(ctx: Context) -> None:
    """Draw committees, and end those whose deadline has passed."""
    config = parameters(ctx.state)
    for due in DUES.drain(ctx, config.deadlines_per_block, config.deadline_weight):
        ctx.consume(CALLS["system.stale"])
        placement = PLACEMENTS.get(ctx.state, due.placement)
        # The deadline is compared too, because the item may be left from a lost placement that was opened again.
        if placement is None or placement.committees != due.committees or placement.deadline > ctx.clock:
            continue
        if placement.status == DRAWING == due.status:
            _draw(ctx, due, placement)
        elif placement.status in (PLACING, PLACED, LOST) and due.status == PLACING:
            _end_committee(ctx, due.placement, placement)


@PALLET.on_initialize
def process_releases(ctx: Context) -> None:
    """Continue releasing the placements of proofs that have ended."""
    config = parameters(ctx.state)
    for item in RELEASES.drain(ctx, config.deadlines_per_block, config.deadline_weight):
        release_all(ctx, item.names)


def _await_draw(ctx: Context, placement_id: bytes, placement: Placement, since: int) -> None:
    """Schedule a committee's draw with the beacon of block ``since``."""
    PLACEMENTS.put(ctx.state, placement_id, replace(placement, status=DRAWING, since=since, deadline=0))
    DUES.schedule(
        ctx.state,
        system.beacon_due(ctx.state, since),
        Due(placement=placement_id, status=DRAWING, committees=placement.committees),
    )


def _draw(ctx: Context, due: Due, placement: Placement) -> None:
    """Draw a committee. If too few holders have room, a state goes to the validators, and data wait for a new draw."""
    placement_id = due.placement
    config = parameters(ctx.state)
    randomness = system.beacon(ctx.state, placement.since, b"committee", encode((placement_id, placement.committees)))
    if randomness is None:  # left from an earlier placement of this name
        DUES.schedule(ctx.state, max(system.beacon_due(ctx.state, placement.since), ctx.clock + 1), due)
        return
    ctx.consume(CALLS["blobs.deadline"])
    barred = {placement.payer, *(seat.holder for seat in placement.seats)}

    def qualifies(account: bytes) -> bool:
        return account not in barred and can_take_seat(ctx.state, account, placement.lock, placement.since)

    drawn = POOL.committed(ctx.state, placement.since).draw(ctx, randomness, config.committee, qualifies)
    if len(drawn) + count_receipts(placement) >= config.receipts:
        for account in drawn:
            take_seat(ctx, account, placement.lock)
        _seat_committee(ctx, placement_id, replace(placement, committees=placement.committees + 1), drawn)
    elif FALLBACKS.contains(ctx.state, placement_id):
        ctx.consume(weigh_validators(ctx.state))
        _ask_validators(ctx, placement_id, placement)
    else:
        _await_draw(ctx, placement_id, placement, ctx.number + config.placement_blocks)


def _seat_committee(ctx: Context, placement_id: bytes, placement: Placement, committee: tuple[bytes, ...]) -> None:
    """Seat a committee, and start its time for receipts."""
    deadline = ctx.clock + compute_time(ctx.state, ITEMS.get(ctx.state, placement_id) or ())
    if asked_validators(ctx.state, placement_id):
        deadline += REPORT_BLOCKS
    seats = (*placement.seats, *(Seat(holder=account, signed=False) for account in committee))
    PLACEMENTS.put(ctx.state, placement_id, replace(placement, status=PLACING, seats=seats, deadline=deadline))
    DUES.schedule(ctx.state, deadline, Due(placement=placement_id, status=PLACING, committees=placement.committees))
    ctx.deposit(CommitteeDrawn(placement=placement_id, committee=committee, deadline=deadline))


def _ask_validators(ctx: Context, placement_id: bytes, placement: Placement) -> None:
    """Begin a round in which the active validators are asked. Earlier receipts and reports lapse."""
    _free_seats(ctx, placement_id, placement.seats, placement.lock)
    validators = list_validators(ctx.state)
    FALLBACKS.put(ctx.state, placement_id, Fallback(validators=validators, reporters=()))
    changed = replace(placement, committees=max(placement.committees + 1, COMMITTEES), seats=(), lock=0)
    _seat_committee(ctx, placement_id, changed, tuple(validator.account for validator in validators))


def _end_committee(ctx: Context, placement_id: bytes, placement: Placement) -> None:
    """End a committee's time for receipts: unlock unsigned seats and, if too few signed, ask others or give up."""
    ctx.consume(CALLS["blobs.deadline"])
    if _is_renewed(ctx.state, placement_id) and (placement.status != PLACING or is_data(ctx.state, placement_id)):
        _renew(ctx, placement_id, placement)
        return
    # Not signing costs nothing: the chain cannot tell whether the holder was denied the bytes.
    unsigned = [seat for seat in placement.seats if not seat.signed]
    _free_seats(ctx, placement_id, unsigned, placement.lock)
    changed = replace(placement, seats=tuple(seat for seat in placement.seats if seat.signed))
    PLACEMENTS.put(ctx.state, placement_id, changed)
    if placement.status != PLACING:
        return
    if _is_last_round(ctx.state, placement_id, changed):
        ctx.deposit(PlacementFailed(placement=placement_id, receipts=count_receipts(changed)))
        _close(ctx, placement_id, replace(changed, pay=0))
        PLACEMENTS.put(ctx.state, placement_id, replace(changed, status=FAILED, seats=(), pot=0))
        _announce(ctx, placement_id)
    elif FALLBACKS.contains(ctx.state, placement_id) or changed.committees >= COMMITTEES:
        ctx.consume(weigh_validators(ctx.state))
        _ask_validators(ctx, placement_id, changed)
    else:
        _await_draw(ctx, placement_id, changed, ctx.number)


def _is_renewed(state: State, placement_id: bytes) -> bool:
    """Return whether validators hold a lasting placement, whose seats stay open."""
    return KEEPING.contains(state, placement_id) and bool(asked_validators(state, placement_id))


def _renew(ctx: Context, placement_id: bytes, placement: Placement) -> None:
    """Ask the present validator set to keep a lasting placement. Rounds lengthen with its age, so a week has few."""
    state = ctx.state
    ctx.consume(2 * weigh_validators(state))
    # Too few receipts lapse. Otherwise validators could each fill their stores with another task, and none would start.
    renewed = renew_seats(
        state, placement_id, replace(placement, seats=()) if placement.status == PLACING else placement
    )
    backoff = min(max(ctx.clock - placement.since, 0) // 8, day_blocks(system.parameters(state)) // 8)
    deadline = ctx.clock + compute_time(state, ITEMS.get(state, placement_id) or ()) + backoff
    renewed = replace(renewed, deadline=deadline)
    DUES.schedule(state, deadline, Due(placement=placement_id, status=PLACING, committees=placement.committees))
    if asked := tuple(seat.holder for seat in renewed.seats if not seat.signed and seat not in placement.seats):
        ctx.deposit(CommitteeDrawn(placement=placement_id, committee=asked, deadline=deadline))

    is_available = has_quorum(state, placement_id, renewed)
    if is_available and placement.status == LOST:
        _mark_placed(ctx, placement_id, renewed)
        return
    if not is_available and placement.status == PLACED:
        ctx.deposit(PlacementLost(placement=placement_id, receipts=count_receipts(renewed)))
        renewed = replace(renewed, status=LOST)
    PLACEMENTS.put(state, placement_id, renewed)


def _is_last_round(state: State, placement_id: bytes, placement: Placement) -> bool:
    """Return whether a placement fails if its present committee times out."""
    if placement.committees < COMMITTEES or is_data(state, placement_id):
        return False
    return not is_inconclusive(state, placement_id, placement)


def _free_seats(ctx: Context, placement_id: bytes, seats: Sequence[Seat], lock: int) -> None:
    """Unlock what these seats lock; those of validators lock nothing."""
    if not asked_validators(ctx.state, placement_id):
        for seat in seats:
            leave_seat(ctx, seat.holder, lock)


def _close(ctx: Context, placement_id: bytes, placement: Placement) -> None:
    """Pay the seats that signed, free every seat, and return the rest of the pot. Many validators share the pot."""
    signers = [seat.holder for seat in placement.seats if seat.signed]
    pay = min(placement.pay, placement.pot // max(len(signers), 1))
    if pay and asked_validators(ctx.state, placement_id):
        ctx.consume(CALLS["balances.transfer"] * len(signers))
    for holder in signers:
        balances.move_held(ctx, placement.payer, pot_reason(placement_id), holder, pay)
    _free_seats(ctx, placement_id, placement.seats, placement.lock)
    paid = pay * len(signers)
    balances.release(ctx, placement.payer, pot_reason(placement_id), placement.pot - paid)
    ctx.deposit(PlacementReleased(placement=placement_id, paid=paid, returned=placement.pot - paid))
