"""What a training in shards was begun with. It holds for whoever goes on, however little is typed then: an option that
is left out must neither publish the samples nor lift the bound of the fee."""

from __future__ import annotations

import json
from pathlib import Path
from typing import NamedTuple

from solvent.ml.submitter.errors import WrongRequest
from solvent.ml.training.atomic_files import write_atomically

AGREED_FILE = "agreed.json"


class Agreed(NamedTuple):
    """How a training is divided, who may read it, and the ``most`` units that it may cost."""

    shards: int
    rounds: int
    steps: int
    readers: tuple[str, ...]
    price_limit: int | None
    most: int

    @classmethod
    def read(cls, folder: Path) -> Agreed:
        """From a workload's folder. Raises `WrongRequest`."""
        try:
            found = cls(**json.loads((folder / AGREED_FILE).read_bytes()))
        except (OSError, ValueError, TypeError) as error:
            raise WrongRequest(f"{folder / AGREED_FILE} cannot be read ({error}): restore it, or begin anew") from None
        return found._replace(readers=tuple(found.readers))

    def write(self, folder: Path) -> None:
        write_atomically(folder / AGREED_FILE, json.dumps(self._asdict()).encode())

    def require_same(self, **asked: int | None) -> None:
        """Raises `WrongRequest` for a figure that is given, and is another one."""
        for name, value in asked.items():
            if value not in (None, getattr(self, name)):
                raise WrongRequest(
                    f"this training began with {getattr(self, name)} {name}, and cannot go on with {value}"
                )
