"""A chain whose validators can be switched off, cheap enough for days of blocks.

The runtime and the slot lottery are the real ones. A hash stands in for the VRF, there are no state roots or forks, and
a block is final two blocks later if the running members have a quorum.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from hashlib import sha512
from typing import Any

from solvent.runtime import crypto, lottery
from solvent.runtime.block import BeaconOutput, DigestItem, Header, Slot
from solvent.runtime.executive import Receipt, apply_extrinsic, build_inherents, finalize_block
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import randomness, session, staking
from solvent.runtime.parameters import TESTNET, TOKEN
from tests.runtime.pallets.staking.network import Network, key_of
from tests.support.chain import account

CONSENSUS = TESTNET.consensus
REPORT_INTERVAL = 5
"""Only one block in so many has reports, which stands for the time to sync and to gossip."""


def name(index: int) -> str:
    return f"//Validator{index}"


class LotteryNetwork(Network):
    """Validators ``name(0)``, ``name(1)``, ... with stakes in tokens, and the test network's parameters. Mutable."""

    def __init__(self, stakes: Sequence[int], **consensus: int) -> None:
        self.running: dict[bytes, str] = {}
        """The session keys of the running nodes, and their URIs."""
        self.orphaned: set[bytes] = set()
        """The keys whose blocks never stay on the chain."""
        self.ever_absent: set[bytes] = set()
        self.reports = 0
        fields = ("epoch_slots", "era_sessions", "unbonding_eras", "maximum_validators")
        preset = {field: getattr(CONSENSUS, field) for field in fields}
        super().__init__({name(index): stake * TOKEN for index, stake in enumerate(stakes)}, **preset | consensus)
        self.switch_on(*range(len(stakes)))

    def configure(self, config: dict[str, Any]) -> None:
        super().configure(config)
        for suri, stake in self.stakes.items():
            config["balances"][crypto.to_ss58(account(suri))] = str(2 * stake)

    def switch_on(self, *indexes: int) -> None:
        for index in indexes:
            self.running[key_of(name(index))] = f"{name(index)}//session"

    def switch_off(self, *indexes: int) -> None:
        for index in indexes:
            del self.running[key_of(name(index))]

    def is_member(self, index: int) -> bool:
        return account(name(index)) in self.members()

    def absent(self) -> list[int]:
        state = self.state
        return [index for index in range(len(self.stakes)) if staking.is_absent(state, account(name(index)))]

    def presence(self, index: int) -> staking.Presence:
        presence = staking.PRESENCE.get(self.state, account(name(index)))
        assert presence is not None
        return presence

    def run(self, blocks: int) -> None:
        """Make blocks, with the reports that the running nodes would send."""
        for _ in range(blocks):
            ctx = self.start_block()
            if ctx.number % REPORT_INTERVAL == 0:
                self._include_reports(ctx)
            self.finish_block(ctx)

    def run_until(self, is_done: Callable[[], object], within: int) -> None:
        last = self.number + within
        while not is_done():
            assert self.number < last, f"not within {within} blocks"
            self.run(1)

    def _include_reports(self, ctx: Context) -> None:
        for key, suri in self.running.items():
            owner = staking.validator_of(ctx.state, key)
            if owner is not None and staking.is_report_due(ctx.state, owner):
                assert apply_extrinsic(ctx, self.sign(suri, staking.ReportPresence())).ok
                self.reports += 1

    def _draw_author(self) -> bytes:
        """Pass over the slots in which no running node may author, and return the key of the next author."""
        state = self.state
        while True:
            slot = self.slot
            epoch = randomness.epoch_at(state, slot)
            total = sum(authority.weight for authority in epoch.authorities)
            primaries = [one for one in epoch.authorities if _is_primary(one.key, slot, one.weight, total)]
            for authority in (*primaries, lottery.secondary_author(epoch.randomness, slot, epoch.authorities)):
                if authority.key in self.running and authority.key not in self.orphaned:
                    return authority.key
            self.skip_slots += 1

    def state_digest(self, author: str) -> tuple[DigestItem, ...]:
        key = self._draw_author()
        return (Slot(self.slot, key), BeaconOutput(_output_of(key, self.slot), bytes(80)))

    def build_inherents(self) -> tuple[bytes, ...]:
        members = session.MEMBERS.get(self.state)
        voting = sum(member.weight for member in members if member.key in self.running)
        if 3 * voting > 2 * sum(member.weight for member in members):
            return super().build_inherents()
        return build_inherents(self.slot * TESTNET.block.slot_milliseconds)

    def finish_block(self, ctx: Context, author: str = "//Alice") -> tuple[Receipt, ...]:
        receipts = finalize_block(ctx)
        assert not ctx.defects
        self.backend.apply(ctx.state.changes())
        self.head = Header(ctx.parent_hash, ctx.number, bytes(32), bytes(32), ())
        self.skip_slots = 0
        if session.has_begun(ctx):
            self.ever_absent.update(staking.ABSENT.keys(self.state))
        if ctx.logs:
            self.check()
        return receipts


def _output_of(key: bytes, slot: int) -> bytes:
    return sha512(key + slot.to_bytes(8, "big")).digest()


def _is_primary(key: bytes, slot: int, weight: int, total: int) -> bool:
    threshold = lottery.threshold(weight, total, CONSENSUS.primary_numerator, CONSENSUS.primary_denominator)
    return lottery.is_primary(_output_of(key, slot), threshold)
