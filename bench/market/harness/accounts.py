"""Named accounts of the market harness, and their balances."""

from __future__ import annotations

from collections import Counter
from functools import cache

from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import balances, disputes, tasks, workers
from solvent.runtime.pallets.disputes.storage import UnknownDispute
from solvent.runtime.state import State


@cache
def secret_key_of(name: str) -> bytes:
    """Return the secret key of a development account: ``Alice`` and ``//Alice`` are the same."""
    return derive_seed(f"//{name.removeprefix('//')}")


@cache
def account(name: str) -> bytes:
    """Return the account id of a development account."""
    return public_key(secret_key_of(name))


def wealth(state: State, name: str) -> int:
    """Return everything that an account owns, held or free."""
    units = balances.account(state, account(name))
    return units.free + units.held


class Books:
    """Reads who owns what from the ``state`` of a subclass."""

    @property
    def state(self) -> State:
        """The state after the best block."""
        raise NotImplementedError

    def wealth(self, name: str) -> int:
        """Return everything that an account owns, held or free."""
        return wealth(self.state, name)

    def bond(self, name: str, role: str) -> int:
        """Return what an account has bonded in a role."""
        record = workers.WORKERS.get(self.state, (account(name), role))
        return record.bond if record else 0

    def task(self, task: bytes) -> tasks.Task:
        """Return a task's record. Raises `tasks.UnknownTask`."""
        return tasks.require_task(self.state, task)

    def payments(self, task: bytes) -> dict[tuple[bytes, str], int]:
        """Return what a task has paid, by account and role."""
        sums = Counter[tuple[bytes, str]]()
        for payment in self.task(task).payments:
            sums[payment.account, payment.role] += payment.amount
        return dict(sums)

    def slashes(self, task: bytes) -> dict[bytes, int]:
        """Return each account's last slash in a task."""
        return {slash.account: slash.amount for slash in self.task(task).slashes}

    def is_fine(self, task: bytes, role: str, amount: int) -> bool:
        """Return whether a worker's loss in a task is at most its job's fee. A stake is larger than that."""
        fees = self.task(task).estimate
        return amount <= (fees.solver_fee if role == workers.SOLVER else max(fees.verifier_fee, fees.profile_fee))

    def dispute(self, number: int = 0) -> disputes.Dispute:
        """Return a dispute's record. Raises `UnknownDispute`."""
        dispute = disputes.DISPUTES.get(self.state, number)
        if dispute is None:
            raise UnknownDispute(f"dispute {number}")
        return dispute
