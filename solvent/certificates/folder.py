"""Reading a stranger's folder within limits, and telling which of its files cannot change what a loader does.

The loaders of Transformers, PEFT and Sentence Transformers find a file in three ways:

1. By a fixed name, such as ``adapter_config.json``. No name in `HARMLESS` is one, but ``README.md``, which Sentence
   Transformers keeps as text for the next ``save``.
2. By searching the folder: for ``*.jinja``, ``*.model``, ``*.onnx`` or ``*.xml``, and, if there is no
   ``tokenizer.json``, for a vocabulary's name *anywhere* in the listing. `SEARCHED_SUFFIX` and `SEARCHED_WORD` rule
   these out.
3. Because a configuration names it. `solvent.certificates.redirects` finds those.
"""

from __future__ import annotations

import hashlib
import os
import re
import sys
from collections import deque
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from solvent.certificates.evidence import InvalidCertificate, NotChecked, quote, require

MAX_ENTRIES = 20_000
MAX_SEARCHED_FOLDERS = 1000
MAX_PATH = 1024
MAX_FILE_BYTES = 128 * 2**20
"""The size limit of a covered file other than the weights."""
MAX_LINKS = 8
MAX_POINTER_BYTES = 1024
LFS_POINTER = b"version https://git-lfs.github.com/spec/"
"""How the small file begins that git has in place of a large one."""
INPUTS_FOLDER = "reproduce"
"""The subfolder for a publisher's script and rows. No covered configuration may name it."""
OR_LINKED = " (unless a symbolic link is there, which a page cannot read)" if sys.platform == "emscripten" else ""
"""What follows the statement that a folder lacks a file. A browser hides links, so the publisher may be blameless."""

HARMLESS = re.compile(
    r"""
      readme(\.md)?
    | (licen[cs]e|copying|notice)([-_][\w-]+)?(\.\d+)*(\.md|\.txt)?
    | .+\.(png|jpe?g|gif|webp|svg)
    | .+\.(sig|asc|sigstore)
    | .+\.log | events\.out\.tfevents\..+
    | \.git | \.gitattributes | \.gitignore
    | \.ds_store | \.localized | icon\r | (eh)?thumbs(_vista)?\.db | desktop\.ini | .+[:\uf03a]zone\.identifier
    """,
    re.ASCII | re.IGNORECASE | re.VERBOSE,
)
"""The names of the card, licences, images, signatures, logs and the files of git, macOS and Windows, in any folder."""
APPLE_DOUBLE = b"\0\5\26\7"
"""How the file ``._NAME`` begins, in which macOS keeps the attributes of ``NAME`` in archives and on other disks."""
HUB_CLIENT_FILE = re.compile(
    r"\.cache/huggingface/(\.gitignore|CACHEDIR\.TAG|trees/[0-9a-f]+\.json|.+\.(metadata|lock|incomplete))"
)
"""What ``hf download --local-dir`` and ``hf upload`` add to a folder."""
SEARCHED_SUFFIX = re.compile(r".*\.(json|jinja|model|onnx|xml|py|pyc|safetensors|bin|pt|gguf)", re.IGNORECASE | re.S)
SEARCHED_WORD = re.compile(r"tokenizer\.json|tekken\.json|\.model|(vocab|merges|tokenizer|spm)_file", re.IGNORECASE)
SEARCHED_IN_SUBFOLDERS = re.compile(r".*\.(jinja|model|onnx|xml|gguf)", re.IGNORECASE | re.S)
PROCESS_VIEWS = ("/proc", "/sys", "/dev/fd")
"""The folders whose content the kernel makes up for each reader: a loader would get other bytes than this check."""


class IncompleteFile(NotChecked):
    """A file is shorter than its header says, as after an interrupted download."""

    def __init__(self, name: str) -> None:
        super().__init__(f"{quote(name)} is truncated: download it again")


class Listing(NamedTuple):
    """The relative POSIX paths, sorted, of a folder's entries that the chain does not cover."""

    harmless: list[str]
    uncovered: list[str]


def scan_folder(folder: Path) -> dict[str, os.DirEntry[str]]:
    """Return a folder's entries at any depth, by relative POSIX path. Links to folders are never followed.

    :raises InvalidCertificate: The folder has too many entries, or too long a path.
    """
    entries: dict[str, os.DirEntry[str]] = {}
    prefixes = [""]
    while prefixes:
        prefix = prefixes.pop()
        with os.scandir(folder / prefix) as children:
            for entry in children:
                path = prefix + entry.name
                entries[path] = entry
                require(len(entries) <= MAX_ENTRIES, f"the folder has more than {MAX_ENTRIES:,} entries")
                require(len(path) <= MAX_PATH, f"the folder has a path of more than {MAX_PATH:,} characters")
                if entry.is_dir(follow_symlinks=False):
                    prefixes.append(path + "/")
    return entries


def list_others(entries: Mapping[str, os.DirEntry[str]], covered: Collection[str]) -> Listing:
    """Classify all of a folder's entries but the ``covered`` files."""
    listing = Listing([], [])
    parents = {str(parent) for path in covered for parent in PurePosixPath(path).parents}
    for path in sorted(entries.keys() - covered):
        if entries[path].is_dir(follow_symlinks=False):
            if path not in parents and has_searched_name(path):
                listing.uncovered.append(path)
        elif Path(entries[path]).is_file() and (is_harmless(path) or _is_attributes_file(path, entries)):
            listing.harmless.append(path)
        else:
            listing.uncovered.append(path)
    return listing


def is_harmless(path: str) -> bool:
    """Return whether no loader reads a file with this relative POSIX path."""
    if HUB_CLIENT_FILE.fullmatch(path):
        return True
    if path.startswith(f"{INPUTS_FOLDER}/"):
        return not SEARCHED_IN_SUBFOLDERS.fullmatch(path) and not SEARCHED_WORD.search(path)
    is_listed = path.startswith(".git/") or HARMLESS.fullmatch(path.rpartition("/")[2])
    return bool(is_listed) and not has_searched_name(path)


def _is_attributes_file(path: str, entries: Mapping[str, os.DirEntry[str]]) -> bool:
    """Return whether macOS or Windows keeps another file's attributes here. A listing has that name anyway."""
    parent, slash, name = path.rpartition("/")
    if HARMLESS.fullmatch(name) and name.lower().endswith("zone.identifier"):
        return path[: -len(":zone.identifier")] in entries
    if not name.startswith("._"):
        return False
    if path.startswith("__MACOSX/"):  # a zip archive's attributes may include the name of the folder itself
        described = f"{parent}/{name[2:]}".split("/")
        is_described = any("/".join(described[start:]) in entries for start in (1, 2))
    else:
        is_described = parent + slash + name[2:] in entries
    is_template = parent.lower() == "additional_chat_templates"  # Transformers reads every file there
    if is_template or (not is_described and has_searched_name(path)):
        return False
    entry = Path(entries[path])
    _validate_links(Path(os.path.realpath(entry.parent)), name)
    return APPLE_DOUBLE.startswith(_read_start(entry, len(APPLE_DOUBLE)))


def _read_start(path: Path, size: int) -> bytes:
    with path.open("rb") as file:
        return file.read(size)


def has_searched_name(path: str) -> bool:
    """Return whether a loader may pick an entry for its name alone, even if that is an empty folder."""
    name = path.rpartition("/")[2]
    if SEARCHED_SUFFIX.fullmatch(name):
        return True
    # Only a model's own folder is listed. Git's branches may have any name.
    return not path.startswith(".git/") and bool(SEARCHED_WORD.search(name))


def require_file(folder: Path, name: str, max_bytes: int = MAX_FILE_BYTES) -> Path:
    """Return the path of a regular file, or of a link to one, as in the hub's cache. Raises `InvalidCertificate`."""
    path = folder / name
    if sys.platform == "emscripten" and not path.exists():
        raise NotChecked(f"{quote(name)} is missing{OR_LINKED}")
    require(path.is_file(), f"{quote(name)} is missing, or is not a regular file")
    _validate_links(Path(os.path.realpath(folder)), name)
    refuse_pointer(path, name)
    require(path.stat().st_size <= max_bytes, f"{quote(name)} is larger than {max_bytes:,} bytes")
    return path


def refuse_parent(folder: Path, name: str) -> None:
    """Raise `NotChecked` if only a subfolder has a file, as in the folder that unpacking an archive leaves."""
    if os.path.lexists(folder / name):
        return
    for subfolder in islice(_walk_subfolders(folder), MAX_SEARCHED_FOLDERS):
        if os.path.lexists(subfolder / name):
            shown = quote(subfolder.relative_to(folder).as_posix())
            raise NotChecked(f"this folder has no {name}, but its subfolder {shown} has one: verify that instead")


def _walk_subfolders(folder: Path) -> Iterator[Path]:
    """Yield the folders below one, the nearest first. Links are yielded, but never followed."""
    pending = deque([folder])
    while pending:
        with suppress(OSError), os.scandir(pending.popleft()) as entries:
            subfolders = sorted(Path(entry) for entry in islice(entries, MAX_ENTRIES) if entry.is_dir())
            yield from subfolders
            pending += (path for path in subfolders if not path.is_symlink())


def refuse_pointer(path: Path, name: str) -> None:
    """Raise `NotChecked` if a file is only a Git LFS pointer."""
    if path.stat().st_size < MAX_POINTER_BYTES and _read_start(path, len(LFS_POINTER)) == LFS_POINTER:
        raise NotChecked(
            f"{quote(name)} is a Git LFS pointer, not the file itself: install Git LFS, and run git lfs pull"
        )


def validate_digest(folder: Path, name: str, digest: str, cause: str, max_bytes: int = MAX_FILE_BYTES) -> None:
    """Raise `InvalidCertificate` with this cause unless a file has a SHA-256, or `NotChecked` if git converted it."""
    path = require_file(folder, name, max_bytes)
    if hash_file(path) == digest:
        return
    if not name.endswith(".safetensors") and _has_other_line_endings(path, digest):
        raise NotChecked(
            f"{quote(name)} has other line endings than the certified file, as after git's CRLF conversion: get the "
            "folder again, with git clone -c core.autocrlf=false or with hf download"
        )
    raise InvalidCertificate(cause)


def _has_other_line_endings(path: Path, digest: str) -> bool:
    with_lf = hashlib.sha256()
    with_crlf = hashlib.sha256()
    with path.open("rb") as file:
        while chunk := file.read(2**20):
            if chunk.endswith(b"\r"):
                chunk += file.read(1)
            converted = chunk.replace(b"\r\n", b"\n")
            with_lf.update(converted)
            with_crlf.update(converted.replace(b"\n", b"\r\n"))
    return digest in (with_lf.hexdigest(), with_crlf.hexdigest())


def _validate_links(folder: Path, name: str) -> None:
    """Resolve a path part by part, since its final target does not show whether it led through `PROCESS_VIEWS`."""
    current = folder
    components = list(Path(name).parts)
    link_count = 0
    while components:
        current = Path(os.path.normpath(current / components.pop(0)))
        is_view = any(current.is_relative_to(view) for view in PROCESS_VIEWS)
        require(not is_view, f"{quote(name)} is a link to a file that differs from process to process")
        if current.is_symlink():
            link_count += 1
            require(link_count < MAX_LINKS, f"{quote(name)} leads through {MAX_LINKS} links or more")
            # A path that begins with two slashes has another root for pathlib, but not for the kernel.
            components[:0] = Path(re.sub("^/+", "/", str(current.readlink()))).parts
            current = current.parent


def read_file(folder: Path, name: str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return the content of a file that `require_file` accepts."""
    with require_file(folder, name, max_bytes).open("rb") as file:
        return file.read(os.fstat(file.fileno()).st_size)


def hash_file(path: Path) -> str:
    """Return a file's SHA-256 in hex."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
