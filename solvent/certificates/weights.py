"""Proving a safetensors file's tensors into a task's settled state root, without NumPy.

A state root commits to the name, dtype, shape and root of every tensor, the optimizer's included. The file's metadata
lists them all. That list must hash to the settled root, and each tensor in the file must hash to its entry. The list is
kept out of ``certificate.json``, because the root of a small tensor can reveal a private task's weights.

Which tensors the file has, and under which names, follows from the format in the certified init program
(`solvent.model_format`). Without one, it has all of the model's.
"""

from __future__ import annotations

import json
import mmap
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

from solvent.certificates.evidence import InvalidCertificate, require, show_hash
from solvent.certificates.records import Certified
from solvent.certificates.statement import parse_object
from solvent.half_names import join_name, split_name
from solvent.model_format import PLAIN, ModelFormat, find_format
from solvent.runtime.commitments import state_tree, tensor_bytes, tensor_root
from solvent.runtime.vm.operators_widening import HALF_FORMATS

MODEL_PREFIX, METADATA, STATE_KEY = "model.", "__metadata__", "solvent.state"
LENGTH_BYTES, MAX_HEADER_BYTES = 8, 100_000_000
"""The size of a safetensors header's length prefix, and the format's limit on the header."""
MAPPED_FIELD, FEATURES_FIELD = "mapped samples", "features of samples"
"""Data fields which show that the submitter converts one trained tensor, or adds tensors that stayed local."""


class Leaf(NamedTuple):
    """What a state root commits to for one tensor, besides its name."""

    dtype: str
    shape: tuple[int, ...]
    root: bytes


class Weights(NamedTuple):
    """A model file's tensors: the ``certified`` ones with their names in the state, and the ``uncertified`` ones."""

    certified: dict[str, str]
    uncertified: list[str]
    omitted: dict[str, Leaf]
    """The model's tensors that its format does not save, such as an adapter's base, by their names in the state."""
    model_format: ModelFormat


def name_model(state: Iterable[str]) -> dict[str, str]:
    """Map the model's tensor names to their names in the state. A state without the usual prefix is all model."""
    names = list(state)
    prefix = MODEL_PREFIX if any(name.startswith(MODEL_PREFIX) for name in names) else ""
    return {name.removeprefix(prefix): name for name in names if name.startswith(prefix)}


def find_certified_format(certified: Certified, state: Iterable[str]) -> ModelFormat:
    """Return the format that a certificate's programs give to the model in a state."""
    roots = (one.spec.init_program for one in certified.lineage.values())
    return find_format((certified.programs.get(root) for root in roots if root), name_model(state))


def build_metadata(certified: Certified, state: dict[str, Leaf]) -> dict[str, str]:
    """Return the safetensors metadata of a certified model. ``format`` is what Hugging Face's loaders ask for."""
    listed = {name: [leaf.dtype, leaf.shape, leaf.root.hex()] for name, leaf in state.items()}
    return {"format": "pt", **_name_task(certified), STATE_KEY: json.dumps(listed, separators=(",", ":"))}


def _name_task(certified: Certified) -> dict[str, str]:
    named = {"genesis": certified.chain.genesis, "task": certified.last.id, "root": certified.last.task.final_root}
    return {f"solvent.{key}": show_hash(value) for key, value in named.items()}


def verify_weights(path: Path, certified: Certified) -> Weights:
    """Hash the tensors of a model file, and prove them into the settled root. Raises `InvalidCertificate`."""
    try:
        metadata, found = _hash_file(path)
        for key, value in _name_task(certified).items():
            require(metadata.get(key) == value, f"{path.name} is of another task or chain: its {key} is not {value}")
        listed = parse_object(metadata[STATE_KEY], f"the metadata of {path.name}").items()
        state = {name: Leaf(dtype, tuple(shape), bytes.fromhex(root)) for name, (dtype, shape, root) in listed}
        root = state_tree((name, *state[name]) for name in sorted(state)).root
    except (KeyError, TypeError, ValueError, AttributeError, OverflowError) as error:
        raise InvalidCertificate(f"{path.name} has a malformed header: {error!r:.200}") from None
    settled = certified.last.task.final_root
    require(root == settled, f"the tensors that {path.name} lists do not hash to the settled root {show_hash(settled)}")
    model_format, whole = find_certified_format(certified, state), name_model(state)
    require(path.name == model_format.weights_file, f"the task saves {model_format.weights_file}, not {path.name}")
    omitted = {name: state[name] for name in {*whole.values()} - {*model_format.select_saved(whole).values()}}
    fields = {field.name for field in certified.last.spec.data.fields}
    return Weights(*_match_tensors(found, state, fields, model_format), omitted, model_format)


def _match_tensors(
    found: dict[str, Leaf], state: dict[str, Leaf], fields: set[str], model_format: ModelFormat = PLAIN
) -> tuple[dict[str, str], list[str]]:
    """Only a task whose spec shows local preprocessing may have tensors that the chain did not settle."""
    model, file = model_format.select_saved(name_model(state)), model_format.weights_file
    for name in model:
        require(name in found, f"{file} lacks the trained tensor {name!r}")
    changed, added = [name for name in model if found[name] != state[model[name]]], sorted(found.keys() - model.keys())
    if len(changed) > (MAPPED_FIELD in fields):
        raise InvalidCertificate(f"tensor {changed[0]!r} in {file} differs from the one that the chain settled")
    if added and not fields & {MAPPED_FIELD, FEATURES_FIELD}:
        raise InvalidCertificate(f"tensor {added[0]!r:.80} in {file} is not part of the settled model")
    return {name: model[name] for name in model if name not in changed}, sorted(changed + added)


def _hash_file(path: Path) -> tuple[dict[str, Any], dict[str, Leaf]]:
    """Return a safetensors file's metadata and leaves. Its tensors must fill it without gaps or overlaps."""
    with path.open("rb") as file:
        length = int.from_bytes(file.read(LENGTH_BYTES), "little")
        require(0 < length <= MAX_HEADER_BYTES, f"{path.name} is not a safetensors file")
        header = parse_object(file.read(length).decode(), f"the header of {path.name}")
        content = memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))[LENGTH_BYTES + length :]
    metadata, leaves, end = header.pop(METADATA, {}), {}, 0
    for name, entry in sorted(header.items(), key=lambda item: item[1]["data_offsets"]):
        key, dtype, shape = name, entry["dtype"].lower(), tuple(entry["shape"])
        require(all(type(size) is int and size >= 0 for size in shape), f"tensor {name!r:.80} has an invalid shape")
        require(not split_name(name, dtype, shape)[1], f"tensor {name!r:.80} must be stored as bfloat16 or float16")
        if dtype in HALF_FORMATS:
            key, dtype, shape = join_name(name, dtype), "u8", (*shape, 2)
        require(key not in leaves, f"{path.name} has tensor {key!r:.80} twice")
        begin, end = end, end + tensor_bytes(dtype, shape)
        require(entry["data_offsets"] == [begin, end], f"tensor {name!r:.80} has wrong offsets in {path.name}")
        leaves[key] = Leaf(dtype, shape, tensor_root(content[begin:end]))
    require(end == len(content), f"{path.name} is truncated, or has bytes after its last tensor")
    return metadata, leaves
