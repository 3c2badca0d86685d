"""The tensors that a verified folder has of its model, by their names in the state."""

from __future__ import annotations

from solvent.certificates import Verified
from solvent.certificates.weights import Leaf, read_model_leaves
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.tensor_files import map_file
from solvent.ml.training.tensors import Tensors


def map_model(verified: Verified) -> Tensors:
    """Map the certified tensors of a folder, by their names in the state."""
    model_format = verified.weights.model_format
    tensors = map_file(verified.folder / model_format.weights_file)
    for path, prefix in model_format.module_files.items():
        tensors |= {prefix + name: tensor for name, tensor in map_file(verified.folder / path).items()}
    return {source: tensors[name] for name, source in verified.weights.certified.items()}


def read_leaves(verified: Verified) -> dict[str, Leaf]:
    """Return the settled leaves of a folder's model, with those of the tensors that it leaves out."""
    return read_model_leaves(verified.folder / verified.weights.model_format.weights_file, verified.certified)


def map_published(verified: Verified) -> Tensors:
    """Map those tensors that a folder's weights leave out, but its inputs have, such as rotary frequencies."""
    published: Tensors = {}
    for task in verified.certified.lineage.values():
        if leaves := input_files.read_start_leaves(verified.folder, task.spec):
            start = input_files.read_start_tensors(verified.folder, task.spec, leaves)
            published |= {name: start[name] for name in start if verified.weights.omitted.get(name) == leaves[name]}
    return published
