"""The keys of a task that only chosen accounts can read: made by its submitter, and sealed for each reader.

A task begins with one key. Each time that somebody may not read it any more it gets another one, and everybody else the
whole row of them: what was stored before stays as it is. The plain keys are nowhere but on the submitter's machine and
in the memory of its workers.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Sequence
from hashlib import blake2b

from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.crypto import open_sealed, public_key, seal_for, to_ss58
from solvent.runtime.pallets.groups import Readers, SealedKeys
from solvent.runtime.pallets.groups.storage import KEY_BYTES

Keys = tuple[bytes, ...]
"""The keys of a task, the latest one last."""


def make_key() -> bytes:
    """A key that nobody has."""
    return secrets.token_bytes(KEY_BYTES)


def holders_seed(keys: Sequence[bytes]) -> bytes:
    """The secret by which states are sealed that holders get from now on: it follows from the latest of a task's
    keys."""
    return blake2b(keys[-1], digest_size=KEY_BYTES, person=b"solvent:holders").digest()


def public_keys(keys: Sequence[bytes]) -> tuple[bytes, ...]:
    """What the chain knows of each key: the public part of that secret."""
    return tuple(public_key(holders_seed((key,))) for key in keys)


def seed_behind(keys: Sequence[bytes], public: bytes) -> bytes:
    """The secret by which a state was sealed that holders have. Raises `ArtifactError` where it is none of these
    keys'."""
    for key, known in zip(keys, public_keys(keys), strict=True):
        if known == public:
            return holders_seed((key,))
    raise ArtifactError("the holders' copy of this state is encrypted with a newer key than this account has")


def seal_keys(keys: Sequence[bytes], accounts: Iterable[bytes]) -> tuple[SealedKeys, ...]:
    """The keys in a box for each of these accounts. Raises `NotForThisKey` for one that has no public key."""
    row = b"".join(keys)
    return tuple(SealedKeys(account, seal_for(account, row)) for account in accounts)


def open_keys(readers: Readers, seed: bytes) -> Keys:
    """What the account of this ``seed`` finds in its box. Raises `ArtifactError` where there is none for it, or other
    keys in it than the task's: no state could be sealed with them."""
    account = public_key(seed)
    box = next((one.box for one in readers.keys if one.account == account), None)
    if box is None:
        raise ArtifactError(
            f"the task is private, and {to_ss58(account)} is not among the {len(readers.keys)} accounts on its "
            "allowlist"
        )
    row = open_sealed(seed, box)
    keys = tuple(row[at : at + KEY_BYTES] for at in range(0, len(row), KEY_BYTES))
    if public_keys(keys) != readers.publics:
        raise ArtifactError(f"the keys shared with {to_ss58(account)} do not match the task's public keys")
    return keys
