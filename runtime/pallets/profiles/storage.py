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
    """Status of a profile. `Profile` explains each."""

    DRAWN = "drawn"
    ACCEPTED = "accepted"
    OPENED = "opened"
    REPORTED = "reported"
    STOOD = "stood"
    REFUTED = "refuted"
    SILENT = "silent"


# `ProfileStatus` as plain strings, which is what records hold.
DRAWN = str(ProfileStatus.DRAWN)
ACCEPTED = str(ProfileStatus.ACCEPTED)
OPENED = str(ProfileStatus.OPENED)
REPORTED = str(ProfileStatus.REPORTED)
STOOD = str(ProfileStatus.STOOD)
REFUTED = str(ProfileStatus.REFUTED)
SILENT = str(ProfileStatus.SILENT)


AT_WORK = (DRAWN, ACCEPTED, OPENED, REPORTED)
"""The verifier's bond is locked in these, and the task waits for it."""


class ProfileKey(Record):
    """Storage key of a profile. A verifier profiles a task at most once."""

    task: Hash
    verifier: AccountId


class Profile(Record):
    """The status and deadlines of one verifier's profile of a task.

    ``drawn``: the verifier must accept; ``accepted``, in block ``accepted``: the ``beacon`` that its noise follows from
    is awaited; ``opened``: a report is due; ``reported``: people may commit to challenges of what it found
    (`FINDINGS`) until ``deadline``, and open them in the hearing after that; ``stood``, ``refuted`` or ``silent`` at
    the end. ``deadline`` is a clock height, 0 at the end; ``commitments`` are still to be opened. ``heard`` is the
    block in which the hearing began, 0 before: when it is final, no fork can add a commitment any more.
    """

    status: str
    accepted: U63
    beacon: bytes
    deadline: U63
    commitments: U32
    heard: U63


class Finding(Record):
    """A profile's claims, as far as disputes need them, and the chain's judgement.

    ``start`` is the root of the state after the initialisation, ``replayed`` that of the end of the first segment's
    exact replay, ``noisy`` those of the perturbed ones. ``compared`` is the root of all states that the comparison
    read, ``figures`` that of its result. The task is ``fit`` if the ``worst`` of the noisy ends leaves a margin.
    """

    start: Hash
    replayed: Hash
    noisy: tuple[Hash, ...]
    compared: Hash
    figures: Hash
    fit: bool
    worst: Judgement


class Appointment(Record):
    """A deadline: look at the profile if it still has that status."""

    key: ProfileKey
    status: str


# --- storage

PROFILES: Map[ProfileKey, Profile] = PALLET.map("profiles", ProfileKey, Profile)
FINDINGS: Map[ProfileKey, Finding] = PALLET.map("findings", ProfileKey, Finding)
LATEST: Map[bytes, bytes] = PALLET.map("latest", Hash, AccountId)
"""Task -> the verifier that was drawn last."""
FIRST_COMMITMENT: Map[bytes, int] = PALLET.map("first_commitment", Hash, U63)
"""Task -> the lowest number that a commitment about its latest profile can have."""
APPOINTMENTS: DeadlineQueue[Appointment] = DeadlineQueue(PALLET, "appointments", Appointment)

# --- events


@PALLET.event
class ProfilerDrawn(Record):
    """A verifier was drawn from ``candidates`` to profile the task's noise. ``lock`` units of its bond are locked, and
    it must accept by ``deadline``."""

    task: Hash
    verifier: AccountId
    candidates: U63
    lock: U63
    deadline: U63


@PALLET.event
class ProfileAccepted(Record):
    """The verifier accepted the profiling job. Its noise is seeded by the next beacon."""

    task: Hash
    verifier: AccountId


@PALLET.event
class ProfileOpened(Record):
    """The beacon is final. The verifier must submit the profile by ``deadline``."""

    task: Hash
    verifier: AccountId
    beacon: Hash
    deadline: U63


@PALLET.event
class TaskProfiled(Record):
    """A verifier measured the rounding noise of the first segment. ``fit`` is whether tolerant mode suits the task.

    ``distance`` and ``threshold`` are relative errors, in parts per 10^9 of the segment's update, for the ``tensor``
    closest to its limit; an empty name means the whole state. Challenges must be committed before clock height
    ``until``.
    """

    task: Hash
    verifier: AccountId
    fit: bool
    tensor: str
    distance: U63
    threshold: U63
    until: U63


@PALLET.event
class ProfileStood(Record):
    """The profile was not refuted. Its verifier was paid ``fee``, and the task enters the pool if it is ``fit``."""

    task: Hash
    verifier: AccountId
    fit: bool
    fee: U63


@PALLET.event
class ProfileContested(Record):
    """Claim ``part`` of a profile is disputed. The claims are the initialisation (if any), the exact replay, the noisy
    replays and the comparison."""

    task: Hash
    verifier: AccountId
    part: U63
    challenger: AccountId
    dispute: U63


@PALLET.event
class ProfileRefuted(Record):
    """A claim of the profile was false or undefended. The verifier lost ``slashed`` units, and each of the ``winners``
    received ``share``."""

    task: Hash
    verifier: AccountId
    winners: tuple[AccountId, ...]
    share: U63
    slashed: U63


@PALLET.event
class ProfilerReplaced(Record):
    """A profiling verifier lost the job and ``penalty`` units, for ``reason``. Another verifier is drawn."""

    task: Hash
    verifier: AccountId
    reason: str
    penalty: U63


# --- errors


@PALLET.error
class NotTheProfiler(DispatchError):
    """The account was not drawn to profile this task."""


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
