"""Whether a task's audit is full or sampled, if its `Request` does not say.

`Request.assurance` has no default of its own, because a training's identity holds the fields that differ from their
defaults. So the level is chosen when a task is priced, and a run then keeps it.
"""

from __future__ import annotations

from dataclasses import replace

from solvent.client import Client
from solvent.ml.submitter.request import Request
from solvent.runtime.pallets import tasks


def choose_assurance(request: Request) -> str:
    """Return the level of a request's audit: `tasks.FULL`, unless the request asks for a sample."""
    if request.assurance is not None:
        return request.assurance
    if request.audits is not None or request.mode == tasks.TOLERANT:
        return tasks.SAMPLED
    return tasks.FULL


def with_assurance_of(client: Client, request: Request, task_id: bytes | None) -> Request:
    """Return the request with the level that a training was quoted, whose first task is ``task_id``.

    A run that stored no level and has no task was quoted a sampled audit.
    """
    if request.assurance is not None:
        return request
    options: tasks.Options | None = client.read(tasks.OPTIONS, task_id) if task_id else None
    return replace(request, assurance=tasks.FULL if options is not None and options.full_audit else tasks.SAMPLED)
