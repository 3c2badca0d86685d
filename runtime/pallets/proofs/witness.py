"""Witnesses and forced errors: proof that a verifier has replayed, and the secret bit that makes it show a false one.

A *witness* is the Merkle root over H(verifier, state root) at up to eight evenly spaced inner steps of every segment
that the verifier drew. The solver published no state inside a segment, and every verifier's hashes are its own, so
there is no witness without a replay (a segment of a single step has none). With a passing verdict a verifier *seals*
two salted hashes, one of the true witness and one of a false one. Once the next beacon is known it opens one: the
false one if the *forcing* secret that it committed to on acceptance says so, which happens with a fixed chance. Nobody
else can tell a forced error from a lie before the secret is opened, so that whistleblowers find something now and
then. After Teutsch and Reitwiessner, "A scalable verification solution for blockchains" (2019).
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


def inner_steps(steps: int) -> tuple[int, ...]:
    """Return the steps of a segment whose states are witnessed: eight evenly spaced ones, neither the start nor the
    end."""
    count = min(INNER_STEPS, steps - 1)
    return tuple(number * steps // (count + 1) for number in range(1, count + 1))


def witnessed_steps(spec: TaskSpec, segments: Sequence[int]) -> list[tuple[int, int]]:
    """List (segment, step inside it) of every leaf of a witness, in order."""
    return [(segment, step) for segment in segments for step in inner_steps(segment_steps(spec, segment))]


def witnessed_gas(spec: TaskSpec, estimate: Estimate, segments: Sequence[int]) -> int:
    """Return the gas of auditing those segments that have inner steps, so that a witness proves a replay. Jackpots
    follow from it, and so does what a task pays into their pot."""
    inner = [segment for segment in segments if segment and inner_steps(segment_steps(spec, segment))]
    return replayed_gas(spec, estimate, inner)


def witness_root(verifier: bytes, roots: Sequence[bytes]) -> bytes:
    """Return the witness over these state roots."""
    return Tree(witness_leaves(verifier, roots)).root


def witness_leaves(verifier: bytes, roots: Sequence[bytes]) -> tuple[bytes, ...]:
    """Return the leaves of the witness over these state roots."""
    return tuple(hash_tagged(b"solvent:witness", verifier + root) for root in roots)


def witness_seal(witness: bytes, salt: bytes, verifier: bytes, task: bytes) -> bytes:
    """Return what hides a witness until it is opened."""
    return hash_tagged(b"solvent:seal", verifier + task + witness + salt)


def forcing_commitment(secret: bytes, verifier: bytes, task: bytes) -> bytes:
    """Return what a verifier posts of its forcing secret when it accepts an audit."""
    return hash_tagged(b"solvent:commit", verifier + task + b"forcing" + secret)


def is_forced(secret: bytes, beacon: bytes, rarity: int) -> bool:
    """Return whether the false witness must be opened: once in ``rarity`` audits."""
    return derive_number(beacon + secret, b"forced", rarity) == 0


def inner_claim(
    spec: TaskSpec, checkpoints: Sequence[bytes], segments: Sequence[int], leaf: int, root: bytes
) -> tuple[int, Claim]:
    """Return what leaf ``leaf`` of a witness says: the segment's job, stopped at that step, ends in ``root``. Returns
    the segment, too."""
    segment, step = witnessed_steps(spec, segments)[leaf]
    job = replace(claim_of(spec, checkpoints, segment).job, steps=step)
    return segment, Claim(job=job, end=root)
