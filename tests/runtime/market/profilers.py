"""What the actors of a `Crowd` do before a tolerant task is pooled: a verifier profiles its noise, and others check the
profile. Every task is fit, so a profile that calls one unfit is false."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from solvent.runtime.codec import Record
from solvent.runtime.pallets import disputes, profiles, system, tasks
from solvent.runtime.pallets.profiles import Profile, ProfileKey
from tests.runtime.market.crowd import HONEST, NAMES, OTHERS, SALT, WATCHMAN, Act, Crowd
from tests.runtime.market.tolerant import FAR, NEAR, pack_distances
from tests.support.chain import account


def profilers(crowd: Crowd) -> Iterator[Act]:
    """All that is asked of people now about profiles."""
    for key, profile in profiles.PROFILES.items(crowd.state):
        who = NAMES[key.verifier]
        if profile.status == "drawn" and crowd.will_act(who):
            yield who, profiles.Accept(key.task)
        elif profile.status == "opened" and crowd.will_act(who):
            yield who, measurement(crowd, key)
        elif profile.status == "reported":
            yield from profile_challengers(crowd, key, profile)


def measurement(crowd: Crowd, key: ProfileKey) -> Record:
    """What a verifier says of a task's noise."""
    is_true = NAMES[key.verifier] in HONEST or crowd.dice.random() < 0.5
    spec = tasks.require_task(crowd.state, key.task).spec
    start = crowd.tensors(spec.base)[-1] if spec.base else bytes(32)
    roots = tuple((bytes([number]) * 32,) for number in range(4))
    return profiles.Submit(key.task, (start,), roots[0], roots[1:], pack_distances(NEAR if is_true else FAR))


def profile_challengers(crowd: Crowd, key: ProfileKey, profile: Profile) -> Iterator[Act]:
    """The watchman commits to a challenge of what is false, others to anything; then they open it, or not."""
    finding = profiles.FINDINGS.get(crowd.state, key)
    assert finding is not None
    challenges = [(WATCHMAN, 1)] if not finding.fit else []
    if crowd.dice.random() < 0.1:
        challenges.append((crowd.dice.choice(OTHERS), crowd.dice.randrange(7)))
    made = [(number, one) for number, one in disputes.COMMITMENTS.items(crowd.state) if one.task == key.task]
    for who, part in challenges:
        hidden = profiles.challenge_of(key.task, key.verifier, part, SALT, account(who))
        crowd.hidden[hidden] = partial(profiles.Reveal, verifier=key.verifier, part=part, salt=SALT)
        is_new = not profile.heard and all(one.commitment != hidden for _, one in made)
        if is_new and who != NAMES[key.verifier]:
            yield who, profiles.Commit(key.task, hidden)
    for number, one in made if 0 < profile.heard <= system.finalized(crowd.state, crowd.number) else ():
        if crowd.will_act(NAMES[one.challenger]):
            yield NAMES[one.challenger], crowd.hidden[one.commitment](number)


def is_false(crowd: Crowd, found: disputes.Dispute) -> bool:
    """Whether a claim of a profile is false."""
    finding = profiles.FINDINGS.get(crowd.state, ProfileKey(found.task, found.defender))
    return finding is not None and not finding.fit and found.part == 1
