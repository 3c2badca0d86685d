"""Records, storage, events and errors of the reports pallet."""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.state import Map
from solvent.runtime.vm.tolerance import Judgement

PALLET = Pallet("reports")


class ReportKey(Record):
    """Storage key of a report: task, attempt, verifier and segment."""

    task: Hash
    attempt: U32
    verifier: AccountId
    segment: U32


class Report(Record):
    """A report as far as disputes need it, and its ``judgement``.

    ``replayed`` and ``noisy`` are the roots of the ends of the exact replay and of the perturbed ones, ``compared`` is
    that of all states which the comparison read, and ``figures`` that of its result.

    One that did not pass its segment is an accusation: it stands unless a claim of it is disputed before finalized
    height ``until`` and refuted. ``until`` is 0 for one that passed. ``contested`` counts the open disputes.
    """

    passed: bool
    judgement: Judgement
    replayed: Hash
    noisy: tuple[Hash, ...]
    compared: Hash
    figures: Hash
    until: U63
    contested: U32


# --- storage

REPORTS: Map[ReportKey, Report] = PALLET.map("reports", ReportKey, Report)
ACCUSATIONS: DeadlineQueue[ReportKey] = DeadlineQueue(PALLET, "accusations", ReportKey)
"""Reports that did not pass, by the height at which they stand unless they are contested."""
PAST: DeadlineQueue[ReportKey] = DeadlineQueue(PALLET, "past", ReportKey)
"""All reports, by the height at which they are pruned unless their proof is still undecided."""

# --- events


@PALLET.event
class SegmentReported(Record):
    """A verifier replayed a segment exactly and with noise, and the solver's checkpoint ``passed`` or failed.

    ``distance`` and ``threshold`` are relative errors, in parts per 10^9 of the segment's update, for the worst
    ``tensor``; an empty name means the whole state. A failed report is an accusation, which must be disputed before
    clock height ``until``.
    """

    task: Hash
    verifier: AccountId
    segment: U32
    passed: bool
    tensor: str
    distance: U63
    threshold: U63
    until: U63


@PALLET.event
class ReportContested(Record):
    """Claim ``part`` of a report is disputed: 0 is the exact replay, then come the noisy replays and the comparison."""

    task: Hash
    verifier: AccountId
    segment: U32
    part: U32
    challenger: AccountId
    dispute: U63


@PALLET.event
class AccusationStood(Record):
    """An accusation was not refuted in time. The solver loses to the verifier, as after a missed deadline in
    a dispute."""

    task: Hash
    verifier: AccountId
    segment: U32
    solver: AccountId


# --- errors


@PALLET.error
class BadReport(DispatchError):
    """The report has the wrong number of tensor roots or output bytes, or does not match the checkpoints."""


@PALLET.error
class UnknownReport(DispatchError):
    """The verifier has no such report on the current proof, or was replaced."""


@PALLET.error
class UnknownClaim(DispatchError):
    """The report has no claim with this index."""


@PALLET.error
class NotAccused(DispatchError):
    """The report passed the segment, so a challenge of it needs a commitment first."""


@PALLET.error
class AccusationOver(DispatchError):
    """The solver's time to dispute the accusation has ended."""
