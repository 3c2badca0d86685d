"""Block production without a clock or a network: one object has all validators' keys, and authors in past slots."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.bench.market.harness.connection import InstantConnection
from solvent.chain.author import BlockBuilder
from solvent.chain.consensus.slots import SlotClock, claim_slot
from solvent.chain.effects import Commit
from solvent.chain.ledger import Ledger
from solvent.chain.pool import Pool
from solvent.chain.storage.db import Database
from solvent.chain.storage.store import JUSTIFICATION_PERIOD, Layer, changes_authorities
from solvent.client import Outcome
from solvent.node.keystore import SeedSigner
from solvent.runtime import lottery
from solvent.runtime.block import Header
from solvent.runtime.codec import Record, encode
from solvent.runtime.finality import Justification
from solvent.runtime.pallets import randomness, session, system
from solvent.runtime.state import State
from solvent.runtime.votes import Vote, sign_vote


class Producer(InstantConnection):
    """Authors and finalizes valid blocks with the session keys ``signers``, from ``slot`` on. Mutable.

    It is also a connection for the market harness's workers. Their blocks are final at once, since draws wait for that.
    """

    def __init__(
        self, ledger: Ledger, database: Database, signers: Sequence[SeedSigner], slot: int = 1_000, stride: int = 1
    ) -> None:
        """``stride`` is the number of slots from one block to the next."""
        super().__init__()
        self.ledger = ledger
        self.database = database
        self.signers = signers
        self.slot = slot
        self.stride = stride
        self.pool = Pool(ledger.validate)

    @property
    def set_id(self) -> int:
        """The id of the authority set that finalizes the next block."""
        return session.current(self.state_at(self.ledger.finalized)).set_id

    def grow(self) -> Layer:
        """Author a block from the pool. Finalize it if a node would keep its justification."""
        layer = self._author()
        self.slot += self.stride
        self.ledger.on_executed(layer, journal=False)
        self.pool.on_block(layer.block.body, layer.header.number)
        if changes_authorities(layer.header) or layer.header.number % JUSTIFICATION_PERIOD == 0:
            self.finalize()
        return layer

    def _author(self) -> Layer:
        state = self.state
        parameters = system.parameters(state)
        epoch = randomness.epoch_at(state, self.slot)
        # The secondary author may always author, so trying it first costs one VRF proof a block.
        secondary = lottery.secondary_author(epoch.randomness, self.slot, epoch.authorities).key
        for signer in sorted(self.signers, key=lambda signer: signer.public != secondary):
            claim = claim_slot(epoch, parameters.consensus, self.slot, signer)
            if claim is not None:
                break
        else:
            raise ValueError(f"none of the keys may author in slot {self.slot}; give every validator's session key")
        milliseconds = SlotClock(parameters.block.slot_milliseconds).milliseconds_of(self.slot)
        builder = BlockBuilder(self.ledger, self.pool, claim.slot, milliseconds, 0.0, claim.output)
        while builder.step():
            pass
        return builder.finish(signer)

    def finalize(self) -> None:
        """Finalize the best block, which writes it and its ancestors to the database."""
        if self.ledger.head == self.ledger.finalized:
            return
        for effect in self.ledger.finalize(self.ledger.head, encode(self._justify())):
            if isinstance(effect, Commit):
                self.database.write(effect.batch, sync=False)

    def _justify(self) -> Justification:
        ledger = self.ledger
        members = {member.key for member in session.MEMBERS.get(self.state_at(ledger.finalized))}
        voters = sorted((signer for signer in self.signers if signer.public in members), key=lambda one: one.public)
        round_ = ledger.head_number  # a round of its own, or two of these votes would be an equivocation
        vote = Vote("precommit", self.set_id, round_, ledger.head, ledger.head_number)
        votes = tuple(sign_vote(voter.seed, ledger.genesis_hash, vote) for voter in voters)
        return Justification(vote.set_id, round_, ledger.head, ledger.head_number, votes, ())

    def send(self, secret_key: bytes, args: Record) -> None:
        """Put a call into the pool, for the next block."""
        self.pool.submit(self.sign(secret_key, args), self.ledger.head_number, 0.0)

    # --- the harness's connection

    @property
    def state(self) -> State:
        return self.ledger.state()

    def state_at(self, block: bytes) -> State:
        return State(self.ledger.state_at(block))

    def head(self) -> Header:
        return self.ledger.head_header()

    def submit(self, secret_key: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Outcome:
        self.send(secret_key, args)
        layer = self.grow()
        self.finalize()
        receipt = layer.outcome.receipts[-1]
        error = None if receipt.ok else receipt.error
        return Outcome(layer.header.number, layer.hash, len(layer.block.body) - 1, receipt.ok, error, receipt.fee, [])

    def skip(self, blocks: int) -> None:
        for _ in range(blocks):
            self.grow()
        self.finalize()
