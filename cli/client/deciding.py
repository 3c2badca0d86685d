"""``solvent gov propose``: what a vote may do, from the command line to the chain."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import click

from solvent.cli.client.governing import Clock, decide, events_of, plain
from solvent.cli.client.tx import Sending, sending_options
from solvent.cli.options import combine, gather
from solvent.cli.output import ACCOUNT, AMOUNT, fail, format_amount, say
from solvent.client import Client
from solvent.runtime.codec import encode
from solvent.runtime.pallets import council, democracy, governance, system
from solvent.runtime.pallets.democracy import Decision
from solvent.runtime.pallets.democracy.storage import Proposed
from solvent.runtime.pallets.governance import Change
from solvent.runtime.pallets.payments import Part, Pay, total
from solvent.runtime.releases.versions import REHEARSED, next_version


@dataclass(frozen=True)
class Way:
    """How a decision gets to a vote: with a deposit, or by the council."""

    deposit: int | None
    by_council: bool
    urgent: bool


way_options = combine(
    sending_options,
    gather(
        "way",
        Way,
        click.option(
            "--deposit", type=AMOUNT, help="Tokens behind it until it is put to the vote; the least if missing."
        ),
        click.option("--council", "by_council", is_flag=True, help="Move it in the council, as a member of it."),
        click.option("--urgent", is_flag=True, help="With --council: two thirds make the vote a short one."),
    ),
)


@click.group()
def propose() -> None:
    """Want something put to the vote: say what, and see in words what it changes.

    \b
    solvent gov propose set fees.base=0.00005 --from //Alice
    solvent gov propose pay 100 --to //Bob --for "a faster kernel" --from //Alice
    solvent gov propose rules 3 --from //Alice
    """


def bring(sending: Sending, way: Way, decision: Decision) -> None:
    """Show what the decision would do, and send it."""
    with Client(sending.url, patience=2.0) as client:
        clock = Clock(client)
        shown = client.call("governance_preview", "0x" + encode(decision).hex())
        least = client.read(governance.FIGURES).proposal_deposit
        has = int(client.call("governance_treasury")["balance"]) if isinstance(decision, Pay) else 0
    if shown["problem"]:
        fail(f"that is not possible: {shown['problem']}")
    if not sending.as_json:
        say(f"Proposes {plain(shown['summary'])}")
        if isinstance(decision, Pay) and has < total(decision):
            say(f"The treasury has only {format_amount(has)} at present; it pays each part when it has enough")
    if way.by_council:
        decide(sending, council.Move(council.PutToVote(decision, way.urgent)), "the motion")
        return
    if way.urgent:
        raise click.UsageError("--urgent goes with --council")
    deposit = way.deposit or least
    if deposit < least:
        fail(f"a deposit of {format_amount(deposit)} is too small: --deposit takes {format_amount(least)} or more")
    outcome = sending.send(
        "democracy", democracy.Propose(decision, deposit), f"the proposal with {format_amount(deposit)}"
    )
    for made in events_of(outcome, Proposed):
        say(f"It is proposal {made.proposal}; others add to its deposit by solvent gov back {made.proposal}")
        launch = clock.until(clock.status["nextLaunch"])
        say(f"The proposal with the most tokens behind it is put to the vote {launch}, and its deposits go back")


@propose.command(name="set")
@way_options
@click.argument("changes", nargs=-1, required=True, metavar="GROUP.NAME=VALUE...")
def set_(sending: Sending, way: Way, changes: Sequence[str]) -> None:
    """Change parameters, in the units that solvent gov parameters shows them in."""
    with Client(sending.url, patience=2.0) as client:
        known = {f"{one['group']}.{one['name']}": one for one in client.call("governance_parameters")}
    parsed, groups = [], set[str]()
    for text in changes:
        name, _, value = text.partition("=")
        if name not in known:
            fail(f"no vote may change {name!r}; solvent gov parameters lists what it may")
        if not value:
            fail(f"{name} is {known[name]['shown']}; say what it should be, as {name}=VALUE")
        groups.add(known[name]["group"])
        parsed.append(Change(known[name]["name"], parse_value(known[name], value)))
    if len(groups) > 1:
        fail(f"one proposal changes one group, not {' and '.join(sorted(groups))}: make one for each")
    bring(sending, way, democracy.SetParameters(groups.pop(), tuple(parsed)))


def parse_value(bound: dict[str, Any], text: str) -> int:
    """A parameter's value as people write it: tokens, a ratio, or a whole number, and one that a vote may choose."""
    name, is_decimal = f"{bound['group']}.{bound['name']}", bound["unit"] in ("units", "parts")
    if not is_decimal and not (text.isascii() and text.isdecimal()):
        fail(f"{name} is a whole number, not {text!r}")
    value = AMOUNT.convert(text, None, None) if is_decimal else int(text)  # the decimal ones count in billionths
    if not int(bound["lowest"]) <= value <= int(bound["highest"]):
        fail(f"{name} = {text}: a vote may choose from {show_bound(bound, 'lowest')} to {show_bound(bound, 'highest')}")
    return value


def show_bound(bound: dict[str, str], name: str) -> str:
    """The lowest or highest value as `propose set` takes it."""
    amount = format_amount(int(bound[name])).removesuffix(" SOLV")
    return amount if bound["unit"] in ("units", "parts") else f"{int(bound[name]):,}"


@propose.command(name="pay")
@way_options
@click.option("--to", required=True, type=ACCOUNT, help="Address, or a development account such as //Bob.")
@click.option("--for", "purpose", required=True, help="What it is for, for people to read.")
@click.option("--parts", default=1, type=click.IntRange(1, 12), help="Pay it in so many equal parts.")
@click.option("--every", default=0, type=click.IntRange(0), help="Blocks between two parts.")
@click.argument("amount", type=AMOUNT)
def pay(sending: Sending, way: Way, to: bytes, purpose: str, parts: int, every: int, amount: int) -> None:
    """Have the treasury pay AMOUNT tokens."""
    bring(sending, way, payment_of(to, purpose, amount, parts, every))


def payment_of(to: bytes, purpose: str, amount: int, parts: int, every: int) -> Pay:
    """A payment in equal parts; the first one takes what does not divide."""
    each = amount // parts
    sums = (amount - each * (parts - 1), *(each for _ in range(parts - 1)))
    return Pay(to, tuple(Part(part, place * every) for place, part in enumerate(sums)), purpose)


@propose.command()
@way_options
@click.option("--from-block", "height", default=0, type=click.IntRange(0), help="First block that may have them.")
@click.argument("version", type=click.IntRange(2))
def rules(sending: Sending, way: Way, height: int, version: int) -> None:
    """Upgrade to runtime VERSION. On development and test chains, version 3 rehearses that and changes nothing."""
    with Client(sending.url, patience=2.0) as client:
        is_skipping = version == next_version(REHEARSED) and client.read(system.RUNTIME_VERSION) == REHEARSED
        if is_skipping and client.read(system.PARAMETERS).preset in system.REHEARSING:
            fail(
                f"version {REHEARSED} allows a vote only for {system.REHEARSAL}, which is a rehearsal on this network: "
                f"propose rules {system.REHEARSAL} first, and rules {version} once that is in force"
            )
    bring(sending, way, democracy.ScheduleRules(system.REHEARSAL if is_skipping else version, height))


@propose.command()
@way_options
@click.argument("number", type=click.IntRange(0))
def cancel(sending: Sending, way: Way, number: int) -> None:
    """End referendum NUMBER without a result."""
    bring(sending, way, democracy.CancelReferendum(number))
