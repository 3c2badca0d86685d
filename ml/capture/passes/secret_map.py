"""``MAPPED = True``: the network trains on samples that a secret orthogonal matrix M has mixed.

The model must start with a fully connected layer. Any processing before that layer, such as scaling, runs locally. The
layer learns weights W for mapped samples M x, so W M are the weights for plain samples. M stays with the compiled task,
which turns the result into an ordinary model.

It hides little (docs/guides/private-data.md): M preserves distances between samples, and n known samples of n
features reveal M.

M is drawn from a seed of the operating system, which never leaves this machine.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn.modules.batchnorm import _BatchNorm
from torch.nn.modules.conv import _ConvNd

from solvent.machine.atomic_files import write_secret
from solvent.machine.directories import data_path
from solvent.ml.capture.passes.local_layers import (
    ROWS,
    Batch,
    FirstLayersDone,
    RemoteTraining,
    leaving_out,
    reproduces_output,
    run_until,
    send_through,
    take_rows,
)
from solvent.ml.capture.trace.functional_call import with_tensors
from solvent.ml.capture.user_step.modes import keeping_modes
from solvent.ml.capture.user_step.objective import Loss, Objective, find_objective
from solvent.ml.progress import stage
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.bundle import MAP, MAPPED_FIELD
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.tensor_files import PIECE_BYTES
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.weights.start_weights import find_drawn
from solvent.runtime.vm.check import CheckedProgram

MAX_FEATURES = 4096
"""The most features per sample. The map has the square of that many, and takes about 15 seconds to draw."""
ONLY = "MAPPED needs a model that starts with a fully connected layer"
REASONS = (
    (_ConvNd, "relies on spatial structure that the map destroys"),
    (nn.Embedding, "needs integer indices, but mapped samples are floats"),
    (_BatchNorm, "normalises each feature separately, but the map mixes them: normalise in PREPROCESS instead"),
    (nn.LayerNorm, "normalises each feature separately, but the map mixes them: normalise in PREPROCESS instead"),
)


def map_samples(
    model: nn.Module, loss: Loss | None, objective: Objective, data: tuple[Dataset, Dataset]
) -> RemoteTraining:
    """Map the inputs of the model's first layer. Raises `TaskFileError` if that is not possible."""
    batch = take_rows(data[0])
    with keeping_modes(model):
        model.eval()
        layer, before = _find_layer(model, partial(objective.output, model, batch))
        make, weight = partial(_read_by, model, layer, objective), f"{layer}.weight"
        _require_steady(model, partial(make, batch))
        train, test = (send_through(split, objective, MAPPED_FIELD, make) for split in data)
        matrix = draw_map(train.fields[MAPPED_FIELD])
        for split in (train, test):
            _apply(matrix, split.fields[MAPPED_FIELD])
        tensors = _try_weights(model)
        with torch.no_grad():
            whole = objective.output(with_tensors(model, tensors), batch)
            tensors[weight] = tensors[weight] @ torch.from_numpy(matrix).T
        with leaving_out(model, before):
            rest = find_objective(model, loss, list(train.fields), None, objective.types)
            if not reproduces_output(rest, with_tensors(model, tensors), take_rows(train), whole):
                raise TaskFileError(
                    f"{ONLY}. This model also uses its input outside {layer!r}: scale the input in PREPROCESS, and "
                    "use neither it nor that layer's weights anywhere else"
                )
    note = (
        f"The network sees the unchanged targets and {len(matrix):,} values per sample, mixed by a secret matrix. "
        "This is not encryption: distances between samples are preserved, and anyone who knows some samples, or "
        "similar ones, can reconstruct much of the others."
    )
    return RemoteTraining(model, rest, train, test, {MAP + weight: matrix}, note, before)


def require_fresh(init: CheckedProgram, home: Tensors) -> None:
    """Raise `TaskFileError` if the layer that reads mapped samples is not randomly initialised."""
    drawn = frozenset(find_drawn(init))
    for name in home:
        weight = name.removeprefix(MAP)
        if name.startswith(MAP) and f"model.{weight}" not in drawn:
            raise TaskFileError(
                f"MAPPED needs a randomly initialised first layer, but {weight} has pretrained or custom values, which "
                "do not apply to mapped samples: keep PyTorch's default initialisation, or set "
                f'INITIAL = {{"{weight}": (low, high)}}'
            )


def _find_layer(model: nn.Module, run: Callable[[], Any]) -> tuple[str, dict[str, nn.Module]]:
    """Return the fully connected layer that reads the samples, and the layers without weights that these pass before
    it."""
    called = list[str]()
    modules = {name: module for name, module in model.named_modules() if not any(True for _ in module.children())}
    with ExitStack() as hooks, torch.no_grad():
        for name, module in modules.items():
            hooks.enter_context(module.register_forward_pre_hook(lambda _, __, name=name: called.append(name)))
        run()
    learned = [name for name in called if modules[name].state_dict()]
    if not learned:
        raise TaskFileError(f"{ONLY}, but this model calls no nn.Linear")
    name, first = learned[0], modules[learned[0]]
    if not isinstance(first, nn.Linear) or "weight" not in dict(first.named_parameters()):
        reason = next((why for kind, why in REASONS if isinstance(first, kind)), "is not an nn.Linear")
        raise TaskFileError(f"{ONLY}. This model starts with {name!r}, a {type(first).__name__}, which {reason}")
    return name, {earlier: modules[earlier] for earlier in called[: called.index(name)] if called.count(earlier) == 1}


def _read_by(model: nn.Module, layer: str, objective: Objective, batch: Batch) -> Tensor:
    """Return a layer's input, and stop the forward pass there."""
    seen = list[Tensor]()

    def note(_: nn.Module, arguments: tuple[Tensor, ...]) -> None:
        seen.extend(arguments)
        raise FirstLayersDone

    hook = model.get_submodule(layer).register_forward_pre_hook(note)
    run_until(hook, partial(objective.output, model, batch))
    if len(seen) != 1 or seen[0].ndim != 2:
        shapes = ", ".join(str(list(tensor.shape[1:])) for tensor in seen)
        raise TaskFileError(f"{ONLY} on flattened samples, but {layer!r} gets inputs of shape {shapes}")
    if seen[0].shape[1] > MAX_FEATURES:
        raise TaskFileError(
            f"MAPPED supports up to {MAX_FEATURES:,} features per sample, but {layer!r} gets {seen[0].shape[1]:,}; "
            "reduce them in PREPROCESS"
        )
    return seen[0].to(torch.float32)


def _require_steady(model: nn.Module, make: Callable[[], Tensor]) -> None:
    """Samples that change in every step cannot be mapped once."""
    with torch.random.fork_rng(devices=[]):
        model.train()
        steady = torch.equal(make(), make())
        model.eval()
    if not steady:
        raise TaskFileError(
            "MAPPED does not support random augmentation before the first layer, because samples are mapped only "
            "once: put several augmented copies of each sample in DATA instead"
        )


def _apply(matrix: np.ndarray, samples: np.ndarray) -> None:
    """Map samples in place. Computes in f64, so that the f32 result does not depend on the number of threads."""
    across = matrix.T.astype(np.float64)
    with stage("mapping", len(samples), "samples") as advance:
        for start in range(0, len(samples), ROWS):
            samples[start : start + ROWS] = samples[start : start + ROWS].astype(np.float64) @ across
            advance(start)


def _try_weights(model: nn.Module) -> dict[str, Tensor]:
    """Return trial weights for the model, none of them 0 or 1, so that each one's effect on the output shows."""
    own, drawn = dict(model.named_parameters()), torch.Generator().manual_seed(0)
    return {
        name: tensor.detach() * (1 + 0.1 * torch.randn(tensor.shape, generator=drawn))
        + 0.01 * torch.randn(tensor.shape, generator=drawn)
        for name, tensor in own.items()
    }


SEED_BYTES = 32


def draw_map(samples: np.ndarray) -> np.ndarray:
    """Return the f32 matrix of shape (numbers, numbers) for ``samples`` of shape (rows, numbers)."""
    digest = hashlib.blake2b(key=_read_seed(), digest_size=32)
    rows = max(1, PIECE_BYTES // max(1, samples[:1].nbytes))
    for start in range(0, len(samples), rows):
        digest.update(np.ascontiguousarray(samples[start : start + rows]).tobytes())
    return orthogonal(digest.digest(), samples.shape[1]).astype(np.float32)


def orthogonal(seed: bytes, size: int) -> np.ndarray:
    """Sample a uniformly random orthogonal matrix: the Q of a Gaussian matrix, with R's diagonal positive."""
    pairs = -(-size * size // 2)
    drawn = np.frombuffer(hashlib.shake_256(seed).digest(16 * pairs), "<u8") >> np.uint64(11)
    radius, angle = (drawn.reshape(2, pairs) + 0.5) * 2.0**-53
    length = np.sqrt(-2 * np.log(radius))
    normal = np.concatenate([length * np.cos(2 * np.pi * angle), length * np.sin(2 * np.pi * angle)])
    factor, rest = np.linalg.qr(normal[: size * size].reshape(size, size))
    return np.asarray(factor * np.sign(np.diag(rest)))


def _read_seed() -> bytes:
    """Read this machine's seed, creating it on first use. Raises `TaskFileError` if it is damaged."""
    path = data_path("maps.seed")
    if not path.exists():
        write_secret(path, secrets.token_bytes(SEED_BYTES))
    seed = path.read_bytes()
    if len(seed) != SEED_BYTES:
        raise TaskFileError(f"{path} has {len(seed)} bytes instead of {SEED_BYTES}: restore it, or delete it")
    return seed
