"""``solvent gov``: the governance command group, with the commands to list referenda, vote and delegate."""

from __future__ import annotations

import click

from solvent.cli.client.gov_council import COMMANDS as OF_COUNCIL
from solvent.cli.client.gov_output import Clock, print_after_call, print_proposal, print_referendum, print_voter
from solvent.cli.client.gov_propose import propose, show_bound
from solvent.cli.client.gov_treasury import COMMANDS as OF_TREASURY
from solvent.cli.client.tx import TxOptions, tx_options
from solvent.cli.commands import Group
from solvent.cli.options import JSON, NODE_URL, option_with_default
from solvent.cli.output import ACCOUNT, AMOUNT, fail, format_amount, print_json, print_table, say
from solvent.client import Client
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import democracy

CONVICTION = option_with_default(
    "--conviction",
    1,
    click.IntRange(0, 6),
    "Multiply the vote by this factor, in return for a longer lock if it wins. 0 counts a tenth, with no lock "
    "after the referendum.",
)
NUMBER = click.argument("number", type=click.IntRange(0))


SECTIONS = {
    "Referenda": ("status", "show", "parameters", "propose", "second"),
    "Voting": ("vote", "remove-vote", "delegate", "undelegate", "unlock", "account"),
    "Council": ("council", "submit-candidacy", "renounce-candidacy", "vote-council", "vote-motion"),
    "Treasury": ("treasury", "request-payment", "withdraw", "approve", "reject"),
}


@click.group(name="gov", cls=Group, sections=SECTIONS)
def command() -> None:
    """Take part in governance: propose, vote, elect the council and request treasury payments.

    \b
    solvent gov status                       list referenda and proposals
    solvent gov parameters                   list what governance can change
    solvent gov propose set fees.base=0.00005 --from //Alice
    solvent gov vote 0 yes 100 --from //Alice
    """


for subcommand in (propose, *OF_COUNCIL, *OF_TREASURY):
    command.add_command(subcommand)


# --- reading


@command.command()
@NODE_URL
@JSON
def status(url: str, as_json: bool) -> None:
    """List open referenda, queued proposals and the council's status."""
    with Client(url, patience=2.0) as client:
        clock = Clock(client)
        referenda = client.call("governance_referenda", 20)["items"]
        proposals, council = client.call("governance_proposals"), client.call("governance_council")
    running = [referendum for referendum in referenda if referendum["status"] in ("voting", "passed")]
    if as_json:
        print_json({**clock.status, "referenda": running, "waiting": proposals, "council": council})
        return
    for referendum in running:
        print_referendum(clock, referendum)
    if not running:
        say("No referendum is open")
    for rank, proposal in enumerate(proposals):
        print_proposal(clock, proposal, rank)
    members = sum(candidate["isMember"] for candidate in council["accounts"])
    say(f"Council: {members} of {council['seats']} seats taken, next election {clock.until(council['termEnd'])}")
    if council["motions"]:
        say(f"  Open motions: {len(council['motions'])}; see solvent gov council")


@command.command()
@NODE_URL
@JSON
@NUMBER
def show(url: str, as_json: bool, number: int) -> None:
    """Show referendum NUMBER: its proposal, tally and threshold."""
    with Client(url, patience=2.0) as client:
        clock, referendum = Clock(client), client.call("governance_referendum", number)
    if referendum is None:
        fail(f"there is no referendum {number}; solvent gov status lists the open ones")
    if as_json:
        print_json(referendum)
    else:
        print_referendum(clock, referendum)


@command.command()
@NODE_URL
@JSON
def parameters(url: str, as_json: bool) -> None:
    """List the parameters that governance can change, with their ranges."""
    with Client(url, patience=2.0) as client:
        bounds = client.call("governance_parameters")
    if as_json:
        print_json(bounds)
        return
    rows = [
        (
            f"{parameter['group']}.{parameter['name']}",
            parameter["shown"],
            show_bound(parameter, "lowest"),
            show_bound(parameter, "highest"),
            parameter["words"],
        )
        for parameter in bounds
    ]
    print_table("", ("parameter", ">value", ">minimum", ">maximum", "description"), rows)


@command.command()
@NODE_URL
@JSON
@click.argument("account", type=ACCOUNT)
def account(url: str, as_json: bool, account: bytes) -> None:
    """Show ACCOUNT's votes, delegation and locks."""
    with Client(url, patience=2.0) as client:
        voter = client.call("governance_voter", to_ss58(account))
        if as_json:
            print_json(voter)
        else:
            print_voter(client, voter)


# --- voting


@command.command()
@tx_options
@NUMBER
def second(options: TxOptions, number: int) -> None:
    """Second proposal NUMBER with the same deposit as its proposer's."""
    if options.send("democracy", democracy.Back(number), f"a deposit for proposal {number}"):
        with Client(options.url, patience=2.0) as client:
            for rank, proposal in enumerate(client.call("governance_proposals")):
                if proposal["number"] == number:
                    print_proposal(Clock(client), proposal, rank)
        print_after_call(options)


@command.command()
@tx_options
@CONVICTION
@NUMBER
@click.argument("answer", type=click.Choice(("yes", "no")))
@click.argument("amount", type=AMOUNT)
def vote(options: TxOptions, conviction: int, number: int, answer: str, amount: int) -> None:
    """Vote in referendum NUMBER with AMOUNT SOLV, replacing any earlier vote."""
    with Client(options.url, patience=2.0) as client:
        clock = Clock(client)
    if number >= clock.status["referenda"] and clock.status["proposals"] and not options.as_json:
        launch = clock.until(clock.status["nextLaunch"])
        fail(f"referendum {number} has not started; the next one starts {launch}: see solvent gov status")
    args = democracy.Vote(number, answer == "yes", conviction, amount)
    options.send("democracy", args, f"a {answer} vote of {format_amount(amount)} in referendum {number}")
    print_after_call(options, number)


@command.command(name="remove-vote")
@tx_options
@NUMBER
def remove_vote(options: TxOptions, number: int) -> None:
    """Remove your vote from referendum NUMBER while it is open."""
    options.send("democracy", democracy.TakeBack(number), f"the removal of the vote in referendum {number}")
    print_after_call(options, number)


@command.command()
@tx_options
@CONVICTION
@click.option("--to", required=True, type=ACCOUNT, help="Delegate to this account.")
@click.argument("amount", type=AMOUNT)
def delegate(options: TxOptions, conviction: int, to: bytes, amount: int) -> None:
    """Delegate the voting power of AMOUNT SOLV to another account."""
    args = democracy.Delegate(to, conviction, amount)
    options.send("democracy", args, f"a delegation of {format_amount(amount)} to {to_ss58(to)}")
    print_after_call(options)


@command.command()
@tx_options
def undelegate(options: TxOptions) -> None:
    """End your delegation."""
    options.send("democracy", democracy.EndDelegation(), "the end of the delegation")
    print_after_call(options)


@command.command()
@tx_options
def unlock(options: TxOptions) -> None:
    """Release expired voting locks."""
    options.send("democracy", democracy.Unlock(), "the request to release expired locks")
    print_after_call(options)
