"""An honest folder survives git, macOS, Windows and partial downloads, and has a place for its script and rows."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from solvent.certificates import InvalidCertificate
from solvent.certificates.evidence import NotChecked
from solvent.certificates.folder import APPLE_DOUBLE, list_others, scan_folder
from solvent.certificates.redirects import find_redirects
from solvent.formats.model_format import ModelFormat
from tests.solvent.certificates.chains import PLAN
from tests.solvent.certificates.conftest import Settled
from tests.solvent.certificates.model_formats import FORMAT
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
ATTRIBUTES = APPLE_DOUBLE + b"\0\2\0\0Mac OS X"
COVERED = ("config.json", "tokenizer.json", "model.safetensors", "additional_chat_templates/tools.jinja")


@pytest.fixture(scope="module")
def configured(dev: Settled, tmp_path_factory: pytest.TempPathFactory) -> Settled:
    """A folder with a configuration of several lines."""
    model_format = ModelFormat(FORMAT.model, files={"config.json": json.dumps({"hidden_size": 8}, indent=2)})
    task = dev.site.settle_with(model_format, PLAN._replace(salt=741))
    return Settled(dev.site, task, dev.site.certify(task, tmp_path_factory.mktemp("configured") / "model"))


def clone_as_on_windows(folder: Path) -> Path:
    environment = os.environ | {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
    git = ["git", "-c", "user.name=a", "-c", "user.email=a@example.org", "-C", str(folder)]
    for command in ("init", "add .", "commit -m a", "-c core.autocrlf=true clone . ../clone"):
        subprocess.run([*git, *command.split()], check=True, capture_output=True, env=environment)
    return folder.with_name("clone")


def test_git_converts_no_line_endings_of_a_new_folder(configured: Settled, tmp_path: Path) -> None:
    assert verify_accepting(clone_as_on_windows(configured.copy(tmp_path / "model")), configured.site.genesis).ok


def test_a_folders_own_git_attributes_are_kept_and_extended_once(configured: Settled, tmp_path: Path) -> None:
    (folder := tmp_path / "model").mkdir()
    (folder / ".gitattributes").write_text("* text=auto")
    for _ in range(2):
        configured.site.certify(configured.task, folder, has_bundle=False)
    lines = (folder / ".gitattributes").read_text().splitlines()
    assert (lines[0], len(lines)) == ("* text=auto", len(set(lines)))
    assert verify_accepting(clone_as_on_windows(folder), configured.site.genesis).ok


def test_converted_line_endings_of_an_older_folder_are_named(configured: Settled, tmp_path: Path) -> None:
    folder = configured.copy(tmp_path / "model")
    (folder / ".gitattributes").unlink()
    config = clone_as_on_windows(folder) / "config.json"
    with pytest.raises(NotChecked, match=r"`config\.json` has other line endings"):
        verify_accepting(config.parent, configured.site.genesis)
    config.write_bytes(config.read_bytes().replace(b"8", b"9"))
    with pytest.raises(InvalidCertificate, match="was changed"):
        verify_accepting(config.parent, configured.site.genesis)


@pytest.mark.parametrize("name", ["model.safetensors", "scalars.bin", "certificate.json"])
def test_a_git_lfs_pointer_is_named(dev: Settled, tmp_path: Path, name: str) -> None:
    folder = dev.copy(tmp_path / "model")
    (folder / name).write_text(f"version https://git-lfs.github.com/spec/v1\noid sha256:{'0' * 64}\nsize 99\n")
    with pytest.raises(NotChecked, match=f"`{name}` is a Git LFS pointer"):
        verify_accepting(folder, dev.site.genesis)


def test_an_interrupted_download_of_the_weights_is_named(dev: Settled, tmp_path: Path) -> None:
    path = dev.copy(tmp_path / "model") / "model.safetensors"
    content = path.read_bytes()
    path.write_bytes(content[:-100])
    with pytest.raises(NotChecked, match="is truncated: download it again"):
        verify_accepting(path.parent, dev.site.genesis)
    path.write_bytes(content + b"\0")
    with pytest.raises(InvalidCertificate, match="was changed"):
        verify_accepting(path.parent, dev.site.genesis)


def test_a_download_without_the_step_scalars_verifies(dev: Settled, tmp_path: Path) -> None:
    folder = dev.copy(tmp_path / "model")
    (folder / "scalars.bin").unlink()
    assert verify_accepting(folder, dev.site.genesis).scalars is None


@pytest.mark.parametrize(
    ("path", "content", "is_harmless"),
    [
        *((name, b"x", True) for name in (".DS_Store", "a/Thumbs.db", "desktop.ini", "Icon\r")),
        ("tokenizer.json:Zone.Identifier", b"[ZoneTransfer]", True),
        ("tekken.json:Zone.Identifier", b"[ZoneTransfer]", False),
        ("._model.safetensors", ATTRIBUTES, True),
        ("._tokenizer.json", ATTRIBUTES, True),
        ("__MACOSX/model/._config.json", ATTRIBUTES, True),
        ("._model.safetensors", b"other weights", False),
        ("._tokenizer.model", ATTRIBUTES, False),
        ("additional_chat_templates/._tools.jinja", ATTRIBUTES, False),
        *((f"reproduce/{name}", b"x", True) for name in ("train.py", "rows/state.json", "data.safetensors", "a.csv")),
        *((f"reproduce/{name}", b"x", False) for name in ("model.onnx", "a/tokenizer.model", "tokenizer.json")),
        ("train.py", b"x", False),
    ],
)
def test_only_files_that_no_loader_reads_are_harmless(
    tmp_path: Path, path: str, content: bytes, is_harmless: bool
) -> None:
    for name in (*COVERED, path):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(content)
    assert list_others(scan_folder(tmp_path), COVERED) == (([path], []) if is_harmless else ([], [path]))


@pytest.mark.parametrize("name", ["reproduce", "Reproduce", "reproduce/a", "reproduce\\a"])
def test_no_configuration_may_name_the_folder_of_script_and_rows(name: str) -> None:
    assert find_redirects("modules.json", [{"type": "sentence_transformers.models.Dense", "path": name}]) == ["path"]
    assert find_redirects("config.json", {"backbone": name}) == ["backbone"]
