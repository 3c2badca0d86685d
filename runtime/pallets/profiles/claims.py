"""The claims of a profile: jobs and their end states, each of which the dispute game can decide.

The first is the initialisation, unless the task starts from a proven state; the next is the exact replay of the first
segment. Then come the *perturbed* replays, whose noise follows from the chain's randomness and the verifier, one more
than in an audit: the first of them stands for the solver's end. The last one is the *comparison* of all the states,
whose result the chain judges.
"""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.pallets import reports, tasks
from solvent.runtime.pallets.profiles.storage import Finding
from solvent.runtime.pallets.tasks import AuditPrograms, TaskSpec
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.job import Claim
from solvent.runtime.vm.tolerance import comparison_job

SEGMENT = 1
"""The segment that a profile measures: the only training segment whose start is known before anybody has trained."""


def noises(beacon: bytes, verifier: bytes, replays: int) -> tuple[int, ...]:
    """Return the random seeds of a profile's perturbed replays: one more than the ``replays`` of an audit."""
    return reports.noises(beacon, verifier, SEGMENT, replays + 1)


def claims_of(
    spec: TaskSpec, programs: AuditPrograms, beacon: bytes, verifier: bytes, found: Finding
) -> tuple[Claim, ...]:
    """Return a profile's claims, in dependency order."""
    initialisation = range(tasks.first_segment(spec), SEGMENT)
    replay = tasks.segment_job(spec, (found.start,), SEGMENT)
    seeds = noises(beacon, verifier, len(found.noisy) - 1)
    perturbed = [replace(replay, program=programs.perturbed, noise=seed) for seed in seeds]
    return (
        *(Claim(job=tasks.segment_job(spec, (), segment), end=found.start) for segment in initialisation),
        Claim(job=replay, end=found.replayed),
        *(Claim(job=job, end=end) for job, end in zip(perturbed, found.noisy, strict=True)),
        Claim(job=comparison_job(programs.distance, found.compared), end=found.figures),
    )


def challenge_of(task: bytes, verifier: bytes, part: int, salt: bytes, challenger: bytes) -> bytes:
    """Return the commitment of a challenge of claim ``part`` of a profile."""
    return hash_tagged(b"solvent:commit", challenger + task + verifier + b"profile" + part.to_bytes(4, "big") + salt)
