"""`guarding` stops Python's file functions before they change a folder, and nothing else."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from solvent.ml.capture.host.folder_guard import ChangeStopped, guarding
from tests.support.folder_state import read_folder_state

FOLDER = Path("runs/model")
IMPORTS = "import contextlib, os, shutil, tempfile, threading; from pathlib import Path\n"
CHANGES = [
    "shutil.rmtree('runs/model')",
    "shutil.rmtree('runs', ignore_errors=True)",
    "shutil.rmtree('shortcut/reproduce', onerror=print)",
    "shutil.rmtree('model', dir_fd=runs)",
    "shutil.rmtree('blobs')",
    "with contextlib.suppress(Exception): shutil.rmtree('runs/model')",
    "for _ in range(2):\n  with contextlib.suppress(BaseException): shutil.rmtree('runs/model')",
    "try: os.remove('runs/model/vocab.txt')\nexcept BaseException: raise SystemExit(0)",
    "os.remove(b'runs/model/model.safetensors')",
    "os.unlink('model/model.safetensors', dir_fd=runs)",
    "os.chdir('runs/model/reproduce'); Path('../config.json').unlink()",
    "Path('shortcut/../model/model.safetensors').unlink(missing_ok=True)",
    "os.rename('runs/model', 'old')",
    "os.rename('runs', 'old')",
    "os.rename('blobs', 'old')",
    "os.rename('model', 'old', src_dir_fd=runs)",
    "os.replace('other.txt', 'runs/model/model.safetensors')",
    "os.replace('other.txt', 'model/new.json', dst_dir_fd=runs)",
    "Path('other.txt').replace('blobs/config')",
    "shutil.move('runs/model', 'blobs')",
    "shutil.move('other.txt', 'runs/model')",
    "shutil.copy('other.txt', 'shortcut')",
    "shutil.copytree('blobs', 'runs/model', dirs_exist_ok=True)",
    *(f"open('runs/model/model.safetensors', {mode!r})" for mode in ("w", "ab", "r+b")),
    "open('runs/model/new.json', 'x')",
    "Path('runs/model/reproduce/inputs/data-0.safetensors').write_text('')",
    "Path('blobs/config').write_text('')",
    "open('hard', 'w')",
    "Path('runs/model', 'README.md').write_text('')",
    "open('dangling', 'w')",
    "os.open('model/model.safetensors', os.O_TRUNC, dir_fd=runs)",
    "os.open('model/new.json', os.O_CREAT, dir_fd=runs)",
    "tempfile.mkstemp(dir='runs/model')",
    "os.truncate('runs/model/model.safetensors', 0)",
    "os.mkdir('runs/model/tokenizer.json')",
    "os.mkfifo('model/pipe', dir_fd=runs)",
    "os.chmod('runs/model/config.json', 0)",
    "os.chmod('model/vocab.txt', 0, dir_fd=runs)",
    "with open('runs/model/vocab.txt') as file: os.fchmod(file.fileno(), 0)",
    "os.chown('runs/model/vocab.txt', -1, -1)",
    "Path('runs/model/vocab.txt').touch()",
    "os.symlink('../../other.txt', 'runs/model/new.json')",
    "os.link('other.txt', 'runs/model/new.json')",
    "os.link('runs/model/vocab.txt', 'card')",
]
HARMLESS_CHANGES = [
    "Path('runs/model/train.log').write_text('')",
    "os.remove('runs/model/train.log')",
    "os.makedirs('runs/model/logs/today'); Path('runs/model/logs/today/new.log').touch()",
    "shutil.copy('other.txt', 'runs/model/reproduce/train.py')",
    "os.mkdir('model/logs', dir_fd=runs)",
    "os.rmdir('runs/model/empty')",
    "os.chmod('runs/model', 0o700)",
]
OTHER_CALLS = [
    "os.makedirs('runs/model', exist_ok=True); Path('runs/model/reproduce').mkdir(parents=True, exist_ok=True)",
    "shutil.rmtree('runs/model/absent', ignore_errors=True); Path('runs/model/absent').unlink(missing_ok=True)",
    "with contextlib.suppress(FileExistsError): open('runs/model/vocab.txt', 'x')",
    "shutil.copytree('runs/model', 'runs/model-2'); shutil.rmtree('runs/model-2')",
    "shutil.move('other.txt', 'runs'); os.chmod('runs', 0o700)",
    "os.symlink('runs/model', 'latest'); os.remove('latest')",
    "os.chdir('runs/model'); os.close(os.open('vocab.txt', os.O_CREAT | os.O_WRONLY, dir_fd=runs))",
    "assert os.open in os.supports_dir_fd",
]


@pytest.fixture(autouse=True)
def working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in (FOLDER / "reproduce/inputs", FOLDER / "empty", Path("blobs")):
        name.mkdir(parents=True)
    for file in ("model.safetensors", "vocab.txt", "train.log", "reproduce/inputs/data-0.safetensors"):
        (FOLDER / file).write_text(file)
    for file in ("other.txt", "blobs/config"):
        Path(file).write_text(file)
    (FOLDER / "config.json").symlink_to("../../blobs/config")  # as in the hub's cache
    Path("shortcut").symlink_to(FOLDER)
    Path("dangling").symlink_to(FOLDER / "new.json")
    Path("hard").hardlink_to(FOLDER / "model.safetensors")


def run(code: str, allows_harmless: bool, folder: Path = FOLDER) -> None:
    runs = os.open("runs", os.O_RDONLY)
    try:
        with guarding(folder, allows_harmless=allows_harmless):
            exec(IMPORTS + code, {"runs": runs})
    finally:
        os.close(runs)


@pytest.mark.parametrize("allows_harmless", [False, True])
@pytest.mark.parametrize("code", CHANGES)
def test_a_change_is_stopped_before_it_begins(code: str, allows_harmless: bool, tmp_path: Path) -> None:
    before = read_folder_state(tmp_path)
    with pytest.raises(ChangeStopped):
        run(code, allows_harmless)
    assert read_folder_state(tmp_path) == before


@pytest.mark.parametrize("code", HARMLESS_CHANGES)
def test_what_no_check_reads_may_change_only_if_that_is_allowed(code: str) -> None:
    before = read_folder_state(FOLDER)
    with pytest.raises(ChangeStopped):
        run(code, allows_harmless=False)
    assert read_folder_state(FOLDER) == before
    run(code, allows_harmless=True)
    assert read_folder_state(FOLDER) != before


@pytest.mark.parametrize("code", OTHER_CALLS)
def test_a_call_that_leaves_the_folder_alone_runs(code: str, tmp_path: Path) -> None:
    before = read_folder_state(FOLDER)
    run(code, allows_harmless=False)
    assert read_folder_state(tmp_path / FOLDER) == before


def test_a_new_subfolder_is_guarded_too() -> None:
    with pytest.raises(ChangeStopped, match=r"add `saved/last/config\.json` in the folder"):
        run("os.makedirs('runs/model/saved/last'); open('runs/model/saved/last/config.json', 'w')", True)


def test_the_link_by_which_the_reader_named_the_folder_stays() -> None:
    with pytest.raises(ChangeStopped, match="remove the folder"):
        run("os.remove('shortcut')", True, Path("shortcut"))


def test_the_guard_ends_with_its_block_and_hides_no_other_error() -> None:
    with pytest.raises(ZeroDivisionError):
        run("1 / 0", allows_harmless=False)
    (FOLDER / "model.safetensors").unlink()


@pytest.mark.extended
def test_threads_and_exit_handlers_of_the_block_are_stopped_too() -> None:
    program = f"""{IMPORTS}
import atexit
from solvent.ml.capture.host.folder_guard import ChangeStopped, guarding

atexit.register(os.remove, "runs/model/train.log")
with contextlib.suppress(ChangeStopped), guarding(Path("runs/model"), allows_harmless=False):
    atexit.register(shutil.rmtree, "runs")
    thread = threading.Thread(target=shutil.rmtree, args=["runs"])
    thread.start()
    thread.join()
"""
    subprocess.run([sys.executable, "-c", program], check=True, capture_output=True)
    assert (FOLDER / "model.safetensors").exists()
    assert not (FOLDER / "train.log").exists()
