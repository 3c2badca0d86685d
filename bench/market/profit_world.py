"""The network of one exploit-search game: honest workers, a submitter, voters, and a coalition's accounts.

Workers of both sides are the shipped ones, run by the market harness. The coalition is a minority: it has less than a
third of the stake of each role where honest workers have one, and a quarter of the tokens that could vote.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Any

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import Act
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import PRICE, TaskPlan, price_successor
from solvent.bench.market.profit_strategies import Setting
from solvent.runtime.governance_parameters import first_figures
from solvent.runtime.pallets.tasks import OPTIONS_SINCE
from solvent.runtime.parameters import PRESETS, TOKEN

SUBMITTER, WHISTLEBLOWER, BANK, LEADER = "//Submitter", "//Whistleblower", "//Bank", "//Leader"
HONEST_WORKERS = 6
"""Of each role."""
HONEST_BOND = 100_000 * TOKEN
SMALLEST_BONDS = {"solver": 5_000 * TOKEN, "verifier": 4_000 * TOKEN, "holder": 100 * TOKEN, "whistleblower": 0}
"""With which a member can take a usual job."""
MOST_STAFF = {"solver": 4, "whistleblower": 1}
POCKET, PURSE = 2_000 * TOKEN, 200_000 * TOKEN
"""Free tokens of a worker, and of those who submit or check tasks."""
POT, TREASURY = 200_000 * TOKEN, 100_000 * TOKEN
CAPACITY = 16
STRONGEST = 6
"""Conviction."""
TERM = 1_200
"""Blocks of a council's term in a game with an election, whose other waits are scaled alike."""
TIMES = {"consensus": {"beacon_outputs": 3, "epoch_slots": 5_000}, "market": {"verifier_search_blocks": 400}}
"""So that fewer blocks are executed: longer sessions, a shorter search for verifiers, and a shorter beacon, which can
still be read before it is used."""


def numbered(stem: str, count: int) -> list[str]:
    """Return so many account names."""
    return [f"//{stem}{number}" for number in range(count)]


class World:
    """A market in which everybody has registered. Mutable; close its ``market``."""

    def __init__(self, rules: Rules, setting: Setting, seed: int) -> None:
        self.rules, self.setting = rules, setting
        self.ask = PRICE // 2 if setting.undercuts else PRICE
        """Of the members."""
        holders = HONEST_WORKERS if PRESETS[setting.preset].blobs.receipts else 0
        counts = {"solver": HONEST_WORKERS, "verifier": HONEST_WORKERS, "holder": holders}
        self.honest = {role: numbered(role.title(), count) for role, count in counts.items()}
        self.honest["whistleblower"] = [WHISTLEBLOWER]
        self.staff = {
            role: numbered(f"Member{role.title()}", min(setting.accounts, MOST_STAFF.get(role, 64)))
            for role in setting.roles
        }
        """The members that work, by role."""
        self.roles = {name: role for side in (self.honest, self.staff) for role in side for name in side[role]}
        self.offline = self.honest["solver"][:1] if setting.outage else []
        self.members = [LEADER, *numbered("Member", setting.accounts), *chain(*self.staff.values())]
        self.accounts = {account(name): name for name in self.members}
        """Of the members."""
        bonds = dict(self._bonds())
        balances = {name: bonds.get(name, 0) + POCKET for name in (*self.roles, *self.members)}
        balances |= dict.fromkeys((SUBMITTER, LEADER, WHISTLEBLOWER, *self.staff.get("whistleblower", ())), PURSE)
        self.voters = numbered("Voter", first_figures(setting.preset).seats if rules.version > 1 else 0)
        self.ballot = 3 * sum(balances[name] for name in self.members) // max(len(self.voters), 1)
        """What each honest voter votes with, for itself."""
        balances |= dict.fromkeys(self.voters, self.ballot + POCKET) | {BANK: POT + TREASURY + POCKET}
        faster = max(first_figures(setting.preset).term_blocks // TERM, 1) if setting.election else 1
        self.market = PalletMarket(rules, setting.preset, balances, seed, faster, TIMES)
        if self.voters and setting.election:
            self._hasten()
        self._enrol(bonds)

    def _bonds(self) -> Iterator[tuple[str, int]]:
        """Yield every worker's bond. They differ by a few units, as real ones do."""
        percent = self.setting.percent
        for role, least in SMALLEST_BONDS.items():
            usual = {"holder": self.setting.holder_bond * TOKEN, "whistleblower": 0}.get(role, HONEST_BOND)
            yield from ((name, usual + place) for place, name in enumerate(self.honest[role]))
            stake = usual * HONEST_WORKERS * percent // (100 - percent)
            if role == "holder" and role in self.staff:
                del self.staff[role][max(stake // least, 1) :]
            staff = self.staff.get(role, ())
            yield from ((name, max(least, stake // len(staff)) + (1 << place)) for place, name in enumerate(staff))

    def _hasten(self) -> None:
        """Let the first election and the first referendum come after the scaled waits, too."""
        rules, state = self.rules, self.market.state
        figures = rules.governance.figures(state)
        rules.council.TERM_END.put(state, figures.term_blocks)
        rules.democracy.NEXT_LAUNCH.put(state, figures.launch_blocks)
        self.market.chain.commit(state)

    def _enrol(self, bonds: dict[str, int]) -> None:
        market, rules = self.market, self.rules
        for place, (name, bond) in enumerate(bonds.items()):
            role, ask = self.roles[name], self.ask if name in self.members else PRICE - place * PRICE // 1_000
            if role == "whistleblower":
                market.whistleblower(name)
            elif role == "holder":
                market.holder(name, bond=bond)
            else:
                (market.solver if role == "solver" else market.verifier)(name, price=ask, bond=bond, capacity=CAPACITY)
        funds = ((rules.treasury.POT, POT), (rules.treasury.ACCOUNT, TREASURY))
        calls: list[Act] = [(BANK, rules.balances.Transfer(to, amount)) for to, amount in funds]
        for name in self.voters:
            calls += [(name, rules.council.Stand()), (name, rules.council.Elect((account(name),), self.ballot))]
        self.setup = list(market.step(calls))
        """The calls that made the network."""

    def plan(self, kind: str, salt: int, is_own: bool, base: bytes = b"") -> TaskPlan:
        """Return a task of that kind. The coalition lets only one honest solver read its private tasks. An honest
        shard's value is the price of the task that will start from it, as the shipped submitter states it."""
        workers = [
            name for name, role in self.roles.items() if role != "holder" and (name in self.members or not is_own)
        ]
        readers = (*workers, *self.honest["solver"][:is_own]) if "private" in kind and self.rules.version > 1 else ()
        plan = TaskPlan(
            mode="tolerant" if "tolerant" in kind else "exact",
            verifiers=self.setting.verifiers,
            price_limit=self.ask if is_own else PRICE,
            salt=salt,
            base=base,
            readers=readers,
            value=self.setting.value * TOKEN if is_own else 0,
        )
        if plan.mode == "exact":
            setting = self.setting
            plan = plan._replace(full_audit=setting.full_audit, deterred=setting.deterred * TOKEN)
            plan = plan._replace(audits=setting.sample) if setting.full_audit else plan
        if kind == "shard" and not plan.value and self.rules.version >= OPTIONS_SINCE:
            return plan._replace(value=price_successor(self.rules, self.market.state, plan))
        return plan

    def find(self, task: bytes) -> Any:
        """Return a task's record, or None."""
        return self.rules.tasks.TASKS.get(self.market.state, task)

    def objections(self, events: Sequence[Any]) -> Iterator[Act]:
        """Yield the honest voters' votes against every referendum and motion. They propose none themselves."""
        for event in events:
            if type(event).__name__ == "ReferendumBegan":
                vote = self.rules.democracy.Vote(event.referendum, False, STRONGEST, self.ballot)
                yield from ((name, vote) for name in self.voters)
            elif type(event).__name__ == "Moved":
                yield from ((name, self.rules.council.Speak(event.motion, False)) for name in self.voters)
