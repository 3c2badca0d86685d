"""Profiles pallet: a verifier measures a tolerant task's rounding noise before training (``docs/guides/tolerance.md``).

The verifier initialises the model and replays the first segment, exactly and with noise seeded by a later beacon. The
chain checks how far apart the results are. A task that leaves solvers a margin enters the pool; any other fails before
a solver risks work or stake. A profile is a list of claims, each of which anybody may dispute. A verifier with a false
profile loses its stake.

`storage` has the records, `claims` turns a profile into jobs, `calls` has the calls, and `lifecycle` the hooks.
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
