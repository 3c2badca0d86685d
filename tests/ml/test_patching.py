"""A patch leaves its owner exactly as it was."""

import math
from dataclasses import dataclass

import pytest

from solvent.ml.patching import assigning, assigning_by_setattr, assigning_items


class Base:
    inherited = "base"


class Derived(Base):
    @staticmethod
    def static() -> None: ...

    def __setattr__(self, name: str, value: object) -> None:
        raise AssertionError(name)


@pytest.mark.parametrize(
    ("owner", "name"),
    [(Derived, "inherited"), (Derived, "static"), (Derived(), "static"), (Derived(), "new"), (math, "tau")],
)
def test_nested_patches_are_undone_after_an_error(owner: object, name: str) -> None:
    before = dict(vars(owner))

    def patch_and_fail() -> None:
        with assigning(owner, **{name: 1}):
            with assigning(owner, **{name: 2}):
                assert getattr(owner, name) == 2
            assert getattr(owner, name) == 1
            raise KeyError

    with pytest.raises(KeyError):
        patch_and_fail()
    assert dict(vars(owner)) == before


@pytest.mark.parametrize(("owner", "name"), [(Derived, "inherited"), (math, "tau")])
def test_a_name_that_a_library_lacks_is_refused(owner: object, name: str) -> None:
    before = dict(vars(owner))
    with pytest.raises(AttributeError, match="renamed"), assigning(owner, **{name: 1}, renamed=2):
        pass
    assert dict(vars(owner)) == before


def test_a_slot_gets_its_value_back() -> None:
    @dataclass(slots=True)
    class Config:
        use_cache: bool

    config = Config(True)
    with assigning_by_setattr(config, "use_cache", False):
        assert config == Config(False)
    assert config == Config(True)


def test_a_dictionary_also_loses_what_the_block_added() -> None:
    table = {"side": "left"}
    with assigning_items(table, side="right"):
        assert table == {"side": "right"}
        table["other"] = "up"
    assert table == {"side": "left"}
