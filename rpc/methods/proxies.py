"""``proxy_*``: the keys that sign for an account, and how much of their caps is used."""

from __future__ import annotations

from solvent.rpc.answers.proxies import ProxyJson
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import ACCOUNT
from solvent.rpc.table import MethodTable
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import caps
from solvent.runtime.pallets.workers.bonds import fee_reserve
from solvent.runtime.state import State

TABLE = MethodTable()


@TABLE.method("proxy_list", account=ACCOUNT)
def list_proxies(node: NodeView, account: bytes) -> list[ProxyJson]:
    """List an account's proxies: keys that may sign some of its calls. Each entry shows how much of the proxy's
    spending limit (cap) is used."""
    state = node.ledger.state()
    return [_render(state, account, proxy) for proxy in caps.PROXIES.get(state, account) or ()]


def _render(state: State, account: bytes, proxy: caps.Proxy) -> ProxyJson:
    headroom = caps.headroom(state, account, proxy)
    reserve = min(fee_reserve(state, account), headroom) if proxy.kind == caps.WORKER else 0
    return {
        "key": to_ss58(proxy.key),
        "kind": proxy.kind,
        "cap": str(proxy.cap),
        "spent": str(proxy.lost),
        "atRisk": str(caps.at_risk(state, account, proxy)),
        "feeReserve": str(reserve),
        "left": str(headroom - reserve),
    }
