"""Session pallet: session keys, the active validator set, and key ownership proofs.

- An *epoch* is a fixed number of slots. A *session* starts with an epoch's first block. Epochs without blocks are
  skipped: the set that was announced for the next session then holds for the next block, whenever that is.
- A *member* is a validator account with its *session key* and its *weight*, the stake that it was elected with.
- Each change of members makes a new *set*, which the header announces (`NextAuthorities`).
- An *era* begins with each elected set. A set never spans two eras, so its votes belong to one.

A chain with one author has no sessions.

Storage:

- `SESSIONS`, from `OLDEST` to the current `INDEX`. Each keeps its members' Merkle root for as long as they can be
  slashed, so that a report needs only one path.
- The active `MEMBERS`, and the block in which they `CHANGED`. The `QUEUED` ones, and whether they are newly `ELECTED`.
- Validators' `KEYS`, the reverse map `KEY_OWNERS`, and the runtime versions that they support (`KNOWN_RULES`).
- The last block's `SLOT`.

Calls: `set_keys` and `purge_keys`, and the inherent `note_rules`.

The staking pallet elects a set, which is then queued. It becomes active at the next session boundary at which the
previous change is final. So a fork has at most one change that is not final.

Start at `rotation.begin_block`. `storage` has the declarations, `calls` manages keys, `members` has the queries, and
`readiness` decides when a runtime upgrade happens.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.session.calls import PurgeKeys, SetKeys, possession_message
from solvent.runtime.pallets.session.members import (
    announce, authorities_for, authorities_of, build_ownership, current, disable, epoch_of, has_begun, is_current,
    is_election_due, is_punishable, key_at, may_change, members_for, punishable_slots, require_sessions, upcoming,
    validate_ownership,
)
from solvent.runtime.pallets.session.readiness import (
    NoteRules, build_note, is_upgrade_due, newest_rules, note_rules, read_note,
)
from solvent.runtime.pallets.session.rotation import parse_authority
from solvent.runtime.pallets.session.storage import (
    CHANGED, ELECTED, INDEX, KEY_DELAY, KEY_OWNERS, KEYS, KNOWN_RULES, MEMBERS, NO_KEY, OLDEST, PALLET, QUEUED,
    SESSIONS, SLOT, VRF_OUTPUT_BYTES, BadPossession, Disabled, FalseOwnership, KeyOwnership, Keys, KeysPurged, KeysSet,
    KeyTaken, Member, NoKeys, NoSessions, Session, SessionStarted, StillValidating, UnknownSession,
)
