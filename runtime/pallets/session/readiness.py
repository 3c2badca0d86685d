"""Readiness for runtime upgrades: which validators support the next version, and when a scheduled upgrade happens.

If a third of the stake lacks the new runtime, finality stalls. So each author notes the newest runtime version that it
supports whenever that changes, and an upgrade waits for over two thirds of the stake. A chain's only author decides
alone: it notes the version in that version's first block.
"""

from __future__ import annotations

from solvent.runtime.block import Block, Call, Inherent, decode_extrinsic
from solvent.runtime.codec import U32, Record, decode, encode
from solvent.runtime.errors import CodecError, InvalidExtrinsic
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system
from solvent.runtime.pallets.session.storage import KNOWN_RULES, MEMBERS, PALLET, Member, OtherRules
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

SINCE = 2
"""The first runtime version with readiness notes."""


class NoteRules(Record):
    """The newest runtime version that the author's release supports. With one author, the version of this block."""

    version: U32
    """The runtime version's number."""


@PALLET.inherent(weight=CALLS["session.note_rules"])
def note_rules(ctx: Context, args: NoteRules) -> None:
    """Record the newest runtime version that this block's author supports."""
    version = system.RUNTIME_VERSION.get(ctx.state)
    if system.has_one_author(ctx.state) and args.version != version:
        raise OtherRules(f"the only author notes runtime version {args.version} in a block of version {version}")
    KNOWN_RULES.put(ctx.state, ctx.author, args.version)


def build_note(ctx: Context, newest: int) -> bytes | None:
    """Return the inherent that notes support for runtime version ``newest``, or None if that is already on chain."""
    version = system.RUNTIME_VERSION.get(ctx.state)
    noted = version if system.has_one_author(ctx.state) else newest
    if version < SINCE or KNOWN_RULES.get(ctx.state, ctx.author) == noted:
        return None
    return encode(
        Inherent(call=Call(pallet=PALLET.name, name="note_rules", arguments=encode(NoteRules(version=noted))))
    )


def read_note(block: Block) -> int:
    """Return the runtime version that a block's author notes, or 0. Malformed blocks are rejected elsewhere."""
    for raw in block.body:
        try:
            item = decode_extrinsic(raw)
            if not isinstance(item, Inherent):
                break
            if (item.call.pallet, item.call.name) == (PALLET.name, "note_rules"):
                return decode(item.call.arguments, NoteRules).version
        except (InvalidExtrinsic, CodecError):
            break
    return 0


def newest_rules(state: State, member: Member) -> int:
    """Return the newest runtime version that a validator supports: at least the current one."""
    return max(KNOWN_RULES.get(state, member.account) or 0, system.RUNTIME_VERSION.get(state))


def is_upgrade_due(state: State, number: int) -> bool:
    """Return whether the decided upgrade happens in block ``number``, on top of the block whose state this is."""
    upgrade = system.UPGRADE.get(state)
    if upgrade.version not in (system.RUNTIME_VERSION.get(state) + 1, system.REHEARSAL) or number < upgrade.height:
        return False
    members = MEMBERS.get(state)
    ready = sum(member.weight for member in members if newest_rules(state, member) >= upgrade.version)
    total = sum(member.weight for member in members)
    return total == 0 or 3 * ready > 2 * total  # a chain with one author has no validators
