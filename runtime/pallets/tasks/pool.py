"""The pool of an audit: the verifiers that could be drawn for it, and their share of all verifier stake.

A draw is weighted by stake only among those who qualify. Bonds that are too small, a term that few meet, or other jobs
can leave a small stake alone in it. So an estimate shows the pool, and the chain records it (`proofs.pools`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from solvent.runtime.codec import U32, U63, Record
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import workers
from solvent.runtime.pallets.tasks.eligibility import Eligibility, Reason
from solvent.runtime.pallets.workers import consent
from solvent.runtime.pallets.workers.bonds import roster_size
from solvent.runtime.sortition import Stakes
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

COUNTED = 256
"""The most verifiers that a block looks at for one pool. With more of them, it takes a sample of this size."""
POOLS_PER_BLOCK = 3
"""The pools that a queue may count in a block besides its ``deadline_weight``, so that draws keep their rate."""
USED_UP = (Reason.ROLE, Reason.REPLACED)
"""The reasons of verifiers that the task itself has used up, such as its solver."""


class Exclusion(Record):
    """The verifiers that one reason keeps out of a pool."""

    reason: str
    """A value of `eligibility.Reason`."""
    verifiers: U32
    """How many it keeps out."""
    stake: U63
    """The sum of their bonds."""


class Pool(Record):
    """The verifiers that could be drawn for an audit, compared with all that have a bond."""

    verifiers: U32
    """How many could be drawn."""
    stake: U63
    """The sum of their bonds."""
    all_verifiers: U32
    """How many verifiers there are."""
    all_stake: U63
    """The sum of all verifiers' bonds."""
    exclusions: tuple[Exclusion, ...]
    """The verifiers outside the pool, by reason."""
    sampled: bool = False
    """Whether the chain took a sample, as it does above 256 verifiers. The totals then leave out paused verifiers, and
    a public task's numbers are extrapolated from 256 verifiers that were drawn by stake."""

    @property
    def share(self) -> int:
        """The pool's share of all verifier stake, in parts per billion."""
        return self.stake * PARTS // self.all_stake if self.all_stake else 0

    def excluded_for(self, reason: Reason) -> Exclusion:
        """Return the verifiers that this reason keeps out, which may be none."""
        matches = (exclusion for exclusion in self.exclusions if exclusion.reason == reason)
        return next(matches, Exclusion(reason=str(reason), verifiers=0, stake=0))


class PoolEstimate(Record):
    """The pool that a task would have now, and what its submitter should require."""

    pool: Pool
    """The verifiers that could be drawn."""
    bonds: tuple[U63, ...]
    """Their bonds, the largest first."""
    floor: U63
    """The ``pool_stake`` that the submitter should require."""
    wait_blocks: U63
    """How long a proof would wait for that stake; 0 if the chain takes no requirements."""
    undeclared: U63 = 0
    """The stake in the pool that cannot demand a withheld checkpoint: that of releases before runtime version 4, on a
    network without holders."""


class Portion(NamedTuple):
    """Some verifier stake that is in the pool, or outside it for one reason."""

    reason: Reason | None
    """Why it is not in the pool; None if it is."""
    stake: int
    """The stake, in units."""
    verifiers: int = PARTS
    """How many verifiers it stands for, in parts per billion: a sample gives fractions."""


def draw_budget(state: State) -> int:
    """Return the nanoseconds of a block for a queue whose draws count pools."""
    counted = min(roster_size(state, workers.VERIFIER), COUNTED)
    return workers.parameters(state).deadline_weight + POOLS_PER_BLOCK * counted * CALLS["sortition.candidate"]


def build_pool(portions: Iterable[Portion], sampled: bool = False) -> Pool:
    """Add up portions that together make all verifier stake."""
    stakes: dict[Reason | None, int] = dict.fromkeys((None, *Reason), 0)
    parts = dict(stakes)
    for portion in portions:
        stakes[portion.reason] += portion.stake
        parts[portion.reason] += portion.verifiers
    counts = {reason: (amount + PARTS // 2) // PARTS for reason, amount in parts.items()}
    exclusions = tuple(
        Exclusion(reason=str(reason), verifiers=counts[reason], stake=stakes[reason])
        for reason in Reason
        if stakes[reason]
    )
    return Pool(
        verifiers=counts[None],
        stake=stakes[None],
        all_verifiers=sum(counts.values()),
        all_stake=sum(stakes.values()),
        exclusions=exclusions,
        sampled=sampled,
    )


def sample_stakes(stakes: Stakes, randomness: bytes) -> Iterator[tuple[bytes, int, int]]:
    """Yield `COUNTED` accounts, each with the stake that it stands for, and its own.

    The k-th account of the sortition's order gives an unbiased estimate of any part of the total: the accounts before
    it stand for themselves, and it stands for all the rest (Des Raj, 1956). This is the mean of the second half of
    these estimates. So a few huge bonds are counted exactly, and do not use up the sample.
    """
    unseen_stake, accounts = stakes.total()
    averaged = COUNTED // 2
    for index, entry in enumerate(islice(stakes.order(randomness), COUNTED)):
        if index < averaged or accounts <= COUNTED:
            represented = entry.stake
        else:
            later = COUNTED - 1 - index
            represented = (unseen_stake + later * entry.stake) // averaged
        yield entry.account, represented, entry.stake
        unseen_stake -= entry.stake


def compute_floor(bonds: Sequence[int]) -> int:
    """Return half of the stake of a pool with these bonds, the largest first.

    The largest counts for at most twice the next, and the others always suffice. Otherwise one rich account could join
    before an estimate and leave after it, and every task would wait. It still can beside a single other verifier, which
    a lower floor would let audit alone, however small its bond.
    """
    if len(bonds) < 2:
        return sum(bonds) // 2
    others = sum(bonds[1:])
    half = (min(bonds[0], 2 * bonds[1]) + others) // 2
    return half if len(bonds) == 2 else min(half, others)


def count_towards_floor(pool: Pool) -> int:
    """Return the stake that counts towards a task's ``pool_stake``.

    Verifiers that are `USED_UP` count unless they are absent: the estimate could not know them, and waiting does not
    bring them back.
    """
    return pool.stake + sum(pool.excluded_for(reason).stake for reason in USED_UP)


def count_present(pool: Pool) -> int:
    """Return the stake that may come to count towards a task's ``pool_stake`` without anybody's return.

    It includes verifiers that are out for their price or their terms, which a cheat may have brought about.
    """
    return pool.all_stake - sum(
        pool.excluded_for(reason).stake for reason in (Reason.ABSENT, Reason.SUBMITTER, Reason.ALLOWLIST)
    )


def compute_required_stake(pool_stake: int, pool: Pool) -> int:
    """Return the stake that a task waits for: its ``pool_stake``, less that of absent verifiers.

    A task that required half of its pool still requires half of what is left, including busy verifiers. Otherwise a
    cheat could occupy everybody but its accomplice, and have the absent stake make up for them. A sample does not
    see paused asks, so only that half is required of it.
    """
    half = min((pool.stake + pool.excluded_for(Reason.BUSY).stake) // 2, pool_stake)
    return half if pool.sampled else max(pool_stake - pool.excluded_for(Reason.ABSENT).stake, half)


def estimate_pool(eligibility: Eligibility, wait_blocks: int, has_holders: bool) -> PoolEstimate:
    """Count the pool of a task that is not submitted yet. It looks at every verifier, so it is not for blocks."""
    state = eligibility.state
    portions = []
    undeclared = 0
    for account in workers.roster(state, workers.VERIFIER):
        worker = workers.require_worker(state, account, workers.VERIFIER)
        reason = eligibility.find_reason(worker)
        portions.append(Portion(reason=reason, stake=worker.bond))
        if reason is None and not has_holders and not consent.can_resume(state, account, workers.VERIFIER):
            undeclared += worker.bond
    bonds = sorted((portion.stake for portion in portions if portion.reason is None), reverse=True)
    return PoolEstimate(
        pool=build_pool(portions),
        bonds=tuple(bonds),
        floor=compute_floor(bonds),
        wait_blocks=wait_blocks,
        undeclared=undeclared,
    )
