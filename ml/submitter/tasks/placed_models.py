"""A task's model as holders or validators keep it (`solvent.runtime.pallets.disputes.models`)."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from solvent.client import BadAnswer, Client
from solvent.ml.submitter.tasks.private_tasks import kept_keys
from solvent.runtime.commitments import state_tree, tensor_bytes
from solvent.runtime.pallets import blobs, disputes, system, tasks
from solvent.runtime.parameters import week_blocks
from solvent.text.times import show_duration

if TYPE_CHECKING:
    from solvent.formats.state_files import Elsewhere
    from solvent.ml.training.tensors import Layout, Tensors


class PlacedModel(NamedTuple):
    """A model's placed ``tensors``, the ``frozen`` ones that they lack, and the ``roots`` of both."""

    tensors: Tensors
    frozen: list[Elsewhere]
    roots: dict[str, bytes]


def read_kept(client: Client, task_id: bytes, at: bytes | None = None) -> tasks.KeptModel | None:
    """Return the record of a model that is awaited or kept; None for any other."""
    kept: tasks.KeptModel | None = client.read(tasks.KEPT_MODELS, task_id, at)
    return kept if kept is not None and kept.status in (tasks.ModelStatus.AWAITED, tasks.ModelStatus.KEPT) else None


def describe_keeping(client: Client, task_id: bytes) -> str:
    """Say until when the network keeps a task's model, or will; empty if it does not."""
    task: tasks.Task | None = client.read(tasks.TASKS, task_id)
    if task is None or client.read(tasks.MODELS, task_id) is None:
        return ""
    network = client.read(system.PARAMETERS)
    seconds_per_block = network.block.slot_milliseconds / 1000
    if task.status not in tasks.OVER:
        time = show_duration(week_blocks(network) * seconds_per_block)
        return f"After the task settles, the network keeps the model until you have it, for at most {time}."
    kept = read_kept(client, task_id)
    if kept is None:
        return ""
    time = show_duration(max(kept.until - client.read(system.CLOCK), 0) * seconds_per_block)
    return f"The network keeps the model until block {kept.until:,}, about {time} from now."


def fetch_placed_model(
    client: Client, task_id: bytes, kept: tasks.KeptModel, root: bytes, layout: Layout
) -> PlacedModel:
    """Download the placed tensors of a model, and check them against its state's ``root``. Raises `SolventError`."""
    import numpy as np

    from solvent.ml.privacy.demanded_states import open_tensor
    from solvent.ml.privacy.keys import find_holders_secret
    from solvent.ml.training.hashing import hash_tensors, require_root
    from solvent.ml.training.tensors import DTYPES
    from solvent.ml.workers.inputs.frozen_tensors import number_placed, read_frozen

    frozen = read_frozen(client, task_id, layout, is_final=True)
    numbered = number_placed(layout, frozen)
    items = client.read(blobs.ITEMS, kept.placement) or ()
    sealed: disputes.Sealed | None = client.read(disputes.SEALED, kept.placement)
    if len(items) != len(numbered) or (sealed is not None and len(sealed.tensors) != len(layout)):
        raise BadAnswer(f"the node lists {len(items)} placed tensors of a model that has {len(numbered)}")
    secret = b"" if sealed is None else find_holders_secret(kept_keys(task_id), sealed.public)
    state = {}
    for item, (number, name) in zip(items, numbered, strict=True):
        dtype, shape = layout[name]
        size = tensor_bytes(dtype, shape)
        data = client.get_blob(item.root, max_bytes=item.size)
        if sealed is not None:
            data = open_tensor(secret, kept.placement, number, data, size, sealed.tensors[number])
        if len(data) != size:
            raise BadAnswer(f"the node lists a blob of {len(data):,} bytes for tensor {name!r}, which has {size:,}")
        state[name] = np.frombuffer(data, DTYPES[dtype]).reshape(shape).copy()
    roots = hash_tensors(state) | {tensor.name: tensor.root for tensor in frozen}
    require_root(state_tree((name, *layout[name], roots[name]) for name in sorted(layout)).root, root)
    return PlacedModel(state, frozen, roots)
