"""A verifier's witnesses: it commits to a true and a false one, and opens the one that the beacon selects.

Every secret derives from the worker's key, the task and the attempt, and the true witness from the cached replay. So a
verifier that is killed at any point can still open its commitments.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice

from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import jackpot, proofs, system
from solvent.runtime.pallets.proofs import Audit
from solvent.runtime.pallets.proofs.witness import witness_leaves
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.trees import Tree, hash_tagged


@dataclass(frozen=True)
class Witness:
    """Both witnesses of one audit. ``roots`` are the state roots behind the true one."""

    session: Session
    task: bytes
    attempt: int
    roots: Sequence[bytes]

    @property
    def true(self) -> bytes:
        return proofs.witness_root(self.session.account, self.roots)

    @property
    def false(self) -> bytes:
        return secret_of(self.session, self.task, self.attempt, b"false witness")

    def salt(self, witness: bytes) -> bytes:
        """Return the salt of one of the two witnesses."""
        return secret_of(self.session, self.task, self.attempt, b"salt" + witness)

    def seals(self) -> tuple[bytes, ...]:
        """Return the two salted hashes in ascending order, which tells nothing about which is which."""
        account = self.session.account
        seals = (
            proofs.witness_seal(witness, self.salt(witness), account, self.task) for witness in (self.true, self.false)
        )
        return tuple(sorted(seals))

    def is_forced(self, audit: Audit) -> bool:
        """Return whether the beacon forces this audit to open the false witness."""
        rarity = self.session.chain.read(system.PARAMETERS).market.forced_rarity
        return proofs.is_forced(self.forcing(audit), audit.decider, rarity)

    def forcing(self, audit: Audit) -> bytes:
        """Return the forcing secret that an audit is committed to: the first, or that of a share taken over."""
        first = forcing_secret(self.session, self.task, self.attempt)
        is_first = proofs.forcing_commitment(first, self.session.account, self.task) == audit.forcing
        return first if is_first else forcing_secret(self.session, self.task, self.attempt, len(audit.required))

    def open(self, shown: bytes, checked: Sequence[int]) -> proofs.OpenWitness | proofs.OpenSample:
        """Return the call that opens `true` or `false` for the ``checked`` segments."""
        return proofs.OpenWitness(self.task, shown, self.salt(shown))

    def expose(self, audit: Audit, checked: Sequence[int]) -> jackpot.Expose:
        """Return the call that opens the forcing secret and the other witness."""
        other = self.false if audit.witness == self.true else self.true
        return jackpot.Expose(self.task, self.forcing(audit), other, self.salt(other), tuple(self.roots))


@dataclass(frozen=True)
class ShareWitness(Witness):
    """Both trees of a full audit of ``segments``, with one witness for each (`proofs.shares`)."""

    spec: TaskSpec
    segments: Sequence[int]

    @property
    def true(self) -> bytes:
        return self._tree(self.roots).root

    @property
    def false(self) -> bytes:
        return self._tree(self._false_roots()).root

    def open(self, shown: bytes, checked: Sequence[int]) -> proofs.OpenSample:
        roots = self.roots if shown == self.true else self._false_roots()
        tree = self._tree(roots)
        split = self._split(roots)
        account = self.session.account
        paths = {segment: tree.path(self.segments.index(segment)) for segment in checked}
        witnesses = tuple(
            proofs.SegmentWitness(witness_leaves(account, split[segment]), paths[segment]) for segment in checked
        )
        return proofs.OpenSample(self.task, shown, self.salt(shown), witnesses)

    def expose(self, audit: Audit, checked: Sequence[int]) -> jackpot.Expose:
        split = self._split(self.roots)
        sampled = [root for segment in checked for root in split[segment]]
        return Witness(self.session, self.task, self.attempt, sampled).expose(audit, checked)

    def _false_roots(self) -> list[bytes]:
        label = b"false root" + len(self.roots).to_bytes(4, "big")
        return [secret_of(self.session, self.task, self.attempt, label + root) for root in self.roots]

    def _split(self, roots: Sequence[bytes]) -> dict[int, list[bytes]]:
        """Return the roots by segment."""
        remaining = iter(roots)
        by_segment = {}
        for segment in self.segments:
            count = len(proofs.witnessed_steps(self.spec, (segment,)))
            by_segment[segment] = list(islice(remaining, count))
        return by_segment

    def _tree(self, roots: Sequence[bytes]) -> Tree:
        by_segment = self._split(roots)
        leaves = [proofs.witness_root(self.session.account, segment_roots) for segment_roots in by_segment.values()]
        return Tree(leaves)


def secret_of(session: Session, task_id: bytes, attempt: int, label: bytes) -> bytes:
    """Derive a secret of this account for one audit."""
    return hash_tagged(b"solvent:secret", session.secret_key + task_id + attempt.to_bytes(4, "big") + label)


def forcing_secret(session: Session, task_id: bytes, attempt: int, segments: int = 0) -> bytes:
    """Return the secret that decides, with a beacon, about a forced error. A verifier that takes over a share needs a
    new one, and gives the number of ``segments`` that it then has."""
    label = b"forcing"
    if segments:
        label += segments.to_bytes(4, "big")
    return secret_of(session, task_id, attempt, label)
