"""Records, storage, events and errors of the profiles pallet."""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.state import Map
from solvent.runtime.vm.tolerance import Judgement

PALLET = Pallet("profiles")


class ProfileStatus(StrEnum):
    """The stage of a verifier's profile. The pallet's docstring has the transitions."""

    DRAWN = "drawn"
    """The verifier must accept or decline."""
    ACCEPTED = "accepted"
    """It waits for the beacon that seeds its noise."""
    OPENED = "opened"
    """It must replay, and submit the profile."""
    REPORTED = "reported"
    """The profile is submitted, and can be challenged."""
    STOOD = "stood"
    """It was not refuted, and the verifier was paid."""
    REFUTED = "refuted"
    """The verifier lost a dispute about it, and was slashed."""
    SILENT = "silent"
    """The verifier declined, or missed a deadline."""


# `ProfileStatus` as plain strings, which is what records hold.
DRAWN = str(ProfileStatus.DRAWN)
ACCEPTED = str(ProfileStatus.ACCEPTED)
OPENED = str(ProfileStatus.OPENED)
REPORTED = str(ProfileStatus.REPORTED)
STOOD = str(ProfileStatus.STOOD)
REFUTED = str(ProfileStatus.REFUTED)
SILENT = str(ProfileStatus.SILENT)


AT_WORK = (DRAWN, ACCEPTED, OPENED, REPORTED)
"""The statuses in which the verifier's stake is locked, and the task waits for it."""


class ProfileKey(Record):
    """Storage key of a profile. A verifier profiles a task at most once."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""


class Profile(Record):
    """The status and deadlines of one verifier's profile of a task. Its contents are a `Finding`."""

    status: str
    """A `ProfileStatus`."""
    accepted: U63
    """The block in which the verifier accepted; 0 before."""
    beacon: bytes
    """The beacon after that block, which seeds the noise; empty until it is final."""
    deadline: U63
    """The clock height at which the current wait ends: for the verifier, a beacon, the window or the hearing. It is 0
    at the end."""
    commitments: U32
    """The number of challenges that are committed to and not revealed."""
    heard: U63
    """The block in which the hearing began; 0 before. Once that is final, no fork can add a commitment."""


class Finding(Record):
    """A profile's claims, and the chain's judgement."""

    start: Hash
    """The state root before the first training segment."""
    replayed: Hash
    """The state root at the end of that segment's exact replay."""
    noisy: tuple[Hash, ...]
    """The state root at the end of each perturbed replay."""
    compared: Hash
    """The root of all states that the comparison read."""
    figures: Hash
    """The root of the comparison's output."""
    fit: bool
    """Whether ``worst`` leaves solvers a margin (`is_fit`)."""
    worst: Judgement
    """The judgement of the perturbed replay that comes closest to failing, or fails most."""


class Appointment(Record):
    """A deadline of a profile."""

    key: ProfileKey
    """The profile's key."""
    status: str
    """The status that the deadline was set for. If that has changed, the item is skipped."""


# --- storage

PROFILES: Map[ProfileKey, Profile] = PALLET.map("profiles", ProfileKey, Profile)
"""The profile of each verifier that was drawn for a task, until the task is pruned."""
FINDINGS: Map[ProfileKey, Finding] = PALLET.map("findings", ProfileKey, Finding)
"""The contents of each submitted profile."""
LATEST: Map[bytes, bytes] = PALLET.map("latest", Hash, AccountId)
"""Task -> the verifier that was drawn last."""
FIRST_COMMITMENT: Map[bytes, int] = PALLET.map("first_commitment", Hash, U63)
"""Task -> the lowest number that a commitment about its latest profile can have."""
APPOINTMENTS: DeadlineQueue[Appointment] = DeadlineQueue(PALLET, "appointments", Appointment)
"""The deadlines of profiles, which `process_profiles` handles."""

# --- events


@PALLET.event
class ProfilerDrawn(Record):
    """A verifier was drawn to profile a task's noise."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    candidates: U63
    """The number of verifiers whose ask is within the task's price limit, whether they qualify or not."""
    lock: U63
    """The units of its bond that are locked as its stake."""
    deadline: U63
    """The clock height before which it must accept or decline."""


@PALLET.event
class ProfileAccepted(Record):
    """The verifier accepted the profiling job. Its noise is seeded by the next beacon."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""


@PALLET.event
class ProfileOpened(Record):
    """A profile's noise is fixed, and its verifier must submit it."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    beacon: Hash
    """The beacon that seeds the noise."""
    deadline: U63
    """The clock height before which the profile is due."""


@PALLET.event
class TaskProfiled(Record):
    """A verifier measured the rounding noise of a task's first segment."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    fit: bool
    """Whether tolerant mode suits the task."""
    tensor: str
    """The name of the tensor closest to its limit; empty for the whole state."""
    distance: U63
    """Its relative error, in parts per billion of the segment's update."""
    threshold: U63
    """The largest relative error that a solver could have, in the same unit."""
    until: U63
    """The clock height before which challengers must commit."""


@PALLET.event
class ProfileStood(Record):
    """A profile was not refuted."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    fit: bool
    """Whether the task now waits for a solver. If not, it fails."""
    fee: U63
    """The units paid to the verifier."""


@PALLET.event
class ProfileContested(Record):
    """A profile is disputed. It consists of several claims, such as one for each replay, and ``part`` is the index of
    the disputed one."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    part: U63
    """The claim's index among the initialisation (if any), the exact replay, the perturbed replays and the
    comparison."""
    challenger: AccountId
    """The challenger's account."""
    dispute: U63
    """The dispute's number."""


@PALLET.event
class ProfileRefuted(Record):
    """A verifier was slashed, because its profile was refuted or not defended."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    winners: tuple[AccountId, ...]
    """The accounts that won disputes against it."""
    share: U63
    """The units paid to each of them."""
    slashed: U63
    """The units that the verifier lost."""


@PALLET.event
class ProfilerReplaced(Record):
    """A verifier was removed from a profiling job. Another one is sought."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    reason: str
    """Why: it declined, or missed a deadline."""
    penalty: U63
    """Its fine, in units."""


# --- errors


@PALLET.error
class NotTheProfiler(DispatchError):
    """The account was not drawn to profile this task, or nobody was, or it challenges its own profile."""


@PALLET.error
class WrongProfileStatus(DispatchError):
    """The profile's status does not allow this call."""


@PALLET.error
class BadProfile(DispatchError):
    """The profile has the wrong number of tensor roots, the wrong start state, or comparison output of the
    wrong size."""


@PALLET.error
class UnknownClaim(DispatchError):
    """The profile has no claim with this index."""


@PALLET.error
class WrongTime(DispatchError):
    """Challenges of a profile must be committed before its deadline and revealed after it."""
