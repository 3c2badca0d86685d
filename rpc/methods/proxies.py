"""``proxy_*``: the keys that sign for an account, and how much of their caps is used."""

from __future__ import annotations

from solvent.rpc.answers.proxies import ProxyJson
from solvent.rpc.kinds import ACCOUNT
from solvent.rpc.node_view import NodeView
from solvent.rpc.table import MethodTable
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import caps, system
from solvent.runtime.releases.versions import import_runtime
from solvent.runtime.state import State

TABLE = MethodTable()
RESERVING_VERSION = 4
"""The only runtime version in which a cap keeps a reserve for fees."""


@TABLE.method("proxy_list", account=ACCOUNT)
def list_proxies(node: NodeView, account: bytes) -> list[ProxyJson]:
    """List an account's proxies with the use of their caps. There are none before runtime version 4."""
    state = node.ledger.state()
    return [_render(state, account, one) for one in caps.PROXIES.get(state, account) or ()]


def _fee_reserve(state: State, account: bytes) -> int:
    if system.RUNTIME_VERSION.get(state) != RESERVING_VERSION:
        return 0
    return int(import_runtime(RESERVING_VERSION, "pallets.workers.bonds").fee_reserve(state, account))


def _render(state: State, account: bytes, proxy: caps.Proxy) -> ProxyJson:
    headroom = caps.headroom(state, account, proxy)
    reserve = min(_fee_reserve(state, account), headroom) if proxy.kind == caps.WORKER else 0
    return {
        "key": to_ss58(proxy.key),
        "kind": proxy.kind,
        "cap": str(proxy.cap),
        "spent": str(proxy.lost),
        "atRisk": str(caps.at_risk(state, account, proxy)),
        "feeReserve": str(reserve),
        "left": str(headroom - reserve),
    }
