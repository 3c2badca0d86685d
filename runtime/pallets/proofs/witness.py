"""Witnesses and forced errors: evidence that a verifier has replayed, and the lottery that makes it show a false one.

A *witness* is the Merkle root over H(verifier, state root) at up to eight evenly spaced inner steps of every segment
that the verifier drew. The solver published no state inside a segment, and every verifier's hashes are its own, so
there is no witness without a replay. A segment of a single step has none.

If verifiers were always right, whistleblowers would earn nothing and leave, and verifiers could then stop replaying. So
a verifier must sometimes show a false witness, a *forced error*, whose finders win a jackpot:

1. On accepting an audit, it commits to a *forcing secret*.
2. With a passing verdict, it posts two *seals*: salted hashes of the true witness and of a false one.
3. The next beacon and the secret decide which one it must open (`is_forced`).

Nobody else can tell a forced error from a lie until the secret is revealed, in the jackpot pallet. After Teutsch and
Reitwiessner, "A scalable verification solution for blockchains" (2019).
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import replace
from solvent.runtime.pallets.tasks.pricing import Estimate, replayed_gas
from solvent.runtime.pallets.tasks.spec import TaskSpec, claim_of, segment_steps
from solvent.runtime.random_draws import derive_number
from solvent.runtime.trees import Tree, hash_tagged
from solvent.runtime.vm.job import Claim

INNER_STEPS = 8
"""The most steps of one segment that a witness covers."""


def inner_steps(steps: int) -> tuple[int, ...]:
    """Return the witnessed steps of a segment: up to `INNER_STEPS` evenly spaced ones, without its start and end."""
    count = min(INNER_STEPS, steps - 1)
    return tuple(number * steps // (count + 1) for number in range(1, count + 1))


def witnessed_steps(spec: TaskSpec, segments: Sequence[int]) -> list[tuple[int, int]]:
    """List (segment, step inside it) of every leaf of a witness, in order."""
    return [(segment, step) for segment in segments for step in inner_steps(segment_steps(spec, segment))]


def witnessed_gas(
    spec: TaskSpec, estimate: Estimate, segments: Sequence[int], operations: Sequence[int] | None = None
) -> int:
    """Return the gas of auditing those segments that have inner steps, whose replay a witness can show.

    Jackpots follow from it, and so does what a task pays into the jackpot pool.

    ``operations`` are as for `replayed_gas`.
    """
    inner = [segment for segment in segments if segment and inner_steps(segment_steps(spec, segment))]
    return replayed_gas(spec, estimate, inner, operations)


def witness_root(verifier: bytes, roots: Sequence[bytes]) -> bytes:
    """Return the witness over these state roots."""
    return Tree(witness_leaves(verifier, roots)).root


def witness_leaves(verifier: bytes, roots: Sequence[bytes]) -> tuple[bytes, ...]:
    """Return the leaves of the witness over these state roots."""
    return tuple(hash_tagged(b"solvent:witness", verifier + root) for root in roots)


def witness_seal(witness: bytes, salt: bytes, verifier: bytes, task: bytes) -> bytes:
    """Return the salted hash with which a verifier commits to a witness."""
    return hash_tagged(b"solvent:seal", verifier + task + witness + salt)


def forcing_commitment(secret: bytes, verifier: bytes, task: bytes) -> bytes:
    """Return the commitment to its forcing secret that a verifier posts when it accepts an audit."""
    return hash_tagged(b"solvent:commit", verifier + task + b"forcing" + secret)


def is_forced(secret: bytes, beacon: bytes, rarity: int) -> bool:
    """Return whether the false witness must be opened: once in ``rarity`` audits."""
    return derive_number(beacon + secret, b"forced", rarity) == 0


def inner_claim(
    spec: TaskSpec, checkpoints: Sequence[bytes], segments: Sequence[int], leaf: int, root: bytes
) -> tuple[int, Claim]:
    """Return the segment of a witness's ``leaf``, and the claim that the state at its step is ``root``."""
    segment, step = witnessed_steps(spec, segments)[leaf]
    job = replace(claim_of(spec, checkpoints, segment).job, steps=step)
    return segment, Claim(job=job, end=root)
