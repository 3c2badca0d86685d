"""The start of a local run (`solvent task run`): from scratch, from a state file, or from a task's final state."""

from __future__ import annotations

from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.ml import training
from solvent.ml.backend.inputs.start_state import Start, fit_to_state
from solvent.ml.submitter.inputs.schedule_parts import choose_part, choose_steps
from solvent.ml.submitter.inputs.start_state import choose_start, fetch_base_state

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.local import StepRange


def choose_local_start(url: str, bundle: Bundle, start: Start) -> tuple[Bundle, StepRange]:
    """Return the bundle, steps and start state of a local run. ``url`` is a node's. Raises `SolventError`."""
    source = start.before
    if isinstance(source, bytes):
        with Client(url) as client:
            fitted = choose_start(client, bundle, start)
            part = choose_part(client, bundle, start)
            state = fetch_base_state(client, source, "continue that instead of the task")
        return fitted, training.local.StepRange(part.first_step, part.first_step + part.steps, state)

    first, end = choose_steps(bundle.record.steps, start)
    if source is None:
        return bundle, training.local.StepRange(first, end, bundle.start)
    try:
        state = training.weights.weight_cache.read_shared(source)
    except training.tensors.ArtifactError as error:
        raise training.tensors.ArtifactError(f"{source} holds no state: {error}") from None
    fitted = fit_to_state(bundle, start, training.tensors.layout_of(state), f"the state in {source}")
    return fitted, training.local.StepRange(first, end, state)
