"""One game of the exploit search, from the first registration until every task has ended."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from traceback import extract_tb, format_exc
from typing import Any

from solvent.bench.market.harness.chain import Act, Sent
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import Order
from solvent.bench.market.profit.absences import Absences
from solvent.bench.market.profit.accidents import Accidents
from solvent.bench.market.profit.coalition import NOISE, Coalition, name_of
from solvent.bench.market.profit.findings import CRASH, DEFECT, ENDLESS, Fault, GameResult
from solvent.bench.market.profit.forgeries import Forger
from solvent.bench.market.profit.judge import Judge
from solvent.bench.market.profit.model_demands import NEEDLESS, demand_models
from solvent.bench.market.profit.outages import Outages
from solvent.bench.market.profit.presence_checks import is_free_renewal
from solvent.bench.market.profit.strategies import Strategy, Trigger
from solvent.bench.market.profit.world import LEADER, SUBMITTER, World
from solvent.bench.report import Progress, silent
from solvent.errors import BlobFailed
from solvent.ml.submitter.errors import NoResult
from solvent.ml.workers.service.supported_runtimes import oldest_supported
from solvent.runtime.codec import Record
from solvent.runtime.pallets import workers
from solvent.runtime.pallets.proofs.search import is_unstaked
from solvent.runtime.pallets.tasks.storage import OVER

MAX_BLOCKS = 500_000
"""Blocks after which every task must have ended, besides `MAX_WEEKS`: eleven days."""
MAX_WEEKS = 30
"""The weeks for which cheats can hold a task: each attempt for one, and a day more for each move."""
MAX_WAIT_BLOCKS = 100
"""Blocks for which a submitter lets a task wait for a worker."""
WAITING = ("pooled", "profiling")
STAGGER = 3
"""Blocks between two submissions, so that their draws fall in different blocks."""
CONTINUED = {"continued": "Settled", "shard": "WindowOpened"}

TENSORS_PER_BLOCK = 16
"""Tensors of checkpoints that take as long to handle as an empty block."""
STATES_PER_DEMAND = 8
"""Checkpoints that take as long to handle as a demanded one, which every holder fetches."""


def describe_crash(error: Exception) -> GameResult:
    """Return the outcome of a game that an error has ended."""
    frame = extract_tb(error.__traceback__)[-1]
    detail = f"{Path(frame.filename).name}, line {frame.lineno}: {error}"
    return GameResult((Fault(CRASH, type(error).__name__, detail=detail),))


class Game:
    """A strategy played on one runtime. Mutable; `play` it once."""

    def __init__(self, rules: Rules, strategy: Strategy, log: Progress = silent) -> None:
        self.setting = strategy.setting
        self.log = log
        self._upgrade_to = rules if self.setting.upgrade_after else None
        first_rules = Rules.of(max(rules.version - 1, oldest_supported())) if self._upgrade_to else rules
        bluffs = any(tactic.kind == "bluff" for tactic in strategy.tactics)
        self.world = World(first_rules, strategy.setting, strategy.seed, bluffs)
        self.market = self.world.market
        self.coalition = Coalition(self.world, strategy)
        self.judge = Judge(self.world, self.coalition)
        self._accidents = Accidents(self.world, strategy, self.judge.checks.counts, log)
        self._absences = Absences(self.world, strategy, log)
        self._outages = Outages(self.world, strategy, self.judge.checks.counts, log)
        self._forger = Forger(self.world, strategy, self.judge.checks.counts)
        self._reusable: dict[bytes, Order] = {}
        """The coalition's tasks that it cancels once a proof is refuted, to submit them again."""
        self.seen: set[str] = set()
        """The kinds of events that the game had, and of calls that failed."""
        self.triggers: set[Trigger] = set()
        self.workload = Counter[tuple[str, str]]()
        """An honest worker and a kind of call -> how often it has sent that."""
        self._tasks: list[bytes] = []
        self._continued: dict[tuple[str, bytes], str] = {}
        """An event and its task -> who then submits a task that starts from that one's end."""
        self._events: Sequence[Any] = ()
        self._sent: Sequence[Sent] = ()
        self._cancelled: set[bytes] = set()
        self._is_open = True
        self._is_mixing = False
        self._blocks_and_calls = 0
        self._states = 0
        """States that were trained or demanded."""

    @property
    def rules(self) -> Rules:
        """The runtime version that the game is on."""
        return self.world.rules

    @property
    def effort(self) -> int:
        """Blocks and calls so far, with those of the look-ahead: a deterministic measure of CPU time."""
        tensors = self._states * (self.setting.tensors + TENSORS_PER_BLOCK)
        return self._blocks_and_calls + self.coalition.effort + tensors // TENSORS_PER_BLOCK

    def play(self) -> GameResult:
        """Play the game to its end. An error that no player handles is a fault, and does not end the search."""
        with self.market:
            try:
                return self._play()
            except Exception as error:
                self.log(format_exc())
                return describe_crash(error)

    def _play(self) -> GameResult:
        self._observe(self.world.setup)
        for _ in range(STAGGER):
            self._block(wait=False)
        self.world.require_registered()
        self._prepare_members()
        for name in self.world.offline:
            self.market.set_conduct(name, offline=True)
        self._run(lambda: False, self.setting.idle_blocks)
        for who, kinds in ((SUBMITTER, self.setting.tasks), (LEADER, self.setting.own_tasks)):
            for kind in kinds:
                self._submit(who, kind)
                for _ in range(STAGGER):
                    self._block(wait=False)
        self._run_to_end()
        self._reuse_ids()
        if self.setting.election and self.world.voters:
            parameters = self.rules.governance.parameters(self.market.state)
            vote = parameters.launch_blocks + parameters.voting_blocks + parameters.enactment_blocks
            self._run(lambda: False, max(vote, 2 * parameters.term_blocks) + parameters.spend_blocks)
        self._wind_up()
        return self.judge.conclude()

    def _prepare_members(self) -> None:
        """Let those who bluff register, and give the members their odd funds."""
        mixed = self.coalition.mixed
        if registrations := list(mixed.list_registrations()):
            self._observe(self.market.step(registrations))
        if self.setting.odd_funds:
            self._observe(self.market.step(list(mixed.list_odd_funds())))
            self.world.end_unbonding()
            self._block(wait=False)  # or members would react to these calls at once
        self._is_mixing = self.coalition.is_mixed

    def _submit(self, who: str, kind: str, base: bytes = b"") -> None:
        order = self.world.order(who, kind, len(self._tasks), base)
        if order is None:
            return
        task_id = order.task
        self.market.publish(order)
        if kind in CONTINUED:
            self._continued[CONTINUED[kind], task_id] = who
        self._tasks.append(task_id)
        if base:
            self.judge.starts[task_id] = base, self.rules.proofs.PROOFS.get(self.market.state, base).checkpoints[-1]
        if who == SUBMITTER:
            self.judge.honest_tasks.add(task_id)
        elif self.coalition.reuses_ids:
            self._reusable[task_id] = order
        self._block([(who, call) for call in order.calls], wait=False)

    def _reuse_ids(self) -> None:
        """Submit the cancelled tasks again after a week, in which the honest workers were off and deleted nothing."""
        orders = [order for task_id, order in self._reusable.items() if task_id in self._cancelled]
        self._reusable.clear()
        if not orders:
            return
        for order in orders:
            self.world.end_retention(order.task)
            self._cancelled.remove(order.task)
        for name in self.world.staff.get("solver", ()):  # so that the next proof is another one
            self.market.set_conduct(name, offline=True)
        for _ in range(STAGGER):
            self._block(wait=False)
        for role in ("solver", "verifier", "whistleblower"):
            for name in self.world.honest[role]:
                self.market.restart(name)
        self._block([(LEADER, call) for order in orders for call in order.calls], wait=False)
        self.judge.checks.counts["reused task ids"] += sum(
            type(event).__name__ == "Submitted" for event in self._events
        )
        self._run_to_end()

    def _list_tasks(self) -> list[bytes]:
        return [*self._tasks, *self.coalition.mixed.sham_tasks, *self._forger.tasks]

    def _is_over(self) -> bool:
        is_ended = all(map(self._has_ended, self._list_tasks()))
        return is_ended and not self.coalition.backlog and not self._forger.has_calls

    def _has_ended(self, task_id: bytes) -> bool:
        """Return whether a task is over, or is the coalition's and waits for verifiers without locking any stake.

        A submitter can make its own proof wait for ever, as by giving verifiers the wrong keys.
        """
        task = self.world.find(task_id)
        if task is None or task.status in OVER:
            return True
        state = self.market.state
        if task_id in self.judge.honest_tasks or not is_unstaked(state, task_id):
            return False
        return all(job != task_id for _, job in workers.LOCKS.keys(state))

    def _run_to_end(self) -> None:
        """Play until every task has ended, or should have. An upgrade can lengthen the week meanwhile."""
        began = self.market.number
        while not self._is_over():
            week = self.rules.disputes.parameters(self.market.state).clock_blocks
            blocks_left = began + MAX_BLOCKS + MAX_WEEKS * week - self.market.number
            if blocks_left <= 0:
                return
            self._run(self._is_over, blocks_left)

    def _run(self, until: Callable[[], bool], blocks: int) -> None:
        end = self.market.number + blocks
        while not until() and self.market.number < end:
            self._block(list(self._give_up()), limit=end)
            for event in list(self._events):
                who = self._continued.pop((type(event).__name__, getattr(event, "task", b"")), "")
                if who:
                    with suppress(NoResult, BlobFailed):  # its solver withholds the weights
                        self._submit(who, "exact", event.task)

    def _give_up(self) -> Iterator[Act]:
        """Yield the cancellations of tasks that have waited long for a worker, each once."""
        for task_id in self._list_tasks():
            if task_id in self._cancelled:
                continue
            task = self.world.find(task_id)
            if task is None or task.status not in WAITING or not task.deadline:
                continue
            is_refuted = task_id in self._reusable and task.slashes
            if is_refuted or self.market.clock > task.pooled + MAX_WAIT_BLOCKS:
                call = (self.market.names[task.submitter], self.rules.tasks.Cancel(task_id))
                if self.market.chain.dry_run(*call) is None:
                    self._cancelled.add(task_id)
                    yield call

    def _wind_up(self) -> None:
        """Let the coalition cancel its idle tasks, and what is under way come to its end."""
        self._is_open = False
        self._is_mixing = False
        # Only now is it known which submissions were refused: one that a full block leaves out comes in a later one.
        self.judge.honest_tasks -= {task for task in self._tasks if self.world.find(task) is None}
        if not self._is_over():
            self.judge.faults.append(Fault(ENDLESS, "task"))
        self._block([(LEADER, self.rules.tasks.Cancel(task)) for task in self.coalition.idle_tasks], wait=False)
        for _ in range(STAGGER):
            self._block(wait=False)
        self.judge.faults += [Fault(DEFECT, call) for call in sorted(self.coalition.defects)]
        try:
            self.rules.check(self.market.state)
        except self.rules.module("pallet").InvariantBroken as error:
            self.judge.faults.append(Fault(DEFECT, "invariant", detail=str(error)))

    def _block(self, calls: Sequence[Act] = (), wait: bool = True, limit: int = 0) -> None:
        """Author the next block; if it may ``wait``, the next one in which anything happens, up to height ``limit``."""
        market = self.market
        is_needless = self._is_open and self.coalition.does(NEEDLESS)
        first = [*calls, *self.coalition.act(self._events, self._is_open), *self._forger.act()]
        last = [*self.world.objections(self._events), *demand_models(self.world, self._events, is_needless)]
        if self._is_mixing:
            mixed = self.coalition.mixed
            moves = mixed.act(self._events, self._sent)
            first += moves.first
            last += moves.last
            limit = min(limit, market.number + max(mixed.next_moment - market.clock, 1))
        if first or last or not wait:
            self._observe(market.step(first, last))
            return
        if self.coalition.looks_ahead:  # it acts in the block before the one whose hooks handle the deadline
            limit = min(limit, market.number + max(market.chain.next_deadline() - market.clock - 1, 1))
        planned = (self._accidents.next_block, self._absences.next_block, self._outages.next_block)
        self._observe(market.advance(min(limit, *planned)))

    def _observe(self, sent: Sequence[Sent]) -> None:
        events = [event for event in self.market.events() if type(event).__name__ not in NOISE]
        if sent and all(map(is_free_renewal, sent)):  # or they would use up the tactics that follow any event
            events = [event for event in events if type(event).__name__ != "FeePaid"]
        self._events = events
        self._sent = [extrinsic for extrinsic in sent if not is_free_renewal(extrinsic)]
        self.judge.observe(events, sent)
        self.coalition.observe(events, sent)
        kinds = {type(event).__name__ for event in events}
        if self._is_open and self.market.number > STAGGER + 1:
            self.triggers.update(Trigger(type(event).__name__, event.__struct_fields__) for event in events)
        for extrinsic in self._sent:
            if extrinsic.who in self.world.roles and extrinsic.who not in self.world.members:
                self.workload[extrinsic.who, type(extrinsic.call).__name__] += 1
        self._blocks_and_calls += 1 + len(sent)
        states = {"ProofRegistered": self.setting.segments, "StateDemanded": STATES_PER_DEMAND}
        self._states += sum(states.get(type(event).__name__, 0) for event in events)
        failures = {f"{extrinsic.who in self.world.members} {extrinsic.code}" for extrinsic in sent if not extrinsic.ok}
        self.seen |= kinds | failures
        if self.log is not silent:
            self._log_block(sent, events)
        if self.setting.accidents:
            self._forger.observe(events, sent)
            self._accidents.observe(events)
        self._absences.observe(events)
        self.judge.faults += self._outages.observe(events)
        self._upgrade_if_due()

    def _upgrade_if_due(self) -> None:
        """Upgrade after the setting's blocks, or at once after a fault of the previous version, which must fix it."""
        counts = self.judge.checks.counts
        if self._upgrade_to is None or not (self.judge.faults or counts["blocks"] >= self.setting.upgrade_after):
            return
        self.log(f"{self.market.number:>7} upgrade to runtime version {self._upgrade_to.version}")
        self.world.upgrade(self._upgrade_to)
        self._upgrade_to = None
        self.judge.faults.clear()
        counts["upgrades"] += 1
        counts["disputes open at an upgrade"] += len(list(self.rules.disputes.GAMES.keys(self.market.state)))

    def _log_block(self, sent: Sequence[Sent], events: Sequence[Record]) -> None:
        height = f"{self.market.number:>7}"
        for extrinsic in sent:
            name = name_of(self.rules, type(extrinsic.call))
            self.log(f"{height} {extrinsic.who} {name}{self._show(extrinsic.call)} {extrinsic.code}")
        for event in events:
            self.log(f"{height}   {type(event).__name__}{self._show(event)}")

    def _show(self, value: Any) -> str:
        """Return a value in short: accounts by name, hashes by their start."""
        if isinstance(value, Record):
            fields = (f"{name}={self._show(getattr(value, name))}" for name in value.__struct_fields__)
            return f"({', '.join(fields)})"
        if isinstance(value, tuple):
            items = [self._show(item) for item in value[:5]]
            if len(value) > 5:
                items.append("...")
            return f"[{', '.join(items)}]"
        if isinstance(value, bytes):
            return self.market.names.get(value, value[:4].hex())
        return str(value)
