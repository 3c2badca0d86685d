"""Challenges by third parties: commit in the challenge window, and reveal in the hearing after it.

Salts derive from the worker's key, and the segment is recovered from the commitment on chain. So a worker that is
killed in between loses nothing.
"""

from __future__ import annotations

from itertools import product

from solvent.errors import InsufficientBalance
from solvent.extrinsics.balance_checks import require_balance
from solvent.ml.workers.audit.result_cache import ResultCache, proof_note
from solvent.ml.workers.audit.witnesses import secret_of
from solvent.ml.workers.service.open_disputes import has_opened_dispute
from solvent.ml.workers.service.session import CallFailed, Session
from solvent.ml.workers.telemetry.event_log import Field
from solvent.runtime.codec import U32, Hash, Record
from solvent.runtime.pallets import disputes, jackpot, magnitudes, profiles, proofs, reports, system, tasks
from solvent.runtime.pallets.disputes import Commitment
from solvent.runtime.pallets.profiles import Profile, ProfileKey
from solvent.runtime.pallets.proofs import Audit, Board
from solvent.runtime.pallets.proofs.storage import HEARING, PASSED
from solvent.runtime.pallets.tasks import EXACT, Task, TaskSpec, segment_count
from solvent.runtime.vm.tolerance import MAX_REPLAYS

MAX_CLAIMS = MAX_REPLAYS + 2
"""The most claims of one report: the exact replay, the perturbed ones, and the comparison."""


class Misstated(Record):
    """A segment whose magnitude differs from its solver's claim. ``start`` and ``end`` are the tensor roots, by name,
    of the states around it."""

    segment: U32
    start: tuple[Hash, ...]
    end: tuple[Hash, ...]

    def reveal(self, number: int, salt: bytes) -> magnitudes.Reveal:
        """Return the call that reveals commitment ``number``, and so opens its dispute."""
        return magnitudes.Reveal(number, self.segment, salt, self.start, self.end)


def salt_of(session: Session, task_id: bytes, attempt: int) -> bytes:
    """Return the salt that hides this account's challenges of one proof."""
    return secret_of(session, task_id, attempt, b"challenge")


def require_bond(session: Session, task_id: bytes, least: int = 0) -> None:
    """Check that the account can post a dispute bond on a task, and still pay for the moves: else a cheat could size
    the bond to its balance, and win it. The smallest bond is kept free for fees.

    :param least: the bond in units, if that may be more than a dispute's.
    :raises InsufficientBalance: if it cannot.
    """
    task: Task = session.chain.read(tasks.TASKS, task_id)
    network = session.chain.read(system.PARAMETERS)
    replay_cost = task.spec.price_limit * tasks.longest_replay(task.spec, task.estimate)
    bond = tasks.dispute_bond(network, replay_cost)
    require_balance(session.chain, session.account, max(bond, least) + network.disputes.bond, "a dispute")


def commit_challenge(session: Session, task_id: bytes, attempt: int, segment: int) -> None:
    """Commit to the challenge of a segment, unless this account has done so."""
    commitment = disputes.commitment_of(task_id, segment, salt_of(session, task_id, attempt), session.account)
    key = proofs.DisputeKey(task_id, segment, session.account, is_demand=False)
    is_open = session.chain.read(proofs.DISPUTES, key) is not None
    if not is_open:
        _commit(session, "disputes", disputes.Commit(task_id, commitment), segment=segment)


def commit_report_challenge(
    session: Session, task_id: bytes, attempt: int, verifier: bytes, segment: int, claim_index: int
) -> None:
    """Commit to a challenge of a claim of a verifier's report, unless this account has done so."""
    commitment = reports.challenge_of(
        task_id, verifier, segment, claim_index, salt_of(session, task_id, attempt), session.account
    )
    call = disputes.Commit(task_id, commitment)
    _commit(session, "disputes", call, segment=segment, verifier=verifier.hex(), claim=claim_index)


def list_challenged_segments(session: Session, task_id: bytes, spec: TaskSpec) -> list[int]:
    """Return the segments of this account's unrevealed challenges of the solver."""
    segments = (_find_segment(session, spec, entry) for _, entry in _own_commitments(session, task_id))
    return [segment for segment in segments if segment is not None]


def _find_segment(session: Session, spec: TaskSpec, entry: Commitment) -> int | None:
    """Return the segment that this account's commitment is about; None if it is about a report."""
    salt = salt_of(session, entry.task, entry.attempt)
    for segment in range(segment_count(spec)):
        if disputes.commitment_of(entry.task, segment, salt, session.account) == entry.commitment:
            return segment
    return None


def _find_report(
    session: Session, task_id: bytes, number: int, commitment: bytes, salt: bytes
) -> reports.Reveal | None:
    """Return the claim of a report that this account's commitment is about."""
    board: Board | None = session.chain.read(proofs.AUDITS, task_id)
    if board is None:
        return None
    for audit in board.audits:
        for segment, claim_index in product(audit.reported, range(MAX_CLAIMS)):
            if reports.challenge_of(task_id, audit.verifier, segment, claim_index, salt, session.account) == commitment:
                return reports.Reveal(number, audit.verifier, segment, claim_index, salt)
    return None


def reveal_challenges(
    session: Session, task_id: bytes, task: Task, board: Board, misstated: Misstated | None = None
) -> bool:
    """Reveal this account's commitments once nobody can join them, and return whether it opened a dispute.
    ``misstated`` is the segment whose magnitude one of them may be about."""
    if board.phase != HEARING or session.clock() < board.window:
        return False
    for number, entry in _own_commitments(session, task_id):
        salt = salt_of(session, task_id, entry.attempt)
        segment = _find_segment(session, task.spec, entry)
        if segment is not None:
            if misstated is not None and segment == misstated.segment:
                session.call("magnitudes", misstated.reveal(number, salt))
            else:
                session.call("disputes", disputes.Reveal(number, segment, salt))
            session.log.event("dispute_opened", task=task_id.hex(), segment=segment)
            return True
        reveal = _find_report(session, task_id, number, entry.commitment, salt)
        if reveal is not None:
            session.call("reports", reveal)
            session.log.event("dispute_opened", task=task_id.hex(), segment=reveal.segment, claim=reveal.part)
            return True
        raise CallFailed(f"commitment {number} of this account about task {task_id.hex()} was made with another key")
    return False


def contest_passes(session: Session, result_cache: ResultCache, task_id: bytes, spec: TaskSpec) -> bool:
    """Dispute each verifier, once, that has passed a segment which this account disputes with the solver. Returns
    whether one was. A challenger that cannot afford another bond leaves it out."""
    board: Board | None = session.chain.read(proofs.AUDITS, task_id)
    if board is None or not board.disputes:
        return False
    for audit in board.audits:
        if audit.status != PASSED:
            continue
        note = proof_note("contested", session.chain.read(proofs.PROOFS, task_id), audit.verifier)
        disputed = _find_own_dispute(session, task_id, spec, audit)
        if disputed is None or result_cache.read(task_id, note) is not None:
            continue
        fields: dict[str, str | int] = {
            "task": task_id.hex(),
            "segment": disputed.segment,
            "verifier": audit.verifier.hex(),
        }
        try:
            require_bond(session, task_id)
            session.call("jackpot", jackpot.ContestPass(task_id, audit.verifier, disputed.segment))
            session.log.event("pass_contested", **fields)
        except (CallFailed, InsufficientBalance) as error:
            session.log.event("pass_not_contested", **fields, reason=str(error))
        result_cache.write(task_id, note, b"")
        return True
    return False


def _find_own_dispute(session: Session, task_id: bytes, spec: TaskSpec, audit: Audit) -> proofs.DisputeKey | None:
    """Return this account's first dispute with the solver about a segment that the audit has replayed exactly."""
    for segment in audit.segments:
        if segment == 0 or spec.mode == EXACT:
            key = proofs.DisputeKey(task_id, segment, session.account, is_demand=False)
            if session.chain.read(proofs.DISPUTES, key) is not None:
                return key
    return None


def commit_profile_challenge(session: Session, key: ProfileKey, claim_index: int) -> None:
    """Commit to a challenge of a claim of a verifier's profile, unless this account has done so."""
    salt = salt_of(session, key.task, disputes.BEFORE_ANY)
    commitment = profiles.challenge_of(key.task, key.verifier, claim_index, salt, session.account)
    _commit(session, "profiles", profiles.Commit(key.task, commitment), verifier=key.verifier.hex(), claim=claim_index)


def reveal_profile_challenge(session: Session, key: ProfileKey, profile: Profile) -> bool:
    """Reveal this account's challenge of a profile once nobody can join it, and return whether it did."""
    if profile.status != profiles.REPORTED or not 0 < profile.heard <= session.clock():
        return False
    salt = salt_of(session, key.task, disputes.BEFORE_ANY)
    for (number, entry), claim_index in product(_own_commitments(session, key.task), range(MAX_CLAIMS + 2)):
        if profiles.challenge_of(key.task, key.verifier, claim_index, salt, session.account) == entry.commitment:
            session.call("profiles", profiles.Reveal(number, key.verifier, claim_index, salt))
            session.log.event("dispute_opened", task=key.task.hex(), verifier=key.verifier.hex(), claim=claim_index)
            return True
    return False


def has_challenges(session: Session, task_id: bytes) -> bool:
    """Return whether this account has a commitment to reveal, or an open dispute, as a challenger of a task."""
    return has_opened_dispute(session, task_id) or bool(_own_commitments(session, task_id))


def _commit(session: Session, pallet: str, call: disputes.Commit | profiles.Commit, **fields: Field) -> None:
    """Send a commitment and log it with the ``fields``, unless the chain has it. Raises as `require_bond`."""
    if any(entry.commitment == call.commitment for _, entry in _own_commitments(session, call.task)):
        return
    require_bond(session, call.task)
    session.call(pallet, call)
    session.log.event("challenge_committed", task=call.task.hex(), **fields)


def _own_commitments(session: Session, task_id: bytes) -> list[tuple[int, Commitment]]:
    """Return this account's unrevealed commitments about a task, with their numbers."""
    return [
        (number, entry)
        for number, entry in session.chain.items(disputes.COMMITMENTS)
        if entry.task == task_id and entry.challenger == session.account
    ]
