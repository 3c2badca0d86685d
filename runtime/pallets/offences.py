"""Offences pallet: verifies reports of BABE and GRANDPA equivocations, and slashes the offenders.

To *equivocate* is to seal two different headers for one slot, or to sign two different votes for one stage of a round.
Two signatures prove it. The report also proves whose key it was: a path from the member to the root of the session.
A header belongs to the session of its slot, a vote to the first session of its set.

With S the stake of everybody who offended in a session and T the stake of all its members, each of them loses
min((3 S / T)^2, 1) of its weight: a lone slip costs little, a third of the network everything. When another offence
of a session comes to light, the earlier offenders pay the difference. An account is punished once for a session,
whatever it signed in it. The reporter gets a share of what each report takes, the treasury the rest; the offender is
chilled and left out of the next session.

Storage: each session's `OFFENDERS`, from session `OLDEST` on.

Calls: `report_equivocation`, and the inherent `note_equivocation` for a block's author.

Start at `_apply_report`, which both run.
"""

from __future__ import annotations

from solvent.runtime import crypto
from solvent.runtime.block import Call, Header, Inherent, Seal, seal_message, slot_of
from solvent.runtime.codec import U63, AccountId, Record, encode
from solvent.runtime.errors import DispatchError, InvalidBlock
from solvent.runtime.pallet import Context, InvariantBroken, Pallet
from solvent.runtime.pallets import session, staking, system
from solvent.runtime.state import Map, State
from solvent.runtime.votes import SignedVote, verify_vote
from solvent.runtime.weights import CALLS, PER_ITEM

PALLET = Pallet("offences")

PRUNED_AT_ONCE = 64
MAXIMUM_DEPTH = 10
"""Path length up to which a report's weight doubles; sets are not larger."""


class Offender(Record):
    """A validator that equivocated in a session."""

    account: AccountId
    """The validator's account."""
    weight: U63
    """Its weight in that session."""
    forfeit: U63
    """The units of that weight that it has forfeited so far."""


class HeaderEquivocation(Record):
    """Two different headers that one authority sealed for one slot."""

    first: Header
    """One sealed header."""
    second: Header
    """Another, with the same slot and author."""


class VoteEquivocation(Record):
    """Two different votes of one voter in one stage of a round."""

    first: SignedVote
    """One signed vote."""
    second: SignedVote
    """Another, with the same voter, set, round and stage."""


Evidence = HeaderEquivocation | VoteEquivocation


# --- storage

OFFENDERS: Map[int, tuple[Offender, ...]] = PALLET.map("offenders", U63, tuple[Offender, ...])
"""Who offended in each punishable session."""
OLDEST = PALLET.value("oldest", U63, 0)
"""Offenders of sessions before this one are pruned."""

# --- events


@PALLET.event
class OffenceReported(Record):
    """A validator was slashed for an equivocation."""

    session: U63
    """The index of the offence's session."""
    offender: AccountId
    """The validator's account."""
    kind: str
    """``header`` or ``vote``."""
    reporter: AccountId
    """The account that reported it."""
    offending: U63
    """The weight of all of the session's offenders so far."""
    total: U63
    """The weight of all of the session's members."""
    forfeit: U63
    """The units that this offender forfeits."""
    taken: U63
    """The units that this report slashed in all, including the increase for earlier offenders."""
    reward: U63
    """The units of ``taken`` that the reporter received."""


# --- errors


@PALLET.error
class NoEquivocation(DispatchError):
    """The evidence is not an equivocation: slot, author, voter, round or stage differ, or both items are the same."""


@PALLET.error
class BadSignature(DispatchError):
    """One of the two signatures is not by the accused key."""


@PALLET.error
class WrongSession(DispatchError):
    """The key ownership proof is for another session or another key than the offence."""


@PALLET.error
class AlreadyPunished(DispatchError):
    """The account was already slashed for this session."""


# --- calls


class ReportEquivocation(Record):
    """Report an equivocation, with a key ownership proof for the offender."""

    evidence: Evidence
    """The two conflicting headers or votes."""
    ownership: session.KeyOwnership
    """The proof of whose key signed them."""


def report_weight(args: ReportEquivocation) -> int:
    """Return a report's weight: two signatures, a path, and at most one offender per leaf of the session's tree."""
    members = 1 << min(len(args.ownership.path), MAXIMUM_DEPTH)
    weight = CALLS["offences.report_equivocation"] + members * CALLS["offences.report_equivocation.offender"]
    if isinstance(args.evidence, HeaderEquivocation):
        weight += PER_ITEM * (len(args.evidence.first.digest) + len(args.evidence.second.digest))
    return weight


@PALLET.call(weight=report_weight)
def report_equivocation(ctx: Context, origin: AccountId, args: ReportEquivocation) -> None:
    """Report an equivocation, to have the offender slashed."""
    _apply_report(ctx, origin, args)


@PALLET.inherent(weight=report_weight)
def note_equivocation(ctx: Context, args: ReportEquivocation) -> None:
    """Report an equivocation as the block's author, whose node has no account key to sign a call with.

    The author is the reporter. An invalid or duplicate report makes the block invalid.
    """
    _apply_report(ctx, ctx.author, args)


def _apply_report(ctx: Context, reporter: bytes, args: ReportEquivocation) -> None:
    """Validate a report, slash the session's offenders, and chill and disable the new one."""
    offence_session = validate_report(ctx.state, args)
    member = args.ownership.member
    kind = "header" if isinstance(args.evidence, HeaderEquivocation) else "vote"
    offenders = (
        *(OFFENDERS.get(ctx.state, offence_session.index) or ()),
        Offender(account=member.account, weight=member.weight, forfeit=0),
    )
    offending = sum(offender.weight for offender in offenders)
    taken, reward = _slash_offenders(ctx, reporter, offence_session, offenders, offending)
    staking.stop_validating(ctx, member.account)
    session.disable(ctx, member.account)
    forfeit = compute_forfeit(member.weight, offending, offence_session.total)
    ctx.deposit(
        OffenceReported(
            session=offence_session.index,
            offender=member.account,
            kind=kind,
            reporter=reporter,
            offending=offending,
            total=offence_session.total,
            forfeit=forfeit,
            taken=taken,
            reward=reward,
        )
    )


def _slash_offenders(
    ctx: Context, reporter: bytes, offence_session: session.Session, offenders: tuple[Offender, ...], offending: int
) -> tuple[int, int]:
    """Slash every offender of a session up to the current fraction. Return the total, and the reporter's part."""
    taken = reward = 0
    updated = []
    for offender in offenders:
        forfeit = compute_forfeit(offender.weight, offending, offence_session.total)
        slashed, rewarded = staking.slash(ctx, offender.account, forfeit - offender.forfeit, reporter)
        taken = taken + slashed
        reward = reward + rewarded
        updated.append(Offender(account=offender.account, weight=offender.weight, forfeit=forfeit))
    OFFENDERS.put(ctx.state, offence_session.index, tuple(updated))
    return taken, reward


def _is_in_session(state: State, evidence: Evidence, offence_session: session.Session) -> bool:
    """Return whether an offence falls in a session: a header by its slot, a vote in the first session of its set."""
    if isinstance(evidence, HeaderEquivocation):
        return offence_session.covers(session.epoch_of(state, slot_of(evidence.first.digest).slot))
    return offence_session.set_id == evidence.first.vote.set_id and offence_session.set_first == offence_session.index


# --- hooks


@PALLET.on_initialize
def forget(ctx: Context) -> None:
    """Prune the offenders of sessions that can no longer be slashed."""
    oldest = OLDEST.get(ctx.state)
    until = min(session.OLDEST.get(ctx.state), oldest + PRUNED_AT_ONCE)
    if oldest < until:
        for index in range(oldest, until):
            OFFENDERS.delete(ctx.state, index)
        OLDEST.put(ctx.state, until)


# --- functions for reporters


def compute_forfeit(weight: int, offending: int, total: int) -> int:
    """Return min((3 offending / total)^2, 1) of ``weight``, rounded down: the offender keeps the remainder."""
    return weight * min(9 * offending * offending, total * total) // (total * total)


def validate_report(state: State, report: ReportEquivocation) -> session.Session:
    """Return the session whose member a report convicts. Raises what `report_equivocation` would."""
    session.require_sessions(state)
    member = report.ownership.member
    key = validate_evidence(report.evidence, system.GENESIS_HASH.get(state))
    offence_session = session.validate_ownership(state, report.ownership)
    if key != member.key or not _is_in_session(state, report.evidence, offence_session):
        raise WrongSession(
            f"the offence was not committed by key {member.key.hex()} in session {offence_session.index}"
        )
    if any(offender.account == member.account for offender in OFFENDERS.get(state, offence_session.index) or ()):
        raise AlreadyPunished(
            f"{crypto.to_ss58(member.account)} was already slashed for session {offence_session.index}"
        )
    return offence_session


def validate_evidence(evidence: Evidence, genesis_hash: bytes) -> bytes:
    """Return the key that equivocated. Raises `NoEquivocation` or `BadSignature`."""
    if isinstance(evidence, HeaderEquivocation):
        return validate_headers(evidence, genesis_hash)
    return validate_votes(evidence, genesis_hash)


def offender_of(evidence: Evidence) -> bytes:
    """Return the key that evidence accuses, which is not checked here."""
    if isinstance(evidence, HeaderEquivocation):
        return slot_of(evidence.first.digest).author
    return evidence.first.voter


def is_of_the_future(state: State, evidence: Evidence) -> bool:
    """Return whether the session that evidence belongs to has not begun yet."""
    now = session.current(state)
    if isinstance(evidence, HeaderEquivocation):
        return session.epoch_of(state, slot_of(evidence.first.digest).slot) > now.epoch
    return evidence.first.vote.set_id > now.set_id


def session_of(state: State, evidence: Evidence) -> session.Session:
    """Return the session that evidence belongs to. Raises `UnknownSession` if it is pruned."""
    for index in range(session.INDEX.get(state), session.OLDEST.get(state) - 1, -1):
        offence_session = session.SESSIONS.get(state, index)
        if offence_session is not None and _is_in_session(state, evidence, offence_session):
            return offence_session
    raise session.UnknownSession("the session of the offence has been pruned")


def build_inherent(report: ReportEquivocation) -> bytes:
    """Return the bytes of the inherent that reports an equivocation."""
    return encode(Inherent(call=Call(pallet=PALLET.name, name="note_equivocation", arguments=encode(report))))


def validate_headers(evidence: HeaderEquivocation, genesis_hash: bytes) -> bytes:
    """Return the key that sealed both headers. Raises `NoEquivocation` or `BadSignature`."""
    try:
        first = slot_of(evidence.first.digest)
        second = slot_of(evidence.second.digest)
    except InvalidBlock as error:
        raise NoEquivocation(str(error)) from None
    messages = [seal_message(header, genesis_hash) for header in (evidence.first, evidence.second)]
    if first != second or messages[0] == messages[1]:
        raise NoEquivocation("the headers differ in slot or author, or are the same header")
    for header, message in zip((evidence.first, evidence.second), messages, strict=True):
        seal = header.digest[-1]
        if not isinstance(seal, Seal) or not crypto.verify(first.author, seal.signature, message):
            raise BadSignature(f"header {header.number} has no valid seal by {crypto.to_ss58(first.author)}")
    return first.author


def validate_votes(evidence: VoteEquivocation, genesis_hash: bytes) -> bytes:
    """Return the key that signed both votes. Raises `NoEquivocation` or `BadSignature`."""
    first = evidence.first.vote
    second = evidence.second.vote
    same_duty = (first.stage, first.set_id, first.round) == (second.stage, second.set_id, second.round)
    if evidence.first.voter != evidence.second.voter or not same_duty or first == second:
        raise NoEquivocation("the votes differ in voter, set, round or stage, or are the same vote")
    if not (verify_vote(genesis_hash, evidence.first) and verify_vote(genesis_hash, evidence.second)):
        raise BadSignature("a vote has no valid signature by its voter")
    return evidence.first.voter


@PALLET.check
def check(state: State) -> None:
    """Check that each offender of a session is listed once, and was slashed at the session's current rate."""
    for index, offenders in OFFENDERS.items(state):
        offence_session = session.SESSIONS.get(state, index)
        if offence_session is None and index >= session.OLDEST.get(state):
            raise InvariantBroken(f"there are offenders in session {index}, which does not exist")
        if len({offender.account for offender in offenders}) != len(offenders):
            raise InvariantBroken(f"an account was punished twice for session {index}")
        offending = sum(offender.weight for offender in offenders)
        if offence_session is not None and offending > offence_session.total:
            raise InvariantBroken(f"more than all the stake of session {index} offended")
        for offender in offenders:
            if offence_session and offender.forfeit != compute_forfeit(
                offender.weight, offending, offence_session.total
            ):
                raise InvariantBroken(f"{offender} of session {index} was not slashed at the current rate")
