"""``solvent gov propose``: submit a public proposal or a council motion for a referendum."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import click

from solvent.cli.client.gov_output import Clock, decide, events_of
from solvent.cli.client.tx import TxOptions, tx_options
from solvent.cli.commands import Group
from solvent.cli.options import combine, gather
from solvent.cli.output import ACCOUNT, AMOUNT, fail, format_amount, say, show_amount
from solvent.client import Client
from solvent.runtime.codec import encode
from solvent.runtime.pallets import council, democracy, governance, system
from solvent.runtime.pallets.democracy import Decision
from solvent.runtime.pallets.democracy.storage import Proposed
from solvent.runtime.pallets.governance import Change
from solvent.runtime.pallets.payments import Part, Pay, total
from solvent.runtime.releases.versions import REHEARSED, next_version


@dataclass(frozen=True)
class Route:
    """The route to a referendum: a public proposal with a deposit, or a council motion."""

    deposit: int | None
    by_council: bool
    urgent: bool


route_options = combine(
    tx_options,
    gather(
        "route",
        Route,
        click.option(
            "--deposit", type=AMOUNT, help="Deposit this many SOLV until the referendum starts. Default: the minimum."
        ),
        click.option("--council", "by_council", is_flag=True, help="Submit it as a council motion (members only)."),
        click.option(
            "--urgent",
            is_flag=True,
            help="With --council: fast-track the referendum, if two thirds of the council agree.",
        ),
    ),
)
payment_options = combine(
    click.option("--for", "purpose", required=True, help="Record this purpose on chain."),
    click.option(
        "--installments",
        "parts",
        default=1,
        type=click.IntRange(1, 12),
        help="Pay in this many equal installments. Default: 1.",
    ),
    click.option(
        "--every", default=0, type=click.IntRange(0), help="Wait this many blocks between installments. Default: 0."
    ),
)


@click.group(cls=Group)
def propose() -> None:
    """Propose a referendum, and show what it would change.

    \b
    solvent gov propose set fees.base=0.00005 --from //Alice
    solvent gov propose pay 100 --to //Bob --for "a faster kernel" --from //Alice
    solvent gov propose upgrade VERSION --from //Alice
    """


def submit_proposal(options: TxOptions, route: Route, decision: Decision) -> None:
    """Print what a decision would change, and propose it."""
    with Client(options.url, patience=2.0) as client:
        clock = Clock(client)
        preview = client.call("governance_preview", "0x" + encode(decision).hex())
        minimum_deposit = client.read(governance.FIGURES).proposal_deposit
        treasury_balance = int(client.call("governance_treasury")["balance"]) if isinstance(decision, Pay) else 0
    if preview["problem"]:
        fail(f"invalid proposal: {preview['problem']}")
    if not options.as_json:
        say(f"Proposes {preview['summary']}")
        if isinstance(decision, Pay) and treasury_balance < total(decision):
            say(f"The treasury has only {format_amount(treasury_balance)}; it pays each installment when it has enough")
    if route.by_council:
        decide(options, council.Move(council.PutToVote(decision, route.urgent)), "the motion")
        return
    if route.urgent:
        raise click.UsageError("--urgent requires --council")
    deposit = route.deposit or minimum_deposit
    if deposit < minimum_deposit:
        fail(
            f"a deposit of {format_amount(deposit)} is too small: the minimum for --deposit is "
            f"{show_amount(minimum_deposit, 'up')}"
        )
    outcome = options.send(
        "democracy", democracy.Propose(decision, deposit), f"the proposal with a deposit of {format_amount(deposit)}"
    )
    for proposed in events_of(outcome, Proposed):
        say(f"Created proposal {proposed.proposal}; others can second it with solvent gov second {proposed.proposal}")
        launch = clock.until(clock.status["nextLaunch"])
        say(f"The proposal with the most backing becomes a referendum {launch}, and its deposits are returned")


@propose.command(name="set")
@route_options
@click.argument("changes", nargs=-1, required=True, metavar="GROUP.NAME=VALUE...")
def set_(options: TxOptions, route: Route, changes: Sequence[str]) -> None:
    """Propose to change parameters, in the units that `solvent gov parameters` shows."""
    with Client(options.url, patience=2.0) as client:
        bounds = {f"{bound['group']}.{bound['name']}": bound for bound in client.call("governance_parameters")}
    parsed = []
    groups = set[str]()
    for text in changes:
        name, _, value = text.partition("=")
        if name not in bounds:
            fail(f"governance cannot change {name!r}; solvent gov parameters lists what it can change")
        if not value:
            fail(f"{name} is {bounds[name]['shown']}; give the new value as {name}=VALUE")
        groups.add(bounds[name]["group"])
        parsed.append(Change(bounds[name]["name"], parse_value(bounds[name], value)))
    if len(groups) > 1:
        fail(f"a proposal can change only one group, not {' and '.join(sorted(groups))}: submit one for each")
    submit_proposal(options, route, democracy.SetParameters(groups.pop(), tuple(parsed)))


def parse_value(bound: dict[str, Any], text: str) -> int:
    """Parse a parameter's value (SOLV, a ratio or an integer) and check it against the allowed range."""
    name = f"{bound['group']}.{bound['name']}"
    is_decimal = bound["unit"] in ("units", "parts")
    if not is_decimal and not (text.isascii() and text.isdecimal()):
        fail(f"{name} must be an integer, not {text!r}")
    value = AMOUNT.convert(text, None, None) if is_decimal else int(text)  # the decimal ones count in billionths
    if not int(bound["lowest"]) <= value <= int(bound["highest"]):
        fail(f"{name} = {text} is outside the range {show_bound(bound, 'lowest')} to {show_bound(bound, 'highest')}")
    return value


def show_bound(bound: dict[str, str], name: str) -> str:
    """Return the lowest or highest value as `propose set` takes it."""
    amount = format_amount(int(bound[name])).removesuffix(" SOLV")
    return amount if bound["unit"] in ("units", "parts") else f"{int(bound[name]):,}"


@propose.command(name="pay")
@route_options
@click.option("--to", required=True, type=ACCOUNT, help="Pay this address, or a development account such as //Bob.")
@payment_options
@click.argument("amount", type=AMOUNT)
def pay(options: TxOptions, route: Route, to: bytes, purpose: str, parts: int, every: int, amount: int) -> None:
    """Propose a treasury payment of AMOUNT SOLV."""
    submit_proposal(options, route, payment_of(to, purpose, amount, parts, every))


def payment_of(to: bytes, purpose: str, amount: int, count: int, every: int) -> Pay:
    """Split a payment into equal installments; the first gets the remainder."""
    instalment = amount // count
    amounts = (amount - instalment * (count - 1), *(instalment for _ in range(count - 1)))
    return Pay(to, tuple(Part(due, index * every) for index, due in enumerate(amounts)), purpose)


@propose.command()
@route_options
@click.option(
    "--from-block",
    "height",
    default=0,
    type=click.IntRange(0),
    help="Upgrade no earlier than this block. Default: as soon as possible.",
)
@click.argument("version", type=click.IntRange(2))
def upgrade(options: TxOptions, route: Route, height: int, version: int) -> None:
    """Propose a runtime upgrade to VERSION.

    `solvent upgrade` shows the current version. On a development or test chain that runs version 2 or later,
    VERSION 3 rehearses an upgrade and changes no rule.
    """
    with Client(options.url, patience=2.0) as client:
        is_skipping = version == next_version(REHEARSED) and client.read(system.RUNTIME_VERSION) == REHEARSED
        if is_skipping and client.read(system.PARAMETERS).preset in system.REHEARSING:
            fail(
                f"runtime version {REHEARSED} allows a vote only for version {system.REHEARSAL}, which is a rehearsal "
                f"on this network: propose upgrade {system.REHEARSAL} first, and upgrade {version} once that is enacted"
            )
    submit_proposal(options, route, democracy.ScheduleRules(system.REHEARSAL if is_skipping else version, height))


@propose.command()
@route_options
@click.argument("number", type=click.IntRange(0))
def cancel(options: TxOptions, route: Route, number: int) -> None:
    """Propose to cancel referendum NUMBER."""
    submit_proposal(options, route, democracy.CancelReferendum(number))
