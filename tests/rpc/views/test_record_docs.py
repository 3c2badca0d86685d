"""The documentation of fields reaches the RPC reference and the metadata."""

from solvent.rpc.views.metadata import build_metadata
from solvent.rpc.views.record_docs import list_fields
from solvent.runtime.codec import Record
from solvent.runtime.parameters import DEV


class Base(Record):
    """A record."""

    undocumented: int
    amount: int
    """Two
    lines."""


class Derived(Base):
    added: int
    """One line."""


def test_fields_are_listed_with_their_own_or_inherited_documentation() -> None:
    assert list_fields(Derived) == ["- `undocumented`", "- `amount`: Two lines.", "- `added`: One line."]


def test_the_metadata_explains_the_fields_of_an_event() -> None:
    (pallet,) = [one for one in build_metadata(DEV)["pallets"] if one["name"] == "transaction_payment"]
    assert "- `fee`: The units paid, tip included." in pallet["events"][0]["docs"].splitlines()
