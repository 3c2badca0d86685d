"""Running an evaluation's program on this machine, with a folder's weights and the workers' kernels."""

from __future__ import annotations

import numpy as np
import torch
from torch import Tensor, nn

from solvent.certificates import Verified
from solvent.certificates.findings import show_some
from solvent.certificates.weights import MODEL_PREFIX, Leaf
from solvent.formats.evaluation_format import COLUMNS, KEEP, TABLE_PREFIX
from solvent.formats.half_precision import split_name
from solvent.ml.capture.evaluation.config import EvaluationConfig
from solvent.ml.capture.evaluation.programs import list_batches, list_tensors
from solvent.ml.capture.trace.tracer import TORCH_DTYPES
from solvent.ml.certificates.folder_tensors import map_model, map_published
from solvent.ml.certificates.loading import HALF_DTYPES, CannotLoad
from solvent.ml.certificates.rounding import Distance, measure_distance
from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.progress import stage
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.job import standalone_job
from solvent.ml.training.proof import state_layout
from solvent.ml.training.tensors import Tensors, layout_of
from solvent.runtime.commitments import tensor_root


def name_tensor(state_name: str, leaf: Leaf) -> str:
    """Return a model's own name for a tensor of a state."""
    return split_name(state_name, leaf.dtype, leaf.shape)[0].removeprefix(MODEL_PREFIX)


def take_as_settled(tensor: Tensor | None, state_name: str, leaf: Leaf) -> np.ndarray | None:
    """Return a model's tensor as a state holds it, if it is the one that a leaf commits to."""
    if tensor is None:
        return None
    half_format = split_name(state_name, leaf.dtype, leaf.shape)[1]
    dtype = HALF_DTYPES[half_format] if half_format else TORCH_DTYPES.get(leaf.dtype, torch.int32)
    if tensor.shape != (leaf.shape[:-1] if half_format else leaf.shape):
        return None
    content = tensor.detach().cpu().to(dtype).contiguous().reshape(-1).view(torch.uint8).numpy()
    if tensor_root(content.data) != leaf.root:
        return None
    return content.view(DTYPES[leaf.dtype]).reshape(leaf.shape)


def is_rounded(tensor: Tensor | None, state_name: str, published: Tensors) -> bool:
    """Return whether a model's tensor is the ``published`` one of that name, up to float32's rounding."""
    if tensor is None or tensor.dtype != torch.float32 or state_name not in published:
        return False
    return measure_distance(state_name, tensor.detach().cpu().numpy(), published[state_name]) <= Distance.ROUNDING


def restore_omitted(verified: Verified, model: nn.Module) -> tuple[Tensors, list[str]]:
    """Take the tensors that a folder leaves out, such as an adapter's base, from a model.

    :returns: Those that have the certified values, by their names in the state, and the names of the others.
    """
    tensors = list_tensors(model)
    published = map_published(verified)
    restored = {}
    foreign = []
    for state_name, leaf in sorted(verified.weights.omitted.items()):
        name = name_tensor(state_name, leaf)
        array = take_as_settled(tensors.get(name), state_name, leaf)
        if array is None and is_rounded(tensors.get(name), state_name, published):
            array = published[state_name]
        if array is None:
            foreign.append(name)
        else:
            restored[state_name] = array
    return restored, foreign


def compute_tables(verified: Verified, config: EvaluationConfig, bundle: Bundle, threads: int) -> dict[str, bytes]:
    """Return the results that an evaluation's ``bundle`` gives with a folder's weights, as `Score.tables` has them.

    :raises CannotLoad: The bundle's model has other tensors than the folder's.
    """
    layout = state_layout(bundle.programs.first)
    weights = map_model(verified) | restore_omitted(verified, config.model)[0]
    needed = {name: kind for name, kind in layout.items() if name.startswith(MODEL_PREFIX)}
    differing = sorted({name.removeprefix(MODEL_PREFIX) for name, _ in needed.items() ^ layout_of(weights).items()})
    if differing:
        raise CannotLoad(f"your file's model has other tensors, or another base: {show_some(differing)}")
    return run_scoring(config, bundle, weights, threads)


def run_scoring(config: EvaluationConfig, bundle: Bundle, weights: Tensors, threads: int) -> dict[str, bytes]:
    """Return the results that an evaluation's ``bundle`` gives with these tensors of its state."""
    layout = state_layout(bundle.programs.first)
    zeros = {name: np.zeros(shape, DTYPES[dtype]) for name, (dtype, shape) in layout.items() if name not in weights}
    executor = StepExecutor(bundle.programs, threads)
    executor.load(zeros | weights)
    job = standalone_job(bundle.programs, (KEEP,))
    batches = list_batches(config)
    with stage("computing the score", len(batches), "batches") as advance:
        for step, rows in enumerate(batches):
            executor.advance(job, step, config.rows.data.take(rows).fields, [1.0])
            advance(step + 1)
    state = executor.view_state()
    return {column: state[TABLE_PREFIX + column].tobytes() for column in COLUMNS[config.scorer]}
