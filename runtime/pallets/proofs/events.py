"""Events of the proofs pallet."""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.pallets.proofs.storage import PALLET


@PALLET.event
class ProofRegistered(Record):
    """A solver posted its proof; the next beacon draws the verifiers."""

    task: Hash
    """The task's id."""
    solver: AccountId
    """The solver's account."""
    attempt: U32
    """The task's attempt (`Task.attempt`), which tells its successive proofs apart."""
    checkpoints: U32
    """The number of state roots in the proof."""
    final_root: Hash
    """The root of the claimed final state."""
    manifest: Hash
    """The blob root of the manifest that locates the checkpoints' files."""


@PALLET.event
class VerifierDrawn(Record):
    """A verifier was drawn to audit a proof."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    candidates: U32
    """The number of verifiers whose ask is within the task's price limit, whether they qualify or not."""
    lock: U63
    """The units of its bond that are locked as its stake."""
    deadline: U63
    """The clock height before which it must accept or decline."""


@PALLET.event
class AuditAccepted(Record):
    """A verifier accepted its audit, and committed to a secret. That secret and the next beacon will draw its
    segments."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    commitment: Hash
    """The `draw_commitment` to that secret."""


@PALLET.event
class AuditOpened(Record):
    """A verifier's segments are fixed, and it owes a verdict on them."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    beacon: Hash
    """The beacon that selects the segments, with the verifier's secret."""
    deadline: U63
    """The clock height before which the verdict is due."""


@PALLET.event
class VerdictGiven(Record):
    """A verifier revealed its secret, and passed or failed its segments."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    segments: tuple[U32, ...]
    """The segments of its audit."""
    failed: tuple[U32, ...]
    """Those that it found wrong; empty for a pass."""
    gas: U63
    """The gas that it is paid for."""


@PALLET.event
class WitnessCalled(Record):
    """A verifier that passed its segments has committed to two witnesses, one true and one false. It must now reveal
    the true one or, if its error is forced, the false one."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    beacon: Hash
    """The beacon that selects the witness, with the verifier's forcing secret."""
    deadline: U63
    """The clock height before which the witness is due."""


@PALLET.event
class WitnessOpened(Record):
    """A verifier revealed its witness. Its audit now counts as passed."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    witness: Hash
    """The witness. A whistleblower whose replay gives another one can bet on that."""


@PALLET.event
class RevealingBegan(Record):
    """The challenge window ended with bets on witnesses. The verifiers of those witnesses must reveal their forcing
    secrets, and then the whistleblowers must reveal their bets."""

    task: Hash
    """The task's id."""
    end: U63
    """The latest clock height at which the time to reveal bets ends."""


@PALLET.event
class VerifierReplaced(Record):
    """A verifier was removed from its audit. Another one is sought, unless the solver has already lost."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    reason: str
    """Why: it declined, missed a deadline or was refuted."""
    penalty: U63
    """Its fine, in units. The slash of a refuted verifier is not included."""


@PALLET.event
class SearchEnded(Record):
    """Before runtime version 8: the search for verifiers gave up, and the proof continued with too few."""

    task: Hash
    """The task's id."""
    passed: U32
    """The number of audits that have passed so far."""
    wanted: U32
    """The number of verifiers that the task asked for."""


@PALLET.event
class WindowOpened(Record):
    """Every audit has passed, and the challenge window is open."""

    task: Hash
    """The task's id."""
    passed: U32
    """The number of audits that passed. Before runtime version 8, it could be 0."""
    end: U63
    """The clock height before which challengers must commit. Demands for states can move it."""


@PALLET.event
class ClaimDisputed(Record):
    """A dispute with the solver, or a demand for a checkpoint, began. The task cannot settle while it is open."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that is disputed, or whose start state is demanded."""
    challenger: AccountId
    """The account that disputes or demands."""
    disputes: U32
    """The number of open disputes and demands, including this one."""


@PALLET.event
class HearingBegan(Record):
    """The challenge window has ended. Challengers must reveal their commitments once this block is final."""

    task: Hash
    """The task's id."""
    commitments: U32
    """The number of commitments to reveal."""


@PALLET.event
class ClaimRefuted(Record):
    """The solver lost a dispute, did not refute an accusation, or failed a demand. Its proof is voided once the open
    disputes and the running audits have ended."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that it lost over."""
    challenger: AccountId
    """The account that it lost to."""
    disputes: U32
    """The number of disputes and demands that are still open."""


@PALLET.event
class VerifierRefuted(Record):
    """A verifier was slashed, because it lost a dispute about its report, or about a segment that it had passed."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    challengers: tuple[AccountId, ...]
    """The accounts that won against it, or had bet on its witness."""
    share: U63
    """The units paid to each of them."""
    slashed: U63
    """The units that the verifier lost."""


@PALLET.event
class DisputeClosed(Record):
    """A dispute or demand ended without harm to the proof."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that was disputed, or whose start state was demanded."""
    challenger: AccountId
    """The account that disputed or demanded."""
    disputes: U32
    """The number of disputes and demands that are still open."""


@PALLET.event
class ProofVoided(Record):
    """A proof was voided, and its solver lost ``slashed``. Of that, each of the ``challengers`` received ``share``, the
    verifiers ``audits_repaid``, and the treasury ``to_treasury``. Any remainder went to the jackpot pool or the
    submitter."""

    task: Hash
    """The task's id."""
    solver: AccountId
    """The solver's account."""
    challengers: tuple[AccountId, ...]
    """The accounts that share the reward."""
    share: U63
    """The units paid to each of them."""
    slashed: U63
    """The units that the solver lost; 0 if it was not shown to be at fault."""
    audits_repaid: U63
    """The units paid to verifiers for their audits."""
    to_treasury: U63
    """The units paid to the treasury."""
