"""Calls of the profiles pallet: accept, submit and challenge a noise profile."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, disputes, tasks, workers
from solvent.runtime.pallets.profiles.claims import SEGMENT, challenge_of, claims_of
from solvent.runtime.pallets.profiles.lifecycle import is_heard, put_profile
from solvent.runtime.pallets.profiles.storage import (
    ACCEPTED,
    DRAWN,
    FINDINGS,
    FIRST_COMMITMENT,
    LATEST,
    OPENED,
    PALLET,
    PROFILES,
    REPORTED,
    SILENT,
    BadProfile,
    Finding,
    NotTheProfiler,
    Profile,
    ProfileAccepted,
    ProfileContested,
    ProfileKey,
    ProfilerReplaced,
    TaskProfiled,
    UnknownClaim,
    WrongProfileStatus,
    WrongTime,
)
from solvent.runtime.pallets.reports.calls import weigh_audit, weigh_audit_reveal
from solvent.runtime.pallets.reports.claims import count_replays
from solvent.runtime.pallets.tasks.duties import ACCEPT_AUDIT
from solvent.runtime.state import State
from solvent.runtime.vm.noise import is_fit, judge_noise
from solvent.runtime.vm.tolerance import comparison_root, figures_root
from solvent.runtime.weights import CALLS, PER_ITEM

Roots = tuple[Hash, ...]


class Accept(Record):
    """Accept a profiling job. Its noise is seeded by the next beacon."""

    task: Hash
    """The task's id."""


class Decline(Record):
    """Decline a profiling job."""

    task: Hash
    """The task's id."""


class Submit(Record):
    """Submit the noise profile of a task's first segment. Each state is given as its tensors' roots, sorted by name."""

    task: Hash
    """The task's id."""
    start: Roots
    """The state before the segment."""
    replayed: Roots
    """The state after the exact replay."""
    noisy: tuple[Roots, ...]
    """The state after each perturbed replay. There is one more than in an audit: the first stands in for the solver."""
    figures: bytes
    """The f32 output of the program that compares these states."""


class Commit(Record):
    """Commit to a challenge of a task's profile."""

    task: Hash
    """The task's id."""
    commitment: Hash
    """The hash that `challenge_of` returns."""


class Reveal(Record):
    """Reveal a commitment of this account, to dispute a claim of a profile."""

    number: U63
    """The commitment's number."""
    verifier: AccountId
    """The verifier's account."""
    part: U32
    """The claim's index (`claims_of`)."""
    salt: Hash
    """The random value that hid the commitment's contents."""


def require_profile(state: State, task: bytes, verifier: bytes, status: str) -> Profile:
    """Return a verifier's profile. Raises `NotTheProfiler`, or `WrongProfileStatus` unless it has this ``status``."""
    profile = PROFILES.get(state, ProfileKey(task=task, verifier=verifier))
    if profile is None:
        raise NotTheProfiler(f"{verifier.hex()} was not drawn to profile task {task.hex()}")
    if profile.status != status:
        raise WrongProfileStatus(f"the profile is {profile.status}; this call needs it to be {status}")
    return profile


def _owes(status: str) -> Callable[[State, bytes, Any], bool]:
    """Return a predicate: whether the sender's profile has this ``status``, so its call may use the reserved share."""

    def is_owed(state: State, origin: bytes, args: Any) -> bool:
        profile = PROFILES.get(state, ProfileKey(task=args.task, verifier=origin))
        return profile is not None and profile.status == status

    return is_owed


@PALLET.call(weight=CALLS["profiles.accept"], operational=_owes(DRAWN))
def accept(ctx: Context, origin: AccountId, args: Accept) -> None:
    """Accept a profiling job. Its noise is seeded by the beacon after this block, which nobody knows yet."""
    profile = require_profile(ctx.state, args.task, origin, DRAWN)
    accepted = replace(profile, status=ACCEPTED, accepted=ctx.number, deadline=ctx.number)
    put_profile(ctx, ProfileKey(task=args.task, verifier=origin), accepted)
    ctx.deposit(ProfileAccepted(task=args.task, verifier=origin))


@PALLET.call(weight=CALLS["profiles.decline"], operational=_owes(DRAWN))
def decline(ctx: Context, origin: AccountId, args: Decline) -> None:
    """Decline a profiling job without penalty, since the task's data may be unavailable. Another verifier is drawn."""
    profile = require_profile(ctx.state, args.task, origin, DRAWN)
    put_profile(ctx, ProfileKey(task=args.task, verifier=origin), replace(profile, status=SILENT, deadline=0))
    workers.unlock(ctx, origin, args.task)
    ctx.deposit(ProfilerReplaced(task=args.task, verifier=origin, reason="declined", penalty=0))
    requeue = tasks.pass_over if tasks.lacks_data(ctx, ACCEPT_AUDIT, profile.deadline) else tasks.wait_again
    requeue(ctx, tasks.require_task(ctx.state, args.task), origin, tasks.seek_profile, "the verifier declined")


def _submission_weight(args: Submit) -> int:
    roots = len(args.start) + len(args.replayed) + sum(map(len, args.noisy))
    return CALLS["profiles.submit"] + CALLS["profiles.submit.root"] * roots + PER_ITEM * len(args.noisy)


@PALLET.call(
    weight=_submission_weight, operational=_owes(OPENED), load=lambda state, args: weigh_audit(state, args.task)
)
def submit(ctx: Context, origin: AccountId, args: Submit) -> None:
    """Submit a noise profile. The chain decides whether the task is fit, and stores the claims for disputes."""
    profile = require_profile(ctx.state, args.task, origin, OPENED)
    task = tasks.require_task(ctx.state, args.task)
    programs = tasks.AUDIT_PROGRAMS.get(ctx.state, args.task)
    assert programs is not None
    program = tasks.checked_program(ctx, task.spec.program)
    distance = tasks.checked_program(ctx, programs.distance)
    tensors = len(program.state)
    replays = count_replays(program, distance)
    submitted = (args.start, args.replayed, *args.noisy)
    if len(args.noisy) != replays + 1 or any(len(roots) != tensors for roots in submitted):
        raise BadProfile(f"a profile needs {3 + replays} states of {tensors} tensors each")
    _, _, output_type = distance.state[0]
    if len(args.figures) != output_type.bytes:
        raise BadProfile(f"figures has {len(args.figures)} bytes; expected {output_type.bytes}")
    start = tasks.state_root_of(program, args.start)
    if not task.spec.init_program and start != task.spec.start:
        raise BadProfile(
            f"the profile starts from state {start.hex()}, but the task starts from {task.spec.start.hex()}"
        )
    worst = judge_noise(args.figures, tensors, replays, task.spec.tau_max)
    # The order is that of a report, with the first perturbed replay as the solver's end state.
    states = (args.start, args.noisy[0], args.replayed, *args.noisy[1:])
    finding = Finding(
        start=start,
        replayed=tasks.state_root_of(program, args.replayed),
        noisy=tuple(tasks.state_root_of(program, roots) for roots in args.noisy),
        compared=comparison_root(program.state, states),
        figures=figures_root(args.figures, replays),
        fit=is_fit(worst, workers.parameters(ctx.state).profile_limit),
        worst=worst,
    )
    key = ProfileKey(task=args.task, verifier=origin)
    until = ctx.clock + task.estimate.profile_blocks
    FINDINGS.put(ctx.state, key, finding)
    FIRST_COMMITMENT.put(ctx.state, args.task, disputes.NEXT_COMMITMENT.get(ctx.state))
    put_profile(ctx, key, replace(profile, status=REPORTED, deadline=until))
    tensor = program.state[worst.tensor][0] if worst.tensor < tensors else ""
    ctx.deposit(
        TaskProfiled(
            task=args.task,
            verifier=origin,
            fit=finding.fit,
            tensor=tensor,
            distance=worst.distance,
            threshold=worst.threshold,
            until=until,
        )
    )


def may_commit(state: State, origin: bytes, args: Commit) -> bool:
    """Return whether a commitment may use a block's reserved share: in the window, if its sender can afford a bond."""
    profile = PROFILES.get(state, ProfileKey(task=args.task, verifier=LATEST.get(state, args.task) or b""))
    if profile is None or profile.status != REPORTED or profile.heard:
        return False
    return balances.spendable(state, origin) >= disputes.parameters(state).bond


@PALLET.call(weight=CALLS["disputes.commit"], operational=may_commit)
def commit(ctx: Context, origin: AccountId, args: Commit) -> None:
    """Commit to a challenge of a task's latest profile. This holds a bond that covers the longest replay."""
    task = tasks.require_task(ctx.state, args.task)
    verifier = LATEST.get(ctx.state, args.task)
    if verifier is None:
        raise NotTheProfiler("this task has no profiler")
    if verifier == origin:
        raise NotTheProfiler("an account cannot challenge its own profile")
    profile = require_profile(ctx.state, args.task, verifier, REPORTED)
    if profile.heard or ctx.clock >= profile.deadline:
        raise WrongTime(f"the challenge window closed at {profile.deadline}; the clock is at {ctx.clock}")
    longest = max(tasks.replayed_gas(task.spec, task.estimate, (segment,)) for segment in (0, SEGMENT))
    replay_cost = task.price * longest
    disputes.hold_commitment(
        ctx, args.task, disputes.BEFORE_ANY, origin, args.commitment, replay_cost, profile.deadline
    )
    PROFILES.put(
        ctx.state, ProfileKey(task=args.task, verifier=verifier), replace(profile, commitments=profile.commitments + 1)
    )


@PALLET.call(
    weight=CALLS["profiles.reveal"], operational=disputes.may_reveal, load=weigh_audit_reveal, free=disputes.may_reveal
)
def reveal(ctx: Context, origin: AccountId, args: Reveal) -> None:
    """Reveal a challenge of a profile after its challenge window has closed, and open the dispute."""
    commitment = disputes.require_commitment(ctx, args.number, origin, is_about_profile=True)
    if args.number < (FIRST_COMMITMENT.get(ctx.state, commitment.task) or 0):
        raise WrongTime(f"commitment {args.number} is about an earlier profile of this task")
    revealed = challenge_of(commitment.task, args.verifier, args.part, args.salt, origin)
    disputes.end_commitment(ctx, args.number, commitment, revealed)
    profile = require_profile(ctx.state, commitment.task, args.verifier, REPORTED)
    if not is_heard(ctx, profile):
        raise WrongTime(
            f"too early to reveal: the challenge window ends at {profile.deadline}, and that must be final; the clock "
            f"is at {ctx.clock}"
        )
    key = ProfileKey(task=commitment.task, verifier=args.verifier)
    task = tasks.require_task(ctx.state, commitment.task)
    programs = tasks.AUDIT_PROGRAMS.get(ctx.state, commitment.task)
    finding = FINDINGS.get(ctx.state, key)
    assert programs is not None
    assert finding is not None
    claims = claims_of(task.spec, programs, profile.beacon, args.verifier, finding)
    if args.part >= len(claims):
        raise UnknownClaim(f"claim {args.part} is out of range: the profile has {len(claims)}")
    segment = min(tasks.first_segment(task.spec) + args.part, SEGMENT)
    number = disputes.start(
        ctx, commitment.task, disputes.PROFILE, segment, claims[args.part], origin, args.verifier, part=args.part
    )
    PROFILES.put(ctx.state, key, replace(profile, commitments=profile.commitments - 1))
    ctx.deposit(
        ProfileContested(
            task=commitment.task, verifier=args.verifier, part=args.part, challenger=origin, dispute=number
        )
    )
