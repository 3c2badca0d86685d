"""Signing of the extrinsics that a node sends itself."""

from __future__ import annotations

from solvent.chain.author import Signer
from solvent.chain.ledger import Ledger
from solvent.chain.pool import Pool
from solvent.runtime.block import Call, Extrinsic, mortal_era, signing_message
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import system


def sign_call(ledger: Ledger, pool: Pool, signer: Signer, call: Call, lifetime: int) -> bytes:
    """Return an extrinsic with the signer's next nonce, valid for ``lifetime`` blocks after the finalized one."""
    birth = ledger.finalized_number
    nonce = pool.next_nonce(signer.public, system.nonce(ledger.state(), signer.public))
    era = mortal_era(lifetime, birth)
    born = ledger.hash_at(era.birth(birth)) or ledger.genesis_hash
    unsigned = Extrinsic(call, signer.public, nonce, era, 0, bytes(64))
    signature = signer.sign(signing_message(unsigned, ledger.genesis_hash, born, system.SPEC_VERSION))
    return encode(replace(unsigned, signature=signature))
