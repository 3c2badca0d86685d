"""The documents name real things: functions that ARCHITECTURE.md walks through, pages, and headings in them."""

from __future__ import annotations

import importlib
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import click
import pytest

from deploy import api_reference
from solvent.cli.root import solvent
from solvent.node import VERSION
from solvent.runtime import registry
from solvent.runtime.pallets import system
from tests.support import parameters_page
from tests.support.source_tree import PACKAGES

ROOT = Path(__file__).resolve().parent.parent
WALK = "## From `solvent demo` to the last opcode"


def walk_steps() -> list[str]:
    text = (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8")
    section = text.split(WALK, 1)[1].split("\n## ", 1)[0]
    return re.findall(r"^\d+\. `([\w.]+:[\w.]+)`", section, flags=re.MULTILINE)


def test_the_code_walkthrough_runs_from_the_demo_to_the_vm() -> None:
    steps = walk_steps()
    assert len(steps) >= 15
    assert steps[0].startswith("solvent.cli.demo.main")
    assert steps[-1].startswith("solvent.runtime.vm.")


@pytest.mark.parametrize("step", walk_steps())
def test_each_function_of_the_walkthrough_exists(step: str) -> None:
    module, _, path = step.partition(":")
    value = importlib.import_module(module)
    for name in path.split("."):
        value = getattr(value, name)
    assert callable(value)


def test_the_flow_of_a_training_names_files_that_exist() -> None:
    text = (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8")
    section = text.split("\n## The flow of `solvent.train`\n", 1)[1].split("\n## ", 1)[0]
    packages = re.findall(r"`(ml/[\w/]+/)`", section)
    files = re.findall(r"`(\w+\.py)`", section)
    assert files
    for file in files:
        assert any((ROOT / package / file).exists() for package in packages), file


def test_the_architecture_names_every_subpackage_and_only_paths_that_exist() -> None:
    text = (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8")
    paths = set(re.findall(rf"`((?:{'|'.join(SOURCES)}|web)/[\w/.]*)`", text))
    packages = {path.parent.relative_to(ROOT).as_posix() + "/" for path in ROOT.glob("[!.st]*/*/__init__.py")}
    assert packages <= paths
    assert not [path for path in paths if not (ROOT / path).exists()]


def test_every_pallet_has_its_row() -> None:
    text = (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8")
    section = text.split("\n### Pallets\n", 1)[1].split("\n#", 1)[0]
    rows = re.findall(r"^\| `(\w+)`", section, flags=re.MULTILINE)
    assert rows == [pallet.name for pallet in registry.PALLETS]


def test_all_version_numbers_agree() -> None:
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    entries = re.findall(r"^## (\d+\.\d+\.)", changelog, flags=re.MULTILINE)
    earlier_entries = re.findall(r"docs/changelog/(\d+\.\d+\.)", changelog)
    assert VERSION.startswith([*entries, *earlier_entries][0])


def test_the_readme_or_the_changelog_links_to_every_page() -> None:
    earlier_releases = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8").split("\n## ")[0]
    text = (ROOT / "README.md").read_text(encoding="utf-8") + earlier_releases
    assert not [page.name for page in PAGES if page.name != "README.md" and f"({page.relative_to(ROOT)})" not in text]


PAGES = sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")])
CHANGELOG = [ROOT / "CHANGELOG.md", *ROOT.glob("docs/changelog/*.md")]
MANUAL = [page for page in PAGES if page not in CHANGELOG]
SOURCES = (*PACKAGES, "bench", "deploy", "examples", "tests")
NOT_VARIABLES = {"SOLVENT_SOURCES", "SOLVENT_MATMUL", "SOLVENT_SCORER", "SOLVENT_OUTPUT"}
"""A C macro, and settings of task files."""
SUFFIXES = {".c", ".cu", ".cuh", ".h", ".html", ".js", ".py", ".sh"}


@cache
def anchors(page: Path) -> set[str]:
    """The headings of a page as GitHub links to them, and its explicit anchors."""
    text = page.read_text(encoding="utf-8")
    headings = re.findall(r"^#+ (.*)$", text, flags=re.MULTILINE)
    explicit = set(re.findall(r'<a id="([\w-]+)">', text))
    return explicit | {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.relative_to(ROOT).as_posix())
def test_links_between_documents_resolve(page: Path) -> None:
    for target, anchor in re.findall(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)", page.read_text(encoding="utf-8")):
        there = page.parent / target if target else page
        assert there.exists(), f"links to {target}"
        assert not anchor or anchor in anchors(there), f"links to {target}#{anchor}"


def test_every_page_that_a_file_names_exists() -> None:
    texts = [path for folder in SOURCES for path in (ROOT / folder).rglob("*") if path.suffix in SUFFIXES]
    # Tests build a page's path from its parts, and a generator writes links for a page in another folder.
    folders = {ROOT / "docs", *(page.parent for page in PAGES)}
    wrong = []
    for path in [*texts, *PAGES, ROOT / "Makefile", ROOT / "Dockerfile", ROOT / "pyproject.toml"]:
        lines = [line for line in path.read_text(encoding="utf-8").splitlines() if ".md" in line]
        for name in set(re.findall(r"[\w./-]+\.md\b", "\n".join(lines))):
            if not any((folder / name).exists() for folder in (*folders, path.parent)):
                wrong.append(f"{path.relative_to(ROOT)} names {name}")
    assert not wrong, "\n".join(wrong)


def test_the_table_of_parameters_is_current() -> None:
    page = parameters_page.PAGE.read_text(encoding="utf-8")
    assert page == parameters_page.render_page(), "run python -m tests.support.parameters_page"


def test_the_python_reference_is_current() -> None:
    page = api_reference.PAGE.read_text(encoding="utf-8")
    assert page.count("<!-- entry: ") == page.count("<!-- end -->")
    is_current = page == api_reference.render_page()  # pytest would take long to show the difference
    assert is_current, "run python -m deploy.api_reference"
    assert "\n    budget: float | str | None = None,\n" in page


def test_the_python_reference_lists_each_field_once_with_its_type_and_meaning() -> None:
    outcome = "\n".join(api_reference.render_entry(api_reference.Entry("solvent.outcomes.Outcome")))
    assert re.findall(r"^- `ok\b.*", outcome, flags=re.MULTILINE) == ["- `ok: bool`: Whether the call succeeded."]
    error = "\n".join(api_reference.render_entry(api_reference.Entry("solvent.errors.RpcFailed")))
    assert error.count("- `code`: The error code.") == 1, "an attribute without a declaration keeps its meaning"


def test_the_guides_import_from_solvent_itself() -> None:
    pages = [ROOT / "README.md", *ROOT.glob("docs/guides/*.md"), *ROOT.glob("docs/tutorials/*.md")]
    text = "".join(page.read_text(encoding="utf-8") for page in pages)
    imports = re.findall(r"^ *from (solvent\S*) import (.*)$", text, flags=re.MULTILINE)
    assert {module for module, _ in imports} == {"solvent", "solvent.runtime.pallets"}
    names = {name for module, listed in imports if module == "solvent" for name in listed.split(", ")}
    assert names <= {*importlib.import_module("solvent").__all__, "SolventLM"}


def test_the_table_has_every_parameter_that_a_page_names() -> None:
    network = system.parameters(parameters_page.build_states()["mainnet"])
    text = "".join(page.read_text(encoding="utf-8") for page in MANUAL)
    dotted = re.findall(r"`(block|consensus|fees|market|blobs|disputes)\.(\w+)`", text)
    named = {f"{group}.{field}" for group, field in dotted if hasattr(getattr(network, group), field)}
    linked = set(re.findall(r"\[`([\w.]+)`]\([\w./]*parameters\.md", text))
    assert linked
    assert named | linked <= {row.name for row in parameters_page.ROWS}


def commands() -> Iterator[tuple[str, str]]:
    """Every ``solvent ...`` in the pages, with the page that has it."""
    for page in MANUAL:
        text = page.read_text(encoding="utf-8").replace("\\\n", " ")
        quoted = re.findall(r"`solvent ([^`]+)`", re.sub(r"\s*\n\s*", " ", text))
        for line in [*quoted, *re.findall(r"^ *(?:[$#] )?solvent (.*)$", text, flags=re.MULTILINE)]:
            yield page.name, line.partition("  #")[0].partition(" |")[0]


def test_every_command_in_the_pages_exists() -> None:
    wrong = []
    for page, line in commands():
        command: click.Command = solvent
        words = iter(line.split())
        for word in words:
            context = click.Context(command)
            if isinstance(command, click.Group) and re.fullmatch(r"[a-z][a-z0-9-]*", word):
                found = command.get_command(context, word)
                if found is None:
                    wrong.append(f"{page}: solvent {line}")
                    break
                command = found
            elif word.startswith("--"):
                known = {
                    name: option
                    for option in command.get_params(context)
                    for name in (*option.opts, *option.secondary_opts)
                }
                meant = known.get(word.partition("=")[0])
                if meant is None:
                    wrong.append(f"{page}: solvent {line}: {word}")
                elif isinstance(meant, click.Option) and not meant.is_flag and "=" not in word:
                    next(words, None)  # its value
    assert not wrong, "\n".join(wrong)


def test_every_environment_variable_is_documented() -> None:
    sources = [ROOT / "setup.py", *(path for folder in PACKAGES for path in (ROOT / folder).rglob("*.py"))]
    used = {name for path in sources for name in re.findall(r'"((?:SOLVENT|XDG)_[A-Z_]+)"', path.read_text("utf-8"))}
    text = (ROOT / "docs" / "reference" / "cli.md").read_text(encoding="utf-8")
    assert set(re.findall(r"`((?:SOLVENT|XDG)_[A-Z_]+)`", text)) == used - NOT_VARIABLES


def test_every_target_in_the_pages_exists() -> None:
    targets = set(re.findall(r"^([a-z0-9-]+):", (ROOT / "Makefile").read_text(encoding="utf-8"), flags=re.MULTILINE))
    for page in PAGES:
        named = re.findall(
            r"(?:`|^    )(?:make|\./run) ([a-z0-9-]+)", page.read_text(encoding="utf-8"), flags=re.MULTILINE
        )
        assert set(named) <= targets, f"{page.name} names {sorted(set(named) - targets)}"
