"""Extrinsics that a node signs itself, as a holder or as a faucet."""

from __future__ import annotations

from solvent.chain.author import Signer
from solvent.rpc.node_view import NodeView
from solvent.runtime.block import Call, Extrinsic, mortal_era, signing_message
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import system

ERA_BLOCKS = 64


def submit_call(node: NodeView, signer: Signer, call: Call) -> bytes:
    """Sign a call with the account's next nonce, submit it, and return its hash. Raises what `NodeView.submit` does."""
    ledger, account = node.ledger, signer.public
    birth = ledger.finalized_number
    nonce = node.pool.next_nonce(account, system.nonce(ledger.state(), account))
    era = mortal_era(ERA_BLOCKS, birth)
    born = ledger.hash_at(era.birth(birth)) or ledger.genesis_hash
    unsigned = Extrinsic(call, account, nonce, era, 0, bytes(64))
    signature = signer.sign(signing_message(unsigned, ledger.genesis_hash, born, system.SPEC_VERSION))
    return node.submit(encode(replace(unsigned, signature=signature)))
