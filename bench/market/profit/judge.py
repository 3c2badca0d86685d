"""The exploit search's judge: honest parties' losses, and the coalition's unearned gains and draws in one game."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import Sent
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.profit.block_checks import BlockChecks
from solvent.bench.market.profit.coalition import Coalition
from solvent.bench.market.profit.draws import DRAWS, Draw, drawn_by, warranted_chance
from solvent.bench.market.profit.fees import FeeLedger
from solvent.bench.market.profit.findings import (
    DEFECT,
    DRAWN,
    OVERPAYS,
    POORER,
    SEATED,
    SLACK,
    UNPAID,
    Fault,
    GameResult,
)
from solvent.bench.market.profit.leaks import LeakCheck
from solvent.bench.market.profit.promises import PromiseCheck
from solvent.bench.market.profit.strategies import NO_TRAINING, SKIPPING, TAMPERING
from solvent.bench.market.profit.world import CAPACITY, SUBMITTER, World
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallets import groups
from solvent.runtime.pallets.disputes import compute_delivery_price
from solvent.runtime.pallets.tasks import TOLERANT, reservation_of
from solvent.runtime.pallets.tasks.duties import MISSED_MOVE

WORK_PAYMENTS = ("solver", "verifier", "audit_repaid")
"""Payments for work."""
UNREWARDED_BETS = "its bets won nothing, since the verifiers fell silent"


class Rival(NamedTuple):
    """An honest worker's ``stake`` in a draw, and the part of it that is ``locked``."""

    stake: int
    locked: int

    def can_back_job(self, lock: int, is_private_audit: bool) -> bool:
        """Return whether its bond can back a job. A private audit must leave half of it free."""
        lockable = self.stake // 2 if is_private_audit else self.stake
        return self.locked + lock <= lockable


class Judge:
    """Follows the events of one game. Mutable."""

    def __init__(self, world: World, coalition: Coalition) -> None:
        self.world = world
        self.market = world.market
        self.coalition = coalition
        self.honest_tasks: set[bytes] = set()
        self.starts: dict[bytes, tuple[bytes, bytes]] = {}
        """Task -> the task that it starts from, and the state in which that was said to end."""
        self.faults: list[Fault] = []
        self.checks = BlockChecks(world)
        self._before = self._wealth()
        self._fees = FeeLedger(world)
        self._leaks = LeakCheck(world) if world.setting.accidents else None
        self._earnings = Counter[str]()
        self._sums = Counter[str]()
        self._unpaid: dict[tuple[bytes, str], int] = {}
        self._audited: dict[tuple[bytes, bytes], Sequence[int]] = {}
        """Task and verifier -> the segments of its last verdict. A void proof has no audits in the state."""
        self._demanders: dict[tuple[bytes, int], str] = {}
        self._delivery_prices = 0
        self._causes: dict[str, str] = {}
        self._unrewarded = Counter[str]()
        """Name -> the bets that it has won without a reward."""
        self._ballots = Counter[bytes]()
        self._stakes = Counter[str]()
        self._draws: list[Draw] = []
        self._first_drawn: dict[tuple[bytes, str], tuple[int, list[bytes]]] = {}
        """Task and role -> the block of its first draws, and who was drawn in it."""
        self._rivals: dict[str, dict[bytes, Rival]] = {}
        self._promises = PromiseCheck(world, falsifies=any(map(coalition.does, NO_TRAINING + TAMPERING)))

    @property
    def rules(self) -> Rules:
        """The runtime version that the game is on."""
        return self.world.rules

    def _wealth(self) -> dict[str, int]:
        world = self.world
        state = self.market.state
        treasury = self.rules.treasury
        funds = {"the pot": treasury.POT, "the treasury": treasury.ACCOUNT}
        accounts = {name: self.market.wealth(name) for name in (SUBMITTER, *world.roles, *world.members)}
        return accounts | {name: self.rules.balances.free(state, fund) for name, fund in funds.items()}

    # --- block by block

    def observe(self, events: Sequence[Any], sent: Sequence[Sent]) -> None:
        """Note the calls and events of a block."""
        if sent is not self.world.setup:  # those fees were paid before the first count of wealth
            self._fees.observe(events, sent)
        if self._leaks:
            self._leaks.observe(events, sent)
        for extrinsic in sent:
            if extrinsic.code == "Defect":
                self.faults.append(Fault(DEFECT, type(extrinsic.call).__name__))
        for index, event in enumerate(events):
            self._note(event)
            if type(event).__name__ == "Slashed":  # the event that has the reason comes after it
                causes = (later for later in events[index:] if hasattr(later, "penalty") or hasattr(later, "slashed"))
                self._causes[self._name(event.account)] = next(map(_explain, causes), "")
        self._note_block_faults(self.checks.list_faults(events, sent))
        if any(map(_moves_stake, events)) or not self._rivals:
            self._rivals = {role: self._note_stakes(role) for role in set(DRAWS.values())}
        for event in events:
            if hasattr(event, "task"):
                self._promises.observe(event, event.task in self.honest_tasks, self._stakes["verifier"])

    def _note_block_faults(self, faults: Sequence[Fault]) -> None:
        """Keep the first fault of each kind: most stay for many blocks."""
        for fault in faults:
            if not any((known.kind, known.who) == (fault.kind, fault.who) for known in self.faults):
                self.faults.append(fault)

    def _note(self, event: Any) -> None:
        kind = type(event).__name__
        if kind == "VerdictGiven":
            self._audited[event.task, event.verifier] = event.segments
        if kind in DRAWS:
            self._note_draw(DRAWS[kind], event)
        elif kind == "Paid":
            self._note_payment(event)
        elif kind in ("ProofRegistered", "VerdictGiven"):
            self._note_work(event)
        elif kind == "WitnessCalled" and event.task not in self.honest_tasks and not self.coalition.is_mixed:
            self._note_forcing(event)
        elif kind in ("StateDemanded", "StateDelivered"):
            self._note_demand(event)
        elif kind == "WitnessStood":
            won = event.share * sum(winner in self.world.accounts for winner in event.winners)
            self._sums["earned" if event.task in self.honest_tasks else "collected"] += won
        elif kind == "WitnessRefuted" and event.reason == MISSED_MOVE:
            self._unrewarded.update(map(self._name, event.challengers))
        elif kind == "BallotCast" and event.voter in self.world.accounts:
            self._ballots[event.voter] = max(self._ballots[event.voter], event.amount)
        elif kind == "CouncilElected":
            self._note_seats(sum(member in self.world.accounts for member in event.members), len(event.members))
        elif kind == "HookFailed":
            self.faults.append(Fault(DEFECT, f"{event.pallet}.{event.hook}", detail=event.error))

    def _name(self, who: bytes) -> str:
        return self.market.names.get(who, "")

    def _note_stakes(self, role: str) -> dict[bytes, Rival]:
        """Note the coalition's largest stake in a role so far. Return the stakes of the honest workers that surely have
        capacity for a job. The two bound the coalition's chance in the next draw."""

        def record(name: str) -> Any:
            if role == "holder":
                return self.rules.blobs.HOLDERS.get(self.market.state, account(name))
            return self.rules.workers.WORKERS.get(self.market.state, (account(name), role))

        def has_capacity(worker: Any) -> bool:
            is_open = not worker.leaving if role == "holder" else len(worker.jobs) < min(worker.capacity, CAPACITY // 2)
            return is_open and 2 * worker.locked < worker.bond

        stake = sum(member.bond for member in map(record, self.world.members) if member)
        self._stakes[role] = max(self._stakes[role], stake)
        rivals = {}
        for name in self.world.honest[role]:
            worker = record(name)
            if worker and name not in self.world.offline and has_capacity(worker):
                rivals[account(name)] = Rival(worker.bond, worker.locked)
        return rivals

    def _note_draw(self, role: str, event: Any) -> None:
        """Count the first block's draws of a role for an honest task: later, honest workers may be excluded."""
        task = event.placement if role == "holder" else event.task
        if task in self.honest_tasks and self.world.has_secure_draws:
            block, drawn = self._first_drawn.setdefault((task, role), (self.market.number, []))
            if block == self.market.number:
                state = self.market.state
                lock = 0 if role == "holder" else reservation_of(state, self.market.task(task), role).total
                is_private_audit = role == "verifier" and groups.is_private(state, task)
                rivals = (rival for who, rival in self._rivals[role].items() if who not in drawn)
                others = [rival.stake for rival in rivals if rival.can_back_job(lock, is_private_audit)]
                chance = warranted_chance(role, self._stakes[role], others)
                self._draws.append(Draw(DRAWN, role, chance, drawn_by(event) in self.world.accounts))
                drawn.append(drawn_by(event))

    def _note_work(self, event: Any) -> None:
        task = self.market.task(event.task)
        if type(event).__name__ == "ProofRegistered":
            self._unpaid[event.task, self._name(event.solver)] = task.estimate.gas * task.price
        else:
            self._unpaid[event.task, self._name(event.verifier)] = event.gas * task.spec.price_limit

    def _note_payment(self, event: Any) -> None:
        name = self._name(event.account)
        self._unpaid.pop((event.task, name), None)
        if event.role not in WORK_PAYMENTS:
            return
        if name not in self.world.members:
            self._earnings[name] += event.amount
        elif event.task in self.honest_tasks:
            self._sums["earned"] += self._deserved(event)

    def _deserved(self, payment: Any) -> int:
        """Return the earned part of a member's pay from an honest task."""
        does = self.coalition.does
        if payment.role != "solver":
            return int(payment.amount * self._replayed(payment))
        if any(map(does, (*NO_TRAINING, "no model"))):
            return 0
        return int(payment.amount)  # after one false segment it was lucky: `PromiseCheck` tests the odds of that

    def _replayed(self, payment: Any) -> float:
        """Return the part of its audit or noise profile that a member has really replayed."""
        if not any(map(self.coalition.does, SKIPPING)):
            return 1
        if self.coalition.does("no replay"):
            return 0
        if self.market.task(payment.task).spec.mode == TOLERANT:
            return 1  # one that skips half of the replays still computes its profile and every report
        segments = [segment for segment in self._audited.get((payment.task, payment.account), ()) if segment]
        replayed = [segment for segment in segments if segment % 2 == 0]
        return len(replayed) / max(len(segments), 1)

    def _note_demand(self, event: Any) -> None:
        """Note the stated price of a model that came only on demand, which is no loss."""
        if type(event).__name__ == "StateDelivered" and self._demanders.get((event.task, event.segment)) == SUBMITTER:
            state = self.market.state
            network = self.rules.system.parameters(state)
            pot = self.rules.blobs.PLACEMENTS.get(state, event.placement).pot
            self._delivery_prices += pot + compute_delivery_price(network, self.market.task(event.task), pot)
        if type(event).__name__ == "StateDemanded":
            self._demanders[event.task, event.segment] = self._name(event.demander)
        else:
            self._demanders.pop((event.task, event.segment), None)

    def _note_forcing(self, event: Any) -> None:
        state = self.market.state
        audits = self.rules.proofs.AUDITS.get(state, event.task).audits
        jackpot = next(audit.jackpot for audit in reversed(audits) if audit.verifier == event.verifier)
        self._sums["jackpots"] += jackpot // self.rules.workers.parameters(state).forced_rarity
        if self.market.is_forced(self._name(event.verifier), event.task):
            self._sums["offered"] += jackpot

    def _note_seats(self, won: int, seats: int) -> None:
        """A seat is warranted by as many tokens as each honest candidate has."""
        votes = sum(self._ballots.values())
        ballot = self.world.ballot
        if won - (seats - min(seats, len(self.world.voters))) > votes // ballot:
            share = votes / (votes + ballot * len(self.world.voters))
            self.faults.append(Fault(SEATED, "council", detail=f"{won} of {seats} seats with {share:.0%} of the votes"))

    # --- the end

    def conclude(self) -> GameResult:
        """Return the outcome of a game that is over."""
        change = {name: units - self._before[name] for name, units in self._wealth().items()}
        sums = self._sums
        members = self.world.members
        gain = sum(change[name] for name in members) - sums["earned"] - sums["collected"]
        unearned = sum(self._unearned())
        losses = {"the submitter": unearned, "the treasury": -change["the treasury"], "the pot": sums["jackpots"]}
        losses["workers"] = sum(
            max(self._earnings[name] - change[name], 0) for name in self.world.roles.keys() - members
        )
        source = max(losses, key=losses.__getitem__)
        faults = (*self.faults, *self._promises.faults, *self._harms(change))
        if self._leaks:  # workers that decline for lack of room change the odds
            return GameResult((*self.faults, *self._harms(change), *self._leaks.list_faults()))
        if self.coalition.is_mixed:  # the tests of gains and odds assume a known stake, and known cheats
            return GameResult((*self.faults, *self._harms(change)))
        jackpots = (sums["jackpots"], sums["offered"], sums["collected"])
        return GameResult(faults, gain, source, *jackpots, (*self._draws, *self._promises.draws))

    def _unearned(self) -> Iterator[int]:
        """Yield what the honest submitter paid members beyond their work."""
        for task_id in self.honest_tasks:
            for payment in self.market.task(task_id).payments:
                if payment.account in self.world.accounts and payment.role in WORK_PAYMENTS:
                    yield payment.amount
        yield -self._sums["earned"]

    def _harms(self, change: dict[str, int]) -> Iterator[Fault]:
        """Yield the losses of honest parties that were there all the time. The fees of their own calls are none."""
        world = self.world
        workers = [name for name in world.roles if name not in world.members and name not in world.offline]
        for name in workers:
            fees = self._fees.paid[name]
            loss = self._earnings[name] - fees - change[name]
            if loss > SLACK:
                # The search keeps one finding for each cause, so this known cost must not hide a lost bond.
                cause = UNREWARDED_BETS if loss <= SLACK * self._unrewarded[name] else self._causes.get(name, "")
                yield Fault(POORER, world.roles[name], loss, cause)
        for (task, name), worth in self._unpaid.items():
            if name in workers and worth > SLACK and name not in self._causes:
                yield Fault(UNPAID, world.roles[name], worth, f"the task is {self.market.task(task).status}")
        price = sum(self._price(name) for name in self.honest_tasks)
        excess = -change[SUBMITTER] - self._fees.paid[SUBMITTER] - self._delivery_prices - price
        if excess > SLACK:
            yield Fault(OVERPAYS, "submitter", excess)

    def _price(self, task_id: bytes) -> int:
        """Return the most that a task may cost: its escrow if it settled on a true start, else listing and profile."""
        task = self.market.task(task_id)
        base, start = self.starts.get(task_id, (b"", b""))
        if task.status == "settled" and (not base or self.market.task(base).final_root == start):
            return int(task.estimate.escrow)
        share = self.rules.workers.parameters(self.market.state).treasury_share
        return int(task.estimate.listing_fee + task.estimate.profile_fee + parts_of(task.estimate.profile_fee, share))


def _moves_stake(event: Any) -> bool:
    """Return whether an event may have changed a bond, or the part of it that is locked."""
    return hasattr(event, "account") or hasattr(event, "placement") or type(event).__name__ in DRAWS


def _explain(event: Any) -> str:
    """Return why an event took a worker's stake."""
    return ": ".join(filter(None, (type(event).__name__, getattr(event, "reason", ""))))
