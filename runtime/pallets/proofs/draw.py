"""Segment selection: a verifier's segments follow from a beacon and a secret that it committed to before.

Neither the solver (who registered its proof first) nor the verifier (whose secret was committed before the beacon
existed) chooses. The initialisation, where there is one, is always among them: it is cheap, and everything rests on it.

Some segments are *required* of every verifier. They come on top of what is drawn, so that no solver can turn audits
away from one segment by making another one stand out:

- in a tolerant task, those that moved the state farthest (Jia et al. 2021): one false segment pays best where it jumps;
- one whose end the next one leaves as it is. From such a state, all NaN or a network of dead units, every later segment
  is right and costs nothing: one false segment that leads there would save the whole training;
- every one that a verifier has ever failed, or on which a verifier lost a dispute (`board.require_segments`).
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from solvent.runtime.pallets.proofs.storage import Audit, Proof
from solvent.runtime.pallets.tasks.spec import (
    NO_OPTIONS,
    Options,
    TaskSpec,
    compute_task_id,
    first_segment,
    segment_count,
)
from solvent.runtime.random_draws import derive_number
from solvent.runtime.trees import hash_tagged


def draw_commitment(secret: bytes, verifier: bytes, task: bytes) -> bytes:
    """Return a verifier's commitment to its secret. It is bound to the account and task, so a copy is useless."""
    return hash_tagged(b"solvent:commit", verifier + task + secret)


def draw_randomness(beacon: bytes, secret: bytes, verifier: bytes, task: bytes) -> bytes:
    """Return the random string behind one verifier's segments."""
    return hash_tagged(b"solvent:draw", beacon + verifier + task + secret)


def draw_segments(randomness: bytes, count: int, audits: int) -> tuple[int, ...]:
    """Return segment 0 and ``audits`` distinct ones of 1 .. count - 1, ascending; all of them if there are fewer."""
    remaining = list(range(1, count))
    drawn: list[int] = []
    while remaining and len(drawn) < audits:
        index = derive_number(randomness, b"segment" + len(drawn).to_bytes(4, "big"), len(remaining))
        drawn.append(remaining[index])
        remaining[index] = remaining[-1]
        remaining.pop()
    return (0, *sorted(drawn))


def audit_segments(spec: TaskSpec, audit: Audit, secret: bytes, options: Options = NO_OPTIONS) -> tuple[int, ...]:
    """Return the segments that the verifier of an opened audit must replay. Chain and verifier both compute this."""
    if options.full_audit:
        return (0, *audit.required)[first_segment(spec) :]
    randomness = draw_randomness(audit.beacon, secret, audit.verifier, compute_task_id(spec))
    drawn = draw_segments(randomness, segment_count(spec), spec.audits)[first_segment(spec) :]
    return tuple(sorted({*drawn, *audit.required}))


def required_segments(proof: Proof, largest: int) -> tuple[int, ...]:
    """Return the segments of a new proof that every verifier must audit besides those that it draws.

    :param largest: How many of the segments with the largest magnitudes are required.
    """
    return tuple(sorted({*find_largest(proof.magnitudes, largest), find_standstill(proof.checkpoints)} - {0}))


def find_largest(magnitudes: Sequence[int], count: int) -> list[int]:
    """Return the ``count`` segments that moved the state farthest, the earlier one in a tie."""
    # The bits of f32 values from +0 up sort as the values do. Infinity, NaN and negative values sort above them.
    indices = sorted(range(len(magnitudes)), key=lambda index: (-magnitudes[index], index))
    return [index + 1 for index in indices[:count]]


def find_standstill(checkpoints: Sequence[bytes]) -> int:
    """Return the first segment that ends in a state which the next segment does not change; 0 for none."""
    for segment, (end, next_end) in enumerate(pairwise(checkpoints[1:]), start=1):
        if end == next_end:
            return segment
    return 0
