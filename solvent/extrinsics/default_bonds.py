"""The bond of a worker whose operator names none."""

from __future__ import annotations

from solvent.extrinsics.balance_checks import Reader
from solvent.runtime.pallets import workers
from solvent.runtime.parameters import TOKEN

DEFAULT_BONDS = {"solver": 2_000 * TOKEN, "verifier": 10_000 * TOKEN, "whistleblower": 2_000 * TOKEN}
"""By role: enough for a task whose training costs almost 500 SOLV. In a full audit, the solver stakes four times that
fee and the verifier ten times, of which a private task may lock only half a bond. A whistleblower has no bond, and
needs this much for its bets."""


def describe_default_bonds() -> str:
    """Return the defaults, for a command's help."""
    return " and ".join(f"{DEFAULT_BONDS[role] // TOKEN:,} for a {role}" for role in workers.ROLES)


def choose_default_bond(chain: Reader, account: bytes, role: str, cap: int | None = None) -> int:
    """Return the bond that a worker has, or else its role's default, within the ``cap`` of its proxy key.

    So a release with a larger default puts no more of anybody's tokens at risk.
    """
    record: workers.Worker | None = chain.read(workers.WORKERS, (account, role))
    if record is not None and record.bond:
        return record.bond
    return DEFAULT_BONDS[role] if cap is None else min(DEFAULT_BONDS[role], cap)
