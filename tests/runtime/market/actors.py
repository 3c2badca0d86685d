"""The actors of a `Crowd`: generators of (account, call) for the calls that the state makes due."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from solvent.runtime.codec import Record, replace
from solvent.runtime.pallets import disputes, jackpot, magnitudes, proofs, reports, tasks, workers
from solvent.runtime.pallets.proofs import Audit, Board
from solvent.runtime.pallets.tasks import Task
from tests.runtime.market import referee
from tests.runtime.market.availability_actors import availability_calls
from tests.runtime.market.crowd import FALSE, HONEST, NAMES, OTHERS, SALT, SUBMITTER, WATCHMAN, Act, Crowd
from tests.runtime.market.market import TOKEN, checked, forcing_of, secret_of
from tests.runtime.market.profilers import is_false as is_false_profile
from tests.runtime.market.profilers import profilers
from tests.runtime.market.tolerant import FAR, NEAR, pack_distances, training_program
from tests.support.chain import account


def due_calls(crowd: Crowd) -> Iterator[Act]:
    """All that is asked of people now."""
    for name, task in crowd.live():
        yield from submitter(crowd, name, task)
        yield from solver(crowd, name, task)
        board = crowd.board(name)
        if board is None:
            continue
        for place, audit in enumerate(board.audits):
            if crowd.will_act(NAMES[audit.verifier]):
                yield from verifier(crowd, name, task, board, place, audit)
            yield from betting(crowd, name, board, place, audit)
        yield from challengers(crowd, name, task, board)
    yield from availability_calls(crowd)
    yield from profilers(crowd)
    yield from dispute_calls(crowd)


# --- submitter, solvers and verifiers


def submitter(crowd: Crowd, name: bytes, task: Task) -> Iterator[Act]:
    """Who submits a task gives it a name, and shows whose model it goes on from."""
    if not tasks.NAMES.contains(crowd.state, name):
        yield SUBMITTER, tasks.Name(name, f"task of block {crowd.number}")
    if task.spec.base and not proofs.ORIGINS.contains(crowd.state, name):
        ((tensor, _, kind),) = checked(training_program()).state
        shared = proofs.Shared(tensor, kind.dtype, kind.shape, crowd.tensors(task.spec.base)[-1], 0, (), 0, ())
        yield SUBMITTER, proofs.TraceStart(name, task.spec.base, "", 1, 1, (shared,))


def solver(crowd: Crowd, name: bytes, task: Task) -> Iterator[Act]:
    who = NAMES.get(task.solver)
    if who is None or not crowd.will_act(who):
        return
    if task.status == "assigned":
        yield who, tasks.Accept(name)
    if task.status == "training" and not crowd.is_lost(name):
        yield who, crowd.registration(name)
    board = crowd.board(name)
    for audit in board.audits if board else ():
        if audit.status != "accusing":
            continue
        report = reports.REPORTS.get(
            crowd.state, reports.ReportKey(name, task.attempt, audit.verifier, audit.failed[0])
        )
        lost = proofs.LOSSES.contains(crowd.state, proofs.LossKey(name, task.attempt, audit.verifier))
        if report is not None and not report.contested and not lost:
            yield who, reports.Contest(name, audit.verifier, audit.failed[0], 0)


def verifier(crowd: Crowd, name: bytes, task: Task, board: Board, place: int, audit: Audit) -> Iterator[Act]:
    who, me = NAMES[audit.verifier], audit.verifier
    if audit.status == "drawn":
        commitment = proofs.draw_commitment(secret_of(who), me, name)
        yield who, proofs.AcceptAudit(name, commitment, proofs.forcing_commitment(forcing_of(who), me, name))
    elif audit.status == "opened":
        yield who, finding(crowd, name, task, audit)
    elif audit.status == "called":
        rarity = workers.parameters(crowd.state).forced_rarity
        must_err = proofs.is_forced(forcing_of(who), audit.decider, rarity)
        errs = must_err if who in HONEST else crowd.dice.random() < 0.5
        yield who, proofs.OpenWitness(name, FALSE if errs else claim(crowd, name, audit), SALT)
    elif audit.status == "failed":
        yield who, disputes.Open(name, crowd.dice.choice(audit.failed))
    elif audit.status == "passed" and board.phase == "revealing" and not audit.proven:
        found = crowd.round(name, board, place)
        if found is None or not found.exposed:
            other = claim(crowd, name, audit) if audit.witness == FALSE else FALSE
            roots = crowd.witness(name, me, audit, as_it_is=False)
            yield who, jackpot.Expose(name, forcing_of(who), other, SALT, roots)


def claim(crowd: Crowd, name: bytes, audit: Audit, as_it_is: bool = False) -> bytes:
    """The witness that a verifier stands by, or the true one."""
    return proofs.witness_root(audit.verifier, crowd.witness(name, audit.verifier, audit, as_it_is))


def finding(crowd: Crowd, name: bytes, task: Task, audit: Audit) -> Record:
    """The next report or the verdict of a verifier that knows its segments."""
    who, me, wrong = NAMES[audit.verifier], audit.verifier, crowd.wrong(name)
    if who not in HONEST:
        wrong = frozenset(one for one in range(8) if crowd.dice.random() < 0.1)
    segments = proofs.audit_segments(task.spec, audit, secret_of(who))
    left = [one for one in segments if one and one not in audit.reported]
    if task.spec.mode == tasks.TOLERANT:
        wrong_start = 0 in wrong and 0 in segments
        if left and not wrong_start:
            return report(crowd, name, who, left[0], left[0] in wrong)
        failed = (0,) if wrong_start else ()
    else:
        failed = tuple(one for one in segments if one in wrong)
    both = (claim(crowd, name, replace(audit, segments=segments)), FALSE)
    seals = () if failed else tuple(sorted(proofs.witness_seal(one, SALT, me, name) for one in both))
    return proofs.SubmitVerdict(name, secret_of(who), failed, seals)


def report(crowd: Crowd, name: bytes, who: str, segment: int, is_wrong: bool) -> reports.Submit:
    roots = crowd.tensors(name)
    end = crowd.seeded_random("replay", name, segment).randbytes(32) if is_wrong else roots[segment]
    noisy = ((bytes([1]) * 32,), (bytes([2]) * 32,))
    measured = pack_distances(FAR if is_wrong else NEAR)
    return reports.Submit(
        name, secret_of(who), segment, (roots[segment - 1],), (roots[segment],), (end,), noisy, measured
    )


# --- challengers


def findings(crowd: Crowd, name: bytes, task: Task, board: Board) -> Iterator[tuple[str, int, bytes]]:
    """What the watchman finds in a proof: claims (kind, segment, verifier) that are false."""
    wrong = crowd.wrong(name)
    if task.spec.mode == tasks.EXACT:
        yield from [("segment", one, b"") for one in sorted(wrong)[:1]]
        return
    if 0 in wrong:
        yield "segment", 0, b""
    yield from [("magnitude", one, b"") for one in crowd.misstated(name)]
    for audit in board.audits:
        if audit.status == "passed":
            yield from [("report", one, audit.verifier) for one in audit.reported if one in wrong]


def challenge(crowd: Crowd, name: bytes, who: str, kind: str, segment: int, verifier: bytes) -> disputes.Commit:
    """Commit to a challenge, and remember how it is opened."""
    if kind == "report":
        hidden = reports.challenge_of(name, verifier, segment, 0, SALT, account(who))
        opening = partial(reports.Reveal, verifier=verifier, segment=segment, part=0, salt=SALT)
    else:
        hidden = disputes.commitment_of(name, segment, SALT, account(who))
        opening = partial(disputes.Reveal, segment=segment, salt=SALT)
        if kind == "magnitude":
            start, end = ((root,) for root in crowd.tensors(name)[segment - 1 : segment + 1])
            opening = partial(magnitudes.Reveal, segment=segment, salt=SALT, start=start, end=end)
    crowd.hidden[hidden] = opening
    return disputes.Commit(name, hidden)


def challengers(crowd: Crowd, name: bytes, task: Task, board: Board) -> Iterator[Act]:
    made = [(number, one) for number, one in disputes.COMMITMENTS.items(crowd.state) if one.task == name]
    if board.phase == "window":
        for kind, segment, verifier in findings(crowd, name, task, board):
            commit = challenge(crowd, name, WATCHMAN, kind, segment, verifier)
            if all(one.commitment != commit.commitment for _, one in made):
                yield WATCHMAN, commit
    if board.phase == "hearing":
        for number, one in made:
            who = NAMES[one.challenger]
            if crowd.will_act(who):
                yield who, crowd.hidden[one.commitment](number)


def betting(crowd: Crowd, name: bytes, board: Board, place: int, audit: Audit) -> Iterator[Act]:
    """The watchman bets on every witness that is not the true one, and whoever has bet opens it."""
    if audit.status != "passed" or audit.proven:
        return
    found, true = crowd.round(name, board, place), claim(crowd, name, audit, as_it_is=True)
    sealed = [NAMES[one.account] for one in found.sealed] if found else []
    shown = found.claim if found and found.exposed else audit.witness
    if board.phase == "window" and shown != true and WATCHMAN not in sealed:
        hidden = jackpot.commitment_of(name, audit.verifier, true, SALT, account(WATCHMAN))
        yield WATCHMAN, jackpot.Commit(name, audit.verifier, hidden)
    if board.phase == "revealing" and found and found.exposed:
        for who in sealed:
            if crowd.will_act(who):
                yield who, jackpot.Reveal(name, audit.verifier, true if who == WATCHMAN else FALSE, SALT, 0)


# --- the court


def is_false(crowd: Crowd, found: disputes.Dispute) -> bool:
    """Whether the claim that is disputed is false."""
    if found.kind == disputes.PROFILE:
        return is_false_profile(crowd, found)
    if found.kind == disputes.PROOF:
        return found.segment in crowd.wrong(found.task)
    if found.kind == disputes.MAGNITUDE:
        return found.segment in crowd.misstated(found.task)
    if found.kind == disputes.WITNESS:
        return crowd.is_lazy(found.task, found.defender)
    key = reports.ReportKey(found.task, found.attempt, found.defender, found.segment)
    posted = reports.REPORTS.get(crowd.state, key)
    assert posted is not None
    return found.part == 0 and posted.passed == (found.segment in crowd.wrong(found.task))


def dispute_calls(crowd: Crowd) -> Iterator[Act]:
    """Games end when they end. Those in which the defender says nothing are left to its clock."""
    for number, found in disputes.DISPUTES.items(crowd.state):
        if found.status != "open" or (crowd.dice.random() < 0.7 and found.deadline > crowd.number + 8):
            continue
        fate = crowd.seeded_random("court", number)
        answers = [NAMES[who] in HONEST or fate.random() < 0.7 for who in (found.defender, found.challenger)]
        if not answers[0]:
            continue
        won = is_false(crowd, found) and answers[1]
        reason = ("wrong_operand" if won else "operand_confirmed") if answers[1] else "silence"
        yield "//Alice", referee.Decide(number, "challenger" if won else "defender", reason)


# --- everybody else


def random_call(crowd: Crowd) -> Act:
    """Something that somebody might try at any time."""
    dice, who = crowd.dice, crowd.dice.choice(OTHERS)
    live = [name for name, _ in crowd.live()]
    if not live or dice.random() < 0.1:
        return crowd.submission()
    name = dice.choice(live)
    board, segment = crowd.board(name), dice.randrange(6)
    auditor = dice.choice(board.audits).verifier if board and board.audits else account(who)
    if board and dice.random() < 0.6:
        kind = dice.choice(("segment", "magnitude", "report"))
        segment = min(max(segment, int(kind == "magnitude")), 4)
        return who, challenge(crowd, name, who, kind, segment, auditor)
    bet = jackpot.commitment_of(name, auditor, FALSE, SALT, account(who))
    acts: list[Record] = [
        jackpot.Commit(name, auditor, bet),
        jackpot.Reveal(name, auditor, FALSE, SALT, segment),
        disputes.Open(name, segment),
        disputes.DemandState(name, segment, b""),
        disputes.Reveal(segment, segment, SALT),
        reports.Contest(name, auditor, segment, dice.randrange(5)),
        tasks.Accept(name),
        proofs.OpenWitness(name, FALSE, SALT),
        workers.SetAsk("verifier", 1 + dice.randrange(10**6), dice.randrange(9)),
        workers.Unbond(dice.choice(("solver", "verifier")), dice.randrange(100 * TOKEN)),
        workers.BondMore("solver", dice.randrange(TOKEN)),
        workers.Register("verifier", 20 * TOKEN, 300_000, 4),
        workers.Withdraw("verifier"),
    ]
    if dice.random() < 0.02:
        return SUBMITTER, tasks.Cancel(name)
    return who, dice.choice(acts)
