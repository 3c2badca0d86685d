"""Putting a certified model into a folder that may hold another one, or the user's own files.

Everything is written to a hidden subfolder first, so a failure until then changes nothing. The files are then moved in
an order in which each intermediate state has a certificate that says whose folder it is, and does not verify with
another task's files. A file that would be lost, and that Solvent cannot write again, is first copied to a backup.
"""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from solvent.certificates.evidence import AnyEvidence
from solvent.certificates.plans import encodes_plan
from solvent.certificates.scores import STATEMENT_PATH, name_results, name_texts
from solvent.certificates.statement import CARD_FILE, CERTIFICATE_FILE, MAX_BYTES, SCALARS_FILE, parse_statement
from solvent.certificates.verifying import hash_file
from solvent.formats.model_format import ADAPTER_FILE, MODEL_FILE, PLAIN, read_format
from solvent.machine.directories import data_path
from solvent.ml.training.saved_models.input_files import list_input_files
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.errors import SolventError

STAGING_PREFIX = ".solvent-partial-"
WEIGHTS_FILES = (MODEL_FILE, ADAPTER_FILE)
LOADED_FILE = re.compile(
    r"(?:(?:adapter|generation|tokenizer|\w*processor|sentence_\w+)_)?config\.json|config_sentence_transformers\.json"
    r"|(?:modules|tokenizer|special_tokens_map|added_tokens|vocab|chat_template)\.json|(?:vocab|merges)\.txt"
    r"|(?:tokenizer|spiece|sentencepiece\.bpe)\.model|chat_template\.jinja|additional_chat_templates/.+\.jinja"
    r"|\d+_\w+/config\.json"
)
"""The paths besides the weights that loaders read. In a certified folder they belong to its model, covered or not."""


@dataclass(frozen=True)
class EarlierResult:
    """What the certificate in a folder states; nothing is verified. ``evidence`` is None if it is unreadable."""

    digests: dict[str, str]
    """The SHA-256 of its subjects and of its task's companions, by path."""
    evidence: AnyEvidence | None

    @classmethod
    def read(cls, folder: Path) -> EarlierResult | None:
        """Read a folder's certificate; None if it has none."""
        path = folder / CERTIFICATE_FILE
        if not os.path.lexists(path):
            return None
        with suppress(OSError, SolventError):
            if path.is_file() and path.stat().st_size <= MAX_BYTES:
                statement = parse_statement(path.read_bytes())
                digests = dict[str, str]()
                for program in reversed(statement.evidence.programs):  # the nearest task's format counts
                    if not encodes_plan(program):
                        digests |= (read_format(program) or PLAIN).companions
                return cls(digests | statement.digests, statement.evidence)
        return cls({}, None)

    @property
    def task_id(self) -> bytes | None:
        """The id of the certified task."""
        return self.evidence.task if self.evidence else None

    def describe(self) -> str:
        """Say what the folder holds, for a message."""
        if self.task_id is None:
            return f"an unreadable {CERTIFICATE_FILE}"
        return f"the certified model of task 0x{self.task_id.hex()}"

    def is_as_written(self, folder: Path, path: str) -> bool:
        """Return whether a file is the certificate, or has the digest that the certificate lists."""
        if path == CERTIFICATE_FILE:
            return self.evidence is not None
        return path in self.digests and hash_file(folder / path) == self.digests[path]


def validate_destination(folder: Path) -> None:
    """Raise `ArtifactError` if a folder cannot be written, or has a project's README or a compiled task's scalars."""
    try:
        nearest = next(path for path in (folder, *folder.absolute().parents) if os.path.lexists(path))
        Path(tempfile.mkdtemp(prefix=STAGING_PREFIX, dir=nearest)).rmdir()
        taken = [path for path in (CARD_FILE, SCALARS_FILE) if (folder / path).exists()]
    except OSError as error:
        raise ArtifactError(f"cannot write to {folder}: {error.strerror}") from None
    if taken and not (folder / CERTIFICATE_FILE).exists():
        raise ArtifactError(f"{folder / taken[0]} exists and would be replaced; choose a new or empty folder")


@contextmanager
def staging_in(folder: Path) -> Iterator[Path]:
    """Yield an empty subfolder for the new files, and remove it afterwards, with any that a killed process left."""
    is_new = not folder.exists()
    folder.mkdir(parents=True, exist_ok=True)
    for leftover in folder.glob(f"{STAGING_PREFIX}*"):
        shutil.rmtree(leftover, ignore_errors=True)
    try:
        with tempfile.TemporaryDirectory(prefix=STAGING_PREFIX, dir=folder) as staging:
            yield Path(staging)
    finally:
        if is_new:
            with suppress(OSError):  # it is empty only after a failure
                folder.rmdir()


def move_into_place(
    staging: Path, folder: Path, earlier: EarlierResult | None, is_same_task: bool, discards_earlier: bool
) -> Path | None:
    """Move the staged files into the folder, and remove the earlier result's. Return the backup, if one was needed.

    :param discards_earlier: whether another task's files may be deleted, as far as nobody has changed them.
    :raises ArtifactError: if a file would have to be written through a link, or in place of a folder.
    """
    staged = {path.relative_to(staging).as_posix() for path in staging.rglob("*") if path.is_file()}
    stale = set[str]() if earlier is None else _list_earlier_files(folder, earlier, is_same_task)
    for path in staged | stale:
        validate_target(folder, path)
    present = {path for path in staged | stale if (folder / path).is_file()}
    unchanged = {path for path in present & staged if _have_same_content(folder / path, staging / path)}
    lost = present - unchanged
    if earlier is not None and (is_same_task or discards_earlier):
        lost = {path for path in lost - list_input_files(folder) if not earlier.is_as_written(folder, path)}
    backup = back_up(folder, lost) if lost else None

    # The old weights go first and the new ones come last, so that no mixture can be loaded.
    removed = present - staged if is_same_task else present
    for path in sorted(removed - {CERTIFICATE_FILE}, key=lambda path: path not in WEIGHTS_FILES):
        (folder / path).unlink()
        for parent in Path(path).parents[:-1]:
            with suppress(OSError):  # it has other files
                (folder / parent).rmdir()
    for path in sorted(staged, key=lambda path: (path != CERTIFICATE_FILE, path in WEIGHTS_FILES, path)):
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (staging / path).replace(folder / path)
    return backup


def _list_earlier_files(folder: Path, earlier: EarlierResult, is_same_task: bool) -> set[str]:
    """Return the paths that belong to an earlier result. The same task's card stays, as do files added to it."""
    if is_same_task:
        return earlier.digests.keys() - {CARD_FILE}
    paths = [path.relative_to(folder).as_posix() for pattern in ("*", "*/*") for path in folder.glob(pattern)]
    evaluations = set(filter(STATEMENT_PATH.fullmatch, paths))
    evaluations |= {*map(name_results, evaluations), *map(name_texts, evaluations)}
    loaded = filter(LOADED_FILE.fullmatch, paths)
    return {*earlier.digests, *WEIGHTS_FILES, CARD_FILE, SCALARS_FILE, *loaded, *evaluations, *list_input_files(folder)}


def validate_target(folder: Path, path: str) -> None:
    """Raise `ArtifactError` if a file would have to be written through a link, or in place of a folder."""
    target = folder / path
    for parent in Path(path).parents[:-1]:
        if (folder / parent).is_symlink() or (folder / parent).is_file():
            raise ArtifactError(f"{folder / parent} is a link or a file, not a folder; choose a new or empty folder")
    if target.is_dir():
        raise ArtifactError(f"{target} is a folder, not a file; choose a new or empty folder")


def _have_same_content(first: Path, second: Path) -> bool:
    return first.stat().st_size == second.stat().st_size and hash_file(first) == hash_file(second)


def back_up(folder: Path, paths: Collection[str]) -> Path:
    """Copy files to a new folder in Solvent's data directory that only this user can read, and return it."""
    backups = data_path("replaced")
    backups.mkdir(parents=True, exist_ok=True)
    backup = Path(tempfile.mkdtemp(prefix=f"{folder.resolve().name[:40]}-", dir=backups))
    for path in paths:
        (backup / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(folder / path, backup / path)
    return backup
