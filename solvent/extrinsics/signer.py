"""Signing a client's calls: their nonces, eras, salts and tips."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from solvent.errors import BadArgument
from solvent.extrinsics.arguments import build_call, is_duty, require_seed
from solvent.extrinsics.node_reader import NodeReader
from solvent.extrinsics.salt import TIP_RANGE, Salt
from solvent.outcomes import (
    bytes_of_hex,
    decode_answer,
)
from solvent.proxies import require_proxies, wrap_call
from solvent.runtime.block import (
    Header,
    extrinsic_hash,
    header_hash,
    mortal_era,
    sign_extrinsic,
)
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.pallets import system
from solvent.runtime.salt import SINCE, add_salt

ERA_BLOCKS = 1024
"""Blocks for which an extrinsic stays valid. A development chain makes a block for nearly every extrinsic."""
MAX_TIP = 2**63 - TIP_RANGE


@dataclass(frozen=True, slots=True)
class Submitted:
    """An extrinsic that the transaction pool has accepted. Pass it to `Client.wait`.

    :ivar hash: The extrinsic's hash.
    :ivar raw: The signed, encoded extrinsic.
    :ivar nonce: The account nonce that it uses.
    :ivar block_number: The height of ``anchor``.
    :ivar death: The first height at which it can no longer be included.
    :ivar anchor: The hash of the block that it was signed for. Only descendants of that block can include it.
    :ivar after: The hash of the node's best block when the extrinsic was signed, so that a search for the extrinsic can
        begin after it; empty if unknown.
    """

    hash: bytes
    raw: bytes
    nonce: int
    block_number: int
    death: int
    anchor: bytes
    after: bytes = b""


class Signer:
    """Signs calls, and asks the node for each nonce. Its ``on_`` methods are for a subclass that counts. Mutable."""

    def __init__(self, client: NodeReader, salt: Salt) -> None:
        self._client = client
        self._salt = salt
        self._takes_salt = False
        self._has_proxies = False

    def sign(self, secret_key: bytes, pallet: str, args: Record, tip: int, anchor: Header | None = None) -> Submitted:
        """Sign a call with the account's next nonce, as `Client.submit` describes."""
        signer = public_key(require_seed(secret_key))
        if not isinstance(tip, int) or not 0 <= tip <= MAX_TIP:
            raise BadArgument(f"a tip is an integer number of units, from 0 to {MAX_TIP}; got {tip!r}")
        genesis_hash = self._client.genesis_hash()
        nonce, head, header = self.prepare(signer, anchor)
        era = mortal_era(ERA_BLOCKS, header.number)
        call = wrap_call(secret_key, build_call(pallet, args))
        if call.pallet in ("proxy", "utility") and not self._has_proxies:
            require_proxies(self._client)
            self._has_proxies = True
        if self._takes_salt:
            call = add_salt(call, self._salt.value)
        elif not is_duty(call):
            tip += self._salt.added_tip
        extrinsic = sign_extrinsic(
            secret_key, call, nonce, tip, era, genesis_hash, header_hash(header), system.SPEC_VERSION
        )
        raw = encode(extrinsic)
        death = header.number + ERA_BLOCKS
        return Submitted(extrinsic_hash(raw), raw, nonce, header.number, death, header_hash(header), header_hash(head))

    def prepare(self, signer: bytes, anchor: Header | None) -> tuple[int, Header, Header]:
        """Return what a signature needs: the signer's next nonce, the best block, and the era's first block."""
        nonce, final, answer = self._fetch_nonce(signer, "chain_getFinalizedHead", "chain_getHeader")
        head = decode_answer(answer["encoded"], Header)
        return nonce, head, anchor or self._lasting_block(head, bytes_of_hex(final))

    def _fetch_nonce(self, signer: bytes, *methods: str) -> list[Any]:
        """Return a signer's next nonce and the results of other methods. Also learn whether the chain takes a salt."""
        calls = [("system_rules", []), ("system_accountNextIndex", [to_ss58(signer)])]
        rules, *results = self._client.batch([*calls, *((method, []) for method in methods)])
        self._takes_salt = _takes_salt(rules)
        return results

    def _lasting_block(self, head: Header, final: bytes) -> Header:
        """Return the block at which an era starts: the finalized one, unless finality stalled long ago."""
        if header_hash(head) == final:
            return head
        header = self._client.header(final)
        return header if head.number - header.number < ERA_BLOCKS // 2 else head

    def on_accepted(self, signer: bytes, nonce: int) -> None:
        """Note that the pool has accepted an extrinsic."""

    def on_failed(self) -> None:
        """Note that an extrinsic could not be submitted."""

    def on_nonce_doubtful(self) -> None:
        """Note that another program may have taken a nonce, or that an extrinsic may have left a gap."""


def _takes_salt(rules: Any) -> bool:
    """Return whether the next block takes a salt, by ``system_rules``. A new chain gets its runtime in block 1."""
    first = [upgrade["version"] for upgrade in rules["upgrades"] if upgrade["height"] == hex(1)]
    version: int = max([rules["version"], *first])
    return version >= SINCE
