"""The Python side of ``web/engine/worker.js``: the self-tests, and calls with JSON."""

from __future__ import annotations

import json
import pkgutil
from collections.abc import Callable

import solvent
from solvent.ml.exact import selftest
from solvent.ml.exact.backend import KernelMismatch
from solvent.runtime.known_answers import validate_library
from web.adapters.errors import KernelsUnusable
from web.python.json_depth import limit_json_depth

limit_json_depth()


def run_self_tests() -> str:
    """Return the value of ``Engine.ready``. Raises `WrongLibrary` if not even signatures can be checked."""
    validate_library()
    return json.dumps({"version": solvent.__version__, "cannotReplay": _find_replay_obstacle()})


def _find_replay_obstacle() -> dict[str, str] | None:
    try:
        from solvent.ml.exact.kernels import CpuBackend

        selftest.check(CpuBackend())
    except KernelsUnusable as error:
        cause = str(error)
        return {"reason": error.reason, "message": f"{cause[0].upper()}{cause[1:]}."}
    except KernelMismatch:
        return {"reason": "self-test", "message": "This browser computes wrong bits in the kernels' self-test."}
    return None


def call(target: str, request: str, post_event: Callable[[str], None]) -> str:
    """Call ``module:function`` with a request and a function that emits events, and return its result."""

    def emit(event: object) -> None:
        post_event(json.dumps(event, allow_nan=False))

    return json.dumps(pkgutil.resolve_name(target)(json.loads(request), emit), allow_nan=False)
