"""Segment selection: a verifier's segments follow from a beacon and a secret that it committed to before.

Neither the solver (who registered its proof first) nor the verifier (whose secret was committed before the beacon
existed) chooses. The initialisation, where there is one, is always among them: it is cheap, and everything rests on it.

Some segments are *required* of every verifier. They come on top of what is drawn, so that no solver can turn audits
away from one segment by making another one stand out:

- in a tolerant task, those that moved the state farthest (Jia et al. 2021): one false segment pays best where it jumps;
- one whose end the next one leaves as it is. From such a state, all NaN or a network of dead units, every later segment
  is right and costs nothing: one false segment that leads there would save the whole training;
- one of a tolerant task on which a report was refuted: nobody can hide a bad segment by losing a dispute
  about it. A standstill takes its place.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from solvent.runtime.pallets.proofs.storage import Audit, Proof
from solvent.runtime.pallets.tasks.spec import NO_OPTIONS, Options, TaskSpec, first_segment, segment_count, task_id
from solvent.runtime.random_draws import derive_number
from solvent.runtime.trees import hash_tagged


def draw_commitment(secret: bytes, verifier: bytes, task: bytes) -> bytes:
    """Return what a verifier posts when it accepts an audit. Bound to account and task: copying another's is
    useless."""
    return hash_tagged(b"solvent:commit", verifier + task + secret)


def draw_randomness(beacon: bytes, secret: bytes, verifier: bytes, task: bytes) -> bytes:
    """Return the random string behind one verifier's segments."""
    return hash_tagged(b"solvent:draw", beacon + verifier + task + secret)


def draw_segments(randomness: bytes, count: int, audits: int) -> tuple[int, ...]:
    """Return segment 0 and ``audits`` different ones of 1 .. count - 1, ascending. All of them where there are no
    more."""
    left = list(range(1, count))
    drawn: list[int] = []
    while left and len(drawn) < audits:
        index = derive_number(randomness, b"segment" + len(drawn).to_bytes(4, "big"), len(left))
        drawn.append(left[index])
        left[index] = left[-1]
        left.pop()
    return (0, *sorted(drawn))


def audit_segments(spec: TaskSpec, audit: Audit, secret: bytes, options: Options = NO_OPTIONS) -> tuple[int, ...]:
    """Return the segments that a verifier must replay, once its audit is opened. Chain and verifier both compute
    this."""
    if options.full_audit:
        return (0, *audit.required)[first_segment(spec) :]
    randomness = draw_randomness(audit.beacon, secret, audit.verifier, task_id(spec))
    drawn = draw_segments(randomness, segment_count(spec), spec.audits)[first_segment(spec) :]
    return tuple(sorted({*drawn, *audit.required}))


def required_segments(proof: Proof, largest: int, refuted: int = 0) -> tuple[int, ...]:
    """Return the segments that every verifier of a proof must audit besides those that it draws: at most ``largest``
    and one. ``refuted`` is one on which a report was refuted, 0 for none."""
    special = find_standstill(proof.checkpoints) or refuted
    return tuple(sorted({*find_largest(proof.magnitudes, largest), special} - {0}))


def find_largest(magnitudes: Sequence[int], count: int) -> list[int]:
    """Return the segments that moved the state farthest, the first of equals. The bits of numbers from +0 on are in
    order, and above them come infinity, NaN, and what no measurement gives."""
    places = sorted(range(len(magnitudes)), key=lambda place: (-magnitudes[place], place))
    return [place + 1 for place in places[:count]]


def find_standstill(checkpoints: Sequence[bytes]) -> int:
    """Return the first segment that ends in a state which the next segment does not change; 0 for none."""
    for segment, (end, next_end) in enumerate(pairwise(checkpoints[1:]), start=1):
        if end == next_end:
            return segment
    return 0
