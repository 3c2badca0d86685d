"""`verify_by_replay`: verifying a folder without trusting any chain."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from solvent.certificates import Unconfirmed, Verified
from solvent.certificates.verifying import verify_unanchored
from solvent.machine.resources import MAX_THREADS, count_cores
from solvent.ml.certificates.options import answer_options
from solvent.ml.certificates.reader_inputs import Options


def verify_by_replay(
    folder: Path | str,
    *,
    base: Path | str | None = None,
    allow: Collection[str] = (),
    threads: int | None = None,
    accept: Collection[str] = (),
    accept_unconfirmed: bool = False,
) -> Verified:
    """Verify a folder by computing all its tasks and scores again, as ``solvent verify --replay all`` does.

    That shows only that the folder's programs, on its stated inputs, give its files. It does not show that they are
    the training that the publisher describes. The other parameters and the errors are those of `solvent.verify_folder`.

    :param base: The base model, if the folder leaves it out: a file, a folder, or a hub name to download.
    :param threads: Default: one for each core.
    """
    allowed = {Path(name).as_posix() for name in ([allow] if isinstance(allow, str) else allow)}
    options = Options(
        replay="all",
        base=None if base is None else Path(base),
        allowed=allowed,
        threads=threads or min(count_cores(), MAX_THREADS),
    )
    verified = verify_unanchored(Path(folder), allowed, accept)
    with verified.findings.doubting_errors():
        answer_options(verified, options)
    if not verified.ok and not accept_unconfirmed:
        raise Unconfirmed(verified)
    return verified
