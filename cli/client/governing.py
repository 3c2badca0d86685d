"""Votes in words: what is decided, how it stands, who can still do something about it, and when tokens are free."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, TypeVar

from rich.markup import escape

from solvent.cli.client.tx import Sending
from solvent.cli.output import fail, format_amount, say
from solvent.client import Client, Outcome
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets.council import Move, Speak
from solvent.runtime.pallets.council.storage import MotionEnded, Moved
from solvent.runtime.pallets.democracy.storage import ReferendumBegan
from solvent.runtime.pallets.democracy.threshold import PERIODS
from solvent.runtime.pallets.governance import FIGURES
from solvent.runtime.pallets.governance.locks import CANDIDACY

E = TypeVar("E")
SPANS = ((86_400, "day"), (3_600, "hour"), (60, "minute"), (1, "second"))
NEEDS = {
    "approve": "the fewer vote, the larger a majority it takes",
    "majority": "it takes more votes for it than against it",
    "object": "it stands unless a majority is against it, which must be the larger the fewer vote",
}


class Clock:
    """How far away heights of the chain's clock are, in words."""

    def __init__(self, client: Client) -> None:
        self.status = client.call("governance_status")
        if not self.status["isPossible"] and client.head().number == 0:
            fail("this chain has no block yet, and nobody votes before the first one: try again in some seconds")
        if not self.status["isPossible"]:
            fail("this chain runs version 1 of the rules, which has no votes; solvent upgrade says when that changes")
        self.now, self.milliseconds = int(self.status["clock"]), self.status["blockMilliseconds"]

    def span(self, blocks: int) -> str:
        """About how long so many blocks take."""
        seconds = blocks * self.milliseconds // 1_000
        size, name = next((one for one in SPANS if seconds >= 2 * one[0]), SPANS[-1])
        count = (seconds + size // 2) // size
        return f"{count} {name}{'' if count == 1 else 's'}"

    def until(self, height: int | str) -> str:
        """``in 2 minutes``, or ``now``."""
        left = int(height) - self.now
        return f"in {self.span(left)}" if left > 0 else "now"


def share(parts: int) -> str:
    return f"{parts / 10**7:.1f}%"


def plain(text: str) -> str:
    """What anybody may have written on the chain, so that it is printed as one line of text and steers no terminal."""
    return escape("".join(one if one.isprintable() else " " for one in text))


def summary(found: dict[str, Any]) -> str:
    """What a proposal or a referendum would do."""
    return plain(found["decision"]["summary"])


def events_of(outcome: Outcome | None, kind: type[E]) -> Iterator[E]:
    """What a call has led to; nothing where nobody waited for it, or JSON was printed."""
    return (event for _, _, event in (outcome.events if outcome else ()) if isinstance(event, kind))


def tell_referendum(clock: Clock, vote: dict[str, Any]) -> None:
    """A vote in a few lines."""
    say(f"Referendum {vote['number']}: {summary(vote)}")
    if vote["status"] == "voting":
        say(f"  Everybody with tokens can vote for {clock.span(int(vote['end']) - clock.now)} more")
    else:
        say(f"  It is {vote['status']}" + (f", and takes effect {clock.until(vote['effective'])}"
            if vote["status"] == "passed" else ""))  # fmt: skip
    ayes, nays = (format_amount(int(vote[side])).removesuffix(" SOLV") for side in ("ayes", "nays"))
    turnout = 100 * int(vote["turnout"]) / (int(vote["electorate"]) or 1)
    if turnout:
        part = f"{turnout:.3g}%" if turnout >= 0.001 else "less than 0.001%"
        say(f"  {ayes} votes for it, {nays} against: {share(vote['share'])} for it, by {part} of all tokens")
    else:
        say("  Nobody has voted")
    if vote["status"] == "voting":
        ending = "would pass" if vote["carried"] else "would not pass"
        say(f"  As it stands it {ending}: it needs {share(vote['needed'])}, since {NEEDS[vote['threshold']]}")
        say(f"  If it passes, it takes effect {clock.until(vote['effective'])}")
        if vote["decision"]["problem"]:
            say(f"  It would change nothing as things are: {vote['decision']['problem']}")


def tell_proposal(clock: Clock, proposal: dict[str, Any], place: int) -> None:
    """A proposal that waits behind so many others."""
    order = f"waits behind {place}" if place else f"put to the vote {clock.until(clock.status['nextLaunch'])}"
    behind = format_amount(int(proposal["total"]))
    say(f"Proposal {proposal['number']}, {order}, backed with {behind}: {summary(proposal)}")


def tell_motion(client: Client, motion: dict[str, Any]) -> None:
    """What the council decides on, and how that stands."""
    if motion["decision"]:
        what = f"{'an urgent' if motion['urgent'] else 'a'} referendum on {summary(motion)}"
    else:
        what = f"to {'approve' if motion['action'] == 'ApprovePayment' else 'reject'} payment {motion['request']}"
        for one in client.call("governance_treasury")["payments"]:
            if one["number"] == motion["request"]:
                pay = one["pay"]
                what += f", {format_amount(int(pay['amount']))} to {pay['to']} for: {plain(pay['purpose'])}"
    say(f"Motion {motion['number']}, ends {Clock(client).until(motion['end'])}: {what}")
    how = f"{len(motion['ayes'])} for it, {len(motion['nays'])} against it, {motion['needed']} needed"
    say(f"  {how}; members decide by solvent gov speak {motion['number']} yes, or no")


def decide(sending: Sending, args: Move | Speak, what: str) -> None:
    """Send what a member of the council says, and tell how the motion stands, or what came of it."""
    outcome = sending.send("council", args, what)
    if outcome is None:
        return
    for ended in events_of(outcome, MotionEnded):
        result = ended.how if ended.how in ("carried", "dropped") else f"carried, and not possible: {ended.how}"
        say(f"Motion {ended.motion} is {result}; {ended.ayes} of {ended.seats} seats are for it")
    number = args.motion if isinstance(args, Speak) else next(events_of(outcome, Moved)).motion
    with Client(sending.url, patience=2.0) as client:
        for begun in events_of(outcome, ReferendumBegan):
            tell_referendum(Clock(client), client.call("governance_referendum", begun.referendum))
        for motion in client.call("governance_council")["motions"]:
            if motion["number"] == number:
                tell_motion(client, motion)


def tell_after(sending: Sending, referendum: int | None = None) -> None:
    """What the sender's votes and tokens are like from now on, and the ``referendum`` that it has voted in."""
    if sending.as_json or not sending.wait:
        return
    with Client(sending.url, patience=2.0) as client:
        if referendum is not None:
            tell_referendum(Clock(client), client.call("governance_referendum", referendum))
        tell_voter(client, client.call("governance_voter", to_ss58(sending.account)))


def tell_voter(client: Client, voter: dict[str, Any]) -> None:
    """An account's votes, and when each token is free."""
    clock = Clock(client)
    say(f"Can vote with {format_amount(int(voter['usable']))}; locked {format_amount(int(voter['held']))}")
    if pledged := int(voter.get("pledged", 0)):  # older nodes lack this field
        say(f"  {format_amount(pledged)} of these are bonded: they back no jobs, and stay locked if they are unbonded")
    if voter["delegate"]:
        blocks = PERIODS[voter["conviction"]] * client.read(FIGURES).enactment_blocks
        free = f"free {clock.span(blocks)} after" if blocks else "free with"
        trusted = format_amount(int(voter["delegated"]))
        say(f"  {voter['delegate']} votes with {trusted} of it: {free} solvent gov undelegate")
    if int(voter["trusted"]):
        say(f"  Votes with {format_amount(int(voter['trusted']))} of others, too")
    for vote in voter["votes"]:
        cast = f"{format_amount(int(vote['amount']))} {'for' if vote['aye'] else 'against'}"
        condition = " if it ends as it stands" if vote["referendum"] in clock.status["running"] else ""
        say(f"  {cast} referendum {vote['referendum']}: free {clock.until(vote['free'])}{condition}")
    for lock in voter["locks"]:
        if lock["until"]:
            say(
                f"  {format_amount(int(lock['amount']))} of earlier votes or ballots: free {clock.until(lock['until'])}"
            )
        elif lock["purpose"] == CANDIDACY:
            say(f"  {format_amount(int(lock['amount']))} for standing for the council: free with solvent gov retire")
    if voter["ballot"]:
        weight, names = format_amount(int(voter["ballotAmount"])), ", ".join(voter["ballot"])
        say(f"  {weight} for each of {names} in the council: withdraw with solvent gov elect, without names")
        if voter.get("ballotFree"):
            total, free = format_amount(int(voter["ballotTotal"])), clock.until(voter["ballotFree"])
            say(f"  The ballot counted in the last election: its {total} unlock {free} at the earliest")
    if int(voter["held"]):
        say("  Locks overlap: the largest counts. solvent gov unlock frees what is over")
    for proposal in client.call("governance_proposals"):
        if count := proposal["backers"].count(voter["account"]):
            deposit = format_amount(count * int(proposal["deposit"]))
            say(f"  Besides, {deposit} behind proposal {proposal['number']}: back when it is put to the vote")
