"""A validator's reports of its presence, which keep its seat or bring it back (`staking.report_presence`)."""

from __future__ import annotations

from dataclasses import dataclass, field

from solvent.chain.consensus.keyring import Keyring
from solvent.chain.consensus.slots import SlotClock, SlotSigner, slot_of_header
from solvent.chain.effects import Effect
from solvent.chain.ledger import Ledger
from solvent.chain.network.propagation import Propagation
from solvent.chain.pool import Pool, PoolError
from solvent.chain.signing import sign_call
from solvent.runtime.block import Call
from solvent.runtime.codec import encode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.pallets import staking
from solvent.runtime.state import State

REPORT = Call(staking.PALLET.name, "report_presence", encode(staking.ReportPresence()))
REPORT_BLOCKS = 32
"""A report is valid for at least so many blocks. If none includes it, the node signs another."""
RECENT_SLOTS = 16
"""With an older best block, the node may not have synced, whatever its peers say."""


@dataclass(frozen=True, slots=True)
class PresenceNotice:
    """A message for the operator about a validator's seat."""

    message: str


@dataclass(slots=True)
class _DueReport:
    """A report that no block has included yet. Mutable."""

    hash: bytes = b""
    """The hash of the extrinsic that was submitted last."""
    messages: set[str] = field(default_factory=set)

    def notify(self, message: str, detail: str = "") -> list[PresenceNotice]:
        """Return a notice, unless the operator has had this message already."""
        if message in self.messages:
            return []
        self.messages.add(message)
        return [PresenceNotice(message + detail)]


class PresenceReporter:
    """Sends a report for each of this node's session keys whose validator needs one. Mutable."""

    def __init__(self, ledger: Ledger, pool: Pool, propagation: Propagation, clock: SlotClock, keys: Keyring) -> None:
        self._ledger = ledger
        self._pool = pool
        self._propagation = propagation
        self._clock = clock
        self._keys = keys
        self._checked_head = b""
        self._reports: dict[bytes, _DueReport] = {}
        """Validator -> its report, while one is due."""

    def on_time(self, now: float) -> list[Effect | PresenceNotice]:
        """Send the reports that are due at a new best block. Call this only while the node may sign."""
        ledger = self._ledger
        if not self._keys or ledger.head == self._checked_head:
            return []
        self._checked_head = ledger.head
        if self._clock.slot_at(now) - slot_of_header(ledger.head_header()) > RECENT_SLOTS:
            return []
        state = ledger.state()
        effects: list[Effect | PresenceNotice] = []
        for signer in self._keys.signers:
            account = staking.validator_of(state, signer.public)
            if account is None:
                continue
            if staking.is_report_due(state, account):
                effects += self._report(state, account, signer, now)
            elif account in self._reports:
                del self._reports[account]
                if account in staking.CANDIDATES.get(state):
                    effects.append(PresenceNotice(f"validator {to_ss58(account)} stands in the next election"))
        return effects

    def _report(self, state: State, account: bytes, signer: SlotSigner, now: float) -> list[Effect | PresenceNotice]:
        """Submit and gossip a report, unless the last one still waits in the pool."""
        report = self._reports.setdefault(account, _DueReport())
        notices = report.notify(_describe_silence(state, account))
        if report.hash in self._pool:
            return [*notices]
        ledger = self._ledger
        unfinalized = ledger.head_number - ledger.finalized_number
        raw = sign_call(ledger, self._pool, signer, REPORT, unfinalized + REPORT_BLOCKS)
        try:
            report.hash = self._pool.submit(raw, ledger.head_number, now)
        except (PoolError, InvalidExtrinsic) as error:
            return [*notices, *report.notify("cannot report presence yet, and will retry at each block", f": {error}")]
        return [*notices, *self._propagation.send(raw, now)]


def _describe_silence(state: State, account: bytes) -> str:
    if staking.is_absent(state, account):
        return (
            f"elections skip validator {to_ss58(account)}, because it authored no block for too long. That costs no "
            "stake. This node has synced, and is reporting its presence so that it can be elected again"
        )
    return (
        f"the chain has no recent block of validator {to_ss58(account)}. This node is reporting its presence to keep "
        "the seat. If it was running all the time, check its clock and its connection"
    )
