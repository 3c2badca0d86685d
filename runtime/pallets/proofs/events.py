"""Events of the proofs pallet, in the order in which they occur."""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.pallets.proofs.storage import PALLET


@PALLET.event
class ProofRegistered(Record):
    """A solver posted its proof; the next beacon draws the verifiers."""

    task: Hash
    solver: AccountId
    attempt: U32
    checkpoints: U32
    final_root: Hash
    manifest: Hash


@PALLET.event
class VerifierDrawn(Record):
    """A verifier was drawn of ``candidates``; ``lock`` of its bond is locked, and it must accept by ``deadline``."""

    task: Hash
    verifier: AccountId
    candidates: U32
    lock: U63
    deadline: U63


@PALLET.event
class AuditAccepted(Record):
    """A verifier committed to the secret that will draw its segments with the next beacon."""

    task: Hash
    verifier: AccountId
    commitment: Hash


@PALLET.event
class AuditOpened(Record):
    """The beacon is final: the verifier knows its segments, and owes a verdict by ``deadline``."""

    task: Hash
    verifier: AccountId
    beacon: Hash
    deadline: U63


@PALLET.event
class VerdictGiven(Record):
    """A verifier revealed its secret and its verdict: the segments it replayed, their gas, and those that failed."""

    task: Hash
    verifier: AccountId
    segments: tuple[U32, ...]
    failed: tuple[U32, ...]
    gas: U63


@PALLET.event
class WitnessCalled(Record):
    """The beacon is final: the verifier knows which witness it must open, by ``deadline``."""

    task: Hash
    verifier: AccountId
    beacon: Hash
    deadline: U63


@PALLET.event
class WitnessOpened(Record):
    """A verifier opened one of its two seals: a replay of its segments gives this witness, or another one."""

    task: Hash
    verifier: AccountId
    witness: Hash


@PALLET.event
class RevealingBegan(Record):
    """The window has ended: verifiers open their forcing secrets, and whistleblowers what they committed to, before
    clock height ``end``."""

    task: Hash
    end: U63


@PALLET.event
class VerifierReplaced(Record):
    """A verifier lost ``penalty`` and the audit; ``reason`` says why. Another one is drawn."""

    task: Hash
    verifier: AccountId
    reason: str
    penalty: U63


@PALLET.event
class SearchEnded(Record):
    """The search for verifiers timed out, with ``passed`` of ``wanted`` audits."""

    task: Hash
    passed: U32
    wanted: U32


@PALLET.event
class WindowOpened(Record):
    """All audits passed; challengers must commit before clock height ``end``."""

    task: Hash
    passed: U32
    end: U63


@PALLET.event
class ClaimDisputed(Record):
    """A dispute about a segment began; ``disputes`` are open now, and none may be when the task settles."""

    task: Hash
    segment: U32
    challenger: AccountId
    disputes: U32


@PALLET.event
class HearingBegan(Record):
    """The window has ended: the challengers must open their ``commitments``, once this block is final."""

    task: Hash
    commitments: U32


@PALLET.event
class ClaimRefuted(Record):
    """The solver lost a dispute about a segment, or withheld the state before it: the proof is void as soon as all
    disputes about it have ended, of which ``disputes`` are open."""

    task: Hash
    segment: U32
    challenger: AccountId
    disputes: U32


@PALLET.event
class VerifierRefuted(Record):
    """A verifier lost ``slashed`` over its reports: each of ``challengers`` was paid ``share`` of it."""

    task: Hash
    verifier: AccountId
    challengers: tuple[AccountId, ...]
    share: U63
    slashed: U63


@PALLET.event
class DisputeClosed(Record):
    """A dispute ended without harm to the proof; ``disputes`` are still open."""

    task: Hash
    segment: U32
    challenger: AccountId
    disputes: U32


@PALLET.event
class ProofVoided(Record):
    """The proof was voided. Of ``slashed`` units, each of ``challengers`` received ``share``, verifiers
    ``audits_repaid``, and the treasury ``to_treasury``. The rest went to the pot and the submitter."""

    task: Hash
    solver: AccountId
    challengers: tuple[AccountId, ...]
    share: U63
    slashed: U63
    audits_repaid: U63
    to_treasury: U63
