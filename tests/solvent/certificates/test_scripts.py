"""``solvent verify --task`` with the unmodified script of a plain model."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from solvent.ml.capture.host.child_process import run_capture
from solvent.ml.certificates.scripts import trainings
from solvent.ml.submitter.tasks import task_files
from solvent.ml.training.environment import RUNNING, Environment
from tests.solvent.certificates.scripts import check, describe_claim, publish, write_notebook
from tests.solvent.certificates.verifying import capture_here, list_standings, verify
from tests.support.folder_state import read_folder_state
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended
START = """
import os, sys, torch, solvent
from solvent import train
from torch import nn

torch.manual_seed(1)
x = torch.randn(32, 4)
y = (x.sum(1) > 0).long()
model = nn.Sequential(nn.Linear(4, 80), nn.Tanh(), nn.Linear(80, 2))
loss, optimizer = nn.CrossEntropyLoss(), torch.optim.Adam(model.parameters(), lr=0.1)
TERMS = {"steps": 3, "budget": 50, "compare": False}
"""
SCORED = f"""{START}
nn.init.normal_(model[0].weight)
test = (x[:8] + 1, y[:8])
print("this is not JSON")
# change
with solvent.dev():
    train(model, loss, optimizer, (x, y), batch_size=8, certify="model", include_data=True, **TERMS)
    # between
    solvent.evaluate(model, test, budget=50, certify="model", include_data=True)
open("ended", "w").close()
"""
TASK_FILE = f"""{START}
import shutil

DATA, STEPS, BATCH_SIZE = (x, y), 3, 8

def build():
    # build
    return model, loss, optimizer

if __name__ == "__main__":
    # main
    train(*build(), DATA, batch_size=8, certify="model", **TERMS)
"""


@pytest.fixture(scope="module")
def market(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Notebook]:
    root = tmp_path_factory.mktemp("scripts")
    with pytest.MonkeyPatch.context() as patches, closing(Notebook(root, patches)) as notebook:
        patches.chdir(root)
        patches.setattr(task_files, "run_capture", capture_here)
        publish(notebook, SCORED)
        yield notebook


@pytest.fixture
def notebook(market: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Notebook:
    monkeypatch.chdir(tmp_path)
    market.move_to(tmp_path.name)
    return market


@pytest.fixture
def scored(notebook: Notebook) -> Notebook:
    shutil.copytree(notebook.folder / "model", "model")
    return notebook


def state_environment(threads: int, **versions: str) -> None:
    for path in Path("model").rglob("environment-*"):
        path.write_bytes(Environment(threads, RUNNING | versions).encode())


def test_a_script_confirms_its_training_and_score_and_is_then_stopped(scored: Notebook) -> None:
    state_environment(threads=2)
    change = "assert (sys.argv[1:], torch.get_num_threads()) == (['--lr', '1'], 2); os.chdir('..')"
    document = check(scored, SCORED.replace("# change", change), "--replay", "all", "--", "--lr", "1")
    assert document["ok"], document
    assert list(list_standings(document).values()) == ["chain", "checked", "checked", "checked"]
    assert trainings.OTHER_SEED not in describe_claim(document)
    assert not Path("../ended").exists()


@pytest.mark.thorough(except_cases=["rounded data", "label", "unseeded data"])
@pytest.mark.parametrize(
    ("change", "verdict", "words"),
    [
        pytest.param("x *= 1 + 2e-7", "verified", "the data up to rounding", id="rounded data"),
        ("test[0].mul_(1 + 2e-7)", "verified", "its rows are yours up to rounding"),
        ("model[0].weight.data *= 1 + 2e-7", "verified", "1 initial tensor up to rounding"),
        ("assert solvent.evaluate(model, test).metrics['loss'] > 0", "verified", "you recomputed"),
        ("def build(width): pass", "verified", "the script, up to line"),
        ("x += 1 / 255", "unconfirmed", "only slightly"),
        ("x, y = x.flip(0), y.flip(0)", "unconfirmed", "another order"),
        ("model[0].weight.data[0] += 1", "unconfirmed", "differ in `model.0.weight`"),
        pytest.param("import random; x += 2 + random.random()", "unconfirmed", "without a seed", id="unseeded data"),
        ("classes = list(set('ab')); y = 1 - y", "unconfirmed", "order is not fixed"),
        ("test = (x[8:16], y[8:16])", "unconfirmed", "No call of the script gave"),
        ("sys.exit(0)", "unconfirmed", "calls neither"),
        ("sys.exit(2)", "unconfirmed", "go after --"),
        ("import no_such_library", "unconfirmed", "no_such_library"),
        ("solvent.Client(os.environ['SOLVENT_URL']).genesis_hash()", "unconfirmed", "asks for a node"),
        ("train(model, loss, optimizer, (x, 1 - y), **TERMS)", "unconfirmed", "Cannot confirm"),
        pytest.param("y[20] = 1 - y[20]", "failed", "the data is not", id="label"),
        ("optimizer.param_groups[0]['lr'] = 0.2", "failed", "other learning rates"),
    ],
)
def test_only_a_difference_without_an_innocent_cause_fails(
    scored: Notebook, change: str, verdict: str, words: str
) -> None:
    document = check(scored, SCORED.replace("# change", change), "--replay", "all")
    assert document["verdict"] == verdict, document
    assert words in str(document["claims"])
    assert (list_standings(document)["computation"] == "checked") == (verdict != "failed")


@pytest.mark.thorough
def test_other_libraries_excuse_other_inputs_but_no_other_label(scored: Notebook) -> None:
    state_environment(threads=1, torch="1.0")
    document = check(scored, SCORED.replace("# change", "x += 3"))
    assert document["verdict"] == "unconfirmed"
    assert "torch 1.0 (you have" in document["error"]
    assert check(scored, SCORED.replace("# change", "y[20] = 1 - y[20]"))["verdict"] == "failed"


@pytest.mark.thorough(except_cases=["model.safetensors"])
@pytest.mark.parametrize("name", ["model.safetensors", "config.json", "README.md"])
def test_a_script_that_writes_into_the_folder_confirms_nothing(scored: Notebook, name: str) -> None:
    text = SCORED.replace("# between", f"torch.save(model.state_dict(), 'model/{name}')")
    document = check(scored, text, "--replay", "all")
    assert document["verdict"] == "unconfirmed"
    assert f"changed while --task ran, in `{name}`" in document["error"]
    assert "checked" not in list_standings(document).values()


def test_a_script_is_stopped_before_it_deletes_the_folder(scored: Notebook) -> None:
    before = read_folder_state(Path("model"))
    document = check(scored, SCORED.replace("# change", "import shutil; shutil.rmtree('model')"), "--replay", "all")
    assert read_folder_state(Path("model")) == before
    assert "stopped before it could remove the folder" in document["error"]
    assert document["verdict"] == "unconfirmed"
    assert list_standings(document)["training"] == "publisher"


@pytest.mark.thorough
def test_a_script_may_lie_in_the_folder_and_log_there(scored: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir("model/reproduce")
    Path("neighbour.py").write_text("import os; os.makedirs('../logs', exist_ok=True)")
    text = SCORED.replace("# change", "import neighbour; open('../logs/train.log', 'a').close()")
    assert check(scored, text, folder="..")["ok"]


@pytest.mark.thorough(except_cases=["rmtree"])
@pytest.mark.parametrize(
    "main",
    [
        pytest.param("shutil.rmtree('model', ignore_errors=True)", id="rmtree"),
        "try: os.rename('model', 'old')\n    except: pass",
        "open('model/train.log', 'w')",
    ],
)
def test_the_task_files_verdict_stands_if_its_main_block_would_change_the_folder(
    notebook: Notebook, main: str, caplog: pytest.LogCaptureFixture
) -> None:
    publish(notebook, TASK_FILE)
    before = read_folder_state(Path("model"))
    edited = TASK_FILE.replace("lr=0.1", "lr=0.2")
    document = check(notebook, edited.replace("# main", main))
    assert read_folder_state(Path("model")) == before
    assert document["verdict"] == "failed"
    assert "the task file describes another training" in document["error"]
    assert "stopped before it could" in caplog.text


@pytest.mark.thorough
def test_a_main_block_that_writes_elsewhere_still_decides(notebook: Notebook) -> None:
    main = "os.makedirs('model', exist_ok=True); open('notes', 'w').close(); optimizer.param_groups[0]['lr'] = 0.2"
    text = TASK_FILE.replace("# main", main)
    publish(notebook, text)
    assert describe_claim(check(notebook, text)).startswith("checked: 3 steps from uploaded weights; the script")


@pytest.mark.thorough
def test_a_build_that_deletes_the_folder_is_stopped_in_the_compilers_process(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish(notebook, TASK_FILE)
    before = read_folder_state(Path("model"))
    monkeypatch.setattr(task_files, "run_capture", run_capture)
    document = check(notebook, TASK_FILE.replace("# build", "shutil.rmtree('model', ignore_errors=True)"))
    assert read_folder_state(Path("model")) == before
    assert document["verdict"] == "unconfirmed"
    assert "stopped before it could remove the folder" in document["error"]


@pytest.mark.thorough
def test_a_score_of_weights_that_the_script_has_changed_is_not_the_folders(scored: Notebook) -> None:
    document = check(scored, SCORED.replace("# between", "model[2].bias.data += 1"))
    assert "No call of the script gave" in document["error"]


@pytest.mark.thorough(except_cases=["True"])
@pytest.mark.parametrize("advance", [True, False])
def test_a_loop_of_calls_is_followed_from_its_first_task(notebook: Notebook, advance: bool) -> None:
    text = f"""{START}
loader = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(x, y), 8, shuffle=True)
for epoch in range(2):
    train(model, loss, optimizer, loader, advance={advance}, certify="model" if epoch else None, accept="loop", **TERMS)
    optimizer.param_groups[0]["lr"] /= 2
"""
    publish(notebook, text)
    document = check(notebook, text)
    assert describe_claim(document).startswith("checked"), document
    assert trainings.OTHER_SEED not in describe_claim(document)
    assert "trained further" in check(notebook, text.replace("range(2)", "range(1)"))["error"]
    assert not check(notebook, text + "    model[2].bias.data += 1")["ok"]
    if advance:
        assert not check(notebook, text + "    optimizer.state[model[2].bias]['exp_avg'] += 1")["ok"]


@pytest.mark.thorough
def test_a_teacher_that_the_folder_lacks_is_trained_here(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    text = f"""{START}
train(model, loss, optimizer, (x, y), batch_size=8, **TERMS)
student = nn.Linear(4, 2)
targets = model(x).detach()
train(student, nn.MSELoss(), torch.optim.SGD(student.parameters(), lr=0.1), (x, targets), certify="model", **TERMS)
"""
    publish(notebook, text)
    document = check(notebook, text)
    assert "up to its call 2" in describe_claim(document), document
    monkeypatch.setattr(trainings, "UNASKED_OPERATIONS", 0)
    document = check(notebook, text)
    assert document["verdict"] == "unconfirmed"
    assert "With --replay all" in str(document["unconfirmed"])


@pytest.mark.thorough
def test_a_script_that_only_scores_confirms_the_weights(notebook: Notebook) -> None:
    text = f"{START}solvent.evaluate(model, (x, y), budget=50, certify='model')"
    publish(notebook, text)
    assert list(list_standings(check(notebook, text)).values()) == ["checked", "publisher", "checked"]
    assert check(notebook, text.replace("seed(1)", "seed(2)"))["verdict"] == "unconfirmed"


@pytest.mark.thorough
@pytest.mark.parametrize(("main", "giver"), [("pass", "task file"), ("torch.manual_seed(7)", "script")])
def test_a_task_file_with_augmentation_agrees_with_its_main_block(notebook: Notebook, main: str, giver: str) -> None:
    text = f"""{START}
class Flipped(torch.utils.data.TensorDataset):
    def __getitem__(self, index):
        row, label = super().__getitem__(index)
        return row.flip(0) if torch.rand(()) < 0.5 else row, label

DATA, STEPS = torch.utils.data.DataLoader(Flipped(x, y), 8, shuffle=True), 3

def build():
    return model, loss, optimizer

if __name__ == "__main__":
    {main}
    train(*build(), DATA, certify="model", **TERMS)
"""
    publish(notebook, text)
    document = check(notebook, text)
    assert document["ok"], document
    assert giver in describe_claim(document)
    assert ("Its call of solvent.train was not" in str(document["warnings"])) == (giver == "task file")


@pytest.mark.thorough
def test_the_row_names_the_call_that_has_the_tasks_seed_or_says_that_none_has(notebook: Notebook) -> None:
    text = f"""{START}
for seed in (1, 2):
    torch.manual_seed(seed)
    model = nn.Linear(4, 2)
    train(model, loss, torch.optim.SGD(model.parameters(), 0.1), (x, y), certify=str(seed), reinitialize=True, **TERMS)
"""
    publish(notebook, text)
    assert describe_claim(check(notebook, text, folder="2")).endswith("call 2 in line 16, gives its program and data")
    document = check(notebook, text.replace("(1, 2)", "[1]"), folder="2")
    assert document["verdict"] == "unconfirmed"
    assert "seed does not follow from the script" in str(document)


@pytest.mark.thorough
@pytest.mark.parametrize("pattern", ["data-*", "environment-*"])
def test_an_input_that_git_did_not_download_is_no_forgery(scored: Notebook, pattern: str) -> None:
    for path in Path("model").rglob(pattern):
        path.write_text(f"version https://git-lfs.github.com/spec/v1\noid sha256:{64 * 'a'}\nsize 1\n")
    document = check(scored, SCORED.replace("# change", "x *= 1 + 2e-7"))
    assert document["verdict"] == "unconfirmed"
    assert "lfs" in document["error"].lower()


@pytest.mark.thorough
def test_the_first_call_of_a_loop_does_not_pass_for_the_whole_loop(scored: Notebook) -> None:
    document = check(scored, SCORED.replace("with solvent.dev():", "for epoch in range(5):"))
    assert "up to its call 1 in line" in describe_claim(document), document
    assert "Any later call" in str(document["warnings"])


def test_a_notebook_confirms_its_training_and_runs_no_shell_line(scored: Notebook) -> None:
    scored.move_to("reader")
    path = write_notebook(Path("train.ipynb"), "!touch touched", START, SCORED.removeprefix(START))
    document = verify(scored.site, Path("model"), "--threads", 1, "--task", path)
    assert document["ok"], document
    assert "up to line 7 of code cell 3" in describe_claim(document)
    assert not Path("touched").exists()

    path.write_text("{")
    assert "train.ipynb is not valid JSON" in verify(scored.site, Path("model"), "--task", path)["error"]


def test_a_cell_that_is_run_twice_says_so_and_its_notebook_is_not_called_false(
    notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    start = f"{START}loader = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(x, 1 - y), 8, shuffle=True)\n"
    cell = 'train(model, loss, optimizer, loader, advance=True, certify="model", **TERMS)\n'
    publish(notebook, start + cell + cell)
    first, second, _ = capsys.readouterr().out.split("cost at most")
    assert "This call" not in first
    assert "This call continues from the weights of 'Sequential'" in second
    assert "This call replaces the model and the certificate in" in second

    document = check(notebook, start + cell)
    assert document["verdict"] == "unconfirmed"
    assert "trained 2 times in a row" in document["error"]
