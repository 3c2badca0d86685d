"""Submitting the tiny task to workers that compute on a cluster."""

from __future__ import annotations

from typing import Any

from solvent.bench.market.harness.tasks import TinyTask
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import tasks
from tests.scenarios.tiny import program_bytes


def submit(client: Any, tiny: TinyTask) -> bytes:
    alice = derive_seed("//Alice")
    for blob in (tiny.data_blob, tiny.scalars_blob):
        client.put_blob(blob, alice)
    call = tasks.Submit(encode(tiny.spec), program_bytes(tiny.program), program_bytes(tiny.init_program), ())
    assert client.submit_and_wait(alice, "tasks", call).ok
    return tasks.compute_task_id(tiny.spec)
