"""Extrinsics that a node signs itself, as a holder or as a faucet."""

from __future__ import annotations

from solvent.chain.author import Signer
from solvent.chain.signing import sign_call
from solvent.rpc.node_view import NodeView
from solvent.runtime.block import Call

ERA_BLOCKS = 64


def submit_call(node: NodeView, signer: Signer, call: Call) -> bytes:
    """Sign a call with the account's next nonce, submit it, and return its hash. Raises what `NodeView.submit` does."""
    return node.submit(sign_call(node.ledger, node.pool, signer, call, ERA_BLOCKS))
