"""Session pallet: session keys, the active validator set, and key ownership proofs.

`storage` defines the terms and declares records, storage, events and errors. `calls` manages keys, `members` has the
queries, `rotation` starts sessions, and `readiness` tracks which validators support the next runtime version.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.session.calls import PurgeKeys, SetKeys, possession_message
from solvent.runtime.pallets.session.members import (
    announce, authorities_for, authorities_of, build_ownership, current, disable, epoch_of, has_begun, is_current,
    is_election_due, is_punishable, key_at, may_change, punishable_slots, require_sessions, upcoming,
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
