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
from functools import cache
from importlib import import_module
from types import ModuleType
from typing import Any, ParamSpec, TypeVar, cast

from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import system
from solvent.runtime.releases import DIGESTS, DRAFT_VARIABLE, SHARED
from solvent.runtime.releases.archives import FOLDER, digest_of, import_sealed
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
    """Import a module of the runtime that executes blocks of this version. Raises `UnknownRules`, `DamagedRuntime`."""
    if is_released(version):
        return import_sealed(REHEARSED if version == system.REHEARSAL else version, name)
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
    module = import_runtime(max(version, REHEARSED), _inner_name(function))
    package = module.__name__.removesuffix(f".{_inner_name(function)}")

    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        try:
            result = getattr(module, function.__name__)(*_convert(args, package), **kwargs)
        except SolventError as error:
            error.__class__ = _class_in(type(error), DRAFT_PACKAGE)
            raise
        return cast(T, _convert(result, DRAFT_PACKAGE))

    return call


def _convert(value: Any, package: str) -> Any:
    """A record, or a tuple with records, in the classes of another runtime."""
    if isinstance(value, Record):
        return decode(encode(value), _class_in(type(value), package))
    return tuple(_convert(item, package) for item in value) if type(value) is tuple else value


def _class_in(kind: type, package: str) -> Any:
    name = _inner_name(kind)
    return kind if name in SHARED else getattr(import_module(f"{package}.{name}"), kind.__name__)


def _inner_name(definition: Any) -> str:
    """The module of a class or function within its runtime: ``pallets.tasks.calls``."""
    return re.sub(r"^solvent\.runtime\.(releases\.v\d+\.)?", "", definition.__module__)
