"""The network of one exploit-search game: honest workers, a submitter, voters, and a coalition's accounts.

Workers of both sides are the shipped ones, run by the market harness. The coalition is a minority: it has less than a
third of the stake of verifiers and holders, and a quarter of the tokens that could vote.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Any, NamedTuple

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import NEVER, Act
from solvent.bench.market.harness.client import order_as_client
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Overrides, Rules
from solvent.bench.market.harness.tasks import TRAINING, Order, TaskTerms, build_task, price_successor
from solvent.bench.market.profit.strategies import LARGE_BOND, Setting
from solvent.ml.adversaries.strategies import HONEST
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.verifier import Verifier
from solvent.runtime.codec import replace
from solvent.runtime.governance_parameters import initial_parameters
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import proxy, system, tasks
from solvent.runtime.pallets.tasks.pricing import largest_value
from solvent.runtime.pallets.tasks.reserves import compute_reserves
from solvent.runtime.pallets.tasks.spec import SpecError
from solvent.runtime.pallets.tasks.stakes import covered_by
from solvent.runtime.pallets.tasks.storage import ENDED, Turn
from solvent.runtime.pallets.workers.storage import UNBONDING, Chunk
from solvent.runtime.parameters import PRESETS, TOKEN
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.gas import gas_units, step_time

SUBMITTER = "//Submitter"
WHISTLEBLOWER = "//Whistleblower"
BANK = "//Bank"
LEADER = "//Leader"
"""The member that submits the coalition's tasks."""
HONEST_WORKERS = 6
"""Solvers, and holders where the network has them."""
HONEST_BOND = LARGE_BOND * TOKEN
USEFUL_BONDS = {"solver": 5_000 * TOKEN, "verifier": 4_000 * TOKEN, "holder": 100 * TOKEN}
"""The bonds with which a member can take a job of the default size."""
MAX_MEMBER_SOLVERS = 4
"""The most solvers among the members."""
MAX_TOLERANT_TENSORS = 40
"""With many more, the chain refuses the harness's tiny program in tolerant mode."""
MAJORITY = 60
"""Percent of the solvers' stake, with which the cheapest asks win every auction."""
SMALL_BALANCE = 2_000 * TOKEN
"""Free tokens of a member, a holder or a voter."""
LARGE_BALANCE = 200_000 * TOKEN
"""Free tokens of those who submit or check tasks."""
POT = 200_000 * TOKEN
TREASURY = 100_000 * TOKEN
CAPACITY = 16
MAX_CONVICTION = 6
"""The highest conviction of a vote."""
MEMBER_SPEED = 10**9
"""What members promise if their tasks ask for a speed, in operations per second. Honest workers promise none."""
TERM = 1_200
"""Blocks of a council's term in a game with an election, whose other waits are scaled alike."""
WEEK_SINCE = 8
"""The first runtime version that gives a worker a week."""
TIMES = {"consensus": {"beacon_outputs": 3, "epoch_slots": 5_000}, "market": {"verifier_search_blocks": 400}}
"""So that fewer blocks are executed: longer sessions, a shorter search for verifiers, and a shorter beacon, which can
still be read before it is used."""
BLUFF_TIMES = TIMES | {"market": {"verifier_search_blocks": 40}}
"""Those who bluff are often replaced, and every search for a verifier takes many executed blocks."""
ACCIDENT_SPEEDUP = 10
"""How many times shorter the waits are in a game with accidents."""
FEW_WORKERS = {"solver": 2, "holder": 3}
"""The honest workers of such a game."""
MATMULS_PER_STEP = sum(node.op == "matmul" for node in TRAINING.nodes)
SECRET_DATASET = 8
"""The seed of samples that no public task has."""


class Promise(NamedTuple):
    """What an estimate tells a submitter, if at most a fifth of verifier stake colludes."""

    detection: float
    """The least chance that verifiers catch a single false segment."""
    stake: int
    """What the solver then loses; 0 if that is not promised."""
    deterred: int
    """Tampering that is worth up to this loses on average."""
    pool_stake: int
    """The stake of the verifiers that could be drawn. The values above hold for that pool."""
    least_stake: int
    """The stake to which the pool may shrink before the draw."""
    least_detection: float
    """What is left of ``detection`` in such a pool."""


def numbered(stem: str, count: int) -> list[str]:
    """Return ``count`` account names."""
    return [f"//{stem}{number}" for number in range(count)]


class World:
    """A market in which everybody has registered. Mutable; close its ``market``."""

    def __init__(self, rules: Rules, setting: Setting, seed: int, bluffs: bool = False) -> None:
        """If the coalition ``bluffs``, its members without a role can afford any bond."""
        self.rules = rules
        self.setting = setting
        self.has_secure_draws = setting.preset != "dev"
        self.step_blocks = MATMULS_PER_STEP * setting.matmul_blocks
        """The blocks that a training step takes an honest worker."""
        self.damaged_keys: set[bytes] = set()
        """The private tasks whose workers cannot get the keys from the chain any more."""
        self.price = self.plain_terms()._replace(fee=setting.fee * TOKEN).limit
        """The honest submitter's price limit, which honest workers ask slightly less than."""
        self.ask = self.price // 2 if setting.undercuts else self.price
        """The members' ask."""
        self.promises: dict[bytes, Promise] = {}
        """The honest submitter's estimates, by task."""

        has_holders = PRESETS[setting.preset].blobs.receipts > 0
        counts = FEW_WORKERS if setting.accidents else dict.fromkeys(FEW_WORKERS, HONEST_WORKERS)
        self.honest = {
            "solver": numbered("Solver", counts["solver"]),
            "verifier": numbered("Verifier", setting.honest_verifiers),
            "holder": numbered("Holder", counts["holder"] if has_holders else 0),
            "whistleblower": [WHISTLEBLOWER],
        }
        self.staff = {role: numbered(f"Member{role.title()}", self._count_staff(role)) for role in setting.roles}
        """The members that work, by role."""
        self.roles = {name: role for side in (self.honest, self.staff) for role in side for name in side[role]}
        self.offline = self.honest["solver"][:1] if setting.outage else []
        self.idle = numbered("Member", setting.accounts)
        """The members that neither work nor submit."""
        self.members = [LEADER, *self.idle, *chain(*self.staff.values())]
        self.accounts = {account(name): name for name in self.members}
        """The members, by account."""
        self.voters = numbered("Voter", initial_parameters(setting.preset).seats)

        bonds = dict(self._list_bonds())
        balances = self._fund(bonds)
        if bluffs:
            balances |= dict.fromkeys(self.idle, LARGE_BALANCE)
        self.ballot = 3 * sum(balances[name] for name in self.members) // len(self.voters)
        """What each honest voter votes with, for itself."""
        balances |= dict.fromkeys(self.voters, self.ballot + SMALL_BALANCE)
        faster = max(initial_parameters(setting.preset).term_blocks // TERM, 1) if setting.election else 1
        times: Overrides = BLUFF_TIMES if bluffs else TIMES
        if setting.accidents:
            faster = ACCIDENT_SPEEDUP
            times = self._slow_down(BLUFF_TIMES)
        elif setting.absences:
            times = self._slow_down(times)
        self.market = PalletMarket(rules, setting.preset, balances, seed, faster, times)
        self._faster = faster
        self._scale_week(self.rules.version)
        if setting.election:  # the first votes come after the scaled waits, too
            governance = rules.governance.parameters(self.market.state)
            self._schedule_first_votes(governance.term_blocks, governance.launch_blocks)
        elif setting.accidents or setting.absences:  # or empty votes would take most executed blocks
            self._schedule_first_votes(NEVER, NEVER)
        if setting.proxies:
            self.market.use_proxy(*self.honest["solver"], *self.honest["verifier"], cap=setting.bond * TOKEN + TOKEN)
        for index, (name, bond) in enumerate(bonds.items()):
            self._enrol(name, bond, self.ask if name in self.members else self.price - index * self.price // 1_000)
        self.setup = list(self.market.step(self._list_first_calls()))
        """The calls that made the network."""

    # --- who has what

    def _honest_bond(self, role: str) -> int:
        return (self.setting.holder_bond if role == "holder" else self.setting.bond) * TOKEN

    def _coalition_stake(self, role: str) -> int:
        honest_stake = self._honest_bond(role) * (len(self.honest[role]) or HONEST_WORKERS)
        percent = MAJORITY if role == "solver" and self.setting.most_solvers else self.setting.percent
        return honest_stake * percent // (100 - percent)

    def _useful_bond(self, role: str) -> int:
        return min(USEFUL_BONDS[role], self._honest_bond(role))

    def _count_staff(self, role: str) -> int:
        """Return the members in a role. Where bonds are small, there are only as many as the stake can fund."""
        setting = self.setting
        if role == "whistleblower":
            return setting.challengers
        count = min(setting.accounts, MAX_MEMBER_SOLVERS) if role == "solver" else setting.accounts
        if role == "holder" or setting.bond < LARGE_BOND:
            count = min(count, self._coalition_stake(role) // self._useful_bond(role))
        return max(count, 1)

    def _list_bonds(self) -> Iterator[tuple[str, int]]:
        """Yield every worker's bond. They differ by a few units, as real ones do."""
        for role in USEFUL_BONDS:
            for index, name in enumerate(self.honest[role]):
                yield name, self._honest_bond(role) + index
            staff = self.staff.get(role, [])
            for index, name in enumerate(staff):
                yield name, max(self._useful_bond(role), self._coalition_stake(role) // len(staff)) + (1 << index)
        for name in (WHISTLEBLOWER, *self.staff.get("whistleblower", ())):
            yield name, 0

    def _fund(self, bonds: dict[str, int]) -> dict[str, int]:
        """Return the initial balance of every account except the voters."""
        balances = {name: bonds.get(name, 0) + SMALL_BALANCE for name in (*self.roles, *self.members)}
        for name in (*self.honest["solver"], *self.honest["verifier"]):
            balances[name] = bonds[name] + round(self.setting.balance * TOKEN)
            if self.setting.proxies:
                balances[name] += proxy.DEPOSIT
        for name in (SUBMITTER, LEADER, WHISTLEBLOWER, *self.staff.get("whistleblower", ())):
            balances[name] = LARGE_BALANCE
        balances[BANK] = POT + TREASURY + SMALL_BALANCE
        return balances

    # --- the first blocks

    def _slow_down(self, times: Overrides) -> Overrides:
        """Return the parameters with deadlines for machines that are half as fast as the honest workers'."""
        if not self.step_blocks:
            return times
        step_gas = gas_units(step_time(check_program(TRAINING), False))
        speed = max(step_gas // (2 * self.step_blocks), 1)
        return {**times, "market": {**times["market"], "gas_per_block": speed}, "disputes": {"gas_per_block": speed}}

    def _schedule_first_votes(self, election: int, referendum: int) -> None:
        """Let the first election and the first referendum come at these clock heights."""
        state = self.market.state
        self.rules.council.TERM_END.put(state, election)
        self.rules.democracy.NEXT_LAUNCH.put(state, referendum)
        self.market.chain.commit(state)

    def _enrol(self, name: str, bond: int, ask: int) -> None:
        role = self.roles[name]
        is_member = name in self.members
        if role == "whistleblower":
            self.market.whistleblower(name)
        elif role == "holder":
            self.market.holder(name, bond=bond)
        else:
            speed = MEMBER_SPEED if is_member and self.setting.needs_speed else 0
            offer = Offer(ask, bond, CAPACITY, speed=speed, tolerant=True)
            build = partial(Solver if role == "solver" else Verifier, offer=offer)
            self.market.enrol(name, role, build, strategy=HONEST)
            if is_member:
                self.market.set_conduct(name, declares=self.setting.declares)
            if self.step_blocks and (not is_member or self.setting.absences):
                self.market.set_conduct(name, matmul_blocks=self.setting.matmul_blocks)

    def _list_first_calls(self) -> list[Act]:
        """Return the calls that fill pot and treasury, and with which the voters stand for the council."""
        rules = self.rules
        calls: list[Act] = [
            (BANK, rules.balances.Transfer(rules.treasury.POT, POT)),
            (BANK, rules.balances.Transfer(rules.treasury.ACCOUNT, TREASURY)),
        ]
        for name in self.voters:
            calls.append((name, rules.council.Stand()))
            calls.append((name, rules.council.Elect((account(name),), self.ballot)))
        return calls

    def upgrade(self, rules: Rules) -> None:
        """Continue under a later runtime version."""
        self._scale_week(rules.version)  # the migration gives open disputes the week that a network has chosen
        self.rules = rules
        self.market.upgrade(rules)

    def _scale_week(self, version: int) -> None:
        """Shorten the week to the setting's, as far as the game's other waits are shortened."""
        state = self.market.state
        network = self.rules.system.parameters(state)
        if version < WEEK_SINCE or network.block.instant_finality:
            return
        week = self.setting.week_hours * 3_600_000 // network.block.slot_milliseconds // self._faster
        clocks = replace(network.disputes, clock_blocks=max(week, network.disputes.reveal_blocks))
        self.rules.system.PARAMETERS.put(state, replace(network, disputes=clocks))
        self.market.chain.commit(state)

    def end_unbonding(self) -> None:
        """Let all that is unbonding be due now, as if it had been unbonded before the game."""
        state = self.market.state
        for key, chunks in list(UNBONDING.items(state)):
            UNBONDING.put(state, key, tuple(Chunk(chunk.amount, self.market.clock) for chunk in chunks))
        self.market.chain.commit(state)

    def end_retention(self, task_id: bytes) -> None:
        """Let a task that is over be pruned now, as if a week had passed."""
        state = self.market.state
        ENDED.schedule(state, self.market.clock + 1, Turn(task_id, self.market.task(task_id).turn))
        self.market.chain.commit(state)

    def require_registered(self) -> None:
        """Raise `AssertionError` if an honest solver or verifier is missing: a game without it would find nothing."""
        for name, role in self.roles.items():
            if role in ("solver", "verifier") and name not in self.members:
                assert self.market.bond(name, role), f"{name} has not registered"

    # --- tasks

    def order(self, who: str, kind: str, salt: int, base: bytes = b"") -> Order | None:
        """Return a task of that kind as ``who`` submits it; None if the honest submitter's client refuses it."""
        terms = self._terms(kind, who == LEADER)._replace(salt=salt, base=base)
        if who == LEADER:
            return self.market.order(who, terms)
        try:
            order, stated = order_as_client(self.market, who, terms)
        except (InvalidRequest, SpecError, tasks.InvalidSpec):
            return None
        self.promises[order.task] = Promise(
            detection=stated.risk.detection / PARTS,
            stake=stated.loss,
            deterred=stated.risk.deterred,
            pool_stake=stated.pool.stake if stated.pool else 0,
            least_stake=stated.requirements.pool_stake,
            least_detection=stated.shrunk_risk.detection / PARTS,
        )
        return order

    def plain_terms(self) -> TaskTerms:
        """Return the terms of a public exact task without a price."""
        setting = self.setting
        terms = TaskTerms(
            segments=setting.segments,
            interval=4 if setting.segments <= 10 else 2,
            audits=min(setting.audits, setting.segments),
            verifiers=setting.verifiers,
            challenge_blocks=setting.window,
        )
        # The presets give a training four times as long as its replay, which gets twice what it takes here.
        computing = 8 * terms.segments * terms.interval * self.step_blocks
        return terms._replace(training_blocks=terms.training_blocks + computing)

    def _terms(self, kind: str, is_own: bool) -> TaskTerms:
        setting = self.setting
        is_for_members = is_own and not setting.accidents
        terms = self.plain_terms()._replace(price_limit=self.ask if is_for_members else self.price)
        if "shard" not in setting.tasks + setting.own_tasks:  # the harness traces only one tensor back to a shard
            terms = terms._replace(tensors=setting.tensors)
        if "private" in kind:
            terms = terms._replace(readers=self._list_readers(is_for_members))
            if setting.accidents and not is_own:
                terms = terms._replace(dataset=SECRET_DATASET)
        if "tolerant" in kind:
            terms = terms._replace(mode=tasks.TOLERANT, tensors=min(terms.tensors, MAX_TOLERANT_TENSORS))
        elif setting.full_audit:
            verifiers = min(setting.verifiers, setting.segments)
            terms = terms._replace(full_audit=True, audits=setting.sample, verifiers=verifiers)
        if terms.mode == tasks.EXACT:
            terms = terms._replace(deterred=setting.deterred * TOKEN)
        if is_own:
            terms = terms._replace(value=setting.value * TOKEN, minimum_speed=1 if setting.needs_speed else 0)
        if is_own and setting.fills_bond and terms.mode == tasks.EXACT:
            return terms._replace(value=self._compute_filling_value(terms))
        if (
            kind == "shard" and not terms.value
        ):  # the price of the task that will start from it, as the client states it
            return terms._replace(value=price_successor(self.rules, self.market.state, terms))
        return terms

    def _list_readers(self, is_for_members: bool) -> tuple[str, ...]:
        """Return a private task's allowlist. That of a task for members has only one honest solver."""
        workers = [name for name, role in self.roles.items() if role != "holder"]
        if is_for_members:
            return (*(name for name in workers if name in self.members), self.honest["solver"][0])
        return tuple(workers)

    def _compute_filling_value(self, terms: TaskTerms) -> int:
        """Return the largest value that the chain accepts, and whose stake an honest solver can lock."""
        state = self.market.state
        network = system.parameters(state)
        tiny = build_task(terms, {})
        options = terms._replace(value=0, deterred=0).options
        estimate = tasks.estimate(tiny.spec, tiny.program, tiny.init_program, network.market, options=options)
        reserve = compute_reserves(tiny.spec, estimate, tiny.program, network, options).solver
        spare = max(self.rules.workers.spare_bond(state, account(name), "solver") for name in self.honest["solver"])
        lockable = max(spare - estimate.solver_lock - reserve, 0)
        return min(covered_by(lockable), largest_value(estimate.escrow, estimate.solver_lock))

    def find(self, task: bytes) -> Any:
        """Return a task's record, or None."""
        return self.rules.tasks.TASKS.get(self.market.state, task)

    def objections(self, events: Sequence[Any]) -> Iterator[Act]:
        """Yield the honest voters' votes against every referendum and motion. They propose none themselves."""
        for event in events:
            if type(event).__name__ == "ReferendumBegan":
                vote = self.rules.democracy.Vote(event.referendum, False, MAX_CONVICTION, self.ballot)
                yield from ((name, vote) for name in self.voters)
            elif type(event).__name__ == "Moved":
                yield from ((name, self.rules.council.Speak(event.motion, False)) for name in self.voters)
