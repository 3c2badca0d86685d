"""Proving a safetensors file's tensors into a task's settled state root, without NumPy.

A state root commits to the name, dtype, shape and root of every tensor, the optimizer's included. The file's metadata
lists them all. That list must hash to the settled root, and each tensor in the file must hash to its entry. The list is
kept out of ``certificate.json``, because the root of a small tensor can reveal a private task's weights.

Which tensors the file has, and under which names, follows from the format in the certified init program
(`solvent.formats.model_format`). Without one, it has all of the model's.
"""

from __future__ import annotations

import json
import mmap
import os
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from solvent.certificates.evidence import InvalidCertificate, quote, require, show_hash
from solvent.certificates.folder import IncompleteFile, require_file
from solvent.certificates.parsing import MAX_JSON_BYTES, parse_object
from solvent.certificates.records import Certified
from solvent.formats.half_precision import join_name, split_name
from solvent.formats.model_format import PLAIN, ModelFormat, find_format, has_outdated_mark, read_format
from solvent.formats.rollouts import FOREIGN_TOKENS
from solvent.runtime.commitments import ITEM_BYTES, state_tree, tensor_bytes, tensor_root
from solvent.runtime.vm.operator_base import MAX_RANK
from solvent.runtime.vm.operators_widening import HALF_FORMATS

MODEL_PREFIX, METADATA, STATE_KEY = "model.", "__metadata__", "solvent.state"
LENGTH_BYTES = 8
"""The size of a safetensors header's length prefix."""
MAX_WEIGHTS_BYTES = 2**37
MAX_TENSORS = 16_384
DTYPES = {dtype.upper(): dtype for dtype in (*ITEM_BYTES, *HALF_FORMATS)}
"""The dtypes of a model file, by their names in its header."""
MAPPED_FIELD, FEATURES_FIELD = "mapped samples", "features of samples"
"""Data fields which show that the submitter converts one trained tensor, or adds tensors that stayed local."""


class Leaf(NamedTuple):
    """What a state root commits to for one tensor, besides its name."""

    dtype: str
    shape: tuple[int, ...]
    root: bytes


class Stored(NamedTuple):
    """A tensor in a file: its dtype and shape as a state has them, and the range of its bytes."""

    dtype: str
    shape: tuple[int, ...]
    begin: int
    end: int


class Weights(NamedTuple):
    """A model file's tensors: the ``certified`` ones with their names in the state, and the ``uncertified`` ones."""

    certified: dict[str, str]
    uncertified: list[str]
    omitted: dict[str, Leaf]
    """The model's tensors that its format does not save, such as an adapter's base, by their names in the state."""
    model_format: ModelFormat
    is_format_known: bool = True
    """False if the certificate lacks an init program that may have the format."""
    counter: bytes | None = None
    """The root of the state's count of foreign tokens, if the training sampled its own completions."""


def name_model(state: Iterable[str]) -> dict[str, str]:
    """Map the model's tensor names to their names in the state. A state without the usual prefix is all model."""
    names = list(state)
    prefix = MODEL_PREFIX if any(name.startswith(MODEL_PREFIX) for name in names) else ""
    return {name.removeprefix(prefix): name for name in names if name.startswith(prefix)}


def find_certified_format(certified: Certified, state: Iterable[str]) -> ModelFormat:
    """Return the format that a certificate's programs give to the model in a state."""
    return find_format(_list_init_programs(certified), name_model(state))


def is_format_outdated(certified: Certified, model_format: ModelFormat) -> bool:
    """Return whether a task was marked as having another model, after the one that fixed the certified format."""
    lineage = certified.lineage.values()
    if not any(has_outdated_mark(task.spec.salt) for task in lineage):  # reading a format takes time
        return False
    if model_format == PLAIN:
        return True
    has_format = cache(lambda root: read_format(certified.programs.get(root, b"")) == model_format)
    for task in lineage:
        if has_outdated_mark(task.spec.salt):
            return True
        if has_format(task.spec.init_program):
            break
    return False


def _list_init_programs(certified: Certified) -> list[bytes | None]:
    roots = (task.spec.init_program for task in certified.lineage.values())
    return [certified.programs.get(root) for root in roots if root]


def is_partly_local(certified: Certified) -> bool:
    """Return whether the certified task trained on samples that the submitter mapped or preprocessed locally."""
    return any(field.name in (MAPPED_FIELD, FEATURES_FIELD) for field in certified.last.spec.data.fields)


def build_metadata(certified: Certified, state: dict[str, Leaf]) -> dict[str, str]:
    """Return the safetensors metadata of a certified model. ``format`` is what Hugging Face's loaders ask for."""
    listed = {name: [leaf.dtype, leaf.shape, leaf.root.hex()] for name, leaf in state.items()}
    return {"format": "pt", **_name_task(certified), STATE_KEY: json.dumps(listed, separators=(",", ":"))}


def _name_task(certified: Certified) -> dict[str, str]:
    named = {"genesis": certified.genesis, "task": certified.last.id, "root": certified.last.task.final_root}
    return {f"solvent.{key}": show_hash(value) for key, value in named.items() if value is not None}


def read_file_format(path: Path, certified: Certified) -> ModelFormat:
    """Return the format of the model in a file, which takes only its header. Raises `InvalidCertificate`."""
    metadata, _ = _read_header(path)
    return _find_format(path, certified, _verify_state(path.name, metadata, certified))


def validate_complete(path: Path) -> None:
    """Raise `IncompleteFile` if a file has a valid header, but ends before its last tensor does."""
    try:
        _read_header(path)
    except IncompleteFile:
        raise
    except InvalidCertificate:
        pass  # its digest or `verify_weights` refutes it


def read_model_leaves(path: Path, certified: Certified) -> dict[str, Leaf]:
    """Return the settled leaves of the model in a file, by their names in the state. Raises `InvalidCertificate`.

    They include the tensors that the file leaves out, such as an adapter's base.
    """
    metadata, _ = _read_header(path)
    state = _verify_state(path.name, metadata, certified)
    return {name: leaf for name, leaf in state.items() if name.startswith(MODEL_PREFIX)}


def _find_format(path: Path, certified: Certified, state: Iterable[str]) -> ModelFormat:
    model_format = find_certified_format(certified, state)
    if path.name != model_format.weights_file:
        cause = f"the certificate lacks the init program that names the tensors of {path.name}"
        require(_is_known(model_format, certified), cause)
        raise InvalidCertificate(f"the task saves {model_format.weights_file}, not {path.name}")
    return model_format


def _is_known(model_format: ModelFormat, certified: Certified) -> bool:
    return model_format != PLAIN or None not in _list_init_programs(certified)


def verify_weights(path: Path, certified: Certified, model_format: ModelFormat | None = None) -> Weights:
    """Prove the tensors of a model file, and of its modules, into the settled root. Raises `InvalidCertificate`.

    :param model_format: The result of `read_file_format`, if known. Finding it can decode every init program.
    """
    metadata, stored = _read_header(path)
    state = _verify_state(path.name, metadata, certified)
    model_format = model_format or _find_format(path, certified, state)
    whole = name_model(state)
    saved = model_format.select_saved(whole)
    settled = {name: state[source] for name, source in saved.items()}
    for name in stored:
        require(model_format.locate(name)[0] == path.name, f"tensor {quote(name)} does not belong in {path.name}")
    leaves = _hash_tensors(path, stored, settled)
    for file, prefix in model_format.module_files.items():
        module_path = require_file(path.parent, file)
        metadata, stored = _read_header(module_path)
        require(metadata == {}, f"{file} has metadata, which a certified module does not have")
        leaves |= _hash_tensors(module_path, {prefix + name: stored[name] for name in stored}, settled)
    fields = {field.name for field in certified.last.spec.data.fields}
    matching, uncertified = _match_tensors(leaves, state, fields, model_format)
    omitted = {name: state[name] for name in {*whole.values()} - {*saved.values()}}
    counter = state[FOREIGN_TOKENS].root if FOREIGN_TOKENS in state else None
    return Weights(matching, uncertified, omitted, model_format, _is_known(model_format, certified), counter)


def _verify_state(file: str, metadata: Any, certified: Certified) -> dict[str, Leaf]:
    """Return the state's tensors that a file's metadata lists, if they hash to the settled root."""
    require(isinstance(metadata, dict), f"{file} has malformed metadata")
    for key, value in _name_task(certified).items():
        require(metadata.get(key) == value, f"{file} is of another task or chain: its {key} is not {value}")
    # Loaders read the metadata too: some transpose the tensors of another ``format``.
    is_known = metadata.keys() == build_metadata(certified, {}).keys() and metadata["format"] == "pt"
    require(is_known, f"{file} has other metadata than a certified model has")
    try:
        listed = parse_object(metadata[STATE_KEY].encode(), f"the metadata of {file}")
        require(len(listed) <= MAX_TENSORS, f"{file} lists more than {MAX_TENSORS:,} tensors")
        state = {}
        for name, (dtype, shape, root) in listed.items():
            state[name] = Leaf(dtype, _read_shape(name, shape), bytes.fromhex(root))
        state_root = state_tree((name, *state[name]) for name in sorted(state)).root
    except (TypeError, ValueError, AttributeError, OverflowError, RecursionError):
        raise InvalidCertificate(f"{file} has a malformed list of tensors in its metadata") from None
    settled = certified.last.task.final_root
    require(
        state_root == settled, f"the tensors that {file} lists do not hash to the certified root {show_hash(settled)}"
    )
    return state


def _match_tensors(
    leaves: dict[str, Leaf], state: dict[str, Leaf], fields: set[str], model_format: ModelFormat = PLAIN
) -> tuple[dict[str, str], list[str]]:
    """Only a task whose spec shows local preprocessing may have tensors that the chain did not settle."""
    model = model_format.select_saved(name_model(state))
    for name in model:
        require(name in leaves, f"{model_format.locate(name)[0]} lacks the trained tensor {quote(name)}")
    changed = [name for name in model if leaves[name] != state[model[name]]]
    added = sorted(leaves.keys() - model.keys())
    if len(changed) > (1 if MAPPED_FIELD in fields else 0):
        file, name = model_format.locate(changed[0])
        raise InvalidCertificate(f"tensor {quote(name)} in {file} differs from the certified one")
    if added and not fields & {MAPPED_FIELD, FEATURES_FIELD}:
        file, name = model_format.locate(added[0])
        raise InvalidCertificate(f"tensor {quote(name)} in {file} is not part of the certified model")
    return {name: model[name] for name in model if name not in changed}, sorted(changed + added)


def _read_header(path: Path) -> tuple[Any, dict[str, Stored]]:
    """Return a safetensors file's metadata and tensors, which must fill it without gaps or overlaps."""
    with path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        length = int.from_bytes(file.read(LENGTH_BYTES), "little")
        require(0 < length <= size - LENGTH_BYTES, f"{path.name} is not a safetensors file")
        require(length <= MAX_JSON_BYTES, f"the header of {path.name} is larger than {MAX_JSON_BYTES:,} bytes")
        text = file.read(length)
    require(text.startswith(b"{"), f"{path.name} is not a safetensors file")
    header = parse_object(text, f"the header of {path.name}")
    metadata = header.pop(METADATA, {})
    require(len(header) <= MAX_TENSORS, f"{path.name} has more than {MAX_TENSORS:,} tensors")
    position = LENGTH_BYTES + length
    stored = dict(_read_entry(name, entry, position) for name, entry in header.items())
    require(len(stored) == len(header), f"{path.name} has a tensor twice")
    for begin, end in sorted((tensor.begin, tensor.end) for tensor in stored.values()):
        require(begin == position, f"the tensors of {path.name} overlap, or have a gap between them")
        position = end
    if size < position:
        raise IncompleteFile(path.name)
    require(position == size, f"{path.name} has bytes after its last tensor")
    return metadata, stored


def _read_entry(name: str, entry: Any, data_start: int) -> tuple[str, Stored]:
    """Read one tensor's entry in a header. Return it under the name that a state would give it."""
    match entry:
        case {"dtype": str(stated), "shape": sizes, "data_offsets": [begin, end], **others} if not others:
            is_valid = stated in DTYPES and type(begin) is int and type(end) is int
        case _:
            is_valid = False
    if not is_valid:
        raise InvalidCertificate(f"tensor {quote(name)} has a malformed entry, or an unknown dtype")
    dtype = DTYPES[stated]
    shape = _read_shape(name, sizes)
    if split_name(name, dtype, shape)[1]:
        raise InvalidCertificate(f"tensor {quote(name)} must be stored as bfloat16 or float16")
    if dtype in HALF_FORMATS:
        name = join_name(name, dtype)
        dtype = "u8"
        shape = (*shape, 2)
    if end - begin != tensor_bytes(dtype, shape):
        raise InvalidCertificate(f"tensor {quote(name)} has offsets that do not fit its shape")
    return name, Stored(dtype, shape, data_start + begin, data_start + end)


def _read_shape(name: str, sizes: Any) -> tuple[int, ...]:
    if isinstance(sizes, list) and len(sizes) > MAX_RANK:
        raise InvalidCertificate(f"tensor {quote(name)} has a rank above {MAX_RANK}")
    if not isinstance(sizes, list) or not all(type(size) is int and 0 <= size <= MAX_WEIGHTS_BYTES for size in sizes):
        raise InvalidCertificate(f"tensor {quote(name)} has an invalid shape")
    return tuple(sizes)


def _hash_tensors(path: Path, stored: dict[str, Stored], settled: dict[str, Leaf]) -> dict[str, Leaf]:
    """Return the leaves of a file's tensors. One without a ``settled`` dtype and shape gets no root: it cannot match,
    and a stranger chose its size."""
    with path.open("rb") as file:
        content = memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
    leaves = {}
    for name, (dtype, shape, begin, end) in stored.items():
        may_match = name in settled and (settled[name].dtype, settled[name].shape) == (dtype, shape)
        leaves[name] = Leaf(dtype, shape, tensor_root(content[begin:end]) if may_match else b"")
    return leaves
