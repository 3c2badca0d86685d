"""`./run` on machines that lack something: it installs that, or says what to type, and never waits for an answer."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent
TOOLS = ("sh", "env", "dirname", "grep", "sed", "awk", "df", "uname", "xargs", "echo", "mv")
COMMANDS = {
    "id": "echo ${USER_ID:-0}",
    "make": 'echo "make $* with ${PYTHON:-}"',
    "gcc": '[ "$2" != c++ ] || exit "${NO_LEVELDB:-0}"',
    "python3": 'case "$2" in *machine*) exit "${NO_WHEELS:-0}";; *) exit "${OLD_PYTHON:-0}";; esac',
    "apt-get": 'case "$*" in *" install "*) mv "$HOME"/packages/* "$HOME/commands";; esac; echo "apt-get $*"',
    "sudo": '[ "$1" != -n ] || shift; exec "$@"',
}
"""Stand-ins. apt-get brings those that the machine lacked."""

Run = Callable[..., tuple[int, str]]


@pytest.fixture
def run(tmp_path: Path) -> Run:
    """Runs `./run ARGUMENTS` in a clone, from elsewhere, on a machine with standard tools and these stand-ins."""
    for folder in ("clone/solvent/ml", "commands", "packages"):
        (tmp_path / folder).mkdir(parents=True)
    for name in ("run", "Makefile"):
        shutil.copy(ROOT / name, tmp_path / "clone")
    for tool in TOOLS:
        (tmp_path / "commands" / tool).symlink_to(str(shutil.which(tool)))

    def run(*arguments: str, lacks: str = "", **settings: str) -> tuple[int, str]:
        for name, script in COMMANDS.items():
            path = tmp_path / ("packages" if name in lacks.split() else "commands") / name
            path.write_text(f"#!/bin/sh\n{script}\n")
            path.chmod(0o755)
        done = subprocess.run(
            [tmp_path / "clone" / "run", *arguments],
            cwd=tmp_path,
            env={"PATH": str(tmp_path / "commands"), "HOME": str(tmp_path), **settings},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        return done.returncode, done.stdout

    return run


def test_with_leave_it_installs_what_is_missing_and_goes_on(run: Run) -> None:
    code, said = run("demo", "--yes", lacks="make gcc")
    assert code == 0, said
    assert "install -y --no-install-recommends make gcc libc6-dev libgmp-dev\n" in said
    assert said.endswith("make demo with python3\n")


def test_an_ordinary_user_installs_with_sudo(run: Run) -> None:
    code, said = run("demo", "--yes", lacks="make", USER_ID="1000")
    assert code == 0, said
    assert said.endswith("make demo with python3\n")


def test_the_second_time_it_starts_at_once(run: Run, tmp_path: Path) -> None:
    (tmp_path / "clone" / ".venv").mkdir()
    (tmp_path / "clone" / ".venv" / ".installed").touch()
    assert run("demo") == (0, "make demo with \n")


@pytest.mark.parametrize(
    ("lacks", "settings", "words"),
    [
        ("", {}, "./run demo --yes"),
        ("make", {}, "./run demo --yes"),
        ("make sudo", {"USER_ID": "1000"}, "as root:\n    apt-get update && apt-get install make\n"),
        ("gcc apt-get", {}, ": gcc libc6-dev libgmp-dev\n"),
        ("", {"OLD_PYTHON": "1", "USER_ID": "1000"}, "python3.11 python3.11-venv python3.11-dev\n"),
        ("python3 apt-get", {}, "python3 python3-venv python3-dev\n"),
        ("", {"NO_WHEELS": "1", "NO_LEVELDB": "1"}, "into this system: g++ libleveldb-dev\n"),
    ],
)
def test_without_leave_it_installs_nothing_and_says_what_to_type(
    run: Run, tmp_path: Path, lacks: str, settings: dict[str, str], words: str
) -> None:
    code, said = run("demo", lacks=lacks, **settings)
    assert (code, words in said, "apt-get -o" in said) == (1, True, False), said
    assert {path.name for path in (tmp_path / "packages").iterdir()} == set(lacks.split())


def test_a_clone_without_links_is_told_so(run: Run, tmp_path: Path) -> None:
    (tmp_path / "clone" / "solvent" / "ml").rmdir()
    (tmp_path / "clone" / "solvent" / "ml").write_text("../ml")
    code, said = run("demo", "--yes")
    assert (code, said.count("\n")) == (1, 1)
    assert "solvent/ml is a file here" in said
