"""Lifecycle of a profile: draw, replace and pay the verifier, then pool or fail the task.

A task has one profiling verifier at a time. All disputes about its profile end before it enters the pool, so they never
overlap with disputes about a proof.
"""

from __future__ import annotations

from solvent.runtime.codec import encode, replace
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Reason, Verdict
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import disputes, system, tasks, treasury, workers
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.pallets.profiles.storage import (
    ACCEPTED,
    APPOINTMENTS,
    AT_WORK,
    DRAWN,
    FINDINGS,
    FIRST_COMMITMENT,
    LATEST,
    OPENED,
    PALLET,
    PROFILES,
    REFUTED,
    REPORTED,
    SILENT,
    STOOD,
    Appointment,
    Finding,
    Profile,
    ProfileKey,
    ProfileOpened,
    ProfilerDrawn,
    ProfileRefuted,
    ProfilerReplaced,
    ProfileStood,
)
from solvent.runtime.pallets.proofs.lost_disputes import LOSSES, Loss, LossKey, is_forfeit, record_loss
from solvent.runtime.pallets.tasks import Duty, Task
from solvent.runtime.pallets.tasks.duties import ACCEPT_AUDIT, MISSED_MOVE, PROFILE
from solvent.runtime.pallets.tasks.reserves import Reservation
from solvent.runtime.pallets.workers import presence
from solvent.runtime.state import State
from solvent.runtime.vm.tolerance import MAX_DISTANCE
from solvent.runtime.weights import CALLS


def put_profile(ctx: Context, key: ProfileKey, profile: Profile) -> None:
    """Store a profile, and schedule its deadline."""
    PROFILES.put(ctx.state, key, profile)
    if profile.deadline:
        APPOINTMENTS.schedule(ctx.state, profile.deadline, Appointment(key=key, status=profile.status))


def draw_profiler(ctx: Context, name: bytes, task: Task, randomness: bytes) -> bool:
    """Draw a verifier that has had no role in the task yet, or else one that passed it over. Return whether one was
    found."""
    barred = (task.submitter, *task.excluded, *task.reviewers)
    stake = parts_of(task.estimate.profile_fee, tasks.terms_of(ctx.state, name).verifier_lock)
    reservation = Reservation(stake=stake, reserve=0)
    verifiers = tasks.Candidates(ctx, task, workers.VERIFIER, task.since, reservation, barred)
    drawn = verifiers.draw(randomness, 1)
    passed = tasks.PASSED.get(ctx.state, name)
    if not drawn and passed:
        barred = (task.submitter, *task.excluded, *(who for who in task.reviewers if who not in passed))
        drawn = tasks.Candidates(ctx, task, workers.VERIFIER, task.since, reservation, barred).draw(randomness, 1)
    if not drawn:
        return False
    verifier = drawn[0]
    workers.lock(ctx, verifier, workers.VERIFIER, name, stake)
    deadline = tasks.accept_by(ctx, task, ACCEPT_AUDIT)
    tasks.put_task(ctx.state, replace(task, reviewers=tuple(dict.fromkeys((*task.reviewers, verifier)))))
    LATEST.put(ctx.state, name, verifier)
    profile = Profile(status=DRAWN, accepted=0, beacon=b"", deadline=deadline, commitments=0, heard=0)
    put_profile(ctx, ProfileKey(task=name, verifier=verifier), profile)
    ctx.deposit(
        ProfilerDrawn(task=name, verifier=verifier, candidates=verifiers.count(), lock=stake, deadline=deadline)
    )
    return True


tasks.DRAWS[tasks.PROFILING] = draw_profiler
tasks.LATER_STAGES.append(APPOINTMENTS)


@PALLET.on_initialize
def process_profiles(ctx: Context) -> None:
    """Handle the profile deadlines that are due, oldest first. Stale ones are skipped."""
    market = workers.parameters(ctx.state)
    for appointment in APPOINTMENTS.drain(ctx, market.deadlines_per_block, market.deadline_weight):
        ctx.consume(CALLS["system.stale"])
        profile = PROFILES.get(ctx.state, appointment.key)
        task = tasks.TASKS.get(ctx.state, appointment.key.task)
        if profile is None or task is None or profile.status != appointment.status:
            continue
        if ctx.clock < profile.deadline and not profile.heard:  # the item is of a pruned task with the same id
            continue
        ctx.consume(CALLS["profiles.deadline"])
        if profile.status == ACCEPTED:
            _open_profile(ctx, appointment, task, profile)
        elif profile.status == REPORTED:
            _conclude(ctx, appointment.key, task, profile)
        else:
            duty = ACCEPT_AUDIT if profile.status == DRAWN else PROFILE
            _on_missed_deadline(ctx, appointment.key, task, profile, duty)


def _open_profile(ctx: Context, appointment: Appointment, task: Task, profile: Profile) -> None:
    """Give a verifier the beacon that seeds its noise, and start its time for the profile."""
    beacon = system.beacon(ctx.state, profile.accepted, b"profile", encode(appointment.key))
    if beacon is None:
        APPOINTMENTS.schedule(ctx.state, system.beacon_due(ctx.state, profile.accepted), appointment)
        return
    deadline = ctx.clock + task.estimate.verdict_blocks
    put_profile(ctx, appointment.key, replace(profile, status=OPENED, beacon=beacon, deadline=deadline))
    ctx.deposit(
        ProfileOpened(task=appointment.key.task, verifier=appointment.key.verifier, beacon=beacon, deadline=deadline)
    )


def _on_missed_deadline(ctx: Context, key: ProfileKey, task: Task, profile: Profile, duty: Duty) -> None:
    """Fine a verifier that missed the deadline of a ``duty``, and let the task wait for another one."""
    fine_parts = duty.parts(workers.parameters(ctx.state))
    task, fine = tasks.fine_worker(ctx, task, key.verifier, fine_parts, accepted=duty is PROFILE)
    ctx.deposit(ProfilerReplaced(task=key.task, verifier=key.verifier, reason=duty.missed, penalty=fine))
    _end_job(ctx, key, profile, SILENT)
    reason = f"the verifier {duty.missed}"
    if presence.is_absent(ctx.state, key.verifier, workers.VERIFIER):
        tasks.pass_over(ctx, task, key.verifier, tasks.seek_profile, reason, accepted=duty is PROFILE)
    else:
        tasks.wait_again(ctx, task, key.verifier, tasks.seek_profile, reason)


def _end_job(ctx: Context, key: ProfileKey, profile: Profile, status: str) -> None:
    """Unlock what is left of a verifier's stake, and store its profile's last ``status``."""
    workers.unlock(ctx, key.verifier, key.task, completed=status == STOOD)
    put_profile(ctx, key, replace(profile, status=status, deadline=0))


def is_heard(ctx: Context, profile: Profile) -> bool:
    """Return whether challenges of a profile can be revealed now."""
    return 0 < profile.heard <= ctx.clock


def hearing_opens(ctx: Context, name: bytes) -> int:
    """Return the earliest clock height, as known now, for revealing challenges of a task's latest profile.

    It is 0 if they can be revealed now, or never.
    """
    profile = PROFILES.get(ctx.state, ProfileKey(task=name, verifier=LATEST.get(ctx.state, name) or b""))
    if profile is None or profile.status != REPORTED or is_heard(ctx, profile):
        return 0
    return max(profile.deadline, ctx.clock + 1)


disputes.HEARINGS[disputes.BEFORE_ANY] = hearing_opens


def _advance_hearing(ctx: Context, key: ProfileKey, profile: Profile) -> bool:
    """Advance the hearing of a profile that has commitments, and return whether reveals are still awaited.

    The reveal time counts from the block in which the hearing's start is final, because finality may jump after a
    stall.
    """
    if not profile.commitments:
        return False
    if profile.deadline > ctx.clock:
        return True
    if not profile.heard:  # the window has ended, so the hearing begins
        put_profile(ctx, key, replace(profile, heard=ctx.number, deadline=ctx.number))
        return True
    if profile.deadline == profile.heard:  # its first block is final, so the time to reveal begins
        until = ctx.clock + disputes.parameters(ctx.state).reveal_blocks
        put_profile(ctx, key, replace(profile, deadline=until))
        return True
    return False


def _conclude(ctx: Context, key: ProfileKey, task: Task, profile: Profile) -> None:
    """Once a profile's disputes have ended, pay the verifier and pool or fail the task; or slash the verifier."""
    if _advance_hearing(ctx, key, profile) or disputes.LINES.contains(ctx.state, key.task):
        return
    loss = LOSSES.get(ctx.state, _loss_key(key))
    finding = FINDINGS.get(ctx.state, key)
    if loss is not None:
        _refute(ctx, key, task, profile, loss)
        return
    assert finding is not None
    fee = task.estimate.profile_fee
    task = tasks.pay(ctx, task, key.verifier, workers.VERIFIER, fee)
    share = parts_of(fee, tasks.terms_of(ctx.state, key.task).treasury_share)
    task = tasks.pay(ctx, task, treasury.ACCOUNT, tasks.PaymentRole.TREASURY, min(share, task.escrow))
    ctx.deposit(ProfileStood(task=key.task, verifier=key.verifier, fit=finding.fit, fee=fee))
    _end_job(ctx, key, profile, STOOD)
    if finding.fit:
        tasks.enter_pool(ctx, task, "profiled")
    else:
        tasks.fail(ctx, task, explain_unfit(task, finding))


def explain_unfit(task: Task, found: Finding) -> str:
    """Return why a task is unfit for tolerant mode, and what its submitter can do. The text is stored on chain."""
    worst = found.worst
    steps = tasks.segment_steps(task.spec, 1)
    if worst.distance == MAX_DISTANCE:
        return (
            f"unfit: there is no telling how far apart replays of the first {steps} steps are: training diverges, or "
            "integers depend on rounding; lower the learning rate, or have it trained exactly"
        )
    return (
        f"unfit: rounding in {task.spec.precision} drives replays of the first {steps} steps {percent(worst.distance)} "
        f"apart, where {percent(worst.threshold)} would cost a solver its stake; "
        "shorten the segments, or ask for a finer precision or a larger tolerance"
    )


def percent(parts: int) -> str:
    """Format parts per 10^9 as a percentage."""
    return f"{parts // 10**7}.{parts // 10**3 % 10**4:04d} %"


def on_profile_decided(ctx: Context, dispute: Dispute, verdict: Verdict) -> None:
    """Handle the end of a dispute about a profile. The winner is paid once all other disputes have ended."""
    key = ProfileKey(task=dispute.task, verifier=dispute.defender)
    if verdict.winner is Party.CHALLENGER:
        by_silence = verdict.reason is Reason.SILENCE
        record_loss(ctx.state, _loss_key(key), dispute.challenger, dispute.segment, by_silence)
    APPOINTMENTS.schedule(ctx.state, ctx.number, Appointment(key=key, status=REPORTED))


disputes.OWNERS[disputes.PROFILE] = on_profile_decided


def _loss_key(key: ProfileKey) -> LossKey:
    return LossKey(task=key.task, attempt=disputes.BEFORE_ANY, loser=key.verifier)


def _refute(ctx: Context, key: ProfileKey, task: Task, profile: Profile, loss: Loss) -> None:
    """Slash a verifier's whole stake, pay up to half to those who refuted it, and let the task wait for another one."""
    task, split = tasks.slash_worker(ctx, task, key.verifier, loss.winners, by_silence=is_forfeit(loss))
    LOSSES.put(ctx.state, _loss_key(key), replace(loss, share=split.share))
    ctx.deposit(
        ProfileRefuted(
            task=key.task, verifier=key.verifier, winners=loss.winners, share=split.share, slashed=split.taken
        )
    )
    _end_job(ctx, key, profile, REFUTED)
    new_reviewers = (who for who in loss.winners if who not in task.reviewers)
    task = replace(task, excluded=(*task.excluded, key.verifier), reviewers=(*task.reviewers, *new_reviewers))
    tasks.seek_profile(ctx, task, f"the verifier {MISSED_MOVE}" if is_forfeit(loss) else "the profile is false")


def prune_profiles(state: State, name: bytes, task: Task) -> None:
    """Prune the profiles of a task."""
    for who in dict.fromkeys((*task.excluded, *task.reviewers)):
        PROFILES.delete(state, ProfileKey(task=name, verifier=who))
        FINDINGS.delete(state, ProfileKey(task=name, verifier=who))
    LATEST.delete(state, name)
    FIRST_COMMITMENT.delete(state, name)


tasks.PRUNERS.append(prune_profiles)


@PALLET.check
def check(state: State) -> None:
    """Check that each profile in progress is its task's latest, and has a stake, and a deadline or an open dispute."""
    scheduled = {(item.key, item.status) for _, item in APPOINTMENTS.pending(state)}
    for key, profile in PROFILES.items(state):
        at_work = profile.status in AT_WORK
        task = tasks.require_task(state, key.task)
        is_awaited = task.status == tasks.PROFILING and not task.deadline
        if at_work != (is_awaited and LATEST.get(state, key.task) == key.verifier):
            raise InvariantBroken(f"profile {key} is {profile.status}, its task {task.status} until {task.deadline}")
        if at_work and not workers.locked(state, key.verifier, key.task):
            raise InvariantBroken(f"profile {key} is {profile.status} without a lock")
        is_disputed = profile.status == REPORTED and disputes.LINES.contains(state, key.task)
        if at_work and not is_disputed and (key, profile.status) not in scheduled:
            raise InvariantBroken(f"profile {key} is {profile.status} and has no scheduled deadline")
