"""The demo's governance scenario: a treasury payment, a runtime upgrade and a referendum on fees.

It has no task and no worker. Votes last as many blocks as on any development chain, but blocks come faster. Results are
read from the chain.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.cli.demo.environment import CHEAT, PARTNER, SUBMITTER, DemoEnvironment, ScenarioFailed, account
from solvent.cli.output import describe_failure, show_amount
from solvent.client import Client, Outcome
from solvent.node.config import development_genesis
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import derive_seed, to_ss58
from solvent.runtime.genesis import canonical_json
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import balances, council, democracy, governance, payments, system, treasury
from solvent.runtime.pallets.governance import Change
from solvent.runtime.pallets.payments import Part, Pay
from solvent.runtime.parameters import TOKEN

COUNCIL = ALICE, BOB, CHARLIE = "//Alice", "//Bob", "//Charlie"
BLOCK_SECONDS = 0.4
GIFT = 5_000 * TOKEN
COURSE = Pay(account(PARTNER), (Part(60 * TOKEN, 0), Part(40 * TOKEN, 60)), "a course for newcomers")
HALF = democracy.SetParameters(
    "fees", (Change("base", 50_000), Change("per_byte", 500), Change("weight_price", PARTS // 2))
)
WIDTH = 40
"""Letters of a vote's bar."""


class GovernanceDemo:
    """The governance scenario's chain, client and narrator."""

    def __init__(self, stage: DemoEnvironment, block_seconds: float) -> None:
        """Start a development chain whose genesis has the first council."""
        path = stage.folder / "genesis.json"
        members = [to_ss58(account(suri)) for suri in COUNCIL]
        path.write_text(canonical_json({**development_genesis(), "council": members}), encoding="utf-8")
        self.stage = stage
        self.client: Client = stage.start_node("--chain", str(path), "--block-time", str(block_seconds))

    def say(self, text: str) -> None:
        """Print a line of narration with the current block's number."""
        self.add(text, f"block {self.client.head().number:>4}")

    def add(self, text: str, margin: str = "") -> None:
        """Print a line of narration with ``margin`` to its left."""
        self.stage.printer.narrate(*text.split("\n"), margin=margin)

    def do(self, suri: str, args: Record) -> Outcome:
        """Have somebody sign a call. Raises `ScenarioFailed` where the chain refuses it."""
        return self.all_do((suri, args))[0]

    def all_do(self, *calls: tuple[str, Record]) -> list[Outcome]:
        """Send several calls at once. Raises `ScenarioFailed` if one fails."""
        sent = [self.client.submit(derive_seed(suri), pallet_of(args), args) for suri, args in calls]
        outcomes = [self.client.wait(submitted) for submitted in sent]
        for (suri, args), outcome in zip(calls, outcomes, strict=True):
            if outcome.error is not None:
                raise ScenarioFailed(f"{suri} could not {type(args).__name__}: {describe_failure(outcome.error)}")
        return outcomes

    def until(self, what: str, happened: Callable[[], Any]) -> None:
        """Wait until something is true."""
        with self.stage.printer.spinner(f"Waiting until {what} ..."):
            self.stage.wait(what, lambda: bool(happened()))

    def referendum(self, number: int) -> dict[str, Any]:
        document: dict[str, Any] = self.client.call("governance_referendum", number)
        return document

    def payment(self) -> dict[str, Any]:
        """Return the treasury's only payment."""
        document: dict[str, Any] = self.client.call("governance_treasury")["payments"][0]
        return document


def pallet_of(args: Record) -> str:
    """Return the pallet whose call takes these arguments."""
    return type(args).__module__.split(".pallets.")[1].split(".")[0]


def play(stage: DemoEnvironment, block_seconds: float = BLOCK_SECONDS) -> dict[str, Any]:
    """Run the scenario and return its results. Raises `ScenarioFailed` unless the chain shows every step."""
    forum = GovernanceDemo(stage, block_seconds)
    stage.printer.narrate(
        "Token holders govern this chain. Alice, Bob and Charlie are its first council. A block comes every "
        f"{block_seconds:g} seconds, to keep votes short. {stage.url}/#/governance shows them."
    )
    stage.lap("setup")
    with forum.client:
        return run_steps(forum)


def run_steps(forum: GovernanceDemo) -> dict[str, Any]:
    """Run the scenario's five steps and return their results."""
    stage = forum.stage
    before = propose_lower_fees(forum)
    stage.lap("proposal")
    pay_for_work(forum)
    stage.lap("payment")
    number = vote_on_fees(forum)
    rules = change_rules(forum)
    stage.lap("rules")
    after = see_fees_fall(forum, number, before)
    stage.lap("vote")
    return {
        "fee": {"before": str(before), "after": str(after)},
        "payment": forum.payment(),
        "rules": rules,
        "referenda": [forum.referendum(referendum) for referendum in (number, number + 1)],
    }


def transfer_fee(forum: GovernanceDemo) -> int:
    """Return the fee for a transfer of one token."""
    return forum.do(SUBMITTER, balances.Transfer(account(PARTNER), TOKEN)).fee


def propose_lower_fees(forum: GovernanceDemo) -> int:
    """Have Alice propose to halve the fees. Returns the fee of a transfer before that."""
    forum.stage.printer.heading("1. A proposal")
    fee = transfer_fee(forum)
    deposit = forum.client.read(governance.FIGURES).proposal_deposit
    forum.say(f"A transfer costs {show_amount(fee)}. Alice proposes to halve all fees:")
    for change in forum.client.call("governance_preview", "0x" + encode(HALF).hex())["changes"]:
        forum.add(f"{change['words']}: {change['shownBefore']} -> {change['shownAfter']}")
    forum.do(ALICE, democracy.Propose(HALF, deposit))
    forum.do(BOB, democracy.Back(0))
    forum.say(f"Bob seconds it. Each deposits {show_amount(deposit)} until the referendum starts.")
    return fee


def pay_for_work(forum: GovernanceDemo) -> None:
    """Have the council approve Dave's request for a treasury payment, and wait for its first part."""
    forum.stage.printer.heading("2. A treasury payment")
    forum.do(SUBMITTER, balances.Transfer(treasury.ACCOUNT, GIFT))
    forum.say(f"Fees fund the treasury, so a new chain's is empty: the submitter donates {show_amount(GIFT)}.")
    forum.do(PARTNER, payments.Ask(COURSE))
    first, second = (show_amount(part.amount) for part in COURSE.parts)
    forum.say(f"Dave requests {first} now and {second} later, for {COURSE.purpose}.")
    forum.do(ALICE, council.Move(council.ApprovePayment(0)))
    forum.do(BOB, council.Speak(0, True))
    forum.say("Alice and Bob approve: three fifths of the council are enough.")
    forum.until("the treasury pays out", lambda: int(forum.payment()["paid"]))
    forum.say(f"The treasury has paid Dave {show_amount(int(forum.payment()['paid']))}.")


def vote_on_fees(forum: GovernanceDemo) -> int:
    """Vote on the fee proposal. Returns the referendum's number."""
    forum.stage.printer.heading("3. A referendum")
    forum.until("the proposal is put to the vote", lambda: forum.client.read(democracy.RUNNING))
    number: int = forum.client.read(democracy.RUNNING)[0]
    forum.say(f"Alice's proposal is referendum {number}. A vote weighs the SOLV it locks, times its conviction.")
    forum.all_do(
        (ALICE, democracy.Vote(number, True, 2, 400_000 * TOKEN)),
        (CHARLIE, democracy.Vote(number, True, 1, 300_000 * TOKEN)),
        (CHEAT, democracy.Vote(number, False, 1, 200_000 * TOKEN)),
    )
    forum.say("Alice and Charlie are for it, Eve is against it:")
    forum.add(draw_bar(forum.referendum(number)))
    return number


def draw_bar(vote: dict[str, Any]) -> str:
    """Draw a vote as a bar: ayes from the left, nays from the right, and a mark at the threshold."""
    yes, mark = (WIDTH * int(vote[name]) // PARTS for name in ("share", "needed"))
    letters = ["█" if place < yes else "░" for place in range(WIDTH)]
    letters[min(mark, WIDTH - 1)] = "┃"
    share, needed, turnout = (
        f"{100 * int(part) / whole:.1f}%"
        for part, whole in (
            (vote["share"], PARTS),
            (vote["needed"], PARTS),
            (vote["turnout"], int(vote["electorate"])),
        )
    )
    return f"{''.join(letters)}  {share} yes\n{needed} is needed at a turnout of {turnout}."


def change_rules(forum: GovernanceDemo) -> dict[str, int]:
    """Fast-track a referendum on the rehearsal runtime version, and wait for the upgrade."""
    forum.stage.printer.heading("4. A runtime upgrade")
    before = forum.client.read(system.RUNTIME_VERSION)
    number = forum.client.call("governance_status")["referenda"]
    decision = democracy.ScheduleRules(system.REHEARSAL, 0)
    forum.do(ALICE, council.Move(council.PutToVote(decision, True)))
    forum.do(CHARLIE, council.Speak(1, True))
    forum.do(BOB, democracy.Vote(number, True, 1, 500_000 * TOKEN))
    forum.say(
        f"Two thirds of the council fast-track a referendum on runtime version {system.REHEARSAL}. It changes "
        "nothing: test networks use it to rehearse an upgrade."
    )
    forum.until(
        "the vote ends and takes effect", lambda: forum.referendum(number)["status"] not in ("voting", "passed")
    )
    height = forum.client.read(system.UPGRADE).height
    forum.say(f"It passes: the upgrade happens in block {height}. Until then, node operators can install the release.")
    forum.until(f"block {height}", lambda: not forum.client.call("system_rules")["upgrades"])
    forum.say("The rehearsed upgrade is enacted, and the chain continues.")
    return {"before": before, "after": forum.client.read(system.RUNTIME_VERSION)}


def see_fees_fall(forum: GovernanceDemo, number: int, before: int) -> int:
    """Wait until the vote is enacted and a transfer costs half, and return that fee."""
    forum.stage.printer.heading("5. The lower fees take effect")
    forum.until(f"the vote in referendum {number} ends", lambda: forum.referendum(number)["status"] != "voting")
    if not forum.referendum(number)["carried"]:
        raise ScenarioFailed(f"referendum {number} was not carried")
    forum.say(f"Referendum {number} passes. The enactment delay gives opponents time to leave before it takes effect.")
    forum.until("it takes effect", lambda: forum.referendum(number)["status"] != "passed")
    after = transfer_fee(forum)
    if forum.referendum(number)["status"] != "enacted" or 10 * after > 6 * before:
        raise ScenarioFailed(f"a transfer costs {show_amount(after)} after the vote, and {show_amount(before)} before")
    forum.say(f"A transfer costs {show_amount(after)} instead of {show_amount(before)}.")
    forum.until("the treasury has paid the rest", lambda: forum.payment()["status"] == "paid")
    forum.say(f"Dave has received all {show_amount(int(forum.payment()['paid']))}.")
    return after


# The names in releases up to 0.4.0.
Forum = GovernanceDemo
tell = run_steps
