"""Blobs pallet: data availability for a task's data and states, so that nobody can win or stall by withholding them.

A *placement* names some blobs. A committee of holders is drawn for it at random, weighted by bond. Each fetches the
blobs and signs a receipt on chain, and enough receipts make the blobs *available* until the placement is released. A
holder that signed must post any challenged chunk, or loses what its seat locks.

`storage` has the records, `holders` the storage providers, `validators` the fallback committee, `placements` a
committee's lifecycle, and `challenges` the chunk challenges.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.blobs.challenges import ChallengeChunk, PostChunk, challenge_reason
from solvent.runtime.pallets.blobs.holders import LeaveHolder, RegisterHolder
from solvent.runtime.pallets.blobs.placements import (
    SignReceipt, charge_defaulter, compute_pot, compute_time, is_on, open_placement, open_state, pot_for, release,
    release_all, require_holders, require_size, status, transfer_time, weigh_holders,
)
from solvent.runtime.pallets.blobs.storage import (
    CHALLENGES, COMMITTEES, FAILED, FALLBACKS, HOLDER_REASON, HOLDERS, ITEMS, LOST, PALLET, PLACED, PLACEMENTS, ROSTER,
    AvailabilityOff, Challenge, ChallengeKey, Holder, Item, Placement, PlacementStatus, Seat, parameters, pot_reason,
)
from solvent.runtime.pallets.blobs.validators import (
    ReportMissing, asked_validators, list_validator_seats, may_report, receipts_needed, seat_owner, weigh_validators,
)
