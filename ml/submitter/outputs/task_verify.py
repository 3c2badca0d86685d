"""`solvent task verify`: replay a task's proof on this machine, and dispute it if a root differs.

Replaying every segment needs nothing from the solver, because each starts where the one before ended. A sample needs
its start states, and demands those that are withheld. Challenge and dispute are the whistleblower's. Progress is on
disk and on chain, so the same call resumes at any point.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from typing import ClassVar

from solvent.client import Client
from solvent.machine.directories import data_path
from solvent.ml.submitter.outputs.verification import Verification, VerificationStatus, Verified
from solvent.ml.submitter.retry import repeat
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.workers.service.jobs import ThreadedJobs
from solvent.ml.workers.service.session import Session, claim_folder
from solvent.ml.workers.telemetry.event_log import EventLog, Field

Say = Callable[[str], object]


def verify_task(
    client: Client, secret_key: bytes, name: bytes, segments: int | None = None, threads: int = 1, say: Say = print
) -> Verified:
    """Replay ``segments`` of the task with id ``name``, by default all, and dispute a false one to the end.

    It waits for the proof, and for the challenge window if it needs one. ``say`` receives a sentence for each step.

    :raises NoResult: if the task has no proof to check, and will get none.
    :raises InvalidRequest: if the account is the task's solver.
    :raises SolventError: such as `InsufficientBalance`, or `FolderInUse` if another process checks the task.
    """
    take_snapshot(client, name)  # raises for an unknown task, before a folder is made for it
    folder = data_path("verify") / name.hex()
    event_log = _DisputeReporter(say)
    with claim_folder(folder):
        folder.chmod(0o700)  # a private task's data is decrypted here
        session = Session(client, secret_key, folder, event_log, ThreadedJobs(1, event_log), threads)
        verification = Verification(session, name, segments)
        for notice in repeat(client, verification.step):
            say(str(notice))

    result = verification.result
    assert result is not None
    # The replays stay on disk for as long as a repeated call could still challenge the proof.
    is_unresolved = result.outcome in (VerificationStatus.UNDISPUTED, VerificationStatus.INCOMPLETE)
    if not is_unresolved or verification.is_closed:
        shutil.rmtree(folder)
    return result


class _DisputeReporter(EventLog):
    """An event log that reports the events of a dispute in sentences, and drops the others."""

    SENTENCES: ClassVar[dict[str, str]] = {
        "state_demanded": "Demanded the state before segment {segment} on chain.",
        "state_rejected": "Proved on chain that the state before segment {segment} is a wrong ciphertext.",
        "challenge_committed": "Committed to a challenge of segment {segment}. The dispute opens when the window "
        "ends. Keep this command running, or repeat it in time: a missed move costs the bond.",
        "dispute_opened": "Opened the dispute about segment {segment}. Keep this command running until it ends.",
        "pass_contested": "Also disputing a verifier that passed segment {segment}.",
        "move": "Played move {number} of dispute {dispute}.",
    }

    def __init__(self, say: Say) -> None:
        super().__init__("submitter")
        self._say = say

    def _write(self, severity: str, name: str, fields: dict[str, Field]) -> None:
        if name in self.SENTENCES:
            self._say(self.SENTENCES[name].format_map(fields))
