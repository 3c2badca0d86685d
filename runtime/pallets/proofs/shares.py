"""Full audits: every verifier replays a *share* of the segments, and is checked on a *sample* of its share.

The shares are consecutive runs of segments, and `Audit.required` has a verifier's. A replacement gets the share that
its predecessor left. With a passing verdict, a verifier seals the root of a tree with one witness for each segment, and
that of a false tree. The beacon after the verdict selects ``spec.audits`` of these segments, and the verifier opens
their witnesses (`sampling`). Bets, forced errors and the pot's share cover only that sample. The stake is that of the
whole share, and nobody knew the sample while there was time to replay, so skipping any part risks all of it.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import encode
from solvent.runtime.pallets.proofs.draw import draw_segments
from solvent.runtime.pallets.proofs.storage import PASSED, UNDECIDED, Audit, Board
from solvent.runtime.pallets.tasks.spec import Options, TaskSpec, segment_count, segment_steps
from solvent.runtime.trees import hash_tagged


def list_shares(spec: TaskSpec) -> list[tuple[int, ...]]:
    """Divide the training segments among the verifiers, as evenly as possible."""
    segments = segment_count(spec) - 1
    count = spec.verifiers
    return [tuple(range(1 + segments * index // count, 1 + segments * (index + 1) // count)) for index in range(count)]


def list_open_shares(spec: TaskSpec, board: Board) -> list[tuple[int, ...]]:
    """Return the shares that no verifier has passed or is working on."""
    live = (audit for audit in board.audits if audit.status in (*UNDECIDED, PASSED))
    taken = frozenset(segment for audit in live for segment in audit.required)
    return [share for share in list_shares(spec) if share[0] not in taken]


def count_shares(spec: TaskSpec, audit: Audit) -> int:
    """Return how many shares a verifier has."""
    required = frozenset(audit.required)
    return sum(share[0] in required for share in list_shares(spec))


def shuffle_shares(shares: Sequence[tuple[int, ...]], randomness: bytes) -> list[tuple[int, ...]]:
    """Return shares in the order in which they are dealt to the verifiers of a draw.

    The ``randomness`` must be unknown while verifiers can still leave the draw, which its beacon is not. Otherwise a
    cheat's accomplices could step out, and so move one of them up to the share with the false segment.
    """
    return sorted(shares, key=lambda share: hash_tagged(b"solvent:draw", encode((b"share", randomness, share[0]))))


def list_sampled(spec: TaskSpec, segments: Sequence[int]) -> list[int]:
    """Return those of a verifier's ``segments`` that a sample is drawn from.

    They are its training segments. A last one of a single step has no witness, and is left out if there are others.
    """
    training = [segment for segment in segments if segment]
    return training[:-1] if len(training) > 1 and segment_steps(spec, training[-1]) == 1 else training


def most_expensive_sample(spec: TaskSpec, segments: Sequence[int], operations: Sequence[int] | None) -> list[int]:
    """Return the sample of a verifier's ``segments`` that costs most to replay. A jackpot is fixed before the draw.

    :param operations: `tasks.SEGMENT_OPERATIONS` of a task with a plan.
    """
    sampled = list_sampled(spec, segments)
    if operations:
        sampled.sort(key=lambda segment: -operations[segment - 1])
    return sampled[: spec.audits]


def checked_segments(spec: TaskSpec, options: Options, audit: Audit) -> tuple[int, ...]:
    """Return the segments that an audit's opened witness covers, and that whistleblowers therefore replay.

    Those of a full audit are the initialisation and its sample. It has none before the beacon that follows its verdict.
    """
    if not options.full_audit:
        return audit.segments
    return sample_of(spec, audit.segments, audit.decider) if audit.decider else ()


def sample_of(spec: TaskSpec, segments: Sequence[int], beacon: bytes) -> tuple[int, ...]:
    """Return the initialisation, if it is among a verifier's ``segments``, and those that a beacon selects."""
    sampled = list_sampled(spec, segments)
    randomness = hash_tagged(b"solvent:draw", b"sample" + beacon)
    positions = draw_segments(randomness, len(sampled) + 1, spec.audits)[1:]  # they count from 1
    initialisation = (0,) if 0 in segments else ()
    return (*initialisation, *(sampled[position - 1] for position in positions))
