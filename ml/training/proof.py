"""The proof-of-learning: the states at the start and at every checkpoint, and the locations of their files.

A solver posts the roots (`checkpoint_steps` says of which steps) and the blob root of a `Manifest`. A verifier reads
the manifest, checks it against the posted roots, and fetches only the start states of the segments it must replay.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import MappingProxyType

from solvent.connection.blobs import root_of_file
from solvent.errors import BlobFailed
from solvent.formats.state_files import PARTIAL_PREFIX as PARTIAL_PREFIX
from solvent.formats.state_files import StoredState
from solvent.ml.training.checkpoints.partial_checkpoints import Find, read_hashed, read_state, refuse_omitted
from solvent.ml.training.checkpoints.store import (
    MAX_MANIFEST_BYTES,
    CheckpointStore,
    Manifest,
    decode_manifest,
    encode_manifest,
)
from solvent.ml.training.tensor_files import file_limit
from solvent.ml.training.tensors import ArtifactError, Layout, Tensors
from solvent.ml.training.transfers import Blobs as Blobs
from solvent.ml.training.transfers import read_blob
from solvent.runtime.pallets.tasks.spec import TaskSpec
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.program import Input, Named, Program

INTERIM = b"interim:"
"""The salt prefix of an intermediate task. Only its submitter continues from it, and reads partial checkpoints."""
READS_PARTIAL = b"partial:"
"""The salt prefix of any other task. Without one of these prefixes, a solver of the previous release would also upload
the result as a full file. The ids of a paid run's later tasks depend on them."""
Name = Callable[[Path, bytes | None], bytes]
"""name(a file, its root if that is known): the root of the blob that it would be."""


def plain_blob_root(path: Path, root: bytes | None) -> bytes:
    """Return the blob root of an unencrypted file."""
    return root or root_of_file(path)


def checkpoint_steps(spec: TaskSpec) -> tuple[int, ...]:
    """Return the schedule step of each checkpoint: the start, every interval, and the last step.

    The start is 0 (after initialisation), or the number of steps that the previous task ran.
    """
    last = spec.first_step + spec.steps
    return (*range(spec.first_step, last, spec.checkpoint_interval), last)


def state_layout(checked: CheckedProgram) -> dict[str, tuple[str, tuple[int, ...]]]:
    """Names, dtypes and shapes of the state that a program leaves."""
    return {name: (kind.dtype, tuple(kind.shape)) for name, _, kind in checked.state}


def build_copy_program(layout: Layout) -> Program:
    """Return the program that leaves a state as it is."""
    names = sorted(layout)
    inputs = tuple(Input("state", name, layout[name][0], tuple(layout[name][1])) for name in names)
    return Program(1, inputs, (), tuple(Named(name, value) for value, name in enumerate(names)), ())


def upload_proof(
    blobs: Blobs,
    secret_key: bytes,
    task: bytes,
    spec: TaskSpec,
    store: CheckpointStore,
    last_alone: bool = False,
    known: Mapping[int, bytes] = MappingProxyType({}),
) -> Manifest:
    """Upload the checkpoints of a finished training, and return their manifest.

    With ``last_alone``, only the last is uploaded: it is the model, and outlives the task. ``known`` has already
    computed blob roots by step.
    """
    roots, steps = store.roots(), checkpoint_steps(spec)
    states = []
    for step in steps:
        if step not in roots:
            raise ArtifactError(
                f"no checkpoint of step {step} in {store.folder}: resume training from the previous one"
            )
        path = store.path(step, roots[step])
        blob = known.get(step)
        if not last_alone or step == steps[-1]:
            blob = blobs.put_blob(path, secret_key, blob)
        blob = blob or root_of_file(path)
        states.append(StoredState(step=step, root=roots[step], blob=blob, size=path.stat().st_size))
    return Manifest(task=task, states=tuple(states), url="")


def upload_manifest(blobs: Blobs, secret_key: bytes, manifest: Manifest) -> bytes:
    """Upload the manifest and return its blob root, which the proof names."""
    return blobs.put_blob(encode_manifest(manifest), secret_key)


def read_manifest(blobs: Blobs, root: bytes) -> Manifest:
    """Return the manifest of that root, unchecked."""
    return decode_manifest(blobs.get_blob(root, max_bytes=MAX_MANIFEST_BYTES))


def find_partial_manifest(blobs: Blobs, manifest: Manifest) -> Manifest:
    """Return the manifest of partial checkpoints that ``manifest`` names, or else ``manifest`` itself."""
    named = re.fullmatch(f"{PARTIAL_PREFIX}([0-9a-f]{{64}})", manifest.url)
    return read_manifest(blobs, bytes.fromhex(named[1])) if named else manifest


def fetch_manifest(blobs: Blobs, root: bytes, task: bytes, spec: TaskSpec, checkpoints: Sequence[bytes]) -> Manifest:
    """Read a proof's manifest, preferring partial checkpoints, and check it against the registered roots."""
    manifest = find_partial_manifest(blobs, read_manifest(blobs, root))
    listed = [(state.step, state.root) for state in manifest.states]
    registered = list(zip(checkpoint_steps(spec), checkpoints, strict=True))
    if manifest.task != task or listed != registered:
        raise ArtifactError(f"manifest {root.hex()} does not match the checkpoints in the proof of task {task.hex()}")
    return manifest


def fetch_state(blobs: Blobs, stored: StoredState, layout: Layout, find: Find = refuse_omitted) -> Tensors:
    """Fetch one checkpoint's state and check it against its root. ``find`` gives what its file leaves out."""
    read = partial(read_state, root=stored.root, find=find, layout=layout)
    return read_blob(blobs, stored.blob, file_limit(layout), read)


def fetch_hashed(
    blobs: Blobs, root: bytes, task: bytes, final: bytes, find: Find = refuse_omitted, layout: Layout | None = None
) -> tuple[Tensors, dict[str, bytes]]:
    """Fetch a task's final state, which its manifest lists last, with the root of each tensor.

    The ``final`` root authenticates it, so no program is needed. Pass a ``layout`` if the root is not audited yet. If
    the partial checkpoint or its omitted tensors are gone, the full file is requested.
    """
    manifest = read_manifest(blobs, root)
    if manifest.url.startswith(PARTIAL_PREFIX):
        with suppress(BlobFailed, ArtifactError):
            return _fetch_last(blobs, find_partial_manifest(blobs, manifest), task, final, find, layout)
    return _fetch_last(blobs, manifest, task, final, find, layout)


def _fetch_last(
    blobs: Blobs, manifest: Manifest, task: bytes, final: bytes, find: Find, layout: Layout | None
) -> tuple[Tensors, dict[str, bytes]]:
    last = manifest.states[-1] if manifest.states else None
    if manifest.task != task or last is None or last.root != final:
        raise ArtifactError(f"the manifest does not end in {final.hex()}, the final state of task {task.hex()}")
    most = last.size if layout is None else file_limit(layout)

    def read(content: bytes | memoryview) -> tuple[Tensors, dict[str, bytes]]:
        # Users get these arrays and may change them, unless the store has mapped its file.
        buffer = content if isinstance(content, memoryview) else memoryview(bytearray(content))
        return read_hashed(buffer, final, find, layout)

    return read_blob(blobs, last.blob, most, read)
