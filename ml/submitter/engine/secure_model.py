"""Downloading the model of a task that is followed without a `Run`."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from importlib.util import find_spec

from solvent.client import Client
from solvent.keys import account_of
from solvent.ml.submitter.accounting.task_names import read_note
from solvent.ml.submitter.retry import Waiting
from solvent.runtime.pallets import tasks


def secure_model(client: Client, task_id: bytes, secret_key: bytes = b"") -> Callable[[bytes], Iterable[Waiting]]:
    """Return a ``secure`` for `follow` that downloads a model, and releases it with ``secret_key``.

    It does nothing for a task of another account and another machine, or without NumPy.
    """
    task: tasks.Task | None = client.read(tasks.TASKS, task_id)
    is_own_task = task is not None and bool(secret_key) and task.submitter == account_of(secret_key)
    is_wanted_here = is_own_task or read_note(task_id) is not None
    if not is_wanted_here or find_spec("numpy") is None:
        return lambda _: ()

    from solvent.ml.submitter.outputs.delivery import Delivery  # it needs NumPy

    return Delivery(client, secret_key if is_own_task else b"").secure
