"""The tag that binds a task's keys to its submitter, and boxes that do not open."""

import pytest

from solvent.ml.privacy.keys import are_tagged_for, open_keys, public_keys, tag_key
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.pallets.groups import Readers, SealedKeys
from tests.support.chain import account, secret_key_of

OWNER = account("//Alice")
UNTAGGED = bytes(range(32))
KEY = tag_key(UNTAGGED, OWNER)


def test_the_tag_never_changes_between_releases() -> None:
    assert tag_key(UNTAGGED, bytes(32)).hex() == "000102030405060708090a0b0c0d0e0f101112135d3e9980c65e9eac8cfc5bcb"


def test_only_the_newest_key_vouches_and_only_for_its_account() -> None:
    assert are_tagged_for((UNTAGGED, KEY), OWNER)
    assert not are_tagged_for((KEY, UNTAGGED), OWNER)
    assert not are_tagged_for((KEY,), account("//Bob"))


def test_the_tag_covers_every_bit_of_a_key() -> None:
    for bit in range(256):
        changed = int.from_bytes(KEY) ^ (1 << bit)
        assert not are_tagged_for((changed.to_bytes(32),), OWNER)


def test_a_damaged_box_is_an_artifact_error() -> None:
    readers = Readers(OWNER, "", (SealedKeys(account("//Bob"), bytes(80)),), (), public_keys((KEY,)))
    with pytest.raises(ArtifactError, match="are damaged"):
        open_keys(readers, secret_key_of("//Bob"))
