"""What `solvent.train` does with a library's trainer, tested on both backends through public names."""

from tests.support.backends import backend, steps_run

__all__ = ["backend", "steps_run"]
