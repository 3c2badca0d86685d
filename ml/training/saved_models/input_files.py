"""The files in which a certified folder carries the inputs of its tasks, for a replay.

They are in `FOLDER`, where no loader looks. Each is named after a hash in its task's specification, so tasks with the
same input share a file. The certificate needs no digest of them: it has the roots of the samples, the scalars and the
start, and the readers here check those. Only an `Environment` is the publisher's word.

A reader returns None, or no tensors, if its file is absent. It raises `InvalidCertificate` if the file is malformed or
contradicts the certificate, and `NotChecked` if this machine cannot read it, or has not downloaded all of it.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from solvent.certificates.evidence import InvalidCertificate, NotChecked, quote, require
from solvent.certificates.folder import INPUTS_FOLDER, IncompleteFile, read_file, require_file
from solvent.certificates.parsing import MAX_JSON_BYTES, parse_object, validate_json_size
from solvent.certificates.weights import Leaf
from solvent.machine.atomic_files import write_atomically
from solvent.ml.progress import stage
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.datasets.repeated_rows import join_rows, split_rows, with_indices
from solvent.ml.training.environment import Environment
from solvent.ml.training.hashing import hash_tensors, note_root
from solvent.ml.training.large_arrays import page_out
from solvent.ml.training.tensor_files import (
    LENGTH_BYTES,
    MAX_DIMENSIONS,
    MAX_HEADER_BYTES,
    TruncatedFile,
    file_limit,
    map_file,
    write_tensors,
)
from solvent.ml.training.tensors import (
    DTYPES,
    ArtifactError,
    Layout,
    Tensors,
    layout_of,
    require_layout,
    samples_layout,
)
from solvent.runtime.commitments import EMPTY_STATE_ROOT, state_tree, tensor_bytes, tensor_root
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks import TaskSpec

FOLDER = f"{INPUTS_FOLDER}/inputs"
NAME_BYTES = 12
"""How much of a hash a file's name has."""
OWN_NAME = re.compile(
    rf"(data|scalars|start|environment)-[0-9a-f]{{{2 * NAME_BYTES}}}\.((distinct\.)?safetensors|bin|json)"
)


def _name(kind: str, digest: bytes, suffix: str) -> str:
    return f"{FOLDER}/{kind}-{digest[:NAME_BYTES].hex()}.{suffix}"


def name_samples(spec: TaskSpec) -> str:
    """Return the path of a task's samples in a folder."""
    return _name("data", spec.data_blob, "safetensors")


def name_distinct_samples(spec: TaskSpec) -> str:
    """Return the path of a task's samples if rows are stored once. Releases up to 0.7 would call that malformed."""
    return _name("data", spec.data_blob, "distinct.safetensors")


def locate_samples(folder: Path, spec: TaskSpec) -> str:
    """Return the path of the file in which a folder has a task's samples, or else `name_samples`."""
    paths = (name_samples(spec), name_distinct_samples(spec))
    return next((path for path in paths if os.path.lexists(folder / path)), paths[0])


def has_samples(folder: Path, spec: TaskSpec) -> bool:
    """Return whether a folder has a file for a task's samples."""
    return (folder / locate_samples(folder, spec)).is_file()


def name_scalars(spec: TaskSpec) -> str:
    """Return the path of a task's table of step scalars in a folder."""
    return _name("scalars", spec.scalars_root, "bin")


def name_start_leaves(spec: TaskSpec) -> str:
    """Return the path of the file that has the dtype, shape and root of all of a task's start tensors."""
    return _name("start", spec.start, "json")


def name_start_tensors(spec: TaskSpec) -> str:
    """Return the path of the file that has some of a task's start tensors."""
    return _name("start", spec.start, "safetensors")


def name_environment(task_id: bytes) -> str:
    """Return the path of the file that says where a task was compiled."""
    return _name("environment", task_id, "json")


def list_input_files(folder: Path, kind: str = "*") -> set[str]:
    """Return the paths of all such files in a folder, of whichever task, or of one ``kind``, such as ``data``."""
    return {f"{FOLDER}/{path.name}" for path in (folder / FOLDER).glob(f"{kind}-*") if OWN_NAME.fullmatch(path.name)}


def write_samples(folder: Path, spec: TaskSpec, samples: Tensors) -> str:
    """Write a task's samples, piece by piece, and return their path. Rows that are given once are stored once."""
    stored = split_rows(samples)
    path = name_samples(spec) if stored.keys() == samples.keys() else name_distinct_samples(spec)
    write_tensors(folder / path, stored)
    return path


def read_samples(folder: Path, spec: TaskSpec) -> Tensors | None:
    """Memory-map a task's samples, and check their root."""
    path = locate_samples(folder, spec)
    if not os.path.lexists(folder / path):
        return None
    data = spec.data
    layout = samples_layout(data.fields, data.sample_count)
    with _reading(path):
        if path == name_samples(spec):
            samples = require_layout(_map(folder, path, layout), layout)
        else:
            samples = join_rows(_map(folder, path, with_indices(layout)), layout)
    with stage("hashing the samples", data.sample_count, "samples") as advance:
        root = data_root_of(samples, data.fields, advance)
    require(root == data.root, f"{quote(path)} has other samples than the certified task")
    return samples


def write_scalars(folder: Path, spec: TaskSpec, table: bytes) -> None:
    """Write a task's table of step scalars."""
    write_atomically(folder / name_scalars(spec), table)


def read_scalars(folder: Path, spec: TaskSpec) -> bytes | None:
    """Read a task's table of step scalars, and check its root. A task without scalars needs no file."""
    size = tensor_bytes("f32", (spec.scalar_rows, len(spec.scalar_names)))
    if not size:
        return b""
    path = name_scalars(spec)
    if not os.path.lexists(folder / path):
        return None
    with _reading(path):
        table = read_file(folder, path, size)
    is_certified = len(table) == size and tensor_root(table) == spec.scalars_root
    require(is_certified, f"{quote(path)} has other learning rates than the certified task")
    return table


def write_start(folder: Path, spec: TaskSpec, leaves: Mapping[str, Leaf], tensors: Tensors) -> None:
    """Write the ``leaves`` of a task's whole start, and those of its ``tensors`` that the folder carries."""
    document = {name: [leaf.dtype, leaf.shape, leaf.root.hex()] for name, leaf in sorted(leaves.items())}
    write_atomically(folder / name_start_leaves(spec), json.dumps(document).encode())
    if tensors:
        write_tensors(folder / name_start_tensors(spec), tensors)


def read_start_leaves(folder: Path, spec: TaskSpec) -> dict[str, Leaf] | None:
    """Read the leaves of a task's start, sorted by name, and check their root. An empty start needs no file."""
    if spec.start == EMPTY_STATE_ROOT:
        return {}
    path = name_start_leaves(spec)
    if not os.path.lexists(folder / path):
        return None
    with _reading(path):
        document = parse_object(read_file(folder, path, MAX_JSON_BYTES), quote(path))
        leaves = {name: _parse_leaf(name, document[name]) for name in sorted(document)}
        root = state_tree((name, *leaf) for name, leaf in leaves.items()).root
    require(root == spec.start, f"{quote(path)} describes other first weights than the certified task")
    return leaves


def _parse_leaf(name: str, entry: Any) -> Leaf:
    match entry:
        case [str(dtype), list(shape), str(root)] if dtype in DTYPES and re.fullmatch("[0-9a-f]{64}", root):
            if len(shape) <= MAX_DIMENSIONS and all(type(size) is int and 0 <= size < 2**63 for size in shape):
                return Leaf(dtype, tuple(shape), bytes.fromhex(root))
    raise ArtifactError(f"{quote(name)} must have a dtype, a shape and a root")


def read_start_tensors(folder: Path, spec: TaskSpec, leaves: Mapping[str, Leaf]) -> Tensors:
    """Memory-map the start tensors that the publisher added, and check each against the start's ``leaves``.

    The others are in the base model, or in the folder's weights.
    """
    path = name_start_tensors(spec)
    if not os.path.lexists(folder / path):
        return {}
    with _reading(path):
        tensors = _map(folder, path, {name: (leaf.dtype, leaf.shape) for name, leaf in leaves.items()})
    for name, kind in layout_of(tensors).items():
        root = hash_tensors({name: tensors[name]})[name]
        require(leaves.get(name) == (*kind, root), f"{quote(name)} in {quote(path)} is not a certified first weight")
        page_out(note_root(tensors[name], root))
    return tensors


def write_environment(folder: Path, task_id: bytes, environment: Environment) -> None:
    """Write where a task was compiled."""
    write_atomically(folder / name_environment(task_id), environment.encode())


def read_environment(folder: Path, task_id: bytes) -> Environment | None:
    """Read where the publisher says that a task was compiled. Its texts are safe to print."""
    path = name_environment(task_id)
    if not os.path.lexists(folder / path):
        return None
    with _reading(path):
        return Environment.parse(parse_object(read_file(folder, path, MAX_JSON_BYTES), quote(path)))


def _map(folder: Path, path: str, largest: Layout) -> Tensors:
    file = require_file(folder, path, file_limit(largest) + MAX_HEADER_BYTES)
    with file.open("rb") as opened:  # `map_file` would report a file that may not be read as malformed
        length = int.from_bytes(opened.read(LENGTH_BYTES), "little")
        # `map_file` accepts a header of 100 MB, whose values could take gigabytes.
        if length <= file.stat().st_size - LENGTH_BYTES:
            validate_json_size(opened.read(min(length, MAX_JSON_BYTES + 1)), f"the header of {quote(path)}")
    return map_file(file)


@contextmanager
def _reading(path: str) -> Iterator[None]:
    try:
        yield
    except InvalidCertificate:
        raise
    except TruncatedFile:
        raise IncompleteFile(path) from None
    except (SolventError, UnicodeError) as error:
        raise InvalidCertificate(f"{quote(path)} is malformed: {error}") from None
    except OSError as error:
        raise NotChecked(f"cannot read {quote(path)}: {error.strerror}") from None
