"""A market in which one account acts only through its proxy, and calls with arbitrary arguments."""

from __future__ import annotations

import random
from dataclasses import replace
from types import UnionType
from typing import Annotated, Any, get_args, get_origin, get_type_hints

from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.market.harness.chain import Sent
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Overrides, Rules, build_call
from solvent.keys import ProxySeed
from solvent.ml.workers.service.session import Session
from solvent.runtime import registry
from solvent.runtime.codec import Record
from solvent.runtime.pallets import caps, disputes, proxy, system, tasks, workers
from solvent.runtime.parameters import TOKEN

OWNER, KEY = "//Owner", "//Key"
OTHERS = SUBMITTER, SOLVER, VERIFIER, WHISTLEBLOWER = "//Submitter", "//Solver", "//Verifier", "//Whistleblower"
RICH = 10**6 * TOKEN


class ProxiedMarket(PalletMarket):
    """`KEY` signs whatever `OWNER` sends, with ``tip``. Mutable."""

    price, patience = 1, 400

    def __init__(self, kind: str, cap: int, beacon: int = 1, parameters: Overrides | None = None) -> None:
        funded = dict.fromkeys((OWNER, *OTHERS), RICH)
        super().__init__(Rules.of(system.RULES_VERSION), "dev", funded, beacon, parameters=parameters)
        self.tip, self._send = 0, self.chain.send
        self.chain.send = self._send_as_proxy  # type: ignore[method-assign, assignment]
        self.own(proxy.AddProxy(account(KEY), kind, cap))

    def _send_as_proxy(self, who: str, args: Record, unless_failing: bool = False) -> Sent:
        if who != OWNER:
            return self._send(who, args, unless_failing)
        return self._send(KEY, proxy.Proxied(account(OWNER), build_call(args)), unless_failing, self.tip)

    def own(self, args: Record) -> None:
        """Make a block with a call that the owner signs itself."""
        with self.chain.block():
            sent = self._send(OWNER, args)
        assert sent.ok, sent.error

    def session(self, name: str, *args: Any, **options: Any) -> Session:
        session = super().session(name, *args, **options)
        return replace(session, secret_key=ProxySeed(secret_key_of(KEY), account(OWNER))) if name == OWNER else session

    @property
    def proxy(self) -> caps.Proxy:
        return proxy.require_key(self.state, account(OWNER), account(KEY))


def draw_call(chance: random.Random, market: PalletMarket, kind: str, cap: int) -> Record:
    """Any call that a kind of proxy may sign, mostly with arguments that exist on the chain."""
    calls = [one for pallet in registry.PALLETS for one in pallet.calls.values()]
    permitted = [one for one in calls if proxy.is_permitted(kind, one.pallet, one.name)]
    state = market.state
    known: dict[str, list[Any]] = {
        "task": list(tasks.list_open(state)),
        "role": list(workers.ROLES),
        "verifier": [account(VERIFIER)],
        "dispute": list(range(disputes.NEXT.get(state)))[-3:],
        "number": list(range(disputes.NEXT_COMMITMENT.get(state)))[-3:],
        **{name: [cap // 8, cap // 2, cap, 10 * cap] for name in ("bond", "amount", "maximum_stake")},
        **{name: [2**40] for name in ("memory", "disk")},
        "rules": [1, system.RULES_VERSION],
    }

    def draw(kind: Any, name: str) -> Any:
        if known.get(name):
            return chance.choice(known[name])
        if get_origin(kind) is Annotated:
            return draw(get_args(kind)[0], "")
        if get_origin(kind) is tuple:
            return tuple(draw(get_args(kind)[0], "") for _ in range(chance.randrange(3)))
        if isinstance(kind, UnionType) or get_args(kind):
            return draw(chance.choice(get_args(kind)), "")
        if issubclass(kind, Record):
            hints = get_type_hints(kind)
            return kind(*(draw(hints[field], field) for field in kind.__struct_fields__))
        return {bytes: chance.randbytes(32), str: "a", bool: chance.random() < 0.5}.get(kind, chance.randrange(1, 5))

    drawn: Record = draw(chance.choice(permitted).arguments, "")
    return drawn
