"""System pallet: the current block, nonces, past block hashes, events, network parameters and the randomness beacon.

A *nonce* counts an account's extrinsics. It outlives a reaped account (see `nonces`), so old extrinsics cannot be
replayed if the account is recreated.

There are three heights. `NUMBER` is the block's own. `FINALIZED` is the highest that is known to be final. `CLOCK`
follows it, but pauses while blocks are congested with operational work (`is_crowded`). Deadlines count the clock.

Storage:

- The network: `CHAIN_ID`, `GENESIS_HASH`, `PARAMETERS`, `AUTHORITIES`.
- The runtime: `RUNTIME_VERSION`, and the scheduled `UPGRADE`.
- The blocks: the three heights, `CLOCK_LIMIT`, the history `LINKS`, and the last block's `EVENTS`.
- `NONCES`. The module `nonces` prunes them, with `nonces.FIRST`, `nonces.CLOSED` and `nonces.OLD`.

Calls: `remark`, and the inherent `note_finalized`.

Start at `pace_clock` for deadlines, and at `beacon` for the randomness of draws.
"""

from __future__ import annotations

from typing import Any

from solvent.runtime.block import Call, Inherent
from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, encode, replace
from solvent.runtime.crypto import from_ss58
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context, EventRecord, InvariantBroken, Pallet
from solvent.runtime.parameter_migration import migrate_parameters
from solvent.runtime.parameters import DEV, PARTS, PRESETS, TESTNET, WEEK_MILLISECONDS, Parameters
from solvent.runtime.state import Map, State, Value
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.program import MAX_EXACT_INPUTS
from solvent.runtime.weights import CALLS

PALLET = Pallet("system")

SPEC_VERSION = 1
"""What extrinsics are signed for, as Substrate's transaction version. It changes only when a call is encoded otherwise,
since then every program that signs must change, too."""
RULES_VERSION = 8
"""The runtime version that this code becomes when it is sealed. Until then it is a draft."""
UNCHANGED_SINCE = RULES_VERSION
"""The lowest version whose blocks this code executes. Sealed runtimes execute all others."""
FIRST_RULES = 1
"""Every chain begins with this version, so that its genesis hash is the same with every release."""
FIRST_DRAFT = 1_000_000_000
"""A draft runs under a version number from here on, which follows from its sources."""

REHEARSAL = 3
"""A vote for this version rehearses an upgrade: it is scheduled, announced and enacted, and changes nothing. No runtime
has this number, or ever will. Version 2 shows it as the version in force afterwards; later versions keep their own."""
REHEARSING = ("dev", "testnet")
"""Presets of the networks that allow a rehearsal."""

MAX_REMARK_BYTES = 64 * 1024
FASTEST = 2
"""The most that `CLOCK` advances in one block."""
CAPACITY = {"maximum_workers": 10_240, "deadlines_per_block": 128}
"""Market parameters from runtime version 4 on."""

# --- storage

CHAIN_ID = PALLET.value("chain_id", str, "")
"""The ``id`` of the genesis file."""
PARAMETERS = PALLET.value("parameters", Parameters, DEV)
"""The network's parameters. Referenda and migrations change them."""
RUNTIME_VERSION = PALLET.value("spec_version", U32, FIRST_RULES)
"""The runtime version that produced this state and executes the next block."""


class Upgrade(Record):
    """A scheduled runtime upgrade."""

    version: U32
    """The runtime version to upgrade to; 0 if none is scheduled."""
    height: U63
    """The earliest block of that version."""


UPGRADE = PALLET.value("upgrade", Upgrade, Upgrade(version=0, height=0))
"""The scheduled upgrade. `solvent.runtime.pallets.session.is_upgrade_due` decides when it happens."""
AUTHORITIES: Value[tuple[bytes, ...]] = PALLET.value("authorities", tuple[AccountId, ...], ())
"""The keys that may author blocks."""
NUMBER = PALLET.value("number", U63, 0)
"""The current block's height."""
FINALIZED = PALLET.value("finalized", U63, 0)
"""The highest block that is known on chain to be final."""
CLOCK = PALLET.value("clock", U63, 0)
"""The height that deadlines count. It follows `FINALIZED`, and may lag behind it (`pace_clock`)."""
CLOCK_LIMIT = PALLET.value("clock_limit", U63, 0)
"""The most that `CLOCK` may show in the next block."""
GENESIS_HASH = PALLET.value("genesis_hash", Hash, bytes(32))
"""The hash of block 0, stored by block 1."""
NONCES: Map[bytes, int] = PALLET.map("nonces", AccountId, U63)
"""Account -> the nonce of its next extrinsic."""
EVENTS: Value[tuple[EventRecord, ...]] = PALLET.value("events", tuple[EventRecord, ...], ())
"""The events of the last finished block."""


class Link(Record):
    """One block's entry in the history."""

    parent: Hash
    """The hash of its parent."""
    output: bytes
    """Its author's VRF output; empty on a chain with one author."""


PAGE_LINKS = 16
"""Links in one page. With pages, a long history adds few entries to the state, and keeps its tree shallow."""
LINKS: Map[int, tuple[Link, ...]] = PALLET.map("links", U63, tuple[Link, ...])
"""Page p -> the links of the blocks whose parents have the heights 16p to 16p + 15."""

# --- events


@PALLET.event
class ExtrinsicSucceeded(Record):
    """An extrinsic succeeded (Substrate's ``ExtrinsicSuccess``)."""

    weight: U63
    """Its weight, in nanoseconds."""
    fee: U63
    """The units paid, tip included."""


@PALLET.event
class ExtrinsicFailed(Record):
    """An extrinsic failed and its writes were reverted; the fee and the nonce remain."""

    pallet: str
    """The pallet that declares the error."""
    code: str
    """The error's name."""
    weight: U63
    """The extrinsic's weight, in nanoseconds."""
    fee: U63
    """The units paid, tip included."""


@PALLET.event
class HookFailed(Record):
    """A pallet's hook failed because of a bug in the runtime. The failed work was reverted."""

    pallet: str
    """The hook's pallet."""
    hook: str
    """The name of the hook's function."""
    error: str
    """The exception's class name, or ``Defect`` for one of Python's own."""


@PALLET.event
class Remarked(Record):
    """An account made an on-chain remark. The event holds only its hash."""

    sender: AccountId
    """The account that made the remark."""
    hash: Hash
    """The tagged hash of its bytes."""


# --- errors


@PALLET.error
class FalseFinality(DispatchError):
    """The noted finalized height is below the previous one, or not below this block. The block is invalid."""


@PALLET.error
class RemarkTooLong(DispatchError):
    """The remark is longer than 64 KiB."""


# --- calls


class Remark(Record):
    """Make an on-chain remark of at most 64 KiB."""

    data: bytes
    """Any bytes."""


@PALLET.call(weight=CALLS["system.remark"])
def remark(ctx: Context, origin: AccountId, args: Remark) -> None:
    """Make an on-chain remark, which the runtime does not interpret."""
    if len(args.data) > MAX_REMARK_BYTES:
        raise RemarkTooLong(f"the remark has {len(args.data)} bytes; at most {MAX_REMARK_BYTES} are allowed")
    ctx.deposit(Remarked(sender=origin, hash=hash_tagged(b"solvent:remark", args.data)))


class NoteFinalized(Record):
    """The highest block that the author knows to be finalized."""

    number: U63
    """That block's height."""


@PALLET.inherent(weight=CALLS["system.note_finalized"])
def note_finalized(ctx: Context, args: NoteFinalized) -> None:
    """Advance the finalized height, which drives the beacon and the clock of all deadlines.

    The runtime trusts the author's value if it moves forward and not past the parent. Importers hold back a block that
    notes more than they know to be finalized, so an author who lies only loses its block.
    """
    before = FINALIZED.get(ctx.state)
    if has_one_author(ctx.state) or not before <= args.number < ctx.number:
        raise FalseFinality(
            f"block {ctx.number} cannot note block {args.number} as finalized; the last noted was {before}"
        )
    FINALIZED.put(ctx.state, args.number)
    ctx.clock = next_clock(ctx.state, args.number)
    CLOCK.put(ctx.state, ctx.clock)


# --- hooks


@PALLET.on_initialize
def record_parent(ctx: Context) -> None:
    """Record the block's number, parent hash, VRF output and finalized height, and prune the oldest page of links."""
    state = ctx.state
    parent = ctx.number - 1
    if parent == 0:
        GENESIS_HASH.put(state, ctx.parent_hash)
    page = LINKS.get(state, parent // PAGE_LINKS) or ()
    LINKS.put(state, parent // PAGE_LINKS, (*page, Link(parent=ctx.parent_hash, output=ctx.output)))
    expired_page = _oldest_page(state, parent) - 1
    if expired_page >= 0:
        LINKS.delete(state, expired_page)
    NUMBER.put(state, ctx.number)
    FINALIZED.put(state, finalized(state, parent))
    CLOCK.put(state, ctx.clock)


@PALLET.on_finalize
def pace_clock(ctx: Context) -> None:
    """Pause the deadline clock while blocks are congested with operational calls.

    Otherwise an attacker could fill blocks, for example with sham disputes, and run out honest parties' clocks.
    Afterwards the clock catches up at no more than double speed, so half of the blocks that a deadline counts had
    space. The same applies after a finality stall: if the clock jumped with finality, a worker might get no time to
    answer at all.
    """
    CLOCK_LIMIT.put(ctx.state, ctx.clock if is_crowded(ctx) else ctx.clock + FASTEST)


@PALLET.on_upgrade(2)
def migrate_network_parameters(state: State) -> None:
    """Migrate the network's parameters to the defaults of runtime version 2."""
    PARAMETERS.put(state, migrate_parameters(PARAMETERS.get(state)))


@PALLET.on_upgrade(4)
def raise_capacity(state: State) -> None:
    """Allow more workers and more deadlines a block, unless the network has chosen its own limits."""
    network = PARAMETERS.get(state)
    raised = {
        name: value for name, value in CAPACITY.items() if getattr(network.market, name) == getattr(DEV.market, name)
    }
    PARAMETERS.put(state, replace(network, market=replace(network.market, **raised)))


@PALLET.on_upgrade(7)
def admit_deep_programs(state: State) -> None:
    """Give a development chain the block weight of other chains, and let a placement hold a deep program's state.

    Limits that the network has chosen itself are kept.
    """
    network = PARAMETERS.get(state)
    block = network.block
    blobs = network.blobs
    if block.instant_finality and block.weight_limit == DEV.block.weight_limit:
        block = replace(block, weight_limit=TESTNET.block.weight_limit)
    if blobs.maximum_items == DEV.blobs.maximum_items:
        blobs = replace(blobs, maximum_items=MAX_EXACT_INPUTS)
    PARAMETERS.put(state, replace(network, block=block, blobs=blobs))


@PALLET.on_upgrade(8)
def give_workers_a_week(state: State) -> None:
    """Raise the time for which a worker with a stake may be away to a week (`parameters.week_blocks`).

    A development chain keeps its short time, and so does a network that has chosen its own.
    """
    network = PARAMETERS.get(state)
    is_default = network.disputes.clock_blocks == PRESETS[network.preset].disputes.clock_blocks
    if is_default and not network.block.instant_finality:
        week = -(-WEEK_MILLISECONDS // network.block.slot_milliseconds)
        PARAMETERS.put(state, replace(network, disputes=replace(network.disputes, clock_blocks=week)))


@PALLET.genesis
def build(state: State, config: dict[str, Any]) -> None:
    """Store the chain id, runtime version and sole author. `solvent.runtime.genesis` has stored the parameters."""
    CHAIN_ID.put(state, config["id"])
    if has_one_author(state):
        AUTHORITIES.put(state, tuple(from_ss58(address) for address in config["authorities"]))
    RUNTIME_VERSION.put(state, FIRST_RULES)


# --- functions for other pallets


def parameters(state: State) -> Parameters:
    """Return the network's parameters."""
    return PARAMETERS.get(state)


def has_one_author(state: State) -> bool:
    """Return whether one fixed author makes every block, so that there are no sessions, elections or slot lottery."""
    return PARAMETERS.get(state).block.instant_finality


def allows_rehearsal(state: State) -> bool:
    """Return whether the network may vote for `REHEARSAL`."""
    return PARAMETERS.get(state).preset in REHEARSING


def is_draft(version: int) -> bool:
    """Return whether a version number is that of a draft."""
    return version >= FIRST_DRAFT


def newest_known(state: State) -> int:
    """Return the highest runtime version that this code executes: its own, or its number as a draft."""
    version = RUNTIME_VERSION.get(state)
    return version if is_draft(version) else RULES_VERSION


def nonce(state: State, account: bytes) -> int:
    """Return an account's next nonce."""
    return NONCES.get(state, account) or 0


def finalized(state: State, parent_number: int) -> int:
    """Return the finalized height with which the block after ``parent_number`` starts, before `note_finalized`."""
    return parent_number if has_one_author(state) else FINALIZED.get(state)


def next_clock(state: State, final: int) -> int:
    """Return the height that deadlines count in the next block, in which ``final`` is known to be final."""
    return max(CLOCK.get(state), min(final, CLOCK_LIMIT.get(state)))


def is_crowded(ctx: Context) -> bool:
    """Return whether operational work has used more of the block than the share that is reserved for it."""
    limits = PARAMETERS.get(ctx.state).block
    reserved = PARTS - limits.normal_share
    weight = ctx.weight - ctx.normal_weight
    length = ctx.length - ctx.normal_length
    return weight * PARTS > limits.weight_limit * reserved or length * PARTS > limits.length_limit * reserved


def _oldest_page(state: State, parent: int) -> int:
    """Return the first page of links that a block keeps, so that at least `BlockParameters.hash_count` remain."""
    return max(parent - PARAMETERS.get(state).block.hash_count + 1, 0) // PAGE_LINKS


def _link_after(state: State, parent: int) -> Link | None:
    """Return the link of the block whose parent has the height ``parent``, or None if it is not stored."""
    page = LINKS.get(state, parent // PAGE_LINKS) or ()
    return page[parent % PAGE_LINKS] if parent % PAGE_LINKS < len(page) else None


def block_hash(state: State, number: int) -> bytes | None:
    """Return an ancestor's hash, or None if it is pruned. At least `BlockParameters.hash_count` hashes are kept."""
    link = _link_after(state, number)
    return None if link is None else link.parent


def beacon_due(state: State, number: int) -> int:
    """Return the clock height from which the `beacon` after block ``number`` exists."""
    return number if has_one_author(state) else number + PARAMETERS.get(state).consensus.beacon_outputs


def beacon(state: State, number: int, domain: bytes, identity: bytes) -> bytes | None:
    """Return 32 random bytes that were unpredictable at block ``number``, or None until they are final.

    ``domain`` says what the draw is for and ``identity`` for whom. They hash the VRF outputs of the sixteen blocks
    after ``number`` (`ConsensusParameters.beacon_outputs`), so an author has no choice but to give up a block blindly.
    With one author making every block (`dev`) the hash of the block stands in for the VRF outputs, which proves nothing
    about the author's honesty.

    Blocks may be crowded, or not final, for longer than the chain remembers. A draw that waited for so long takes the
    oldest outputs that are left: it would otherwise wait for ever, with all the stakes of its task.
    """
    number = max(number, _oldest_page(state, NUMBER.get(state) - 1) * PAGE_LINKS)
    if has_one_author(state):
        source = block_hash(state, number) if number <= FINALIZED.get(state) else None
        return None if source is None else hash_tagged(b"solvent:beacon", encode((domain, identity, source)))
    last = number + PARAMETERS.get(state).consensus.beacon_outputs
    if last > FINALIZED.get(state):
        return None
    links = [link for parent in range(number, last) if (link := _link_after(state, parent)) is not None]
    if len(links) < last - number:
        return None
    outputs = tuple(link.output for link in links)
    return hash_tagged(b"solvent:beacon", encode((domain, identity, outputs)))


def build_inherent(finalized: int) -> bytes:
    """Return the bytes of the inherent that notes a height as final."""
    return encode(
        Inherent(
            call=Call(pallet=PALLET.name, name="note_finalized", arguments=encode(NoteFinalized(number=finalized)))
        )
    )


@PALLET.check
def check(state: State) -> None:
    """Check that clock <= finalized <= height, and that exactly the recent block hashes are stored."""
    number = NUMBER.get(state)
    if not CLOCK.get(state) <= FINALIZED.get(state) <= number:
        raise InvariantBroken(
            f"the clock is {CLOCK.get(state)} and block {FINALIZED.get(state)} is final at height {number}"
        )
    oldest = _oldest_page(state, number - 1) * PAGE_LINKS
    has_parent = number > 0
    is_stored_at = ((number - 1, has_parent), (oldest, has_parent), (oldest - 1, False), (number, False))
    for past, expected in is_stored_at:
        if past >= 0 and (block_hash(state, past) is not None) != expected:
            raise InvariantBroken(f"the hash of block {past} is {'missing' if expected else 'kept'} at height {number}")
