"""Every feature added after runtime version 1 declares its version, or released workers would be drawn for it."""

from __future__ import annotations

from dataclasses import replace
from importlib import import_module

import pytest

from solvent.runtime.pallets import system
from solvent.runtime.releases import DIGESTS
from solvent.runtime.vm import operators_map
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operator_base import Feature
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.program import INPUT_KINDS
from tests.runtime.vm.operator_checks import applied


@pytest.mark.parametrize("version", DIGESTS)
def test_an_entry_declares_its_first_runtime_version(version: int) -> None:
    places = {"operators": "OPERATORS", "opcodes": "Opcode", "program": "INPUT_KINDS"}
    modules = {file: import_module(f"solvent.runtime.releases.v{version}.vm.{file}") for file in places}
    sealed = {getattr(one, "name", one) for file, table in places.items() for one in getattr(modules[file], table)}
    since = {name: operator.since for name, operator in OPERATORS.items()}
    since |= {opcode.name: opcode.operation.since for opcode in Opcode} | INPUT_KINDS
    assert {name for name, first in since.items() if first <= version} == sealed
    assert max(since.values()) <= system.RULES_VERSION


def test_a_program_needs_the_newest_feature_that_it_uses(monkeypatch: pytest.MonkeyPatch) -> None:
    line = applied("map", (0, 1, 1, 9, 0), ("f32", (4,)))  # one operation, the ninth that a line may have
    assert check_program(line).newest.since == 1
    later = tuple((Feature(3, feature.name), width) for feature, width in operators_map._FEATURES)
    monkeypatch.setattr(operators_map, "_FEATURES", later)
    assert check_program(line).newest == Feature(3, "neg_f32")
    monkeypatch.setitem(OPERATORS, "map", replace(OPERATORS["map"], since=4))
    assert check_program(line).newest == Feature(4, "map")
    monkeypatch.setitem(INPUT_KINDS, "state", 5)
    assert check_program(line).newest == Feature(5, "state")
