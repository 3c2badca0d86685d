"""Worst cases of the proxy and utility pallets: an account with the most proxies, which works in both roles."""

from __future__ import annotations

from collections.abc import Iterator

from solvent.bench.weights.weighing import Case, World, account, call, give_held
from solvent.proxies import batch_all
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, caps, proxy, system, utility, workers
from solvent.runtime.pallets.workers.bonds import put_worker
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State

OWNER, NEW, *KEYS = (account(80_000 + number) for number in range(proxy.MAXIMUM_PROXIES + 1))
BOND = CAP = 10**4 * TOKEN


def proxying(world: World) -> Iterator[Case]:
    """Yield the cases of proxies and batches. The calls that they carry here weigh next to nothing."""

    def prepare(state: State) -> None:
        holds = {workers.bond_reason(role): BOND for role in workers.ROLES}
        give_held(state, OWNER, 10**6 * TOKEN, holds | {proxy.REASON: proxy.DEPOSIT * len(KEYS)})
        kinds = (*[caps.SUBMITTER] * (len(KEYS) - 1), caps.WORKER)
        caps.PROXIES.put(state, OWNER, tuple(caps.Proxy(*fields, CAP, 0) for fields in zip(KEYS, kinds, strict=True)))
        for key in KEYS:
            caps.KEYS.put(state, key, 1)
        for role in workers.ROLES:
            put_worker(state, workers.Worker(OWNER, role, 1, 4, BOND, 0, 0, (), 0, 0, 0))

    world.write(prepare)
    declaring = proxy.Proxied(OWNER, batch_all(("workers", workers.Declare(workers.SOLVER, 4))).calls[0])

    def sign_as_proxy(ctx: Context) -> None:
        """Check the proxy, count the fee and a hold against its cap, and carry a call."""
        ctx.proxy = OWNER, caps.budget_of(proxy.validate_proxied(ctx.state, KEYS[-1], declaring, 1))
        caps.on_withdrawal(ctx, OWNER, 1)
        caps.on_hold(ctx, OWNER, balances.GOVERNANCE, 0, 1)
        call(KEYS[-1], declaring)(ctx)

    yield Case("proxy.add_proxy", call(OWNER, proxy.AddProxy(NEW, caps.SUBMITTER, CAP)))
    yield Case("proxy.remove_proxy", call(OWNER, proxy.RemoveProxy(KEYS[-1])))
    yield Case("proxy.proxy", sign_as_proxy)
    for name, count in (("utility.batch_all", 1), ("utility.batch_all.long", utility.MAXIMUM_CALLS)):
        batch = batch_all(*[("system", system.Remark(b""))] * count)
        yield Case(name, call(OWNER, batch), unit="utility.batch_all.call", units=count)
