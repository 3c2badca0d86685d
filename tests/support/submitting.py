"""Single tasks of a `Submitter`'s account, for tests that need one as a tool."""

from __future__ import annotations

from typing import Any

import solvent
from solvent.keys import account_of
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.submitter import Offer, Request, Submitter, Trained
from solvent.ml.submitter.engine.secure_model import secure_model
from solvent.ml.submitter.request import DEFAULT_REQUEST
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.key_rotation import KeyWatch
from solvent.ml.submitter.tasks.results import fetch_trained
from solvent.ml.submitter.tasks.snapshots import find_tasks, follow


def submit_task(me: Submitter, source: Any, request: Request = DEFAULT_REQUEST, budget: float | str = 50) -> Run:
    """Submit a task, and return its run once it is on chain."""
    return solvent.submit(source, budget=budget, request=request, account=me.seed, node=me.client)


def price_task(me: Submitter, source: Any, request: Request = DEFAULT_REQUEST) -> Offer:
    """Price a task without paying."""
    return Run.create(me.seed, me.client, source, request=request).quote.rounds[0][0].offer


def list_task_ids(me: Submitter) -> list[bytes]:
    """Return the account's tasks on chain, the newest first."""
    return [task_id for task_id, _ in find_tasks(me.client, account_of(me.seed))]


def fetch_model(me: Submitter, task_id: bytes) -> Trained:
    """Wait until a task has settled, and download its model, as ``solvent task result --from`` does."""
    key_watch = KeyWatch.of_task(me.client, task_id, me.seed)
    list(follow(me.client, task_id, None, key_watch, secure_model(me.client, task_id, me.seed)))
    return fetch_trained(me.client, task_id, kept_bundle(task_id))
