"""Profiling of tolerant tasks before training: a verifier measures each, and whistleblowers check its profile."""

from __future__ import annotations

from solvent.ml.workers.audit.auditing import Auditor
from solvent.ml.workers.audit.challenging import commit_profile_challenge, reveal_profile_challenge
from solvent.ml.workers.common.closed import can_read
from solvent.ml.workers.common.declining import prepare_or_decline
from solvent.ml.workers.common.session import Session
from solvent.runtime.pallets import profiles, tasks
from solvent.runtime.pallets.profiles import Finding, Profile, ProfileKey
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.duties import ACCEPT_AUDIT


def profile_stage(session: Session, name: bytes) -> str:
    """Return what this account owes for its profile of a task; empty for nothing."""
    profile: Profile | None = session.chain.read(profiles.PROFILES, ProfileKey(name, session.account))
    is_due = profile is not None and profile.status in (profiles.DRAWN, profiles.OPENED, profiles.REPORTED)
    return profile.status if profile is not None and is_due else ""


def continue_profile(auditor: Auditor, name: bytes, stage: str) -> bool:
    """Do a profiling verifier's next duty, unless the previous job just did. Return whether anything was done."""
    session, key = auditor.session, ProfileKey(name, auditor.session.account)
    task: Task | None = session.chain.read(tasks.TASKS, name)
    profile: Profile | None = session.chain.read(profiles.PROFILES, key)
    if task is None or profile is None or profile.status != stage:
        return False
    if stage == profiles.REPORTED:
        return auditor.play(name, task.spec, None)
    if stage == profiles.DRAWN:

        def fetch() -> None:
            auditor.materials_of(name, task.spec).reserve()
            auditor.materials_of(name, task.spec).start()  # nobody should promise to measure what cannot be had

        decline = profiles.Decline(name)
        if not prepare_or_decline(session, ACCEPT_AUDIT, profile.deadline, fetch, "profiles", decline):
            return True
        session.call("profiles", profiles.Accept(name))
        session.journal.event("profile_accepted", task=name.hex())
        return True
    auditor.prepare(name, task.spec)
    session.call("profiles", auditor.profiler.build_profile(name, task.spec, profile))
    found: Finding = session.chain.read(profiles.FINDINGS, key)
    session.journal.event("task_profiled", task=name.hex(), fit=found.fit)
    return True


def question_profile(auditor: Auditor, name: bytes, may_check: bool) -> bool:
    """Check a task's profiles as a whistleblower, and return whether anything was done.

    It reveals its commitments, plays its disputes, and measures what it ``may_check`` to challenge the first false
    claim.
    """
    session = auditor.session
    task: Task | None = session.chain.read(tasks.TASKS, name)
    if task is None or task.status != tasks.PROFILING:
        return False
    key = ProfileKey(name, session.chain.read(profiles.LATEST, name) or b"")
    profile: Profile | None = session.chain.read(profiles.PROFILES, key)
    if profile is None or profile.status != profiles.REPORTED or key.verifier == session.account:
        return False
    if reveal_profile_challenge(session, key, profile) or auditor.play(name, task.spec, None):
        return True
    note, is_over = f"questioned-{key.verifier.hex()}", profile.heard or session.clock() >= profile.deadline
    if is_over or not may_check or not can_read(session, name) or auditor.notebook.read(name, note) is not None:
        return False
    finding: Finding = session.chain.read(profiles.FINDINGS, key)
    part = auditor.profiler.find_false_claim(name, task.spec, key, profile, finding)
    session.journal.event("finding", task=name.hex(), verifier=key.verifier.hex(), confirmed=part is None)
    if part is not None:
        commit_profile_challenge(session, key, part)
    auditor.notebook.write(name, note, b"")
    return True
