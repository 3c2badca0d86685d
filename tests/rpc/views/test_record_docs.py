"""The documentation of fields reaches the RPC reference, the OpenRPC document, the declarations and the metadata."""

from typing import Annotated

import pytest

from solvent.rpc.answers.basic_types import Rendered
from solvent.rpc.declarations import render_declarations
from solvent.rpc.schemas import Components, Schema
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


def schemas_of(kind: type[Record]) -> dict[str, Schema]:
    components = Components()
    components.schema(Annotated[dict, Rendered(kind)])
    return components.schemas


def test_a_schema_describes_each_documented_field() -> None:
    properties = schemas_of(Derived)["Derived"]["properties"]
    assert [member.get("description") for member in properties.values()] == [None, "Two lines.", "One line."]


@pytest.mark.extended
def test_the_declarations_explain_the_fields_of_calls_and_records() -> None:
    text = render_declarations({"methods": [], "components": {"schemas": schemas_of(Base)}})
    assert '   * - `amount`: The units to transfer.\n   */\n  "balances.transfer": ' in text
    assert "/**\n * A record.\n * - `amount`: Two lines.\n */\nexport interface Base " in text
