"""What `solvent.train` and `solvent.evaluate` do with a plain model, tested on both backends through public names."""

from tests.support.backends import backend, steps_run

__all__ = ["backend", "steps_run"]
