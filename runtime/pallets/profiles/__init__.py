"""Profiles pallet: a verifier measures a tolerant task's rounding noise before training (``docs/design/tolerance.md``).

The verifier initialises the model and replays the first segment, exactly and with noise seeded by a later beacon. The
chain checks how far apart the results are. A task that leaves solvers a margin enters the pool; any other fails before
a solver risks work or stake. A profile is a list of claims, each of which anybody may dispute. A verifier with a false
profile loses its stake.

**Start with** `lifecycle`, which draws, replaces and pays the verifier, then `calls`. `storage` has the records, and
`claims` turns a profile into disputable jobs. A parameter ``name`` is a task's id.

Storage
-------
==================  ==================================================================
item                holds
==================  ==================================================================
`PROFILES`          the status and deadline of each verifier that was drawn for a task
`FINDINGS`          what it submitted, and whether that makes the task fit
`LATEST`            each task's latest verifier
`FIRST_COMMITMENT`  where the commitments about its latest profile begin
`APPOINTMENTS`      the deadline queue
==================  ==================================================================

Calls
-----
===================  ==========  ==================================================
call                 sender      purpose
===================  ==========  ==================================================
`accept`, `decline`  verifier    take or refuse the job that it was drawn for
`submit`             verifier    post the profile, which opens its challenge window
`commit`             challenger  commit to a challenge, in that window
`reveal`             challenger  open the dispute, in the hearing after the window
===================  ==========  ==================================================

States of a profile (`ProfileStatus`)
-------------------------------------
=============  ========  ===========================================================================
from           to        when
=============  ========  ===========================================================================
(new)          drawn     the verifier is drawn, and its stake is locked
drawn          accepted  `accept`
accepted       opened    the beacon that seeds its noise is final
opened         reported  `submit`
reported       stood     window, hearing and disputes are over, and it lost none; it is paid
reported       refuted   they are over, and it lost a dispute; its whole stake is slashed
drawn          silent    `decline`; no fine
drawn, opened  silent    it misses its deadline, and is fined a part of its fee (`tasks.fine_worker`)
=============  ========  ===========================================================================

After ``stood``, a fit task waits for a solver, and an unfit one fails. After ``refuted`` or ``silent``, the task waits
for another verifier.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.profiles.calls import Accept, Commit, Decline, Reveal, Submit
from solvent.runtime.pallets.profiles.claims import SEGMENT, challenge_of, claims_of, noises
from solvent.runtime.pallets.profiles.lifecycle import explain_unfit, process_profiles
from solvent.runtime.pallets.profiles.storage import (
    DRAWN, FINDINGS, LATEST, OPENED, PALLET, PROFILES, REPORTED, Finding, Profile, ProfileAccepted, ProfileContested,
    ProfileKey, ProfileOpened, ProfilerDrawn, ProfileRefuted, ProfilerReplaced, ProfileStatus, ProfileStood,
    TaskProfiled,
)
