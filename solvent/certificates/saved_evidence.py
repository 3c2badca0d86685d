"""This machine's copies of the settlements, proofs and programs that the chain prunes.

Each file is named after a hash that the chain keeps for ever, and is used only if it has that hash. So the folder need
not be trusted, and can be copied to another machine.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from solvent.certificates.evidence import Archived
from solvent.certificates.plans import hash_entry
from solvent.machine.directories import data_path
from solvent.runtime.codec import decode
from solvent.runtime.errors import CodecError
from solvent.runtime.pallets.proofs.settlements import hash_record
from solvent.text.user_warnings import warn_user

DAMAGED = (
    "{path} does not match the hash that the chain keeps, and is ignored. If the certificate is reduced, restore that "
    "file or use an archive node, and write the folder again."
)


def evidence_folder() -> Path:
    """Return the directory of the saved evidence of all chains."""
    return data_path("evidence")


def locate_settlement(record: bytes) -> Path:
    """Return the file of the settlement record with this hash, which also holds its proof."""
    return evidence_folder() / "settlements" / record.hex()


def locate_program(root: bytes) -> Path:
    """Return the file of the program or step plan with this root."""
    return evidence_folder() / "programs" / root.hex()


def read_saved_settlement(record: bytes) -> Archived | None:
    """Return the settlement record with this hash and its proof, if they were saved. It warns of a damaged file."""
    path = locate_settlement(record)
    try:
        content = path.read_bytes()
    except OSError:
        return None
    with suppress(CodecError):
        saved: Archived = decode(content, Archived)
        if hash_record(saved.settlement) == record and hash_record(saved.proof) == saved.settlement.proof:
            return saved
    warn_user(DAMAGED.format(path=path))
    return None


def read_saved_program(root: bytes) -> bytes | None:
    """Return the program or step plan with this root, if it was saved. It warns of a damaged file."""
    path = locate_program(root)
    try:
        program = path.read_bytes()
    except OSError:
        return None
    if hash_entry(program) == root:
        return program
    warn_user(DAMAGED.format(path=path))
    return None
