"""Python state in the user's installed packages that changes a later step, such as the counter of a warm-up.

The compiler neither restores nor refuses it: that would change the programs of paid tasks. So its own runs of the step
advance this state, which shows the variables to look at. Most trainings have none, and need no further run.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from typing import Any

from solvent.ml.capture.host.python_state import Place, PythonState
from solvent.ml.capture.user_step.eager import Batch, Trainable
from solvent.ml.capture.validate.counters import PYTHON_STATE, StepVariables, find_changed, name_variables
from solvent.ml.capture.validate.diagnosis import find_python_state, trying
from solvent.ml.capture.validate.samples import take_trial
from solvent.ml.training.datasets.data import Dataset


class InstalledState:
    """The state that some objects lead to only through installed packages, as it is before their step runs."""

    def __init__(self, roots: Sequence[Any]) -> None:
        local = {id(place.holder) for place in PythonState(roots).places}
        self._state = PythonState(roots, enters_installed=True)
        self._state.places = [place for place in self._state.places if id(place.holder) not in local]
        self._start = StepVariables.take(self._state, ())
        self._chances = self._state.read_chances()

    def find_cause(self, training: Trainable, batch: Dataset) -> str | None:
        """Describe such state that the step depends on, with a workaround. All state is left as it is."""
        now = StepVariables.take(self._state, ())
        start = self._start.variables
        changed = [(place, key) for place in start for key in _list_changed(place, start[place], now.variables[place])]
        changed += self._start.find_tensor_strides(now)

        moving = PythonState(())
        moving.schedulers = [place for place in self._state.schedulers if place in start]
        moving.places = list(dict.fromkeys([*(place for place, _ in changed), *moving.schedulers]))
        drawn = [generator for generator in self._state.list_drawn(self._chances) if generator not in moving.chances]
        moving.chances += drawn
        if not moving.places and not drawn:
            return None

        suspects = PYTHON_STATE.format(name_variables(changed) or "a scheduler or a random generator")
        with moving.restoring():
            try:
                trial = take_trial(training, batch)
                results = [_run_step(training, trial, moving)]
                for place in moving.places:
                    place.restore(start[place])
                if cause := find_python_state(training, trial, (), nullcontext(), state=moving):
                    return cause
                results.append(_run_step(training, trial, moving))
                # Recording a loader runs the model before the compiler does, perhaps beyond the end of a warm-up.
                for (place, key), stride in self._start.find_strides(now).items():
                    if type(stride) is int and stride > 0:
                        place.write(key, min(0, start[place][key]))
                results.append(_run_step(training, trial, moving))
            except Exception:  # whatever the user's code raises: the step has run with other values of this state
                return suspects
        return suspects if len(set(results)) > 1 else None


def _list_changed(place: Place, before: Mapping[Any, Any], now: Mapping[Any, Any]) -> list[Any]:
    """Return the keys of the variables that have changed, or that count in place. A list has the key None."""
    keys = find_changed(before, now) + [key for key in now if type(now[key]) is itertools.count]
    keys += before.keys() - now.keys()
    return [None] if keys and place.is_list else keys


def _run_step(training: Trainable, batch: Batch, state: PythonState) -> float | None:
    """Return the step's fingerprint, with None for NaN, which would not equal itself."""
    with trying(training), state.restoring():
        fingerprint = training.fingerprint(batch, ())
    return None if math.isnan(fingerprint) else fingerprint
