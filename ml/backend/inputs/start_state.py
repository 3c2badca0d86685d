"""The state that a continued or fine-tuned task starts from, and fitting a bundle to it."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from solvent.formats.half_precision import find_halves
from solvent.formats.model_format import read_format, with_format
from solvent.ml import training
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.backend.trained_state import MODEL
from solvent.ml.errors import IncompatibleStart, InvalidRequest
from solvent.runtime import codec
from solvent.runtime.codec import encode
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Layout


@dataclass(frozen=True)
class Start:
    """Where a training starts and stops; by default from scratch, to the end of the schedule.

    Raises `InvalidRequest`.
    """

    continues: bytes | Path | None = None
    """The id of a settled task. The training starts from its final state, including the optimizer's. With the same task
    file, the schedule resumes where that task stopped. Only a local run can take the path of a state file instead."""
    fine_tunes: bytes | Path | None = None
    """The id of a settled task whose weights are used where names and shapes match. The optimizer starts afresh."""
    first_step: int | None = None
    """The step of the schedule to start at, with ``continues``."""
    until: int | None = None
    """The step of the schedule to stop at."""

    def __post_init__(self) -> None:
        if self.continues is not None and self.fine_tunes is not None:
            raise InvalidRequest("`continues` starts from the whole state, `fine_tunes` from the weights: give one")
        if self.first_step and self.continues is None:
            raise InvalidRequest("`first_step` needs `continues`: training from scratch starts at step 0")

    @property
    def before(self) -> bytes | Path | None:
        """The task or state file that the training starts from, if any."""
        return self.fine_tunes if self.continues is None else self.continues

    @property
    def base(self) -> bytes | None:
        """The task that the training starts from, if any. Raises `InvalidRequest` for a file."""
        if isinstance(self.before, Path):
            raise InvalidRequest(f"a task starts from another task, not from a file such as {self.before}")
        return self.before


FRESH = Start()


def require_same_map(bundle: Bundle, base_id: bytes, base: TaskSpec) -> None:
    """Raise `IncompatibleStart` if the first layer was trained on another secret map of the samples."""
    is_base_mapped = any(field.name == training.bundle.MAPPED_FIELD for field in base.data.fields)
    maps = _read_maps(bundle)
    if base.data.root == bundle.record.data_root:
        return
    if not is_base_mapped and not maps:
        return
    if maps and maps == _read_maps(kept_bundle(base_id)):
        return
    base_samples = "samples of another map" if is_base_mapped else "plain samples"
    raise IncompatibleStart(
        f"the first layer of task 0x{base_id.hex()} reads {base_samples}, and this task would give it "
        f"{'mapped' if maps else 'plain'} ones: continue with the same samples, or start from scratch"
    )


def _read_maps(bundle: Bundle | None) -> dict[str, bytes]:
    """Return the secret maps of a task's samples."""
    local_tensors = bundle.home if bundle else {}
    return {name: matrix.tobytes() for name, matrix in local_tensors.items() if name.startswith(training.bundle.MAP)}


def fit_to_state(bundle: Bundle, start: Start, layout: Layout, state_label: str) -> Bundle:
    """Return the bundle with an init program that starts from a state with this ``layout``.

    :param state_label: what errors call that state.
    :raises IncompatibleStart: if the bundle cannot start from it.
    """
    bundle = bundle.with_halves(find_halves(layout))
    if start.continues is not None:
        require_fit(bundle, layout, state_label)
        return with_init(bundle, b"")

    from solvent.ml.capture.init.warm_start import find_common, inherit

    init = check_bytes(bundle.record.init)
    inherited = find_common(init, layout, [tensor.state for tensor in bundle.record.model_tensors])
    if not inherited:
        raise IncompatibleStart(f"no weight of this file matches the name and shape of one in {state_label}")
    uploaded = training.weights.start_weights.find_taken(init)
    lacking = sorted(name.removeprefix(MODEL) for name in uploaded - inherited)
    if lacking:
        raise IncompatibleStart(
            f"this file has fixed values for {', '.join(lacking)}, which {state_label} lacks, and a task starts from "
            'one state only: initialize them at random with INITIAL = {"name": (low, high)}, or an archive with '
            "--reinitialize"
        )
    inheriting_init = encode(inherit(init, layout, inherited))
    return with_init(bundle, with_format(inheriting_init, read_format(bundle.record.init)))


def require_fit(bundle: Bundle, layout: Layout, state_label: str) -> None:
    """Raise `IncompatibleStart` if a bundle trains other tensors than a state with this ``layout`` has."""
    own_layout = training.proof.state_layout(bundle.programs.first)
    for name in sorted({*own_layout, *layout}):
        if name.startswith("step.") and name not in layout and name.replace("step.", MODEL, 1) in layout:
            raise IncompatibleStart(
                f"{state_label} has no step count for {name.removeprefix('step.')!r}, which this training needs: "
                "its compiler kept none, or model or optimizer have changed. `fine_tunes` starts from its weights"
            )
        if own_layout.get(name) != layout.get(name):
            raise IncompatibleStart(
                f"{state_label} does not fit this file: {name!r} is {_describe_tensor(own_layout, name)} here, and "
                f"{_describe_tensor(layout, name)} there; keep model and optimizer as they were, or use `fine_tunes`"
            )


def _describe_tensor(layout: Layout, name: str) -> str:
    if name not in layout:
        return "missing"
    dtype, shape = layout[name]
    return f"{dtype}{list(shape)}"


def with_init(bundle: Bundle, init: bytes) -> Bundle:
    """Return the bundle with another init program, or with none."""
    return training.bundle.Bundle(bundle.folder, codec.replace(bundle.record, init=init))
