"""A training state: loading its weights into a module, saving them, and scoring them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from solvent.certificates.weights import name_model
from solvent.formats.model_format import PLAIN, ModelFormat
from solvent.ml import training
from solvent.ml.errors import IncompatibleStart, NoResult

if TYPE_CHECKING:
    import numpy as np
    import torch

    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Tensors

Module = TypeVar("Module", bound="torch.nn.Module")
MODEL = "model."
"""The prefix of the model's tensors in a training state."""
SCORED = 16
"""How many test batches give the loss of a model without an accuracy. Each takes as long as a step."""


@dataclass(frozen=True)
class TrainedState:
    """A training state of the task with id ``name``. ``bundle`` is that task, compiled, if this machine has it."""

    name: bytes
    state: Tensors
    bundle: Bundle | None
    model_format: ModelFormat = PLAIN
    """How the model is saved, for when there is no ``bundle``."""

    def model(self) -> dict[str, torch.Tensor]:
        """Return the model's parameters and buffers by their PyTorch names. Frozen ones keep their dtype."""
        import torch

        return {name: stored.to_torch(torch.tensor) for name, stored in self._collect_tensors().items()}

    def _collect_tensors(self) -> dict[str, _StoredTensor]:
        """Return the model's tensors by their PyTorch names, with those that stayed on this machine."""
        arrays = {name.removeprefix(MODEL): array for name, array in self.state.items() if name.startswith(MODEL)}
        if self.bundle:
            arrays = self.bundle.complete(arrays)
        tensors = {}
        for stored_name, array in arrays.items():
            name, half_format = training.tensors.split_tensor_name(stored_name, array)
            tensors[name] = _StoredTensor(array, half_format)
        return tensors

    def load_into(self, module: Module) -> Module:
        """Copy the trained weights into ``module``, which keeps its dtypes, and return it.

        :raises IncompatibleStart: if names or shapes differ.
        :raises NoResult: if the training has diverged.
        """
        from solvent.ml.capture.user_step.four_bit_layers import exposing_scales
        from solvent.ml.capture.validate.mode_switches import with_training_weights

        with exposing_scales(module), with_training_weights(module):
            load_weights(self, module)
        return module

    def save(self, path: Path | str) -> int:
        """Write the model's ``state_dict`` to a safetensors file, and return its number of tensors.

        :raises NoResult: if the training has diverged.
        """
        require_finite(self)
        if self.bundle:
            model_format = self.bundle.model_format
            tensors = self.bundle.export_stored(self.state)
        else:
            model_format = self.model_format
            tensors = {name: self.state[state_name] for name, state_name in name_model(self.state).items()}
        state_dict = model_format.select_state_dict(tensors)
        training.tensor_files.write_model(Path(path), state_dict)
        return len(state_dict)

    def accuracy(self, threads: int = 1) -> float | None:
        """Return the test accuracy, from 0 to 1; None if this machine has no test set with class labels."""
        return self.bundle.accuracy(self.state, threads) if self.bundle else None

    def loss(self, threads: int = 1) -> float | None:
        """Return the mean loss of the test set's first 16 full batches, in training mode; None without a test set."""
        return self.bundle.held_out_loss(self.state, threads, SCORED) if self.bundle else None


def describe_divergence(trained: TrainedState, module: torch.nn.Module | None = None) -> str:
    """Say which weights the training has made NaN or infinite; empty if none.

    :param module: has the weights from before. Without it, the bundle tells which were infinite from the start.
    """
    from solvent.ml.training.weights.divergence import list_diverged  # it needs NumPy

    infinite = None
    if module is not None:
        tensors = dict((*module.named_parameters(), *module.named_buffers()))

        def infinite(name: str) -> bool:
            return name in tensors and bool(tensors[name].isinf().any())

    names = list_diverged(trained.state, trained.bundle, infinite)
    if not names:
        return ""
    return (
        f"the training diverged: {training.weights.start_weights.list_names(names)} ended with NaN or infinite values, "
        "so the model is not loaded, saved or certified. Lower the learning rate, clip the gradients, or check the data"
    )


def require_finite(trained: TrainedState, module: torch.nn.Module | None = None) -> None:
    """Raise `NoResult` with the text of `describe_divergence`, if there is one."""
    if divergence := describe_divergence(trained, module):
        raise NoResult(divergence)


def describe_loss_rows(bundle: Bundle) -> str:
    """Say on which samples, and how, `TrainedState.loss` is measured."""
    record = bundle.record
    batches = training.bundle.list_held_out_rows(record.test_samples, record.batch_size)[:SCORED]
    count = min(sum(map(len, batches)), record.test_samples)
    return f"on {count:,} of {record.test_samples:,} test samples, in training mode"


class _StoredTensor(NamedTuple):
    """A tensor as a training state has it. One in half precision is stored as bytes, in an extra last dimension."""

    array: np.ndarray
    half_format: str
    """``bf16`` or ``f16``; empty if the array has the tensor's own dtype."""

    @property
    def shape(self) -> tuple[int, ...]:
        return self.array.shape[:-1] if self.half_format else self.array.shape

    @property
    def dtype(self) -> torch.dtype:
        import numpy as np
        import torch

        if self.half_format:
            return {"bf16": torch.bfloat16, "f16": torch.float16}[self.half_format]
        return torch.from_numpy(np.empty(0, self.array.dtype)).dtype

    def to_torch(self, copy: Callable[[np.ndarray], torch.Tensor]) -> torch.Tensor:
        tensor = copy(self.array)
        training.large_arrays.page_out(self.array)
        return tensor.view(self.dtype).squeeze(-1) if self.half_format else tensor

    def is_equal_to(self, tensor: torch.Tensor) -> bool:
        """Return whether a dense tensor of this shape on the CPU has the same dtype and bits."""
        import torch

        from solvent.ml.capture.user_step.operation_digest import bytes_of, have_same_bytes

        is_dense = type(tensor) in (torch.Tensor, torch.nn.Parameter) and tensor.layout == torch.strided
        if not is_dense or not tensor.is_cpu or tensor.dtype != self.dtype:
            return False
        is_equal = have_same_bytes(bytes_of(tensor), training.hashing.view_content(self.array))
        training.large_arrays.page_out(self.array)
        return is_equal


def load_weights(trained: TrainedState, module: torch.nn.Module) -> dict[int, bytes]:
    """Do as `TrainedState.load_into`. Return the cached roots of what was copied unconverted, by the target's `id`."""
    import torch

    from solvent.ml.capture.host.tensor_copies import copy_to_tensor

    targets = {**dict(module.named_parameters()), **dict(module.named_buffers())}
    sources = trained._collect_tensors()
    for name in sorted({*targets, *sources}):
        module_shape = tuple(targets[name].shape) if name in targets else None
        trained_shape = sources[name].shape if name in sources else None
        if module_shape != trained_shape:
            raise IncompatibleStart(
                f"{name!r} is {_describe_shape(module_shape)} in this {type(module).__name__}, and "
                f"{_describe_shape(trained_shape)} in the model of task 0x{trained.name.hex()}; build the module as "
                "its task file does"
            )
    require_finite(trained, module)
    roots = {}
    with torch.no_grad():
        for name, target in targets.items():
            source = sources[name]
            # Writing a frozen weight again would give the process a private copy of its file's pages.
            if target.requires_grad or not source.is_equal_to(target):
                target.copy_(source.to_torch(copy_to_tensor))
            root = training.hashing.get_root(source.array)
            if root is not None and source.dtype == target.dtype:
                roots[id(target)] = root
    return roots


def _describe_shape(shape: tuple[int, ...] | None) -> str:
    return "missing" if shape is None else f"of shape {list(shape)}"
