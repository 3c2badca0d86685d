"""``pip install .`` leaves PyTorch out: a node and its tools work, and the rest says in one line what to install."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
HIDE = "import sys\nfor name in ('torch', 'numpy', 'safetensors'): sys.modules[name] = None\n"


def solvent_without_ml(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", HIDE + "from solvent.cli.main import main; main()", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.thorough(except_cases=["arguments0"])
@pytest.mark.extended(except_cases=["arguments0"])
@pytest.mark.parametrize(
    "arguments",
    [
        ("worker", "solver", "--from", "//Solver"),
        ("worker", "verifier", "--from", "//Verifier"),
        ("worker", "whistleblower", "--from", "//Whistleblower"),
        ("task", "estimate", "examples/mnist.py"),
        ("task", "submit", "examples/mnist.py", "--from", "//Submitter", "--yes"),
        ("task", "result", "0x" + "11" * 32),
        ("demo", "--output", "{folder}"),
        ("bench", "exact", "--quick"),
    ],
)
def test_a_command_that_needs_pytorch_prints_what_to_install(arguments: tuple[str, ...], tmp_path: Path) -> None:
    done = solvent_without_ml(*(word.format(folder=tmp_path) for word in arguments))
    assert done.returncode == 1
    assert "pip install '.[ml]'" in done.stderr
    assert done.stderr.count("\n") == 1
    assert "Traceback" not in done.stderr


@pytest.mark.extended
def test_a_command_that_needs_the_development_tools_reports_it() -> None:
    program = "import sys; sys.modules['pytest'] = None; from solvent.cli.main import main; main()"
    command = [sys.executable, "-c", program, "bench", "sanitize"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.count("\n")) == (1, 1)
    assert "runs only in a clone of Solvent, after `./run install`" in done.stderr


@pytest.mark.thorough(except_cases=["key", "dev"])
@pytest.mark.extended(except_cases=["key"])
@pytest.mark.parametrize("family", ["dev", "tx", "query", "key", "task", "worker", "demo"])
def test_help_needs_no_pytorch(family: str) -> None:
    assert solvent_without_ml(family, "--help").returncode == 0


@pytest.mark.extended
def test_the_governance_demo_needs_no_pytorch() -> None:
    command = [sys.executable, "-c", HIDE + "import solvent.cli.demo.governance_scenario"]
    assert subprocess.run(command, cwd=ROOT, timeout=60, check=False).returncode == 0


def test_keys_need_no_pytorch() -> None:
    assert "5FA9nQDV" in solvent_without_ml("key", "inspect", "//Alice").stdout
