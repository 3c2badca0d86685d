"""Waiting for a node that is still syncing, or for a network that has yet to upgrade its runtime.

A syncing node's old state would make a funded, registered worker look like neither.
"""

from __future__ import annotations

import time
from contextlib import suppress

from solvent.client import Client, ClientError
from solvent.ml.workers.registration import stand_by
from solvent.ml.workers.resources.task_folders import list_task_folders, read_end_time
from solvent.ml.workers.service.session import CallFailed, Session
from solvent.ml.workers.service.supported_runtimes import describe_unsupported_runtime
from solvent.runtime.block import Header, slot_of
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import system

FRESH_SECONDS = 60.0
"""A node whose best block is younger than this is good enough, and is not asked whether it is syncing."""


class AwaitsUpgrade(SolventError):
    """The network's runtime is older than any on which this worker works."""


class NodeWait:
    """Decides whether a worker waits for its node, and logs each wait once. Mutable.

    A worker with open duties does not wait for a node that shows a supported runtime: it can resume its jobs meanwhile,
    and a missed deadline is fined.
    """

    def __init__(self, session: Session, client: Client, role: str) -> None:
        self._session = session
        self._client = client
        self._role = role
        self._is_waiting = False

    def must_wait(self, head: Header) -> bool:
        """Return whether to leave out the turn at this best block.

        :raises AwaitsUpgrade: on an unsupported runtime. Like any refusal, it is logged once, and the turn is retried.
        """
        unsupported = describe_unsupported_runtime(self._client)
        may_wait = bool(unsupported) or (self._is_old(head) and not self._has_duties())
        must_wait = may_wait and self._client.call("system_health")["isSyncing"]
        if must_wait and not self._is_waiting:
            self._session.log.event("waiting_for_node", url=self._client.url, block=head.number)
        self._is_waiting = bool(must_wait)
        if unsupported and not must_wait:
            with suppress(ClientError, CallFailed):  # the runtime is what its operator must hear of
                stand_by(self._session, self._role)
            raise AwaitsUpgrade(f"{unsupported}. This worker takes no job until the upgrade, and then continues")
        return self._is_waiting

    def _is_old(self, head: Header) -> bool:
        parameters = self._client.read(system.PARAMETERS).block
        if parameters.instant_finality:  # a development chain has nobody to sync from
            return False
        slot = slot_of(head.digest).slot if head.number else 0
        return bool(time.time() - slot * parameters.slot_milliseconds / 1000 > FRESH_SECONDS)

    def _has_duties(self) -> bool:
        """Judge by what the worker knows itself, since the node's state is old."""
        record = self._session.metrics.record
        if record is not None and record.jobs:
            return True
        return any(read_end_time(folder) is None for folder in list_task_folders(self._session.folder))
