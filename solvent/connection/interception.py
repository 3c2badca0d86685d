"""The place where `solvent verify --task` takes over the calls of a publisher's file, so that none reaches a network.

The stand-in is global, and not a context variable, since a script may call Solvent from any thread.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple, Self

from solvent.runtime.errors import SolventError

NO_NODE = "http://127.0.0.1:0"
"""The address that an intercepted file and its child processes get. Nothing can listen on port 0."""


class Intercepted(SolventError):
    """A file that `solvent verify` runs has made a call that needs a network."""

    def __init__(self) -> None:
        super().__init__(
            "it asks for a node, and gets none during a verification. A script may call solvent.train, "
            "solvent.record, solvent.evaluate, SolventLM and solvent.dev; for solvent.submit, pass the task file that "
            "it submits"
        )


class TrainArguments(NamedTuple):
    """A call of `solvent.train`.

    :ivar objects: Its first four arguments.
    :ivar loop: The `LibraryLoop` of a trainer; None for a plain call.
    :ivar settings: The keywords that describe the training.
    """

    objects: tuple[Any, Any, Any, Any]
    loop: Any
    settings: Mapping[str, Any]
    request: Any
    advance: bool


class AbsentChain:
    """What `solvent.dev` returns in place of a `DevChain`."""

    def __init__(self, base_path: Any, genesis_hash: bytes) -> None:
        self.url = NO_NODE
        self.base_path = base_path
        self.genesis_hash = genesis_hash

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Do nothing, since no chain runs."""


class StandIn:
    """Answers in place of the network. This one refuses: reading a task file must not train."""

    genesis_hash = bytes(32)
    columns: Any = None
    """The `ColumnNames` of the latest training."""

    def train(self, arguments: TrainArguments) -> Any:
        """Return what `solvent.train` does."""
        raise Intercepted

    def evaluate(self, configs: Sequence[Any]) -> list[Any]:
        """Return an `Evaluation` for each `EvaluationConfig` of one model."""
        raise Intercepted


_active: list[StandIn] = []


def get_stand_in() -> StandIn | None:
    """Return what answers Solvent's calls now; None if the network does."""
    return _active[-1] if _active else None


@contextmanager
def standing_in(stand_in: StandIn) -> Iterator[None]:
    """Let ``stand_in`` answer Solvent's calls in this block. No client reaches a node meanwhile."""
    _active.append(stand_in)
    try:
        yield
    finally:
        _active.pop()
