"""Invalid dispute moves, for adversaries whose answers contradict their earlier commitments."""

from __future__ import annotations

from typing import Any

from solvent.runtime.codec import replace
from solvent.runtime.pallets import disputes

NONSENSE = b"\xee" * 32


def garble(play: disputes.Play) -> disputes.Play:
    """Corrupt a move's first field: a root, a chunk, registers, or the first revealed node."""
    name = play.move.__struct_fields__[0]
    value: Any = getattr(play.move, name)
    changes: dict[str, Any] = {name: (NONSENSE, *value[1:]) if isinstance(value, tuple) else NONSENSE + value[32:]}
    return replace(play, move=replace(play.move, **changes))
