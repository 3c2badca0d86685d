"""Blobs pallet: data availability for a task's data and states, so that nobody can win or stall by withholding them.

A *placement* names some blobs. A committee of *holders* (storage providers) is drawn for it, weighted by bond. Each has
a *seat*, fetches the blobs and signs a *receipt* on chain. Enough receipts make the blobs available until the placement
is released. A holder that signed must post any challenged chunk, or loses what its seat locks.

The tasks pallet places a task's data, under the task's id; a receipt for them also reserves room for the model. The
disputes pallet places that model, and states that are demanded. Validators are the last committee, and the only one on
a network without holders. Data and models are *lasting*: their validators' seats stay open, and follow the active set.

**Start with** `storage.Placement`, then `placements`, which has the transitions below.

Storage
-------
- Holders: `HOLDERS`, their `ROSTER`, and the `POOL` of stakes that draws go by.
- By placement: `PLACEMENTS`, the blobs in `ITEMS`, the validators in `FALLBACKS`, `KEEPING` and `DEFAULTERS`.
- Chunk challenges: `CHALLENGES`, and their number in `CHALLENGED`.
- Queues: `DUES` of draws and receipts, `ANSWERS` of challenges, and `RELEASES`.

Calls
-----
- A holder: ``register_holder`` and ``leave_holder`` (`holders`).
- A member of a committee: ``sign_receipt`` (`placements`), ``post_chunk`` (`challenges`).
- A validator: ``report_missing`` (`validators`).
- Anybody: ``challenge_chunk`` (`challenges`).

States
------
============  =========  ==================================================================================
from          to         when
============  =========  ==================================================================================
(new)         drawing    data or a state are placed with holders
(new)         placing    blobs go straight to the validators, or a model to the holders of its data
drawing       placing    a committee is drawn; or too few holders qualify, and a state goes to validators
drawing       drawing    too few holders qualify, and data wait for another beacon
placing       placed     enough seats have signed (`validators.has_quorum`)
placing       drawing    the first committee for data times out
placing       placing    the last holders time out, or validators decide nothing: validators are asked
placing       failed     validators find a state or model withheld
placed        lost       an unanswered chunk challenge, or a new validator set, leaves too few receipts
lost          placed     enough validators sign for a lasting placement again
lost          (new)      the submitter places the data again
any           (deleted)  `release`, which pays the seats that signed unless the placement failed
============  =========  ==================================================================================
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.blobs.challenges import ChallengeChunk, PostChunk, challenge_reason
from solvent.runtime.pallets.blobs.holders import LeaveHolder, RegisterHolder
from solvent.runtime.pallets.blobs.placements import (
    ON_DECIDED, SignReceipt, charge_defaulter, compute_pot, compute_time, fits_placement, is_on, keep_as_model,
    open_model, open_placement, open_state, places_data, pot_for, release, release_all, require_holders, require_size,
    status, transfer_time, weigh_holders,
)
from solvent.runtime.pallets.blobs.storage import (
    CHALLENGES, COMMITTEES, FAILED, FALLBACKS, HOLDER_REASON, HOLDERS, ITEMS, LOST, PALLET, PLACED, PLACEMENTS, ROSTER,
    AvailabilityOff, Challenge, ChallengeKey, Holder, Item, Placement, PlacementStatus, Seat, parameters, pot_reason,
    KEEPING, Keeping,
)
from solvent.runtime.pallets.blobs.validators import (
    ReportMissing, asked_validators, is_data, list_validator_seats, may_report, receipts_needed, seat_owner,
    weigh_validators,
)
