"""`.ci/run`: its steps cover every test once, and it reports, selects and resumes them truthfully."""

from __future__ import annotations

import ast
import os
import re
import shutil
import subprocess
import sys
from itertools import combinations
from pathlib import Path

import pytest

from tests.support.ci_steps import SCRIPT, STEPS, find_steps
from tests.support.tiers import ROOT, find_required_markers, get_folder, read_markers

FAKE_STEPS = """
install  ordinary  alone  sh step install
first    ordinary  all    sh step first
second   ordinary  one    sh step second
s3       ordinary  one    sh step s3
long     full      all    sh step long
"""
THOROUGH_STEPS = """
install     ordinary  alone  sh step install
first       ordinary  all    sh step first
thorough-a  thorough  all    sh step a
thorough-b  thorough  all    sh step b
long        full      all    sh step long
"""
FAKE_PATHS = """
# pattern   steps
docs/run*   b
docs/*      none

a/*         a
b/*         b
both/*      a b
core/*      all
"""
IDLE_STEPS = """
install     ordinary  alone  sh step install
first       ordinary  all    true
second      ordinary  all    sh -c "cat build/pipe >build/niceness"
spare       ordinary  idle   sh -c "nice >build/pipe; sh step spare"
"""
"""`second` and `spare` meet at a named pipe, so they end only if they run at the same time."""
FAKE_STEP = """
echo "$1" >>build/started
echo "output of $1"
echo "SKIPPED [1] a test of $1"
[ "$1" != "$INTERRUPT" ] || { kill -TERM "$(cat build/pid)"; exec tail -f /dev/null; }
[ "$1" != "$EDIT" ] || echo >edited
[ "$1" != "$RUN_AGAIN" ] || bash .ci/run first 2>build/refusal
[ "$1" != "$FAIL" ]
"""
TOOLS = "bash sh awk cat cut dirname flock git grep mkdir nice nproc rm sed sha256sum tail wc xargs"


def test_every_test_belongs_to_exactly_one_step() -> None:
    wrong = []
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        used = sorted(read_markers(path))
        for count in range(len(used) + 1):
            for markers in combinations(used, count):
                steps = find_steps(path, markers)
                if len(steps) != 1:
                    wrong.append(f"{path.relative_to(ROOT)} with markers {markers} runs in {steps}")
    assert not wrong, "change the markers, or the folders of a step in .ci/run:\n" + "\n".join(wrong)


@pytest.mark.parametrize(
    ("expression", "required"),
    [
        ("story and not slow and thorough", {"story", "thorough"}),
        ("not extended and not story", set()),
        ("story and thorough or slow", set()),
        ("not (story and slow and thorough)", set()),
        ("", set()),
    ],
)
def test_files_are_skipped_only_for_markers_that_every_selected_test_has(expression: str, required: set[str]) -> None:
    assert find_required_markers(expression) == required


@pytest.mark.extended
def test_other_tests_import_nothing_that_only_install_all_brings() -> None:
    """CI installs everything at once, and would not notice that `./run test` fails for a user."""
    libraries = (
        "transformers|tokenizers|peft|trl|accelerate|sentence_transformers|sklearn|scipy|lightning|tensorboard|"
        "dask|distributed|tornado|mkdocs"
    )
    wrong = []
    for path in sorted((ROOT / "tests").rglob("*.py")):
        text = path.read_text("utf-8")
        if get_folder(path) == "tests" and re.search(libraries, text):
            imports = [node for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Import | ast.ImportFrom)]
            if any(re.match(rf"(from|import) ({libraries})\b", ast.unparse(node)) for node in imports):
                wrong.append(path)
    assert wrong == []


class Checkout:
    """A repository with `.ci/run`, whose steps only record that they started. It has neither MinIO nor conda."""

    def __init__(self, folder: Path, steps: str = FAKE_STEPS) -> None:
        self.folder = folder
        for name in (".ci", "build/bin"):
            (folder / name).mkdir(parents=True)
        for tool in TOOLS.split():
            (folder / "build/bin" / tool).symlink_to(shutil.which(tool))
        (folder / ".ci/run").write_text(SCRIPT.replace(STEPS, steps))
        (folder / ".ci/paths").write_text(FAKE_PATHS)
        (folder / "step").write_text(FAKE_STEP)
        (folder / ".gitignore").write_text("build/\n")
        assert self.shell("git init").returncode == 0
        self.commit()

    def write(self, *paths: str) -> None:
        for path in paths:
            (self.folder / path).parent.mkdir(exist_ok=True)
            with (self.folder / path).open("a") as file:
                print("A line", file=file)

    def commit(self) -> None:
        command = "git add . && git -c user.name=Test -c user.email=test@example.org commit -m Change"
        assert self.shell(command).returncode == 0

    def shell(self, command: str, **variables: str) -> subprocess.CompletedProcess[str]:
        environment = {"PATH": str(self.folder / "build/bin"), **variables}
        return subprocess.run(command, shell=True, cwd=self.folder, env=environment, capture_output=True, text=True)

    def run(self, arguments: str = "", **variables: str) -> tuple[int, list[str], dict[str, str]]:
        """Return the exit code, the steps that started, and the table's results."""
        started = self.folder / "build/started"
        started.write_text("")
        done = self.shell(f"echo $$ >build/pid; exec bash .ci/run {arguments}", **variables)
        self.output = done.stdout + done.stderr
        table = dict(re.findall(r"^(\S+) +(passed|FAILED|not run|unfinished) +\d+:\d\d", self.output, re.MULTILINE))
        self.omissions = dict(re.findall(r"^(\S+) +not selected +(.*)", self.output, re.MULTILINE))
        return done.returncode, started.read_text().split(), table


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    return Checkout(tmp_path)


def test_a_failure_stops_no_other_step_and_fails_the_run(checkout: Checkout) -> None:
    code, started, table = checkout.run(FAIL="first")
    assert (code, started) == (1, ["install", "first", "second"])
    assert table == {"install": "passed", "first": "FAILED", "second": "passed", "s3": "not run"}
    assert "output of first" in checkout.output
    assert "output of second" not in checkout.output


def test_the_full_run_adds_steps_and_names_what_it_could_not_run(checkout: Checkout) -> None:
    code, started, _ = checkout.run("--full")
    assert (code, started) == (0, ["install", "first", "second", "long"])
    assert "neither MinIO nor conda" in checkout.output
    assert "steps that cannot run here: 1; not selected: 0" in checkout.output
    assert "long: SKIPPED [1] a test of long" in checkout.output


def test_named_steps_run_alone_and_an_unknown_name_is_refused(checkout: Checkout) -> None:
    assert checkout.run("long second")[:2] == (0, ["install", "second", "long"])
    assert checkout.omissions == {"first": "not named", "s3": "not named"}
    assert checkout.run("third") == (2, [], {})
    assert checkout.run("--full first") == (2, [], {})
    assert checkout.run("s3") == (1, ["install"], {"install": "passed", "s3": "not run"})


def test_thorough_steps_are_named_if_left_out_and_are_part_of_the_full_run(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, THOROUGH_STEPS)
    assert checkout.run()[:2] == (0, ["install", "first"])
    assert checkout.omissions == {
        "thorough-a": "needs --since or --full",
        "thorough-b": "needs --since or --full",
        "long": "needs --full",
    }
    assert checkout.run("--full --since HEAD")[:2] == (0, ["install", "first", "a", "b", "long"])


@pytest.mark.extended(except_cases=["paths1-added1"])
@pytest.mark.parametrize(
    ("paths", "added"),
    [
        ([], []),
        (["docs/page"], []),
        (["docs/running"], ["b"]),
        (["a/file"], ["a"]),
        (['a/"größe" * 2\nlines'], ["a"]),
        (["a/file", "b/file"], ["a", "b"]),
        (["both/file"], ["a", "b"]),
        (["core/file"], ["a", "b"]),
        (["docs/page", "unknown/file"], ["a", "b"]),
    ],
)
def test_since_adds_the_steps_that_the_changed_paths_need(tmp_path: Path, paths: list[str], added: list[str]) -> None:
    checkout = Checkout(tmp_path, THOROUGH_STEPS)
    checkout.write(*paths)
    assert checkout.run("--since HEAD")[:2] == (0, ["install", "first", *added])
    left_out = {f"thorough-{area}": "no path that changed since HEAD needs it" for area in {"a", "b"} - set(added)}
    assert checkout.omissions == {**left_out, "long": "needs --full"}


def test_since_sees_edits_commits_and_both_names_of_a_moved_file(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, THOROUGH_STEPS)
    checkout.write("a/file", "b/file", "docs/page")
    checkout.commit()
    checkout.write("a/file")
    assert checkout.run("--since HEAD")[1] == ["install", "first", "a"]
    assert "thorough-a: added for a/file" in checkout.output
    checkout.commit()
    (tmp_path / "b/file").rename(tmp_path / "docs/moved")
    checkout.commit()
    assert checkout.run("--since HEAD~1")[1] == ["install", "first", "b"]
    assert checkout.run("--since HEAD~2", FAIL="a")[:2] == (1, ["install", "first", "a", "b"])


@pytest.mark.parametrize("arguments", ["--since", "--since first", "--since --full", "--since HEAD~1", "--since step"])
def test_since_refuses_what_is_no_commit(checkout: Checkout, arguments: str) -> None:
    assert checkout.run(arguments) == (2, [], {})
    assert "--since needs a commit" in checkout.output


@pytest.mark.extended
def test_the_full_run_can_be_made_in_parts(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, THOROUGH_STEPS)
    checkout.write("a/file")
    checkout.run()
    assert checkout.run("--since HEAD --resume")[1] == ["install", "a"]
    assert checkout.run("long")[1] == ["install", "long"]
    code, started, table = checkout.run("--full --resume")
    assert (code, started) == (0, ["install", "b"])
    assert table == dict.fromkeys(["install", "first", "thorough-a", "thorough-b", "long"], "passed")


def test_an_idle_step_runs_beside_the_others_at_the_lowest_priority_and_can_fail_the_run(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, IDLE_STEPS)
    os.mkfifo(tmp_path / "build/pipe")
    code, _, table = checkout.run(FAIL="spare")
    assert (code, table["second"], table["spare"]) == (1, "passed", "FAILED")
    assert (tmp_path / "build/niceness").read_text() == "19\n"


def test_a_second_run_cannot_replace_the_results_of_a_running_one(checkout: Checkout) -> None:
    code, started, table = checkout.run(FAIL="first", RUN_AGAIN="second")
    assert (code, started, table["first"]) == (1, ["install", "first", "second"], "FAILED")
    assert "still running" in (checkout.folder / "build/refusal").read_text()


def test_a_run_during_which_the_sources_changed_is_not_resumed(checkout: Checkout) -> None:
    checkout.run(EDIT="first")
    (checkout.folder / "edited").unlink()
    assert checkout.run("--resume")[1] == ["install", "first", "second"]


def test_nothing_runs_after_a_failed_installation(checkout: Checkout) -> None:
    code, started, table = checkout.run(FAIL="install")
    assert (code, started, table["first"]) == (1, ["install"], "unfinished")


@pytest.mark.extended
def test_an_interrupted_run_resumes_only_on_request_and_on_the_same_sources(checkout: Checkout) -> None:
    code, _, table = checkout.run("--full", INTERRUPT="second")
    assert (code, table["first"], table["second"]) == (130, "passed", "unfinished")
    code, started, table = checkout.run("--full --resume")
    assert (code, started, table["first"]) == (0, ["install", "second", "long"], "passed")
    assert checkout.run()[1] == ["install", "first", "second"]
    (checkout.folder / "new.py").touch()
    assert checkout.run("--resume")[1] == ["install", "first", "second"]


@pytest.mark.extended
@pytest.mark.parametrize("workers", ["0", "1"])
def test_a_resumed_step_repeats_only_the_tests_that_did_not_pass(tmp_path: Path, workers: str) -> None:
    (tmp_path / "test_sample.py").write_text(
        "import os, pytest\n"
        "@pytest.fixture\n"
        "def server(): yield; assert 'MENDED' in os.environ\n"
        "def test_passes(): pass\n"
        "def test_fails(): assert 'MENDED' in os.environ\n"
        "def test_fails_in_teardown(server): pass\n"
    )

    def run(**variables: str) -> subprocess.CompletedProcess[str]:
        plugins = ("-p", "xdist.plugin", "-p", "tests.support.resume", "--passed-tests=passed")
        # Without --basetemp, a run with workers ends by deleting the temporary folders of earlier runs of pytest.
        command = [sys.executable, "-m", "pytest", *plugins, f"--basetemp={tmp_path / 'temporary'}", "-n", workers]
        environment = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables}
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    assert "1 failed, 2 passed, 1 error" in run().stdout
    assert " 2 passed" in run(MENDED="1").stdout
    finished = run()
    assert (finished.returncode, "3 tests passed before" in finished.stdout) == (0, True)
