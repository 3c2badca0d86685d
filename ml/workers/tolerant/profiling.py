"""Profiling of tolerant tasks before training: a verifier measures each, and whistleblowers check its profile."""

from __future__ import annotations

from functools import partial

from solvent.ml.workers.admission.declining import prepare_or_decline
from solvent.ml.workers.admission.resuming import reserve_disputes
from solvent.ml.workers.audit.commit_reveal import commit_profile_challenge, reveal_profile_challenge
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.inputs.private_tasks import can_read
from solvent.ml.workers.proved_task import TaskEntry
from solvent.ml.workers.service.agenda import do_first
from solvent.ml.workers.service.session import Session
from solvent.reads.proven import read_task
from solvent.runtime.pallets import profiles, tasks
from solvent.runtime.pallets.profiles import Finding, Profile, ProfileKey
from solvent.runtime.pallets.tasks.duties import ACCEPT_AUDIT


def continue_profile(auditor: Auditor, task_id: bytes, stage: str) -> bool:
    """Do a profiling verifier's next duty, unless the previous job just did. Return whether anything was done."""
    session = auditor.session
    key = ProfileKey(task_id, auditor.session.account)
    task = read_task(session.chain, task_id)
    profile: Profile | None = session.chain.read(profiles.PROFILES, key)
    if task is None or profile is None or profile.status != stage:
        return False
    if stage == profiles.REPORTED:
        return auditor.play(TaskEntry(task_id, task))
    if stage == profiles.DRAWN:

        def fetch() -> None:
            task_inputs = auditor.inputs_of(task_id, task.spec)
            reserve_disputes(session, task_inputs)
            task_inputs.reserve()
            task_inputs.start()  # do not accept a task whose start state is unavailable

        decline = profiles.Decline(task_id)
        if not prepare_or_decline(session, ACCEPT_AUDIT, profile.deadline, fetch, "profiles", decline):
            return True
        session.call("profiles", profiles.Accept(task_id))
        session.log.event("profile_accepted", task=task_id.hex())
        return True
    auditor.prepare(task_id, task.spec)
    session.call("profiles", auditor.profiler.build_profile(task_id, task.spec, profile))
    finding: Finding = session.chain.read(profiles.FINDINGS, key)
    session.log.event("task_profiled", task=task_id.hex(), fit=finding.fit)
    return True


def is_profile_in_window(session: Session, task_id: bytes) -> bool:
    """Return whether a task has a profile whose hearing has not begun."""
    key = ProfileKey(task_id, session.chain.read(profiles.LATEST, task_id) or b"")
    profile: Profile | None = session.chain.read(profiles.PROFILES, key)
    return profile is not None and profile.status == profiles.REPORTED and not profile.heard


def question_profile(auditor: Auditor, task_id: bytes, may_check: bool) -> bool:
    """Check a task's profiles as a whistleblower, and return whether anything was done.

    It reveals its commitments, plays its disputes, and measures what it ``may_check`` to challenge the first false
    claim.
    """
    session = auditor.session
    task = read_task(session.chain, task_id)
    if task is None or task.status != tasks.PROFILING:
        return False
    key = ProfileKey(task_id, session.chain.read(profiles.LATEST, task_id) or b"")
    profile: Profile | None = session.chain.read(profiles.PROFILES, key)
    if profile is None or profile.status != profiles.REPORTED or key.verifier == session.account:
        return False
    reveal = partial(reveal_profile_challenge, session, key, profile)
    if do_first([reveal, partial(auditor.play, TaskEntry(task_id, task))]):
        return True
    note = f"questioned-{key.verifier.hex()}-{profile.beacon.hex()}"
    is_over = profile.heard or session.clock() >= profile.deadline
    if (
        is_over
        or not may_check
        or not can_read(session, task_id)
        or auditor.result_cache.read(task_id, note) is not None
    ):
        return False
    if not auditor.can_challenge(task_id, task.spec):
        return False
    finding: Finding = session.chain.read(profiles.FINDINGS, key)
    claim_index = auditor.profiler.find_false_claim(task_id, task.spec, key, profile, finding)
    session.log.event("finding", task=task_id.hex(), verifier=key.verifier.hex(), confirmed=claim_index is None)
    if claim_index is not None:
        commit_profile_challenge(session, key, claim_index)
    auditor.result_cache.write(task_id, note, b"")
    return True
