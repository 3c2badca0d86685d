"""The demo as a user starts it."""

from __future__ import annotations

import json
import signal
import subprocess
from functools import partial
from pathlib import Path

import pytest

from solvent.cli.processes import solvent_command
from tests.scenarios.real_nodes import wait
from tests.support.audit import require_sound_chain
from tests.support.packages import hide_other_packages


@pytest.mark.story
def test_the_demo_runs_its_whole_scenario(tmp_path: Path) -> None:
    """With only the packages that `./run demo` installs."""
    command = solvent_command("demo", "--json", "--output", str(tmp_path))
    environment = hide_other_packages("solvent[ml]", tmp_path / "site")
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-4000:]
    document = json.loads(done.stdout)
    assert [task["status"] for task in document["tasks"]] == ["settled", "settled"]
    assert all(task["accuracy"] > 0.5 and Path(task["model"]).is_file() for task in document["tasks"])
    dispute = document["dispute"]
    assert (dispute["winner"], dispute["loser"], dispute["reason"]) == ("Verifier", "Eve", "wrong_result")
    assert dispute["leaf"]["op"] == "FMA_F32"
    assert dispute["leaf"]["claimed"] != dispute["leaf"]["computed"]
    assert [level["level"] for level in dispute["level_sizes"]] == ["segment", "step", "tensor", "trace"]
    assert document["chain"]["height"] == document["chain"]["finalized"] > 0
    assert (document["certificate"]["ok"], document["certificate"]["task"]) == (True, document["tasks"][1]["id"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("story", "reason", "slashed"),
    [
        ("jackpot", None, set()),
        ("lying-verifier", "operand_confirmed", {"Dave"}),
        ("withheld", None, {"Eve"}),
        ("collusion", "wrong_result", {"Eve", "Dave"}),
        ("tolerance", None, {"Eve"}),
    ],
)
def test_every_other_scenario_ends_as_it_promises(
    tmp_path: Path, story: str, reason: str | None, slashed: set[str]
) -> None:
    options = ("--steps", "40", "--output", str(tmp_path), "--keep", str(tmp_path))
    command = solvent_command("demo", "--scenario", story, "--json", *options)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-4000:]
    (run,) = tmp_path.glob("run-*")
    require_sound_chain(run / "chain")
    document = json.loads(done.stdout)
    (task,) = document["tasks"]
    assert (document["story"], task["status"]) == (story, "settled")
    assert {slash["name"] for slash in task["slashes"]} == slashed
    assert (document["dispute"] or {"reason": None})["reason"] == reason
    assert {"tasks.Settled", "proofs.ProofRegistered"} <= {
        f"{one['pallet']}.{one['name']}" for one in document["events"]
    }


@pytest.mark.story
@pytest.mark.thorough
def test_an_interrupted_demo_leaves_no_process(tmp_path: Path) -> None:
    command = solvent_command("demo", "--keep", str(tmp_path), "--output", str(tmp_path))
    # A shell's background job, as these tests may be, ignores Ctrl-C, and so would everything that it starts.
    heed = partial(signal.signal, signal.SIGINT, signal.SIG_DFL)
    demo = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, preexec_fn=heed)
    marker = str(tmp_path)

    def processes() -> dict[Path, str]:
        found = {}
        for path in Path("/proc").glob("[0-9]*/cmdline"):
            try:
                words = path.read_bytes().decode(errors="replace")
            except OSError:
                continue
            if marker in words and path.parent.name != str(demo.pid):
                found[path.parent] = words
        return found

    def is_compiling() -> bool:
        compilers = [folder for folder, words in processes().items() if "compile_file" in words]
        return any("libtorch" in (folder / "maps").read_text(encoding="utf-8") for folder in compilers)

    wait(is_compiling, 300.0)
    assert any("solver" in words for words in processes().values())
    demo.send_signal(signal.SIGINT)
    assert demo.wait(30) == 130
    wait(lambda: not processes(), 5.0)
    assert not list(tmp_path.rglob("bundle.task"))  # it did not wait for the compiler
