"""Finding a short finality proof in a node's history: skips by bisection, and single steps where there is none.

Safety does not depend on this module. Its caller verifies each step (`solvent.finality.steps.verify_step`).

The search first tries the latest sets. Otherwise it bisects for the height at which the trusted set's members stopped
voting, skips there, and takes single steps until it can skip again. It never leaves out the last change. The node needs
the blocks or the state of the era in which a skip ends.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from functools import lru_cache, partial
from itertools import islice, pairwise, takewhile

from solvent.client import Client
from solvent.errors import BadAnswer
from solvent.finality.history import (
    fetch_header,
    fetch_justification,
    fetch_latest_justification,
    fetch_steps,
    prove_ancestry,
)
from solvent.finality.steps import (
    MAX_DESCENDANTS,
    MAX_SKIP_BYTES,
    Descendant,
    Skip,
    Step,
    changes_validators,
    has_quorum,
    list_signers,
    read_announced_set,
)
from solvent.runtime.codec import encode
from solvent.runtime.finality import Justification, TrustedSet

MIN_SKIPPED_SETS = 16
"""Fewer set changes than this are downloaded sooner than a skip is found."""
MAX_SINGLE_STEPS = 512
"""The most single steps between two searches for a skip."""
MAX_SCANNED = 256
"""The most justifications of one set that are read. Nodes keep one in 32 blocks."""
SAMPLED = 4
"""The tries before validators count as gone. Any one justification may lack a third of the voters."""


def find_steps(client: Client, trusted: TrustedSet) -> Iterator[Step]:
    """Yield steps from a trusted set to the node's latest justified block. They include the last set change.

    :raises SolventError: The node is unreachable, or its answers are malformed.
    """
    latest = fetch_latest_justification(client)
    search = _Search(client)
    single_steps = 1
    while latest is not None and latest.set_id - trusted.set_id >= MIN_SKIPPED_SETS:
        if skip := search.find_skip(trusted, latest.target_number):
            steps = [skip]
            single_steps = 1
        else:
            # Doubling keeps the searches few where the validators change quickly, or the node has pruned its blocks.
            single_steps = min(2 * single_steps, MAX_SINGLE_STEPS)
            steps = search.list_changes(trusted.number, single_steps)
        if not steps:
            break
        yield from steps
        trusted = read_announced_set(steps[-1].header)
    yield from fetch_steps(client, trusted.number)


class _Search:
    """One search in a node's history. Mutable: it caches justifications."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._fetch_justification = lru_cache(maxsize=64)(partial(fetch_justification, client))

    def find_skip(self, trusted: TrustedSet, head: int) -> Step | None:
        """Return a skip that leads about as far as the trusted validators kept voting, if the node can prove one."""
        for change in self._propose_targets(trusted, head):
            if skip := self._build_skip(trusted, change):
                return skip
        return None

    def list_changes(self, after: int, count: int) -> list[Step]:
        """Return up to ``count`` consecutive set changes after a height."""
        changes: list[Step] = []
        if count <= MIN_SKIPPED_SETS:  # a node sends hundreds at once otherwise
            while len(changes) < count and (change := self._find_change(after + 1)):
                changes.append(change)
                after = change.header.number
        all_changes = (step for step in fetch_steps(self._client, after) if changes_validators(step.header))
        return changes or list(islice(all_changes, count))

    def _propose_targets(self, trusted: TrustedSet, head: int) -> Iterator[Step]:
        """Yield the set changes to try: the latest, which even a pruning node can prove, and then by bisection."""
        yield from islice(self._sample_changes(trusted.number, head), SAMPLED)
        end = bisect_left(range(head), True, min(trusted.number, head), key=partial(self._have_left, trusted))
        yield from self._sample_changes(trusted.number, end)

    def _sample_changes(self, start: int, end: int) -> Iterator[Step]:
        """Yield the last set change before ``end``, and then earlier ones after ``start``, at doubling distances."""
        upper = end
        distance = 1
        while upper > start + 1:
            lower = max(upper - distance, start + 1)
            set_id = self._fetch_set_id(upper)
            if self._fetch_set_id(lower) < set_id:
                first_of_set = bisect_left(range(upper), set_id, lower + 1, key=self._fetch_set_id)
                if change := self._find_change(first_of_set - 1):
                    yield change
            upper = lower
            distance *= 2

    def _fetch_set_id(self, number: int) -> int:
        """Return the id of the set that finalized the block at a height."""
        justification = self._fetch_justification(number)
        if justification is None:
            raise BadAnswer(f"the node cannot justify its finalized block {number}; try another node")
        return justification.set_id

    def _scan(self, number: int) -> Iterator[Justification]:
        """Yield the justifications that the node keeps from a height on."""
        for _ in range(MAX_SCANNED):
            justification = self._fetch_justification(number)
            if justification is None:
                return
            yield justification
            number = justification.target_number + 1

    def _have_left(self, trusted: TrustedSet, number: int) -> bool:
        """Return whether a third of the trusted weight seems to vote no longer at a height."""
        signers: set[bytes] = set()
        for justification in islice(self._scan(number), SAMPLED):
            signers |= list_signers(justification)
            if has_quorum(trusted, signers):
                return False
        return True

    def _find_change(self, number: int) -> Step | None:
        """Return the first set change at or above a height, if the new set has finalized a block."""
        for last, following in pairwise(self._scan(number)):
            if following.set_id != last.set_id:
                header = fetch_header(self._client, last.target_hash)
                if header.number != last.target_number or not changes_validators(header):
                    raise BadAnswer(f"the node lacks the block that ended set {last.set_id}; try another node")
                return Step(header, encode(last))
        return None

    def _build_skip(self, trusted: TrustedSet, change: Step) -> Step | None:
        """Return a skip to a set change, if the node can prove one that is smaller than single steps."""
        set_id = read_announced_set(change.header).set_id
        justifications = list(takewhile(lambda kept: kept.set_id == set_id, self._scan(change.header.number + 1)))
        if not has_quorum(trusted, {key for kept in justifications for key in list_signers(kept)}):
            return None
        members = {member.key for member in trusted.authorities}
        signers: set[bytes] = set()
        descendants: list[Descendant] = []
        ancestor = change.header
        for justification in justifications:
            new_signers = (list_signers(justification) & members) - signers
            if not new_signers:
                continue
            try:
                header = fetch_header(self._client, justification.target_hash)
            except BadAnswer:  # the node has just pruned it
                continue
            ancestry = prove_ancestry(self._client, ancestor, header)
            if ancestry is None:
                continue
            descendants.append(Descendant(header, justification, ancestry))
            signers |= new_signers
            ancestor = header
            if has_quorum(trusted, signers) or len(descendants) == MAX_DESCENDANTS:
                break
        proof = encode(Skip(tuple(descendants)))
        single_steps_size = (set_id - trusted.set_id) * len(encode(change))
        if has_quorum(trusted, signers) and len(proof) < min(single_steps_size, MAX_SKIP_BYTES):
            return Step(change.header, proof)
        return None
