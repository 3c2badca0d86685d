"""Which validators have a release that knows the next rules, and when a decided upgrade happens.

A chain that changes to rules that a third of its stake lacks stops being final. So each author notes the newest rules
that its release has, whenever that has changed, and a decided upgrade waits for two thirds of the stake. Where one
author makes every block it decides alone: it notes the rules in the first block that they make.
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
"""The first version of the rules that has this."""


class NoteRules(Record):
    """The newest version of the rules that the author's release has; where it is the only one, those of this block."""

    version: U32


@PALLET.inherent(weight=CALLS["session.note_rules"])
def note_rules(ctx: Context, args: NoteRules) -> None:
    """Remember which rules this block's author could follow."""
    version = system.RUNTIME_VERSION.get(ctx.state)
    if system.has_one_author(ctx.state) and args.version != version:
        raise OtherRules(f"the only author notes version {args.version} in a block of version {version}")
    KNOWN_RULES.put(ctx.state, ctx.author, args.version)


def build_note(ctx: Context, newest: int) -> bytes | None:
    """The inherent by which this block's author says that its release has rules up to ``newest``, if that is news."""
    version = system.RUNTIME_VERSION.get(ctx.state)
    noted = version if system.has_one_author(ctx.state) else newest
    if version < SINCE or KNOWN_RULES.get(ctx.state, ctx.author) == noted:
        return None
    return encode(Inherent(Call(PALLET.name, "note_rules", encode(NoteRules(noted)))))


def read_note(block: Block) -> int:
    """The rules that a block's author notes in it, 0 where it notes none. What is malformed is for others to refuse."""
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
    """The newest rules that a validator has noted that its release has. All have those in force."""
    return max(KNOWN_RULES.get(state, member.account) or 0, system.RUNTIME_VERSION.get(state))


def is_upgrade_due(state: State, number: int) -> bool:
    """Whether the decided upgrade happens in block ``number``, on top of the block whose state this is."""
    upgrade = system.UPGRADE.get(state)
    if upgrade.version not in (system.RUNTIME_VERSION.get(state) + 1, system.REHEARSAL) or number < upgrade.height:
        return False
    members = MEMBERS.get(state)
    ready = sum(member.weight for member in members if newest_rules(state, member) >= upgrade.version)
    return 3 * ready >= 2 * sum(member.weight for member in members)
