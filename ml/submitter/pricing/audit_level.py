"""Whether a task's audit is full or sampled, if its `Request` does not say.

`Request.assurance` has no default of its own, because a training's identity holds the fields that differ from their
defaults. So the level is chosen when a task is priced, and a run then keeps it.
"""

from __future__ import annotations

from dataclasses import replace

from solvent.client import Client
from solvent.ml.submitter.pricing.task_runtime import require_task_runtime
from solvent.ml.submitter.request import Request
from solvent.runtime.pallets import tasks

FULL_BY_DEFAULT_SINCE = 8
"""The first runtime version in which an outage does not cost the larger stakes of a full audit."""


def choose_assurance(client: Client, request: Request) -> str:
    """Return the level of a request's audit: `tasks.FULL`, unless the request asks for a sample."""
    if request.assurance is not None:
        return request.assurance
    if request.audits is not None or request.mode == tasks.TOLERANT:
        return tasks.SAMPLED
    return tasks.FULL if require_task_runtime(client) >= FULL_BY_DEFAULT_SINCE else tasks.SAMPLED


def may_become_full(client: Client, request: Request) -> bool:
    """Return whether a sampled audit gives way to a full one, if that deters the request's ``value`` for less."""
    is_open = request.assurance is None and request.audits is None
    return is_open and bool(request.deterred) and choose_assurance(client, request) == tasks.SAMPLED


def with_assurance(client: Client, request: Request) -> Request:
    """Return the request with its level, so that all tasks of a run share it, also after a runtime upgrade."""
    if may_become_full(client, request):
        return request
    return replace(request, assurance=choose_assurance(client, request))


def with_assurance_of(client: Client, request: Request, task_id: bytes | None) -> Request:
    """Return the request with the level that a training was quoted, whose first task is ``task_id``.

    A run that stored no level and has no task was quoted a sampled audit.
    """
    if request.assurance is not None:
        return request
    options: tasks.Options | None = client.read(tasks.OPTIONS, task_id) if task_id else None
    return replace(request, assurance=tasks.FULL if options is not None and options.full_audit else tasks.SAMPLED)
