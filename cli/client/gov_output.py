"""Text output for ``solvent gov``: referenda, proposals, motions and an account's locks."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, TypeVar

from solvent.cli.client.tx import TxOptions
from solvent.cli.output import fail, format_amount, say, show_amount
from solvent.client import Client, Outcome
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets.council import Move, Speak
from solvent.runtime.pallets.council.storage import MotionEnded, Moved
from solvent.runtime.pallets.democracy.storage import ReferendumBegan
from solvent.runtime.pallets.democracy.threshold import PERIODS
from solvent.runtime.pallets.governance import FIGURES
from solvent.runtime.pallets.governance.locks import CANDIDACY
from solvent.text.times import show_duration

E = TypeVar("E")
THRESHOLDS = {
    "approve": "a supermajority that grows as turnout falls",
    "majority": "a simple majority",
    "object": "rejecting it takes a supermajority that grows as turnout falls",
}


class Clock:
    """Converts heights of the chain's clock into durations such as "in 2 minutes"."""

    def __init__(self, client: Client) -> None:
        self.status = client.call("governance_status")
        if not self.status["isPossible"] and client.head().number == 0:
            fail("this chain has no block yet, so governance has not started: try again in a few seconds")
        if not self.status["isPossible"]:
            fail("this chain runs runtime version 1, which has no governance; solvent upgrade shows scheduled upgrades")
        self.now = int(self.status["clock"])
        self.milliseconds = self.status["blockMilliseconds"]

    def span(self, blocks: int) -> str:
        """Format the approximate duration of a number of blocks."""
        return show_duration(blocks * self.milliseconds // 1_000)

    def until(self, height: int | str) -> str:
        """Format the time until a height: ``in 2 minutes``, or ``now``."""
        left = int(height) - self.now
        return f"in {self.span(left)}" if left > 0 else "now"


def share(parts: int) -> str:
    return f"{parts / 10**7:.1f}%"


def summary(decision: dict[str, Any]) -> str:
    """Describe what a proposal or a referendum would do."""
    return str(decision["decision"]["summary"])


def events_of(outcome: Outcome | None, kind: type[E]) -> Iterator[E]:
    """Iterate over an outcome's events of one type. There are none with ``--no-wait`` or ``--json``."""
    return (event for _, _, event in (outcome.events if outcome else ()) if isinstance(event, kind))


def print_referendum(clock: Clock, vote: dict[str, Any]) -> None:
    """Print a referendum's proposal, tally and deadlines."""
    say(f"Referendum {vote['number']}: {summary(vote)}")
    if vote["status"] == "voting":
        say(f"  Voting closes in {clock.span(int(vote['end']) - clock.now)}")
    elif vote["status"] == "passed":
        say(f"  Status: passed, takes effect {clock.until(vote['effective'])}")
    else:
        say(f"  Status: {vote['status']}")
    ayes, nays = (show_amount(int(vote[side])).removesuffix(" SOLV") for side in ("ayes", "nays"))
    turnout = 100 * int(vote["turnout"]) / (int(vote["electorate"]) or 1)
    if turnout:
        share_text = f"{turnout:.3g}%" if turnout >= 0.001 else "less than 0.001%"
        say(f"  {ayes} votes for, {nays} against: {share(vote['share'])} approval, turnout {share_text}")
    else:
        say("  No votes yet")
    if vote["status"] == "voting":
        ending = "would pass" if vote["carried"] else "would not pass"
        say(f"  It {ending} now: it needs {share(vote['needed'])} approval ({THRESHOLDS[vote['threshold']]})")
        if "quorum" in vote and int(vote["support"]) < int(vote["quorum"]):  # a node of 0.7.0 names none
            quorum, support = show_amount(int(vote["quorum"]), "up"), show_amount(int(vote["support"]), "down")
            say(f"  It also needs yes votes with {quorum}, whatever their conviction, and has {support}")
        say(f"  If it passes, it takes effect {clock.until(vote['effective'])}")
        if vote["decision"]["problem"]:
            say(f"  It would have no effect now: {vote['decision']['problem']}")


def print_proposal(clock: Clock, proposal: dict[str, Any], rank: int) -> None:
    """Print a proposal that has ``rank`` others ahead of it in the queue."""
    order = f"queued behind {rank}" if rank else f"becomes a referendum {clock.until(clock.status['nextLaunch'])}"
    backing = show_amount(int(proposal["total"]))
    say(f"Proposal {proposal['number']}, {order}, backed with {backing}: {summary(proposal)}")


def print_motion(client: Client, motion: dict[str, Any]) -> None:
    """Print a council motion and its tally."""
    if motion["decision"]:
        what = f"{'an urgent' if motion['urgent'] else 'a'} referendum on {summary(motion)}"
    else:
        what = f"to {'approve' if motion['action'] == 'ApprovePayment' else 'reject'} payment {motion['request']}"
        for payment in client.call("governance_treasury")["payments"]:
            if payment["number"] == motion["request"]:
                pay = payment["pay"]
                what += f", {format_amount(int(pay['amount']))} to {pay['to']} for: {pay['purpose']}"
    say(f"Motion {motion['number']}, ends {Clock(client).until(motion['end'])}: {what}")
    tally = f"{len(motion['ayes'])} for, {len(motion['nays'])} against, {motion['needed']} needed"
    say(f"  {tally}; members vote with solvent gov vote-motion {motion['number']} yes|no")


def decide(options: TxOptions, args: Move | Speak, what: str) -> None:
    """Send a council member's motion or vote, and print the motion's tally or result."""
    outcome = options.send("council", args, what)
    if outcome is None:
        return
    for ended in events_of(outcome, MotionEnded):
        result = (
            ended.how if ended.how in ("carried", "dropped") else f"carried, but could not be executed: {ended.how}"
        )
        say(f"Motion {ended.motion} was {result}; {ended.ayes} of {ended.seats} seats voted for it")
    number = args.motion if isinstance(args, Speak) else next(events_of(outcome, Moved)).motion
    with Client(options.url, patience=2.0) as client:
        for begun in events_of(outcome, ReferendumBegan):
            print_referendum(Clock(client), client.call("governance_referendum", begun.referendum))
        for motion in client.call("governance_council")["motions"]:
            if motion["number"] == number:
                print_motion(client, motion)


def print_after_call(options: TxOptions, referendum: int | None = None) -> None:
    """Print the sender's votes and locks after a call, and the ``referendum`` that it voted in."""
    if options.as_json or not options.wait:
        return
    with Client(options.url, patience=2.0) as client:
        if referendum is not None:
            print_referendum(Clock(client), client.call("governance_referendum", referendum))
        print_voter(client, client.call("governance_voter", to_ss58(options.account)))


def print_voter(client: Client, voter: dict[str, Any]) -> None:
    """Print an account's votes and when its locks expire."""
    clock = Clock(client)
    say(f"Can vote with {format_amount(int(voter['usable']))}; locked {format_amount(int(voter['held']))}")
    if pledged := int(voter["pledged"]):
        say(f"  {format_amount(pledged)} of these are bonded: they back no jobs, and stay locked if they are unbonded")
    if voter["delegate"]:
        blocks = PERIODS[voter["conviction"]] * client.read(FIGURES).enactment_blocks
        free = f"unlocks {clock.span(blocks)} after" if blocks else "unlocks with"
        delegated = format_amount(int(voter["delegated"]))
        say(f"  {delegated} delegated to {voter['delegate']}: {free} solvent gov undelegate")
    if int(voter["trusted"]):
        say(f"  Also votes with {format_amount(int(voter['trusted']))} delegated by others")
    for vote in voter["votes"]:
        cast = f"{format_amount(int(vote['amount']))} {'for' if vote['aye'] else 'against'}"
        condition = " if the result does not change" if vote["referendum"] in clock.status["running"] else ""
        say(f"  {cast} referendum {vote['referendum']}: unlocks {clock.until(vote['free'])}{condition}")
    for lock in voter["locks"]:
        if lock["until"]:
            say(
                f"  {format_amount(int(lock['amount']))} of earlier votes or ballots: unlocks "
                f"{clock.until(lock['until'])}"
            )
        elif lock["purpose"] == CANDIDACY:
            amount = format_amount(int(lock["amount"]))
            say(f"  {amount} for the council candidacy: unlocks with solvent gov renounce-candidacy")
    if voter["ballot"]:
        weight = format_amount(int(voter["ballotAmount"]))
        names = ", ".join(voter["ballot"])
        say(
            f"  {weight} for each of {names} in the council: withdraw with solvent gov vote-council, without candidates"
        )
        if voter["ballotFree"]:
            total = format_amount(int(voter["ballotTotal"]))
            free = clock.until(voter["ballotFree"])
            say(f"  The ballot counted in the last election: its {total} unlock {free} at the earliest")
    if int(voter["held"]):
        say("  Locks overlap: the largest applies. solvent gov unlock releases expired ones")
    for proposal in client.call("governance_proposals"):
        if count := proposal["backers"].count(voter["account"]):
            deposit = format_amount(count * int(proposal["deposit"]))
            say(f"  {deposit} deposited for proposal {proposal['number']}: returned when its referendum starts")
