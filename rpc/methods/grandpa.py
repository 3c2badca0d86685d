"""``grandpa_*``: the state of finality rounds, and finality proofs."""

from __future__ import annotations

from solvent.chain.network.messages import WarpRequest
from solvent.chain.network.serve import answer_warp
from solvent.rpc.answers.node import FinalityProofJson, RoundStateJson, StepsJson
from solvent.rpc.errors import UNAVAILABLE, RpcError
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import NUMBER
from solvent.rpc.table import MethodTable
from solvent.rpc.views.render import hex_of
from solvent.runtime.codec import encode

TABLE = MethodTable()


@TABLE.method("grandpa_roundState")
def round_state(node: NodeView) -> RoundStateJson:
    """Return the GRANDPA rounds that this node tracks: the weights of prevotes and precommits, and the missing
    voters."""
    state = node.round_state()
    if state is None:
        raise RpcError(
            UNAVAILABLE, "this development chain has no finality votes: its single author finalizes every block"
        )
    return state


@TABLE.method("grandpa_proveFinality", number=NUMBER)
def prove_finality(node: NodeView, number: int) -> FinalityProofJson | None:
    """Return a justification that finalizes the block at a height, or null if the block is not final or none is stored.
    ``block`` is the justification's target, which may be a later block, and ``justification`` is the encoded record."""
    if number > node.ledger.finalized_number:
        return None
    next_proof = node.ledger.store.next_justification(number)
    if next_proof is None:
        return None
    height, justification = next_proof
    hash_ = node.ledger.hash_at(height)
    assert hash_ is not None, "a justification is stored together with its header"
    return {"number": hex(height), "block": hex_of(hash_), "justification": hex_of(justification)}


@TABLE.method("grandpa_proveAuthorities", number=NUMBER)
def prove_authorities(node: NodeView, number: int) -> StepsJson:
    """List the finalized blocks that changed the authority set after height ``number``, each with its justification.
    The latest justified block follows them. Starting from a trusted set, these blocks prove the current set
    (docs/guides/clients.md)."""
    answer = answer_warp(node.ledger, WarpRequest(number))
    return {
        "steps": [
            {"header": hex_of(encode(step.header)), "justification": hex_of(step.justification)}
            for step in answer.steps
        ],
        "complete": answer.complete,
    }
