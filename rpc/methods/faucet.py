"""``faucet_*``: free tokens on test networks."""

from __future__ import annotations

from solvent.rpc.answers.basic_types import HashJson
from solvent.rpc.answers.node import FaucetJson, FaucetStatusJson
from solvent.rpc.errors import FAUCET_REFUSED, UNAVAILABLE, RpcError
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import ACCOUNT
from solvent.rpc.table import MethodTable
from solvent.rpc.views.render import hex_of
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import balances

TABLE = MethodTable()


@TABLE.method("faucet_status")
def status(node: NodeView) -> FaucetStatusJson:
    """Return this node's faucet and its limits, or where else to ask."""
    faucet = node.faucet
    if faucet is None:
        return {"faucet": None, "url": node.faucet_url or None}
    shown: FaucetJson = {
        "account": to_ss58(faucet.account),
        "balance": str(balances.free(node.ledger.state(), faucet.account)),
        "amount": str(faucet.amount),
        "perAddress": faucet.per_address,
        "periodSeconds": faucet.period_seconds,
    }
    return {"faucet": shown, "url": None}


@TABLE.method("faucet_request", sees_caller=True, account=ACCOUNT)
def request(node: NodeView, account: bytes, *, caller: str) -> HashJson:
    """Send test tokens to an account, and return the hash of the transfer. This does not wait for inclusion. Grants are
    limited by account and by the caller's IP address."""
    if node.faucet is None:
        advice = f"ask the node at {node.faucet_url}" if node.faucet_url else "see --faucet"
        raise RpcError(UNAVAILABLE, f"This node has no faucet; {advice}")
    try:
        return hex_of(node.faucet.give(account, caller))
    except SolventError as error:
        raise RpcError(FAUCET_REFUSED, f"No tokens were sent: {error}") from None
