"""Stopping a reader's file before Python's file functions change the folder under verification.

This prevents accidents, and is no sandbox: C code and other processes raise no audit event. Files are recognised by
device and inode, so it does not matter by which path, link or descriptor a call reaches them.
"""

from __future__ import annotations

import atexit
import os
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, wraps
from pathlib import Path
from typing import Any

from solvent.certificates.evidence import quote
from solvent.certificates.folder import has_searched_name, is_harmless, scan_folder
from solvent.certificates.statement import CARD_FILE
from solvent.ml.capture.host.child_process import GUARDED_FOLDER
from solvent.ml.patching import assigning
from solvent.ml.training.saved_models import input_files
from solvent.runtime.errors import SolventError

WRITING_FLAGS = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC
MAX_LINKS = 40
"""The most symbolic links that Linux follows."""
Identity = tuple[int, int]

_guards: list[_Guard] = []
_opening_in: ContextVar[int | None] = ContextVar("opening_in", default=None)
"""The ``dir_fd`` of a running `os.open`, which its audit event lacks."""


class ChangeStopped(SolventError):
    """A file was stopped before it changed the folder under verification."""


class _Stop(BaseException):
    """Ends a file from within a call. Neither its ``except Exception`` nor ``ignore_errors`` catches this."""


@contextmanager
def guarding(folder: Path, *, allows_harmless: bool) -> Iterator[None]:
    """Stop this block before it changes a folder. Raises `ChangeStopped` then, even if the block catches the stop.

    :param allows_harmless: Let it change what neither a loader nor a check reads, such as a log.
    """
    _install_hook()
    guard = _Guard(folder, allows_harmless)
    # Exit handlers run last in, first out. So these two enclose those that the block registers.
    atexit.register(_guards.clear)
    _guards.append(guard)
    token = GUARDED_FOLDER.set(folder.absolute())
    try:
        with _auditing_more():
            yield
    except (_Stop, Exception, SystemExit):
        if not guard.stopped:
            raise
    finally:
        GUARDED_FOLDER.reset(token)
        _guards.remove(guard)
        atexit.register(_guards.append, guard)
    if guard.stopped:
        raise ChangeStopped(
            f"the file was stopped before it could {guard.stopped}. Verify a copy that it does not write to"
        )


@cache
def _install_hook() -> None:
    """Add the audit hook once, since Python cannot remove one."""

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        for guard in _guards:
            guard.on_event(event, arguments)

    sys.addaudithook(audit)


@contextmanager
def _auditing_more() -> Iterator[None]:
    """Supply what Python's audit events leave out."""
    wrappers = {"open": _noting_directory(os.open)}
    wrappers |= {name: _auditing_creation(getattr(os, name)) for name in ("mkfifo", "mknod") if hasattr(os, name)}
    supporting = {wrapper for name, wrapper in wrappers.items() if getattr(os, name) in os.supports_dir_fd}
    with assigning(os, **wrappers, supports_dir_fd=os.supports_dir_fd | supporting):
        yield


def _noting_directory(function: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(function)
    def call(*arguments: Any, **options: Any) -> Any:
        token = _opening_in.set(options.get("dir_fd"))
        try:
            return function(*arguments, **options)
        finally:
            _opening_in.reset(token)

    return call


def _auditing_creation(function: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(function)
    def call(path: Any, *arguments: Any, **options: Any) -> Any:
        sys.audit("solvent.mknod", path, options.get("dir_fd"))
        return function(path, *arguments, **options)

    return call


class _Place:
    """What a call names: a path, which may be relative to an open directory, or an open file."""

    def __init__(self, path: Any, directory: int | None = None) -> None:
        self.path: str | int = path if isinstance(path, int) else os.fsdecode(path)
        self.directory = None if directory == -1 else directory  # audit events have -1 for none

    def read_status(self) -> os.stat_result | None:
        """Return the status of the entry itself, and not of a link's target; None if there is no such entry."""
        try:
            return os.fstat(self.path) if isinstance(self.path, int) else os.lstat(self.path, dir_fd=self.directory)
        except (OSError, ValueError):
            return None

    def identify(self) -> Identity | None:
        status = self.read_status()
        return (status.st_dev, status.st_ino) if status else None

    def is_kind(self, has_mode: Callable[[int], bool]) -> bool:
        status = self.read_status()
        return status is not None and has_mode(status.st_mode)

    def split(self) -> tuple[_Place, str]:
        """Return the directory that has the entry, and its name there."""
        parent, name = os.path.split(str(self.path).rstrip(os.sep))
        return _Place(os.path.join(parent, os.curdir), self.directory), name  # noqa: PTH118 - pathlib drops the dot

    def follow(self) -> _Place:
        """Return where symbolic links lead, even if nothing is there."""
        place = self
        for _ in range(MAX_LINKS):
            if isinstance(place.path, int) or not place.is_kind(stat.S_ISLNK):
                break
            target = os.readlink(place.path, dir_fd=self.directory)
            place = _Place(Path(place.path).parent / target, self.directory)
        return place


class _Guard:
    """Decides which calls would change a folder. Mutable.

    :ivar stopped: What the first such call would have done; empty if there was none.
    """

    def __init__(self, folder: Path, allows_harmless: bool) -> None:
        self.stopped = ""
        self._folder = folder.absolute()
        self._allows_harmless = allows_harmless
        self._protected: dict[Identity | None, str] = {}
        """The relative paths of the protected entries, also by the identities of their links' targets."""
        self._holders: set[Identity | None] = set()
        """The directories and links through which those are reached."""
        self._directories: dict[Identity | None, str] = {}
        self._added_directories: set[str] = set()
        """The directories that were allowed, and had no identity yet."""
        self._scan()

    def _scan(self) -> None:
        entries = {name: entry.is_dir(follow_symlinks=False) for name, entry in scan_folder(self._folder).items()}
        holders = {self._folder}
        for name, is_directory in (entries | {"": True}).items():
            path = self._folder / name
            target = Path(os.path.realpath(path))
            if is_directory:
                self._directories[_Place(target).identify()] = name
            if self._protects(name, is_directory):
                self._protected |= {_Place(end).identify(): name for end in (path, target)}
                holders |= {*path.parents, *target.parents}
        self._holders = {_Place(holder).identify() for holder in holders} - {None}
        self._protected.pop(None, None)

    def _protects(self, name: str, is_directory: bool) -> bool:
        if "__pycache__" in name.split("/"):  # importing a module that lies in the folder writes there
            return False
        if not self._allows_harmless:
            return True
        if is_directory:
            return has_searched_name(name)
        return name == CARD_FILE or name.startswith(f"{input_files.FOLDER}/") or not is_harmless(name)

    def on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Raise `_Stop` if this audit event announces a change of the folder."""
        match event:
            case "open" if arguments[2] & WRITING_FLAGS and not isinstance(arguments[0], int):
                self._on_open(_Place(arguments[0], _opening_in.get()), arguments[2])
            case "_winapi.CopyFile2":
                self._on_open(_Place(arguments[1]), os.O_CREAT)
            case "os.truncate" | "os.chflags" | "os.setxattr" | "os.removexattr":
                self._on_alter(_Place(arguments[0]))
            case "os.chmod" | "os.chown" | "os.utime":
                self._on_alter(_Place(arguments[0], arguments[-1]))
            case "os.remove" | "os.rmdir" | "shutil.rmtree":
                self._on_remove(_Place(*arguments), "remove")
            case "os.mkdir":
                self._on_create(_Place(arguments[0], arguments[-1]), is_directory=True)
            case "os.symlink" | "solvent.mknod":
                self._on_create(_Place(*arguments[-2:]))
            case "os.link":
                source, target, source_directory, target_directory = arguments
                self._on_alter(_Place(source, source_directory))
                self._on_create(_Place(target, target_directory))
            case "os.rename":
                source, target, source_directory, target_directory = arguments
                self._on_rename(_Place(source, source_directory), _Place(target, target_directory))

    def _on_open(self, place: _Place, flags: int) -> None:
        if flags & os.O_CREAT:
            self._on_create(place.follow())
        # An existing file is then not opened. Opening a directory can only make a file without a name.
        if not flags & os.O_EXCL and not place.follow().is_kind(stat.S_ISDIR):
            self._on_alter(place)

    def _on_alter(self, place: _Place) -> None:
        for identity in (place.identify(), place.follow().identify()):
            if identity in self._protected:
                self._stop("change", self._protected[identity])

    def _on_remove(self, place: _Place, verb: str) -> None:
        identity = place.identify()
        if identity in self._protected or identity in self._holders:
            self._stop(verb, self._protected.get(identity, self._directories.get(identity, "")))

    def _on_rename(self, source: _Place, target: _Place) -> None:
        if source.identify() is not None:
            self._on_remove(source, "move")
            self._on_remove(target, "replace")
            self._on_create(target)

    def _on_create(self, place: _Place, is_directory: bool = False) -> None:
        if place.identify() is not None:  # as with ``makedirs(folder, exist_ok=True)``
            return
        parent, base_name = place.split()
        added = {_Place(self._folder / name).identify(): name for name in tuple(self._added_directories)}
        directory = parent.identify()
        parent_name = self._directories.get(directory, added.get(directory))
        if directory is None or parent_name is None:
            return
        name = Path(parent_name, base_name).as_posix()
        if self._protects(name, is_directory):
            self._stop("add", name)
        if is_directory:
            self._added_directories.add(name)

    def _stop(self, verb: str, name: str) -> None:
        change = f"{verb} {quote(name)} in the folder" if name else f"{verb} the folder"
        self.stopped = self.stopped or change
        raise _Stop(f"solvent verify does not let a file {change}")
