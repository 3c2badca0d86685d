"""`.ci/run`: its steps cover every test once, and it reports, selects and resumes them truthfully."""

from __future__ import annotations

import ast
import os
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent
SCRIPT = (ROOT / ".ci" / "run").read_text("utf-8")
STEPS = re.search(r"^STEPS='(.*?)'", SCRIPT, re.MULTILINE | re.DOTALL)[1]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
OWN_FOLDERS = [name for name in PROJECT["tool"]["pytest"]["ini_options"]["norecursedirs"] if name.startswith("tests/")]
MARKERS = ("extended", "story", "slow")
FAKE_STEPS = """
install  ordinary  all  sh step install
first    ordinary  all  sh step first
second   ordinary  one  sh step second
s3       ordinary  one  sh step s3
long     full      all  sh step long
"""
FAKE_STEP = """
echo "$1" >>build/started
echo "output of $1"
echo "SKIPPED [1] a test of $1"
[ "$1" != "$INTERRUPT" ] || { kill -TERM "$(cat build/pid)"; exec tail -f /dev/null; }
[ "$1" != "$EDIT" ] || echo >edited
[ "$1" != "$RUN_AGAIN" ] || bash .ci/run first 2>build/refusal
[ "$1" != "$FAIL" ]
"""
TOOLS = "bash sh awk cat cut dirname flock git grep mkdir nproc rm sed sha256sum tail wc xargs"


def list_selections() -> list[tuple[str, str, str]]:
    """Return the make target, folder and marker expression of each pytest command in the steps."""
    makefile = (ROOT / "Makefile").read_text("utf-8")
    selections = []
    for target in re.findall(r"(?:make|\./run) (\S+)", STEPS):
        recipe = re.search(rf"^{target}:.*\n((?:\t.*\n)*)", makefile, re.MULTILINE)[1]
        for arguments in map(shlex.split, re.findall(r"\$\(PYTEST\)(.*)", recipe)):
            expression = arguments[arguments.index("-m") + 1] if "-m" in arguments else "True"
            folder = arguments[-1] if arguments[-1].startswith("tests/") else "tests"
            selections.append((target, folder, expression))
    return selections


def get_folder(path: Path) -> str:
    """Return the folder that pytest must be given to collect a file."""
    return next((folder for folder in OWN_FOLDERS if str(path).startswith(f"{ROOT}/{folder}/")), "tests")


def test_every_test_belongs_to_exactly_one_step() -> None:
    selections = list_selections()
    wrong = []
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        text = path.read_text("utf-8")
        own = [(target, expression) for target, folder, expression in selections if folder == get_folder(path)]
        used = [marker for marker in MARKERS if f"mark.{marker}" in text]
        for markers in ([], used, *([marker] for marker in used)):
            values = {marker: marker in markers for marker in MARKERS}
            targets = [target for target, expression in own if eval(expression, values)]
            if len(targets) != 1:
                wrong.append(f"{path.relative_to(ROOT)} with markers {markers} runs in {targets}")
    assert not wrong, "\n".join(wrong)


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

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        for name in (".ci", "build/bin"):
            (folder / name).mkdir(parents=True)
        for tool in TOOLS.split():
            (folder / "build/bin" / tool).symlink_to(shutil.which(tool))
        (folder / ".ci/run").write_text(SCRIPT.replace(STEPS, FAKE_STEPS))
        (folder / "step").write_text(FAKE_STEP)
        (folder / ".gitignore").write_text("build/\n")
        commit = "git init && git add . && git -c user.name=Test -c user.email=test@example.org commit -m Start"
        assert self.shell(commit).returncode == 0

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
    assert "steps not run: 1" in checkout.output
    assert "long: SKIPPED [1] a test of long" in checkout.output


def test_named_steps_run_alone_and_an_unknown_name_is_refused(checkout: Checkout) -> None:
    assert checkout.run("long second")[:2] == (0, ["install", "second", "long"])
    assert "Not selected: first s3" in checkout.output
    assert checkout.run("third") == (2, [], {})
    assert checkout.run("s3") == (1, ["install"], {"install": "passed", "s3": "not run"})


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
        "@pytest.mark.xdist_group('group')\n"
        "def test_passes(): pass\n"
        "def test_fails(): assert 'MENDED' in os.environ\n"
        "def test_fails_in_teardown(server): pass\n"
    )

    def run(**variables: str) -> subprocess.CompletedProcess[str]:
        plugins = ("-p", "xdist.plugin", "-p", "tests.support.resume", "--passed-tests=passed")
        command = [sys.executable, "-m", "pytest", *plugins, "-n", workers, "--dist", "loadgroup"]
        environment = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables}
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    assert "1 failed, 2 passed, 1 error" in run().stdout
    assert " 2 passed" in run(MENDED="1").stdout
    finished = run()
    assert (finished.returncode, "3 tests passed before" in finished.stdout) == (0, True)
