"""Check the invariants after every block of an end-to-end test, once its processes have exited."""

from __future__ import annotations

from pathlib import Path

from solvent.chain.storage.maintenance import check_state
from solvent.cli.chains import existing_chain


def require_sound_chain(folder: Path) -> None:
    """Hold every state that a stopped node keeps in ``folder`` against all invariants, and count the money. There may
    be no chain, where a story ended before that."""
    if not (folder / "db").is_dir():
        return
    with existing_chain(None, folder) as ledger:
        hashes = [ledger.hash_at(number) for number in range(ledger.oldest_state(), ledger.head_number + 1)]
        issued = {check_state(ledger, hash_) for hash_ in hashes if hash_ is not None}
    assert len(issued) == 1, f"the total issuance changed: {sorted(issued)}"
