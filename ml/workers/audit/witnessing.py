"""A verifier's witnesses: it commits to a true and a false one, and opens the one that the beacon selects.

Every secret derives from the worker's key, the task and the attempt, and the true witness from the cached replay. So a
verifier that is killed at any point can still open its commitments.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from solvent.ml.workers.common.session import Session
from solvent.runtime.pallets import proofs, system
from solvent.runtime.pallets.proofs import Audit
from solvent.runtime.trees import hash_tagged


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
        both = (proofs.witness_seal(one, self.salt(one), account, self.task) for one in (self.true, self.false))
        return tuple(sorted(both))

    def is_forced(self, audit: Audit) -> bool:
        """Return whether the false one must be opened."""
        rarity = self.session.chain.read(system.PARAMETERS).market.forced_rarity
        return proofs.is_forced(forcing_secret(self.session, self.task, self.attempt), audit.decider, rarity)


def secret_of(session: Session, task: bytes, attempt: int, label: bytes) -> bytes:
    """Derive a secret of this account for one audit."""
    return hash_tagged(b"solvent:secret", session.seed + task + attempt.to_bytes(4, "big") + label)


def forcing_secret(session: Session, task: bytes, attempt: int) -> bytes:
    """Return the secret that decides, with a beacon, about a forced error."""
    return secret_of(session, task, attempt, b"forcing")
