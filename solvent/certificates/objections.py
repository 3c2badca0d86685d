"""What a check has found against a folder, and a reader may accept by name."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from solvent.certificates.evidence import NotChecked, quote

OTHER_TRAINING = "other-training"
OVERLAP = "overlap"
DEVELOPMENT = "development"
OLD_BLOCK = "old-block"
UNAUDITED = "unaudited"
NAMES = (OTHER_TRAINING, OVERLAP, DEVELOPMENT, OLD_BLOCK, UNAUDITED)
AGAINST_CHAIN = (DEVELOPMENT, OLD_BLOCK)
"""With these, the chain's blocks may be forged."""
AGAINST_WITNESSES = (*AGAINST_CHAIN, UNAUDITED)
"""A reader who computes a claim again needs no chain and no verifier, so that lifts these."""


@dataclass(frozen=True)
class Objection:
    """A finding that leaves a claim unconfirmed, unless the reader accepts its ``name``.

    :ivar summary: A clause for the verdict's first line.
    :ivar reason: The details, in sentences.
    """

    name: str
    subject: str
    summary: str
    reason: str

    @property
    def advice(self) -> str:
        """The reason, and what the reader can do about it."""
        replay = "Replay all of the folder, or accept" if self.name in AGAINST_WITNESSES else "Accept"
        return f"{self.reason} {replay} that with --accept {self.name}."


def read_accept(accept: Iterable[str]) -> frozenset[str]:
    """Return the names that a reader accepts. Raises `NotChecked` for one that is not in `NAMES`."""
    names = [accept] if isinstance(accept, str) else list(accept)
    for name in names:
        if name not in NAMES:
            raise NotChecked(f"`accept` has {quote(str(name))}; the names are {', '.join(NAMES)}")
    return frozenset(names)
