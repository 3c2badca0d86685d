"""Runtime versions: which code executes the blocks of each version number.

- A *sealed* version has an archive, which never changes. Users' chains run nothing else.
- Version 3 is no runtime of its own. Release 0.2.0 used that number for rehearsals on development and test chains, so
  there it is version 2 for ever. Version 2 allows a vote only for 3, so on all other chains such a vote enacts 4.
- The code in `solvent.runtime` is the *draft* of the next version. It runs only on request, under a number derived from
  its sources: a build with any other draft does not know that number, and stops instead of forking.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from functools import cache, partial
from importlib import import_module
from types import ModuleType
from typing import Any, ParamSpec, TypeVar, cast

from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import system
from solvent.runtime.releases import DIGESTS, DRAFT_VARIABLE, SHARED
from solvent.runtime.releases.archives import FOLDER, digest_of, import_sealed
from solvent.runtime.releases.sealed_names import draft_name, renames_since, sealed_name
from solvent.runtime.state import State

P = ParamSpec("P")
T = TypeVar("T")

DRAFT_PACKAGE = "solvent.runtime"
REHEARSED = 2
"""The runtime that executes blocks of version `system.REHEARSAL`."""

DRAFT_NAME_VARIABLE = "SOLVENT_DRAFT_NAME"
"""Numbers the draft by a name instead of its sources. The number is in the state, so it seeds all draws."""


class UnknownRules(SolventError):
    """The chain needs a runtime that this process does not run. Neither its blocks nor their senders are at fault."""


def newest_sealed() -> int:
    """Return the highest sealed version: the most that nodes and workers announce."""
    return max(DIGESTS)


def newest_version() -> int:
    """Return the version that a new chain runs: the highest sealed one, or the draft's on request."""
    return draft_version() if is_draft_requested() else newest_sealed()


def next_version(version: int) -> int:
    """Return the number of the runtime after ``version``, whether it exists yet or not."""
    return version + 2 if version + 1 == system.REHEARSAL else version + 1


def resolve(state: State, version: int) -> int:
    """Return the version that a vote or a plan for ``version`` enacts on the chain with this state."""
    return next_version(REHEARSED) if version == system.REHEARSAL and not system.allows_rehearsal(state) else version


def is_released(version: int) -> bool:
    """Return whether a sealed runtime executes blocks of this version."""
    return version in DIGESTS or version == system.REHEARSAL


def is_known(version: int) -> bool:
    """Return whether this process can execute blocks of this version."""
    return is_released(version) or version == newest_version()


def release_of(version: int) -> str:
    """Return the first release with this runtime. Release 0.2.0 asks for "0.N.0" when it meets version N."""
    return f"0.{version}.0"


def is_draft_requested() -> bool:
    """Return whether this process was asked to run the draft."""
    return os.environ.get(DRAFT_VARIABLE) == "1"


@cache
def draft_version() -> int:
    """Return the version number of this build's draft. Any edit of a module of the runtime changes it,
    unless `DRAFT_NAME_VARIABLE` is set."""
    root = FOLDER.parent
    paths = (path for path in root.rglob("*.py") if FOLDER not in path.parents)
    name = os.environ.get(DRAFT_NAME_VARIABLE)
    sources = {"": name} if name else {path.relative_to(root).as_posix(): path.read_text("utf-8") for path in paths}
    return system.FIRST_DRAFT + int(digest_of(sources), 16) % system.FIRST_DRAFT


def worker_version(chain_version: int) -> int:
    """Return the version that a worker of this build declares on a chain that runs ``chain_version``."""
    is_own_draft = system.is_draft(chain_version) and chain_version == draft_version()
    return system.RULES_VERSION if is_own_draft else newest_sealed()


def describe_version(version: int) -> str:
    """Return a runtime version for display."""
    if system.is_draft(version):
        return f"draft {version} (for throw-away chains)"
    return f"version {version}" + (" (a rehearsal)" if version == system.REHEARSAL else "")


def advise(version: int) -> str:
    """Return what to do about a version that this process does not know."""
    if not system.is_draft(version):
        return f"install Solvent {release_of(version)} or a later one"
    if version == draft_version():
        return f"run this build with solvent --draft-runtime, or with {DRAFT_VARIABLE}=1"
    return "use the build that has this draft, or start over with solvent purge-chain"


def import_runtime(version: int, name: str) -> ModuleType:
    """Import a module of the runtime that executes blocks of this version. Raises `UnknownRules`, `DamagedRuntime`.

    The module and its attributes go by today's names in every version (`sealed_names`).
    """
    if is_released(version):
        archive = _archive_of(version)
        if any(renamed.startswith(f"{name}:") for renamed in renames_since(archive)):
            return cast(ModuleType, _TranslatedModule(archive, name))
        return import_sealed(archive, sealed_name(archive, name))
    if is_known(version):
        return import_module(f"{DRAFT_PACKAGE}.{name}")
    raise UnknownRules(
        f"the chain needs runtime {describe_version(version)}, and this release has versions up to {newest_sealed()}: "
        f"{advise(version)}. This node's data is intact"
    )


def as_of(version: int, function: Callable[P, T]) -> Callable[P, T]:
    """Return a function of the runtime as a chain of that version has it, so that the draft changes no quoted price.

    It takes, returns and raises the classes of `solvent.runtime`. Chains of version 1 get the function of version 2,
    which covers both; those of a version that is not sealed here get ``function`` itself.
    """
    if not is_released(version):
        return function
    archive = _archive_of(max(version, REHEARSED))
    to_sealed = partial(_find_in_archive, archive)
    to_draft = partial(_find_in_draft, archive)

    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        sealed_function = to_sealed(function)
        try:
            result = sealed_function(*_convert(args, to_sealed), **kwargs)
        except SolventError as error:
            error.__class__ = to_draft(type(error))
            raise
        return cast(T, _convert(result, to_draft))

    return call


def name_in_runtime(definition: Any) -> str:
    """Return the name of a class or function within its runtime, such as ``pallets.tasks.calls:submit``."""
    module = re.sub(r"^solvent\.runtime\.(releases\.v\d+\.)?", "", definition.__module__)
    return f"{module}:{definition.__name__}"


class _TranslatedModule:
    """A sealed module under today's names. Mutable: setting an attribute sets the sealed module's.

    Aliases in the module itself could overwrite a global that its code uses.
    """

    def __init__(self, archive: int, module: str) -> None:
        vars(self).update(_archive=archive, _module=module)

    def __getattr__(self, name: str) -> Any:
        module, attribute = _locate(self._archive, f"{self._module}:{name}")
        return getattr(module, attribute)

    def __setattr__(self, name: str, value: Any) -> None:
        module, attribute = _locate(self._archive, f"{self._module}:{name}")
        setattr(module, attribute, value)


def _archive_of(version: int) -> int:
    """Return the version of the archive that executes blocks of a released version."""
    return REHEARSED if version == system.REHEARSAL else version


def _locate(archive: int, name: str) -> tuple[ModuleType, str]:
    """Return the sealed module that has one of today's definitions, and the definition's name in it."""
    module, attribute = sealed_name(archive, name).split(":")
    return import_sealed(archive, module), attribute


def _find_in_archive(archive: int, definition: Any) -> Any:
    """Return an archive's counterpart of one of today's classes or functions."""
    name = name_in_runtime(definition)
    if name.partition(":")[0] in SHARED:
        return definition
    module, attribute = _locate(archive, name)
    return getattr(module, attribute)


def _find_in_draft(archive: int, kind: type) -> Any:
    """Return today's counterpart of a class that an archive uses."""
    module, attribute = draft_name(archive, name_in_runtime(kind)).split(":")
    return getattr(import_module(f"{DRAFT_PACKAGE}.{module}"), attribute)


def _convert(value: Any, counterpart: Callable[[type], Any]) -> Any:
    """Return a record, or a tuple with records, in the classes of another runtime."""
    if isinstance(value, Record):
        return decode(encode(value), counterpart(type(value)))
    if type(value) is tuple:
        return tuple(_convert(item, counterpart) for item in value)
    return value
