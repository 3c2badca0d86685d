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
    """The key of a report."""

    task: Hash
    """The task's id."""
    attempt: U32
    """The task's attempt (`Task.attempt`), which tells its successive proofs apart."""
    verifier: AccountId
    """The verifier's account."""
    segment: U32
    """The training segment that it is about."""


class Report(Record):
    """A verifier's claims about one segment of a tolerant task, and the chain's judgement."""

    passed: bool
    """Whether the segment passed. If not, the report is an accusation."""
    judgement: Judgement
    """What the chain concluded from the comparison's output."""
    replayed: Hash
    """The state root at the end of the exact replay."""
    noisy: tuple[Hash, ...]
    """The state root at the end of each perturbed replay."""
    compared: Hash
    """The root of all states that the comparison read."""
    figures: Hash
    """The root of the comparison's output."""
    until: U63
    """The clock height before which an accusation must be disputed; 0 if the segment passed."""
    contested: U32
    """The number of open disputes about its claims."""


# --- storage

REPORTS: Map[ReportKey, Report] = PALLET.map("reports", ReportKey, Report)
"""Every report, until it is pruned."""
ACCUSATIONS: DeadlineQueue[ReportKey] = DeadlineQueue(PALLET, "accusations", ReportKey)
"""Reports that did not pass, by the height at which they stand unless they are contested."""
PAST: DeadlineQueue[ReportKey] = DeadlineQueue(PALLET, "past", ReportKey)
"""All reports, by the height at which they are pruned unless their proof is still undecided."""

# --- events


@PALLET.event
class SegmentReported(Record):
    """A verifier reported on a segment of a tolerant task. It replayed the segment once exactly and then with noise,
    and compared the results with the solver's checkpoint."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    segment: U32
    """The segment that it replayed."""
    passed: bool
    """Whether the checkpoint passed. If not, the report is an accusation."""
    tensor: str
    """The name of the worst tensor; empty for the whole state."""
    distance: U63
    """Its relative error, in parts per billion of the segment's update."""
    threshold: U63
    """The largest relative error that it may have, in the same unit."""
    until: U63
    """The clock height before which an accusation must be disputed; 0 if the checkpoint passed."""


@PALLET.event
class ReportContested(Record):
    """A verifier's report is disputed. It consists of one claim for each replay and one for their comparison, and
    ``part`` is the index of the disputed claim."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    segment: U32
    """The segment that the report is about."""
    part: U32
    """The claim's index: 0 is the exact replay, then come the perturbed replays and the comparison."""
    challenger: AccountId
    """The challenger's account."""
    dispute: U63
    """The dispute's number."""


@PALLET.event
class AccusationStood(Record):
    """An accusation was not refuted in time, so the solver's proof will be voided."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    segment: U32
    """The segment that the report failed."""
    solver: AccountId
    """The solver's account."""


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
