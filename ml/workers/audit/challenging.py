"""Challenges by third parties: commit in the challenge window, and reveal in the hearing after it.

Salts derive from the worker's key, and the segment is recovered from the commitment on chain. So a worker that is
killed in between loses nothing.
"""

from __future__ import annotations

from functools import partial
from itertools import product

from solvent.errors import TooPoor
from solvent.means import require_means
from solvent.ml.workers.audit.surveying import Misstated
from solvent.ml.workers.common.notebook import Notebook
from solvent.ml.workers.common.session import CallFailed, Session
from solvent.runtime.pallets import disputes, jackpot, profiles, proofs, reports, system, tasks
from solvent.runtime.pallets.disputes import Commitment
from solvent.runtime.pallets.profiles import Profile, ProfileKey
from solvent.runtime.pallets.proofs import Board
from solvent.runtime.pallets.proofs.storage import HEARING, PASSED
from solvent.runtime.pallets.tasks import EXACT, Task, TaskSpec, segment_count
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.tolerance import MAX_REPLAYS

CONTEST_SINCE = 4
"""The first runtime version in which a pass can be disputed. Earlier ones slash the verifier with the solver."""
MOST_CLAIMS = MAX_REPLAYS + 2
"""The most claims of one report: the exact replay, the perturbed ones, and the comparison."""


def salt_of(session: Session, name: bytes, attempt: int) -> bytes:
    """Return the salt that hides this account's challenges of one proof."""
    return hash_tagged(b"solvent:secret", session.seed + name + attempt.to_bytes(4, "big") + b"challenge")


def require_bond(session: Session, name: bytes, least: int = 0) -> None:
    """Check that the account can post a dispute bond on a task, and still pay for the moves: else a cheat could size
    the bond to its balance, and win it. The smallest bond is kept free for fees.

    :param least: the bond in units, if that may be more than a dispute's.
    :raises TooPoor: if it cannot.
    """
    task: Task = session.chain.read(tasks.TASKS, name)
    network = session.chain.read(system.PARAMETERS)
    bond = tasks.dispute_bond(network, task.spec.price_limit * tasks.longest_replay(task.spec, task.estimate))
    require_means(session.chain, session.account, max(bond, least) + network.disputes.bond, "a dispute")


def commit_challenge(session: Session, name: bytes, attempt: int, segment: int) -> None:
    """Commit to the challenge of a segment, unless this account has done so."""
    commitment = disputes.commitment_of(name, segment, salt_of(session, name, attempt), session.account)
    key = proofs.DisputeKey(name, segment, session.account, is_demand=False)
    is_open = session.chain.read(proofs.DISPUTES, key) is not None
    if is_open or any(found.commitment == commitment for _, found in _own_commitments(session, name)):
        return
    require_bond(session, name)
    session.call("disputes", disputes.Commit(name, commitment))
    session.journal.event("challenge_committed", task=name.hex(), segment=segment)


def commit_report_challenge(
    session: Session, name: bytes, attempt: int, verifier: bytes, segment: int, part: int
) -> None:
    """Commit to a challenge of a claim of a verifier's report, unless this account has done so."""
    hidden = reports.challenge_of(name, verifier, segment, part, salt_of(session, name, attempt), session.account)
    if any(found.commitment == hidden for _, found in _own_commitments(session, name)):
        return
    require_bond(session, name)
    session.call("disputes", disputes.Commit(name, hidden))
    session.journal.event("challenge_committed", task=name.hex(), segment=segment, verifier=verifier.hex(), claim=part)


def _find_report(session: Session, name: bytes, number: int, hidden: bytes, salt: bytes) -> reports.Reveal | None:
    """Return the claim of a report that this account's commitment is about."""
    board: Board | None = session.chain.read(proofs.AUDITS, name)
    for audit in board.audits if board is not None else ():
        for segment, part in product(audit.reported, range(MOST_CLAIMS)):
            if reports.challenge_of(name, audit.verifier, segment, part, salt, session.account) == hidden:
                return reports.Reveal(number, audit.verifier, segment, part, salt)
    return None


def reveal_challenges(
    session: Session, name: bytes, task: Task, board: Board, misstated: Misstated | None = None
) -> bool:
    """Reveal this account's commitments once nobody can join them, and return whether it opened a dispute.
    ``misstated`` is the segment whose magnitude one of them may be about."""
    if board.phase != HEARING or session.clock() < board.window:
        return False
    for number, found in _own_commitments(session, name):
        salt = salt_of(session, name, found.attempt)
        for segment in range(segment_count(task.spec)):
            if disputes.commitment_of(name, segment, salt, session.account) == found.commitment:
                if misstated is not None and segment == misstated.segment:
                    session.call("magnitudes", misstated.reveal(number, salt))
                else:
                    session.call("disputes", disputes.Reveal(number, segment, salt))
                session.journal.event("dispute_opened", task=name.hex(), segment=segment)
                return True
        reveal = _find_report(session, name, number, found.commitment, salt)
        if reveal is not None:
            session.call("reports", reveal)
            session.journal.event("dispute_opened", task=name.hex(), segment=reveal.segment, claim=reveal.part)
            return True
        raise CallFailed(f"commitment {number} of this account about task {name.hex()} was made with another key")
    return False


def contest_passes(session: Session, notebook: Notebook, name: bytes, spec: TaskSpec) -> bool:
    """Dispute each verifier, once, that has passed a segment which this account disputes with the solver. Returns
    whether one was. A challenger that cannot afford another bond leaves it out."""
    board: Board | None = session.chain.read(proofs.AUDITS, name)
    if board is None or not board.disputes or session.chain.read(system.RUNTIME_VERSION) < CONTEST_SINCE:
        return False
    for audit in (audit for audit in board.audits if audit.status == PASSED):
        note = f"contested-{board.attempt}-{audit.verifier.hex()}"
        exact = (one for one in audit.segments if one == 0 or spec.mode == EXACT)
        keys = (proofs.DisputeKey(name, one, session.account, is_demand=False) for one in exact)
        disputed = next((key for key in keys if session.chain.read(proofs.DISPUTES, key) is not None), None)
        if disputed is None or notebook.read(name, note) is not None:
            continue
        fields: dict[str, str | int] = {
            "task": name.hex(),
            "segment": disputed.segment,
            "verifier": audit.verifier.hex(),
        }
        try:
            require_bond(session, name)
            session.call("jackpot", jackpot.ContestPass(name, audit.verifier, disputed.segment))
            session.journal.event("pass_contested", **fields)
        except (CallFailed, TooPoor) as error:
            session.journal.event("pass_not_contested", **fields, reason=str(error))
        notebook.write(name, note, b"")
        return True
    return False


def commit_profile_challenge(session: Session, key: ProfileKey, part: int) -> None:
    """Commit to a challenge of a claim of a verifier's profile, unless this account has done so."""
    salt = salt_of(session, key.task, disputes.BEFORE_ANY)
    hidden = profiles.challenge_of(key.task, key.verifier, part, salt, session.account)
    if any(found.commitment == hidden for _, found in _own_commitments(session, key.task)):
        return
    require_bond(session, key.task)
    session.call("profiles", profiles.Commit(key.task, hidden))
    session.journal.event("challenge_committed", task=key.task.hex(), verifier=key.verifier.hex(), claim=part)


def reveal_profile_challenge(session: Session, key: ProfileKey, profile: Profile) -> bool:
    """Reveal this account's challenge of a profile once nobody can join it, and return whether it did."""
    if profile.status != profiles.REPORTED or not 0 < profile.heard <= session.clock():
        return False
    salt = salt_of(session, key.task, disputes.BEFORE_ANY)
    for (number, found), part in product(_own_commitments(session, key.task), range(MOST_CLAIMS + 2)):
        if profiles.challenge_of(key.task, key.verifier, part, salt, session.account) == found.commitment:
            session.call("profiles", profiles.Reveal(number, key.verifier, part, salt))
            session.journal.event("dispute_opened", task=key.task.hex(), verifier=key.verifier.hex(), claim=part)
            return True
    return False


def has_challenges(session: Session, name: bytes) -> bool:
    """Return whether this account has a commitment to reveal, or an open dispute, as a challenger of a task."""
    read = session.chain.read
    numbers = disputes.walk(read(disputes.LINES, name), partial(read, disputes.LINKS))
    found = (read(disputes.DISPUTES, number) for number in numbers)
    return bool(_own_commitments(session, name)) or any(one and one.challenger == session.account for one in found)


def _own_commitments(session: Session, name: bytes) -> list[tuple[int, Commitment]]:
    listed = session.chain.items(disputes.COMMITMENTS)
    return [(number, found) for number, found in listed if (found.task, found.challenger) == (name, session.account)]
