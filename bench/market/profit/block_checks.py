"""What the exploit search's judge checks after every block: that the rules can still be executed.

Such a fault shows in the state long before anybody loses by it, which may take several more rare steps.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from solvent.bench.market.harness.chain import MemoryChain, Sent
from solvent.bench.market.harness.invariants import Invariants
from solvent.bench.market.profit.calls import Generator, calls_of, generate_reactions
from solvent.bench.market.profit.coalition import NOISE
from solvent.bench.market.profit.deadline_bounds import DeadlineBounds
from solvent.bench.market.profit.findings import DEFECT, REFUSED, UNDECIDABLE, Fault
from solvent.bench.market.profit.presence_checks import PresenceChecks, is_free_renewal
from solvent.bench.market.profit.world import World
from solvent.runtime.codec import replace
from solvent.runtime.dispute.game import turn
from solvent.runtime.dispute.moves import Party, Phase
from solvent.runtime.pallets import disputes, workers
from solvent.runtime.pallets.disputes.storage import TIMEOUTS, Timeout

TURN_OF = {Party.DEFENDER: Phase.REVEAL, Party.CHALLENGER: Phase.SELECT}
"""A phase in which a dispute waits for that party."""
REACTION_CHANCE = 0.15
"""The probability that members try a call on a fork, after an event that it is about."""
TIMEOUT_BLOCKS = 8
"""Blocks within which a timeout must be handled: a block handles only a few, and others may be ahead of it."""
OWED = frozenset(
    {
        *("Accept", "RegisterProof", "PlaceState", "PlaceSealed", "PostChunk"),
        *("AcceptAudit", "Submit", "SubmitVerdict", "OpenWitness", "OpenSample", "Expose"),
        *("Open", "Contest", "Reveal", "Play"),
    }
)
"""The calls that a worker must send in time, or else lose stake or a bond."""
COUNTED_EVENTS = {"DisputeOpened": "disputes", "StateDemanded": "demands"}


class BlockChecks:
    """Checks the blocks of one game. Mutable."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.market = world.market
        self.counts = Counter[str]()
        """What was checked, and how often the game had the situations that the checks are about."""
        members = list(world.accounts)
        self._generator = Generator(Random(f"forks {self.market.chain.seed}"), members, members)
        self._bounds = DeadlineBounds(world.market)
        self._presence = PresenceChecks(world, self.counts)
        self._invariants = Invariants()
        self._changed: set[bytes] = set()
        """The keys and prefixes that were written since the invariants were last checked."""
        self._refused: list[Sent] = []
        """The honest parties' calls that the last block refused."""

    def list_faults(self, events: Sequence[Any], sent: Sequence[Sent]) -> list[Fault]:
        """Return the faults of the last block, which had these events and calls."""
        self._count(events, sent)
        chain = self.market.chain
        self._changed |= chain.changed
        faults = self._list_refusals()
        faults += self._presence.list_faults(events, sent)
        if self.world.setting.accidents:  # such a game is about the workers, and the rest would double its cost
            return faults
        if not events and all(map(is_free_renewal, sent)):  # only time has passed: the next check covers this block
            return faults
        broken = self._invariants.list_broken(chain.rules, chain.backend, self._changed)
        faults += [Fault(DEFECT, "invariant", detail=str(error)) for error in broken]
        self._changed.clear()
        faults += self._bounds.list_faults(events)
        numbers = list(disputes.GAMES.keys(chain.state))
        self._generator.rng.shuffle(numbers)
        for index, number in enumerate(numbers):
            faults += self._try_timeouts(chain, number, looks_further=index == 0)
        return faults

    def _try_timeouts(self, chain: MemoryChain, number: int, looks_further: bool) -> Iterator[Fault]:
        """Time out each party of an open dispute on a fork, and yield a fault unless that decides the dispute."""
        dispute = chain.dispute(number)
        for silent, loser in ((Party.DEFENDER, dispute.defender), (Party.CHALLENGER, dispute.challenger)):
            self.counts["timeouts on forks"] += 1
            fork = time_out(chain, number, silent)
            errors = [type(defect.error).__name__ for defect in fork.defects[len(chain.defects) :]]
            if errors or disputes.GAMES.contains(fork.state, number):
                yield Fault(UNDECIDABLE, str(silent), detail=f"its timeout ends in {next(iter(errors), 'no verdict')}")
            elif looks_further and loser in self.world.accounts:
                yield from self._try_next_dispute(fork, loser)

    def _try_next_dispute(self, fork: MemoryChain, loser: bytes) -> Iterator[Fault]:
        """Let the members send random calls after one of them has lost, and time out another of its disputes.

        A fork costs a thousandth of a game, so this tries far more orders of verdicts and calls than games can.
        """
        if not _list_disputes_of(fork, loser):
            return
        kinds = list(calls_of(fork.rules).values())
        events = [event for event in fork.events() if type(event).__name__ not in NOISE]
        was_worker = _is_worker(fork, loser)
        fork.step(generate_reactions(self.world, self._generator, events, kinds, REACTION_CHANCE))
        self.counts["workers deleted on forks"] += was_worker and not _is_worker(fork, loser)
        if numbers := _list_disputes_of(fork, loser):
            yield from self._try_timeouts(fork, self._generator.rng.choice(numbers), looks_further=False)

    def _count(self, events: Sequence[Any], sent: Sequence[Sent]) -> None:
        counts = self.counts
        counts["blocks"] += 1
        for extrinsic in sent:
            if extrinsic.ok:
                counts["hostile calls" if extrinsic.who in self.world.members else "honest calls"] += 1
        for event in events:
            kind = type(event).__name__
            if kind in COUNTED_EVENTS:
                counts[COUNTED_EVENTS[kind]] += 1
            elif kind == "DisputeDecided" and event.reason == "silence":
                counts["disputes that timed out"] += 1
            elif kind == "Withdrawn" and event.account in self.world.accounts:
                counts["hostile withdrawals"] += 1

    def _list_refusals(self) -> list[Fault]:
        """Return the calls that an honest worker repeats although they are refused.

        One refusal is no fault, since another call in the block may have made this one needless. A worker that has
        seen that block, and sends the same call again, still owes it.
        """
        before = {(sent.who, sent.call) for sent in self._refused}
        self._refused = [sent for sent in self.market.chain.refused if sent.who not in self.world.members]
        faults = []
        for sent in self._refused:
            call = type(sent.call).__name__
            if sent.code == "Defect":
                faults.append(Fault(DEFECT, call))
            elif call in OWED and (sent.who, sent.call) in before and sent.code != "block_full":
                faults.append(
                    Fault(REFUSED, f"{self.world.roles.get(sent.who, 'validator')}: {call}", detail=sent.code)
                )
        return faults


def time_out(chain: MemoryChain, number: int, silent: Party) -> MemoryChain:
    """Return a fork in which that party's clock in an open dispute has run out."""
    fork = chain.fork()
    state = fork.state
    dispute, game = disputes.require_open(state, number)
    if turn(game) is not silent:
        disputes.GAMES.put(state, number, replace(game, phase=TURN_OF[silent]))
    disputes.DISPUTES.put(state, number, replace(dispute, deadline=fork.clock))
    TIMEOUTS.schedule(state, fork.clock, Timeout(number, dispute.moves))
    fork.commit(state)
    for _ in range(TIMEOUT_BLOCKS):
        fork.step()
        if not disputes.GAMES.contains(fork.state, number):
            break
    return fork


def _is_worker(chain: MemoryChain, who: bytes) -> bool:
    return any(workers.WORKERS.contains(chain.state, (who, role)) for role in workers.ROLES)


def _list_disputes_of(chain: MemoryChain, who: bytes) -> list[int]:
    records = ((number, chain.dispute(number)) for number in disputes.GAMES.keys(chain.state))
    return [number for number, dispute in records if who in (dispute.challenger, dispute.defender)]
