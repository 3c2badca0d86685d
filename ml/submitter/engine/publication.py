"""Consent to publishing: a task without ``readers`` uploads its data and its model for everybody, for good."""

from __future__ import annotations

from dataclasses import replace

from solvent.client import Client
from solvent.development import is_on_loopback
from solvent.errors import UnknownNetwork
from solvent.ml.submitter.accounting.task_names import has_sent_tasks
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.request import Request
from solvent.reads.proven import is_development_chain


def with_consent(request: Request, public: bool) -> Request:
    """Return a request with a call's keyword ``public``. Raises `InvalidRequest`."""
    return request if public is False else replace(request, public=public)


def lacks_consent(client: Client, request: Request) -> bool:
    """Return whether a new task would be published although its user has not asked for that."""
    if request.readers or request.public or not isinstance(client, Client):  # a chain in this process has no node
        return False
    try:
        return not (is_on_loopback(client) and is_development_chain(client))
    except UnknownNetwork:
        return True


def require_consent(client: Client, request: Request) -> None:
    """Raise `InvalidRequest` if a new task `lacks_consent`."""
    if lacks_consent(client, request):
        raise InvalidRequest(
            f"everybody on the network at {client.url} could read this task's data and model. To allow that, give "
            "`public=True`. To encrypt them for workers that you choose, give the task `readers`. Nothing was uploaded "
            "or paid"
        )


def require_consent_unless_resumable(client: Client, request: Request) -> None:
    """Do as `require_consent` if this machine has sent nothing to the chain.

    Otherwise the call may resume a task, which needs no consent, and only its compiled program can tell.
    """
    if lacks_consent(client, request) and not has_sent_tasks(client):
        require_consent(client, request)
