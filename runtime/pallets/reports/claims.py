"""The claims of a report: jobs and their end states, each of which the dispute game can decide.

Claim 0 is the exact replay of the segment from the registered checkpoint before it. Claims 1 to M are the *perturbed*
replays, whose noise follows from the chain's randomness and the verifier. The last one is the *comparison* of all the
states, whose result the chain judges. A replay of the segment shows the first claim that is false.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import replace
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.proofs.reporting import noise_seed
from solvent.runtime.pallets.reports.storage import Report, ReportKey
from solvent.runtime.pallets.tasks import AuditPrograms, TaskSpec
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.index import ProgramView
from solvent.runtime.vm.job import Claim
from solvent.runtime.vm.tolerance import comparison_job


def noises(beacon: bytes, verifier: bytes, segment: int, replays: int) -> tuple[int, ...]:
    """Return the seeds of a verifier's perturbed replays of a segment; ``beacon`` opened its audit."""
    return tuple(noise_seed(beacon, verifier, segment, number) for number in range(replays))


def claims_of(
    spec: TaskSpec, programs: AuditPrograms, checkpoints: Sequence[bytes], beacon: bytes, key: ReportKey, report: Report
) -> tuple[Claim, ...]:
    """Return a report's claims, in dependency order."""
    replay = tasks.segment_job(spec, checkpoints, key.segment)
    seeds = noises(beacon, key.verifier, key.segment, len(report.noisy))
    perturbed = [replace(replay, program=programs.perturbed, noise=seed) for seed in seeds]
    return (
        Claim(job=replay, end=report.replayed),
        *(Claim(job=job, end=end) for job, end in zip(perturbed, report.noisy, strict=True)),
        Claim(job=comparison_job(programs.distance, report.compared), end=report.figures),
    )


def count_replays(program: ProgramView, distance: ProgramView) -> int:
    """Return the number of perturbed replays in a task's reports, which its comparison program fixes."""
    # The comparison also reads three other states: the start, the solver's end, and the exact replay's end.
    return len(distance.start_state) // len(program.state) - 3


def challenge_of(task: bytes, verifier: bytes, segment: int, part: int, salt: bytes, challenger: bytes) -> bytes:
    """Return the commitment (`disputes.Commit`) of a challenge of claim ``part`` of a report."""
    claim_id = verifier + segment.to_bytes(4, "big") + part.to_bytes(4, "big")
    return hash_tagged(b"solvent:commit", challenger + task + claim_id + salt)
