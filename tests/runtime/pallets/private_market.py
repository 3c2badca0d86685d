"""A market whose task only a group of workers may read."""

from __future__ import annotations

from typing import Any

from solvent.runtime.codec import replace
from solvent.runtime.pallets import groups, system, tasks, workers
from solvent.runtime.pallets.groups.storage import BOX_BYTES, KEY_BYTES
from tests.runtime.market.market import PEOPLE, SPEC, SUBMITTER, WHISTLEBLOWERS, Market
from tests.support.chain import account

BOX = bytes(BOX_BYTES + KEY_BYTES)
PUBLIC = bytes(32)
OWNER = "//Solver7"
CHOSEN = ("//Solver3", "//Solver4", "//Verifier1", "//Verifier2", "//Verifier5", WHISTLEBLOWERS[0])


def keys_for(*people: str, box: bytes = BOX) -> tuple[groups.SealedKeys, ...]:
    return tuple(groups.SealedKeys(account(who), box) for who in people)


class PrivateMarket(Market):
    """A market whose task only some can read. Every worker declares this runtime, and has opted in."""

    __test__ = False

    def __init__(self, group: str = "", chosen: tuple[str, ...] = CHOSEN, **changes: Any) -> None:
        self.group, self.chosen = group, chosen
        super().__init__(**{"solvers": 6, "verifiers": 6, "spec": SPEC, **changes})
        for who in PEOPLE:
            for role in workers.ROLES:
                if workers.WORKERS.contains(self.state, (account(who), role)):
                    terms = workers.SetTerms(role, workers.consent.ANY_STAKE, private=True)
                    calls = workers.Declare(role, system.RULES_VERSION), terms, workers.TakeTolerant(role, True)
                    assert all(one.ok for one in self.author(*((who, call) for call in calls)))
        if group:
            self.submit(OWNER, groups.Create(group))
            self.author(*[(OWNER, groups.Admit(group, account(who))) for who in chosen])

    def submit_for(self, *people: str, **changes: Any) -> tasks.SubmitFor:
        submission = self.submission()
        counted = tasks.SubmitCounted(submission, tasks.count_distinct(submission, workers.parameters(self.state)))
        whole = tasks.SubmitFor(counted, self.group, keys_for(SUBMITTER, *(people or self.chosen)), (), PUBLIC)
        return replace(whole, **changes)

    def to_pooled(self) -> Market:
        self.submit(SUBMITTER, self.submit_for())
        return self
