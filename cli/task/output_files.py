"""Writing a run's files to paths that its user may not have named, without losing what is there."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click
from click.core import ParameterSource

from solvent.certificates.folder import hash_file
from solvent.cli.output import warn
from solvent.machine.atomic_files import write_atomically
from solvent.ml.submitter.run import Run


def is_out_named() -> bool:
    """Return whether the running command got ``--out``, which allows it to overwrite that file."""
    return click.get_current_context().get_parameter_source("out") is not ParameterSource.DEFAULT


@contextmanager
def keeping_foreign(run: Run, path: Path, is_named: bool = False) -> Iterator[None]:
    """Back up the file that this block overwrites, unless the user has named it, or the run has written it."""
    from solvent.ml.training.saved_models.folder_update import back_up  # it needs NumPy

    written = run.folder / f"written{path.suffix}.sha256"
    if not is_named and path.is_file() and not (written.is_file() and written.read_text("ascii") == hash_file(path)):
        warn(f"{path} is replaced. The earlier file is in {back_up(path.parent, [path.name])}")
    yield
    if not is_named:
        write_atomically(written, hash_file(path).encode())
