"""``accept``: refusing a training that is known to differ from its script, unless the user names the difference.

The names are no part of a training's identity, so a call that adds one does not pay again.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from solvent.ml.errors import InvalidRequest, KnownDifference
from solvent.ml.training.differences import Difference, Kind

NOTHING_TRAINED = "Solvent may not do what your script says, so nothing was trained or paid."
OWN_LOOP = "If you have written the loop, `with solvent.record(...)` certifies it on this machine, and guesses nothing."


def read_accept(accept: str | Iterable[str], certifies: bool = False) -> frozenset[Kind]:
    """Return the kinds that a call allows: its names, and `Kind.FOLDER` unless it ``certifies`` a folder.

    :raises InvalidRequest: for an unknown name.
    """
    names = list(accept) if isinstance(accept, Iterable) and not isinstance(accept, str) else [accept]
    for name in names:
        if name not in list(Kind):
            raise InvalidRequest(f"`accept` has {name!r}; it takes one or several of {', '.join(Kind)}")
    return frozenset(map(Kind, names if certifies else [*names, Kind.FOLDER]))


def require_accepted(
    differences: Iterable[Difference], accepted: Collection[Kind], outcome: str = NOTHING_TRAINED
) -> None:
    """Raise `KnownDifference` with all differences that are not ``accepted``, after a sentence on the ``outcome``."""
    refused = [difference for difference in dict.fromkeys(differences) if difference.kind not in accepted]
    if refused:
        lines = (f'- {text} To allow it, give `accept="{kind}"`.' for kind, text in refused)
        advice = [OWN_LOOP] if any(kind is Kind.LOOP for kind, _ in refused) else []
        raise KnownDifference("\n".join((outcome, *lines, *advice)))
