"""The workers of ``solvent dev``: they offer all that their accounts and this machine have, and the node watches them.

They bond before any task is known, because a task is priced and its audits are sized for the bonds that are on chain.
"""

from __future__ import annotations

import signal
import time
from collections import defaultdict
from decimal import Decimal
from pathlib import Path
from typing import Any

from solvent.cli.node.workers import find_account, find_folder
from solvent.cli.processes import ChildProcesses
from solvent.machine.disk_reserve import measure_spare_disk
from solvent.machine.sizes import measure_size
from solvent.ml.workers.telemetry.status_file import WRITE_SECONDS, read_status
from solvent.node.own_workers import WHISTLEBLOWER
from solvent.rpc.answers.node import OwnWorkerJson
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, system, workers
from solvent.runtime.pallets.tasks.speed import speed_in_gas
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State

PROMISED_GFLOPS = 2**24
"""The most that a submitter asks for. The node makes the time for it (`solvent.node.own_workers`)."""
OFFERED_PERCENT = 90
"""The part of its funds, and of the free disk, that a worker offers. The rest is for fees, and for the node."""
LEAST_BOND = 1_000 * TOKEN
"""The least ``--bond``, however little its account has."""
LEAST_DISK = 64 * 1024**3
"""The default of ``--max-disk``. A worker lowers it to what is free."""
SILENT_SECONDS = 12 * WRITE_SECONDS
"""A worker has failed if it takes this long to start, or to rewrite its status file."""
FAILING_SECONDS = 90.0
"""A job counts as failed once it has been retried for this long. That is before the worker would decline it."""


class DevWorker:
    """One of the ``children`` of the chain in ``folder``. Mutable; implements `solvent.node.own_workers.OwnWorker`."""

    def __init__(self, role: str, folder: Path, children: ChildProcesses) -> None:
        self.role = role
        self.account = find_account(folder, role)
        self._chain_folder = folder
        self._folder = find_folder(folder, role)
        self._children = children
        self._bond = 0
        self._has_started = False
        self._began = time.monotonic()
        self._earlier_status = read_status(self._folder)
        self._status: dict[str, Any] = {}
        # The monotonic clock stands still while a laptop sleeps, and so does the worker.
        self._heard_at = time.monotonic()

    def choose_offer(self, state: State) -> list[str]:
        """Return the options of ``solvent worker`` with which it starts now."""
        self._began = time.monotonic()
        self._heard_at = time.monotonic()
        space = measure_spare_disk(self._chain_folder) + measure_size(self._folder)
        disk = max(space * OFFERED_PERCENT // 100, LEAST_DISK)
        options = ["--speed", str(PROMISED_GFLOPS), "--max-disk", f"{disk}B"]
        if self.role == WHISTLEBLOWER:
            return options
        record = workers.WORKERS.get(state, (self.account, self.role))
        bonded = record.bond if record else 0
        funds = bonded + balances.spendable(state, self.account)
        self._bond = max(round(funds * OFFERED_PERCENT // 100, -9), LEAST_BOND)  # in whole SOLV
        fines = record.slashed if record and bonded else 0  # they count towards --bond
        return [*options, "--bond", f"{Decimal(self._bond + fines) / TOKEN:f}"]

    def is_busy(self) -> bool:
        """Return whether it responds, and runs a job."""
        self._read_status()
        return bool(self._status.get("busy")) and not self._describe_death()

    def describe(self, state: State) -> OwnWorkerJson:
        """Return whether it takes tasks, and what fails."""
        self._read_status()
        self._has_started = self._has_started or (bool(self._status) and self._is_offer_on_chain(state))
        problems = self._find_lasting_problems()
        general_problem = problems.pop("", "")
        failure = self._describe_death()
        if not failure and general_problem:
            failure = f"cannot work: {general_problem}"
        is_new = not self._has_started and time.monotonic() < self._began + SILENT_SECONDS
        is_resuming = workers.PAUSED.contains(state, (self.account, self.role))  # it renews that ask by itself
        reasons = problems | self._status.get("declined", {})
        return {
            "role": self.role,
            "account": to_ss58(self.account),
            "isStarting": (is_new or is_resuming) and not failure,
            "failure": failure or None,
            "failedTasks": {f"0x{task}": reason for task, reason in reasons.items()},
        }

    def _read_status(self) -> None:
        status = read_status(self._folder)
        if status is not None and status not in (self._status, self._earlier_status):
            self._status = status
            self._heard_at = time.monotonic()

    def _describe_death(self) -> str:
        child = self._children.children.get(self.role)
        if child is None:  # the node is starting or stopping
            return ""
        code = child.process.poll()
        if code == -signal.SIGKILL:
            return "was killed, as happens when the machine runs out of memory"
        if code is not None:
            return f"was ended by signal {-code}" if code < 0 else f"has exited with code {code}"
        silence = time.monotonic() - self._heard_at
        if silence > SILENT_SECONDS:
            return f"has not written its status for {silence:.0f} seconds: it is frozen, or the disk is full"
        return ""

    def _is_offer_on_chain(self, state: State) -> bool:
        """Return whether the chain has this process's offer. A killed worker has left an earlier one there."""
        if self.role == WHISTLEBLOWER:
            return True
        key = (self.account, self.role)
        record = workers.WORKERS.get(state, key)
        if record is None or not record.capacity or record.bond < self._bond:
            return False
        if not workers.KNOWLEDGE.contains(state, key):
            return False
        terms = workers.TERMS.get(state, key)
        promised = speed_in_gas(PROMISED_GFLOPS * 10**9, system.parameters(state).block)
        return terms is not None and terms.speed >= promised

    def _find_lasting_problems(self) -> dict[str, str]:
        """Return the present obstacles that retrying has not removed, by task; the empty key is for all tasks."""
        seconds: dict[tuple[str, str], float] = defaultdict(float)
        present = {}
        for obstacle in self._status.get("obstacles", ()):
            is_own_fault = obstacle["task"] or obstacle["cause"] in ("refused", "hardware")
            if not is_own_fault or obstacle["since"] < self._began:
                continue
            # A job that fails late in each attempt has no obstacle in between.
            key = (obstacle["task"], obstacle["cause"])
            seconds[key] += (obstacle["until"] or self._status["time"]) - obstacle["since"]
            if obstacle["until"] is None:
                present[key] = obstacle["detail"]
        return {task: detail for (task, cause), detail in present.items() if seconds[task, cause] >= FAILING_SECONDS}
