"""A market with several authors, driven by hand, whose workers renew their leases unless they are offline."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.bench.market.harness.chain import MemoryChain, Sent
from solvent.bench.market.harness.rules import Rules
from solvent.runtime.codec import Record, replace
from solvent.runtime.pallets import proofs, system, tasks, workers
from solvent.runtime.pallets.workers import presence
from tests.runtime.market.market import BOND, NAMES, PEOPLE, SALT, SOLVERS, SPEC, SUBMITTER, VERIFIERS, submission
from tests.support.chain import account

PRICE = 400_000
LONG_TASK = replace(SPEC, verifiers=1, training_blocks=20_000)
LONG_AUDIT_BLOCKS = 5_000
PARAMETERS = {"consensus": {"epoch_slots": 100_000}}
"""Sessions never end, so that idle blocks pass at once."""


def key_of(name: str) -> tuple[bytes, str]:
    return account(name), workers.SOLVER if name in SOLVERS else workers.VERIFIER


class PresenceMarket(MemoryChain):
    """The ``testnet`` preset, with workers that declare ``version``, and at most one task. Mutable."""

    def __init__(
        self,
        solvers: int = 1,
        verifiers: int = 1,
        version: int = presence.SINCE,
        runtime: int = system.RULES_VERSION,
        *,
        day: int = 0,
        spec: tasks.TaskSpec = LONG_TASK,
        **market: int,
    ) -> None:
        """Start the chain. ``day`` is its `day_blocks`, if not the preset's."""
        rules = Rules.of(runtime)
        funds = dict.fromkeys(PEOPLE, 100 * BOND)
        parameters = {**PARAMETERS, "market": market, **({"disputes": {"clock_blocks": 7 * day}} if day else {})}
        super().__init__(rules, rules.genesis("testnet", funds, parameters=parameters))
        self.online = [*SOLVERS[:solvers], *VERIFIERS[:verifiers]]
        self.spec = spec
        self.task_id = tasks.compute_task_id(spec)
        self.step((name, workers.Register(key_of(name)[1], BOND, PRICE, 8)) for name in self.online)
        self.step((name, workers.Declare(key_of(name)[1], version)) for name in self.online)

    @property
    def record(self) -> tasks.Task:
        return self.task(self.task_id)

    @property
    def audits(self) -> tuple[proofs.Audit, ...]:
        board = proofs.AUDITS.get(self.state, self.task_id)
        return board.audits if board else ()

    def worker(self, name: str) -> workers.Worker:
        return workers.require_worker(self.state, *key_of(name))

    def lease(self, name: str) -> workers.Lease:
        lease = workers.LEASES.get(self.state, key_of(name))
        assert lease is not None
        return lease

    def has_lapsed(self, name: str) -> bool:
        return self.lease(name).has_lapsed

    def events_of(self, kind: type[Record]) -> list[Any]:
        return [event for event in self.events() if isinstance(event, kind)]

    def submit(self, name: str, call: Record) -> Sent:
        (sent,) = self.step([(name, call)])
        assert sent.ok, sent.error
        return sent

    def send_into_full_block(self, name: str, call: Record) -> Sent:
        with self.block():
            self.fill()
            return self.send(name, call)

    def switch_off(self, *names: str) -> None:
        self.online = [name for name in self.online if name not in names]

    def run(self, blocks: int, until: Callable[[], object] = lambda: False) -> bool:
        """Pass so many full blocks, in which online workers renew. Return whether the condition came true first."""
        last = self.number + blocks
        while self.number < last and not until():
            dues = {name: presence.renewal_due(self.state, *key_of(name)) for name in self.online}
            waits = [due - self.clock for due in dues.values() if due is not None]
            self.jump(min([last - self.number, *waits]) - 1)
            with self.block() as ctx:
                self.fill()
                for name, due in dues.items():
                    if due is not None and due <= ctx.clock:
                        assert self.send(name, workers.Renew(key_of(name)[1])).ok
        assert not self.defects
        self.rules.check(self.state)
        return bool(until())

    def submit_task(self, pool_stake: int = 0) -> None:
        plain = submission(self.spec)
        counted = tasks.SubmitCounted(plain, tasks.most_distinct(plain))
        self.submit(SUBMITTER, tasks.SubmitWithRequirements(counted, tasks.NO_OPTIONS, tasks.Requirements(pool_stake)))
        # As for a large model, whose replays take hours.
        state = self.state
        estimate = replace(self.record.estimate, verdict_blocks=LONG_AUDIT_BLOCKS)
        tasks.TASKS.put(state, self.task_id, replace(self.record, estimate=estimate))
        tasks.MODELS.delete(state, self.task_id)  # so that nobody has to keep its data or its model
        self.commit(state)

    def start_training(self, pool_stake: int = 0) -> str:
        """Let a solver accept the task, and return its name."""
        if not tasks.TASKS.contains(self.state, self.task_id):
            self.submit_task(pool_stake)
        assert self.run(50, lambda: self.record.solver)
        solver = NAMES[self.record.solver]
        self.submit(solver, tasks.Accept(self.task_id))
        return solver

    def prove(self) -> None:
        roots = tuple(bytes([number]) * 32 for number in range(tasks.segment_count(LONG_TASK)))
        self.submit(NAMES[self.record.solver], proofs.RegisterProof(self.task_id, roots, (), SALT))

    def start_audit(self, pool_stake: int = 0) -> str:
        """Let a verifier begin to replay, with the secret `SALT`, and return its name."""
        self.start_training(pool_stake)
        self.prove()
        assert self.run(50, lambda: self.audits)
        verifier = self.audits[0].verifier
        commitment = proofs.draw_commitment(SALT, verifier, self.task_id)
        self.submit(NAMES[verifier], proofs.AcceptAudit(self.task_id, commitment, SALT))
        assert self.run(50, lambda: self.audits[0].status == "opened")
        return NAMES[verifier]
