"""What the reader of a folder brings to `solvent verify`, and what the comparison with a task leaves for a replay."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


@dataclass(frozen=True)
class Options:
    """The options of those names. ``source`` is ``--task``, and ``arguments`` are the words after ``--``."""

    source: Path | None = None
    spot_check: int | None = None
    replay: str | None = None
    data: Path | None = None
    base: Path | None = None
    """A file, a folder, or a model's name on the Hugging Face Hub."""
    allowed: Collection[str] = ()
    threads: int = 1
    arguments: tuple[str, ...] = ()
    accept: Collection[str] = ()

    @property
    def rows(self) -> Path | None:
        """The rows to score. With a replay, ``data`` has the training samples instead."""
        return None if self.replay else self.data

    @property
    def base_file(self) -> Path | None:
        """The ``base``, if it is a file, and so may be a task's state."""
        return self.base if self.base and self.base.is_file() else None


@dataclass(frozen=True)
class TaskOutcome:
    """What ``--task`` gave. A replay takes from its bundles only what has the certified roots.

    :ivar shards: The bundles of a training in shards, by task, in training order.
    :ivar has_score: Whether a certified score is of the reader's rows.
    :ivar measured: The model's metrics on the reader's test rows.
    :ivar has_changed_folder: Whether the file wrote into the folder. A replay would blame the publisher for that.
    """

    training: Bundle | None = None
    shards: Mapping[bytes, Bundle] = field(default_factory=dict)
    has_score: bool = False
    measured: Mapping[str, float] = field(default_factory=dict)
    has_changed_folder: bool = False
