"""The explorer's files as they are: no way for data to become markup, nothing inline, nothing from elsewhere."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from mnemonic import Mnemonic

from solvent.node.config import DEVELOPMENT_ACCOUNTS, VERSION, development_signer
from solvent.rpc.transport.page import FOLDER, NAME
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import treasury

FILES = sorted(path for path in FOLDER.rglob("*") if path.is_file())
SCRIPTS = [path for path in FILES if path.suffix == ".js"]
MARKUP_SINKS = ("innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "new Function", "srcdoc")


def test_every_file_has_a_name_that_the_node_serves() -> None:
    assert {"index.html", "main.js"} <= {path.name for path in FILES}
    for path in FILES:
        assert NAME.fullmatch(path.relative_to(FOLDER).as_posix()) or path.name.endswith(".d.ts"), path


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.relative_to(FOLDER).as_posix())
def test_a_script_never_renders_text_as_markup(path: Path) -> None:
    code = re.sub(r"^\s*//.*$", "", path.read_text("utf-8"), flags=re.MULTILINE)
    for sink in MARKUP_SINKS:
        assert sink not in code, f"{path.name} uses {sink}"
    assert 'setAttribute("style"' not in code


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.relative_to(FOLDER).as_posix())
def test_a_script_imports_only_files_of_the_explorer(path: Path) -> None:
    for target in re.findall(r"""(?:from|import)\s+["']([^"']+)["']""", path.read_text("utf-8")):
        # The client is also a package of its own, so it imports nothing from the page.
        home = path.parent if path.parent.name == "client" else FOLDER
        assert target.startswith(("./", "../")), target
        assert (path.parent / target).is_file(), target
        assert (path.parent / target).resolve().is_relative_to(home.resolve()), target


def test_the_package_has_the_release_version_and_declares_all_its_exports() -> None:
    package = FOLDER / "client"
    stated = json.loads((package / "package.json").read_text("utf-8"))["version"]
    assert stated == re.sub(r"\.dev(\d+)$", r"-dev.\1", VERSION)
    offered = re.findall(r"export \{ (.*?) \}", (package / "index.js").read_text("utf-8"))
    declared = re.findall(
        r"^export (?:class|function) (\w+)", (package / "index.d.ts").read_text("utf-8"), re.MULTILINE
    )
    assert sorted(declared) == sorted(", ".join(offered).split(", "))


def test_the_word_list_of_mnemonics_is_that_of_the_sdk() -> None:
    text = (FOLDER / "client" / "english.js").read_text("utf-8")
    assert text.split("`")[1].split() == Mnemonic("english").wordlist


def test_the_page_has_nothing_inline_and_nothing_from_another_host() -> None:
    page = (FOLDER / "index.html").read_text("utf-8")
    assert "style=" not in page
    assert "<style" not in page
    assert not re.search(r"\son\w+=", page)
    assert not re.search(r"<script(?![^>]*\ssrc=)", page)
    for target in re.findall(r"""(?:src|href)="([^"#]+)""", page):
        assert (FOLDER / target).is_file(), target
    for path in FILES:
        found = re.findall(r"https?://[^\s\"'`)]+", path.read_text("utf-8"))
        assert all(one.startswith("http://www.w3.org/") for one in found), (path.name, found)


def test_named_accounts_are_those_with_well_known_keys() -> None:
    expected = {to_ss58(development_signer(name).public): f"//{name}" for name in DEVELOPMENT_ACCOUNTS}
    text = (FOLDER / "lib/known_accounts.js").read_text("utf-8")
    assert dict(re.findall(r'\["(\w+)", "(//\w+)"\]', text)) == expected
    assert f'TREASURY = "{to_ss58(treasury.ACCOUNT)}"' in text
    assert f'POT = "{to_ss58(treasury.POT)}"' in text
