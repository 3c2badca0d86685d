"""What the last release's manual shows still works, apart from the breaks that are meant."""

from __future__ import annotations

import pkgutil
import re
from fnmatch import fnmatchcase
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from solvent.runtime.pallets import balances, tasks
from solvent.runtime.registry import PALLETS
from tests.compat import surface as surfaces
from tests.compat.breaks import find_breaks
from tests.compat.public_names import find_listed, find_pallet_items
from tests.compat.sources import read_declaration
from tests.compat.surface import Surface, load_surface, read_surface, signature
from tests.support.sealed import LAST_RELEASE


def read_meant_breaks() -> list[str]:
    lines = Path(__file__).with_name("meant_breaks.txt").read_text("utf-8").splitlines()
    return [line for line in lines if line and not line.startswith("#")]


def test_the_last_releases_surface_is_still_there() -> None:
    released, meant = load_surface(LAST_RELEASE), read_meant_breaks()
    breaks = [f"{name}: {met}" for name, met in find_breaks(released, read_surface(released["python"]))]
    unmeant = [line for line in breaks if not any(fnmatchcase(line, pattern) for pattern in meant)]
    assert not unmeant, f"programs for {LAST_RELEASE} break (CONTRIBUTING.md, Compatibility):\n" + "\n".join(unmeant)


@pytest.mark.extended
def test_a_release_records_its_whole_surface_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(surfaces, "DATA", tmp_path)
    monkeypatch.setattr("sys.argv", ["surface", "--record", "9.0.0"])
    surfaces.main()
    recorded = load_surface("9.0.0")
    assert "clip_norm=None" in recorded["python"]["solvent:train"]
    assert {"task file setting EPOCHS", "JavaScript export Client"} <= recorded["exact"].keys()
    with pytest.raises(SystemExit, match="2"):
        surfaces.main()


@pytest.mark.extended
def test_the_next_release_records_new_names_only_if_they_are_listed_or_pallet_items(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(surfaces, "DATA", tmp_path)
    sdk, client = import_module("solvent"), import_module("solvent.client")
    monkeypatch.setattr(client.Client, "new_method", lambda self, tip=0: None, raising=False)
    for module in (sdk, client, balances):
        monkeypatch.setattr(module, "new_helper", lambda: None, raising=False)
        monkeypatch.setattr(module, "__all__", ["new_helper", *getattr(module, "__all__", ())], raising=False)
    monkeypatch.setattr(balances, "NewError", type("NewError", (Exception,), {}), raising=False)
    monkeypatch.setitem(balances.PALLET.errors, "NewError", balances.NewError)
    balances.__all__.append("NewError")
    monkeypatch.setattr("sys.argv", ["surface", "--record", "9.0.0"])
    surfaces.main()
    recorded = load_surface("9.0.0")["python"]
    assert recorded["solvent.client:Client.new_method"] == "(self, tip=None)"
    assert "solvent:Client.new_method" in recorded
    assert "solvent.runtime.pallets.balances:NewError" in recorded
    assert not [name for name in recorded if name.endswith("new_helper")]


@pytest.mark.parametrize(
    ("entry", "listed"),
    [
        ("solvent.runtime.seals", ["seals:validate_seal"]),
        ("solvent.runtime.seals.validate_seal", ["seals:validate_seal"]),
        (
            "solvent.runtime.block.Call",
            ["block:Call", "block:Call.arguments", "block:Call.name", "block:Call.pallet"],
        ),
        ("solvent.runtime.block.Call without members", ["block:Call"]),
        ("solvent.runtime.block.Era with birth", ["block:Era", "block:Era.birth"]),
        (
            "solvent.runtime.block with Seal, slot_of",
            ["block:Seal", "block:Seal.signature", "block:slot_of"],
        ),
        (
            "solvent.runtime.block matching ^Era|^death$",
            ["block:Era", "block:Era.death"],
        ),
    ],
)
def test_an_entry_of_the_reference_lists_the_names_that_the_page_shows(entry: str, listed: list[str]) -> None:
    page = f"Prose about `solvent.runtime.seals`.\n\n<!-- entry: {entry} -->\n<!-- end -->\n"
    assert sorted(find_listed(page)) == [f"solvent.runtime.{name}" for name in listed]


@pytest.mark.parametrize("option", ["inherited", "with Missing"])
def test_an_entry_that_cannot_be_read_is_an_error(option: str) -> None:
    with pytest.raises(ValueError, match=r"solvent\.runtime\.block"):
        list(find_listed(f"<!-- entry: solvent.runtime.block {option} -->\n<!-- end -->\n"))


@pytest.mark.extended
def test_a_pallets_calls_events_errors_and_storage_are_public_and_its_functions_are_not() -> None:
    names = set(find_pallet_items())
    public = [pkgutil.resolve_name(name) for name in names]
    for pallet in PALLETS:
        calls = [call.arguments for call in (pallet.calls | pallet.inherents).values()]
        for item in (*calls, *pallet.events.values(), *pallet.errors.values()):
            assert item in public, f"{item} has no public name"
    assert {f"{tasks.__name__}:TASKS", f"{balances.__name__}:Transfer"} <= names
    assert not {f"{tasks.__name__}.storage:TASKS", f"{tasks.__name__}:require_task"} & names


def test_typescript_members_are_read_with_their_parameters() -> None:
    declared = """class Client extends EventTarget {
      readonly blocks?: { first: number; last: number } | null;
      watch<Name extends keyof T>(name: Name, on: (a: X<Y>, b: Z) => void, options?: { tip?: number }): () => void;
    }"""
    found = dict(read_declaration(declared))
    assert found.keys() == {"Client.blocks", "Client.watch"}
    assert signature(found["Client.watch"]) == "(name, on, options=None, /)"


def surface(part: str, said: Any, name: str = "it") -> Surface:
    return {each: {name: said} if each == part else {} for each in ("python", "methods", "takes", "gives", "exact")}


CALLED = "(a, b=None, *more, c=None)"
ACCEPTED = {"properties": {"--mode": {"enum": ["x", "y"], "maximum": 9, "default": "x"}}, "required": ["--mode"]}
ANSWERED = {"properties": {"status": {"type": "string"}, "at": {"type": "integer"}}, "required": ["status"]}


@pytest.mark.parametrize(
    ("part", "old", "new"),
    [
        ("python", CALLED, "(a, b=None, *rest, c=None, d=None)"),
        ("python", CALLED, "(*args, **kwargs)"),
        ("python", "(a, /)", "(renamed, b=None)"),
        ("python", ["NotFound", "Exception"], ["NotFound", "LookupError", "Exception"]),
        ("methods", "(hash)", "(hash=None, count=None)"),
        ("takes", ACCEPTED, {"properties": ACCEPTED["properties"] | {"--new": {}}}),
        ("takes", ACCEPTED, {"properties": {"--mode": {"enum": ["z", "y", "x"], "default": "x"}}}),
        ("gives", ANSWERED, {"properties": ANSWERED["properties"] | {"more": {}}, "required": ["status", "at"]}),
        ("gives", {"type": "string"}, {"anyOf": [{"type": "string", "enum": ["ready"]}, {"type": "string"}]}),
    ],
)
def test_an_addition_is_not_a_breaking_change(part: str, old: Any, new: Any) -> None:
    assert not list(find_breaks(surface(part, old), surface(part, new)))


@pytest.mark.parametrize(
    ("part", "old", "new", "said"),
    [
        ("python", CALLED, "(b=None, a=None, *more, c=None)", "it: took .* is at another place"),
        ("python", "(a, b=None)", "(a, new=None, b=None)", "it: took .* b is at another place"),
        ("python", "(a, b=None)", "(a, *, b=None)", "it: took .* too many positional arguments"),
        ("python", "(a, b=None)", "(a, b)", "it: took .* missing a required argument: 'b'"),
        ("python", "(a)", "(a, *, b)", "it: took .* missing a required .*'b'"),
        ("python", "(a)", "(renamed)", "it: took .* missing a required argument: 'renamed'"),
        ("python", CALLED, "(a, b=None, *, c=None)", "it: took .* too many positional arguments"),
        ("python", "(a)", None, r"it: was \(a\), is a value"),
        ("python", ["NotFound", "Exception"], ["NotFound", "BaseException"], "it: is no Exception: "),
        ("methods", "(hash, count=None)", "(hash)", "it: took .* unexpected|it: took .* too many"),
        ("takes", ACCEPTED, {"properties": {}}, "it --mode: is gone"),
        ("takes", ACCEPTED, {"properties": {"--mode": {"enum": ["x"], "default": "x"}}}, "it --mode: took .*, takes "),
        ("takes", ACCEPTED, {"properties": {"--mode": {"maximum": 8, "default": "x"}}}, "it --mode: took .*, takes "),
        ("takes", ACCEPTED, {"properties": {"--mode": {}}}, "it --mode: is None where it is left out, was x"),
        ("takes", ACCEPTED, ACCEPTED | {"required": ["--mode", "--new"]}, "it --new: has to be given"),
        ("gives", ANSWERED, {"properties": {"status": {"type": "string"}}, "required": ["status"]}, "it.at: is gone"),
        ("gives", ANSWERED, ANSWERED | {"required": []}, "it.status: may be missing"),
        ("gives", {"type": "string"}, {"anyOf": [{"type": "string"}, {"type": "null"}]}, "it: answered .*, answers "),
        ("exact", ["method"], ["method", "is_error"], "it: was .*, is "),
    ],
)
def test_a_breaking_change_is_reported_with_its_name_and_effect(part: str, old: Any, new: Any, said: str) -> None:
    (found,) = find_breaks(surface(part, old), surface(part, new))
    assert re.match(said, ": ".join(found)), found


def test_a_removed_name_is_a_breaking_change() -> None:
    (found,) = find_breaks(surface("exact", None, "record Old(a: int)"), surface("exact", None, "record Old(a: str)"))
    assert found == ("record Old(a: int)", "is gone")
