"""Resuming a run in shards by one of its tasks, as ``solvent task train --continue TASK`` does."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from solvent.client import Client
from solvent.keys import account_of
from solvent.ml.backend.inputs.start_state import FRESH
from solvent.ml.submitter.accounting.journal import (
    Journal,
    describe_plan,
    describe_request,
    find_run,
    read_plan,
)
from solvent.ml.submitter.accounting.task_names import free_name
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.migrations import migrate_workload
from solvent.ml.submitter.plan import NEVER, Rule
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.run import Run
from solvent.ml.workloads.shards import Shards


def resume_shards(
    secret_key: bytes, client: Client, asked: Mapping[str, object], rule: Rule, request: Request, budget: int | None
) -> Run | None:
    """Open the sharded run whose task a request continues, if any. Omitted settings keep their original values.

    :param asked: the ``shards``, ``rounds``, ``merging`` and ``steps`` that the user gave, or None for each.
    :raises InvalidRequest: if one of these differs from the run's.
    """
    folder = _find_folder(secret_key, client, request)
    shards = None if folder is None else read_plan(Journal.read(folder))
    if folder is None or not isinstance(shards, Shards):
        return None
    run = Run.open(folder, secret_key, client)
    steps = run.builder.bundle.record.steps
    began = {"shards": shards.count, "rounds": shards.rounds, "merging": shards.merging, "steps": steps}
    for name, value in began.items():
        if asked.get(name) not in (None, value):
            raise InvalidRequest(f"this training started with {value} {name}, and cannot resume with {asked[name]}")

    with run.editing() as journal:
        if request.readers:
            journal.request["readers"] = request.readers
        if request.price_limit:
            journal.request["price_limit"] = request.price_limit
        if budget is not None:
            journal.limit = budget
        if rule != NEVER:
            journal.plan = describe_plan(replace(shards, until=rule))
    run.retry()
    return Run.open(folder, secret_key, client)


def _find_folder(secret_key: bytes, client: Client, request: Request) -> Path | None:
    """Return the folder of the run that has the task which a request continues."""
    task = request.start.continues
    if not isinstance(task, bytes):
        return None
    terms = describe_request(replace(request, start=FRESH))
    choose_name = partial(free_name, client=client)
    return find_run(task) or migrate_workload(task, client, account_of(secret_key), terms, choose_name)
