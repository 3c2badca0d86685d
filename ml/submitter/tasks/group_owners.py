"""Remembering who owns a group, as SSH remembers a host's key.

Anybody can take the name of a deleted group. A script that still names it would encrypt its data for that account's
workers, so the first owner that this machine sees stays the only one that it accepts.
"""

from __future__ import annotations

from solvent.client import Client
from solvent.machine.atomic_files import write_atomically
from solvent.machine.directories import data_path
from solvent.ml.submitter.errors import InvalidRequest
from solvent.reads.proven import is_development_chain
from solvent.runtime.crypto import to_ss58
from solvent.text.files import read_text_file


def require_known_owner(client: Client, group: str, owner: bytes, submitter: bytes) -> None:
    """Record a group's owner. Raises `InvalidRequest` if it has changed to anybody but the submitter."""
    file = data_path("group-owners") / client.genesis_hash().hex() / group
    address = to_ss58(owner)
    if file.exists():
        known = read_text_file(file).strip()
        if known == address:
            return
        # Development chains share a genesis hash, so the record may be of another one.
        is_development = client.call("system_chainType") == "Development" and is_development_chain(client)
        if owner != submitter and not is_development:
            raise InvalidRequest(
                f"group {group!r} belonged to {known}, and now belongs to {address}, whose workers would read your "
                f"data. Name other readers or, if you trust the new owner, delete {file}"
            )
    file.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(file, f"{address}\n".encode())
