"""``solvent gov`` commands for the council: candidacy, elections and votes on motions."""

from __future__ import annotations

import click

from solvent.cli.client.gov_output import Clock, decide, print_after_call, print_motion
from solvent.cli.client.tx import TxOptions, tx_options
from solvent.cli.options import JSON, NODE_URL
from solvent.cli.output import ACCOUNT, AMOUNT, fail, print_json, print_table, say, show_amount
from solvent.client import Client
from solvent.runtime.pallets import council as pallet


@click.command()
@NODE_URL
@JSON
def council(url: str, as_json: bool) -> None:
    """Show the council's members, candidates and open motions."""
    with Client(url, patience=2.0) as client:
        clock = Clock(client)
        document = client.call("governance_council")
    if as_json:
        print_json(document)
        return
    ranks = {account: f"runner-up {rank}" for rank, account in enumerate(document["runnersUp"], 1)}
    rows = [
        (
            entry["account"],
            show_amount(int(entry["support"])),
            "member" if entry["isMember"] else ranks.get(entry["account"], ""),
            "candidate" if entry["isCandidate"] else "",
        )
        for entry in document["accounts"]
    ]
    say(f"The council has {document['seats']} seats; next election {clock.until(document['termEnd'])}")
    if int(document.get("leastSupport", 0)):
        say(f"A seat needs a support of {show_amount(int(document['leastSupport']), 'up')}")
    if rows:
        print_table("", ("account", ">support", "", ""), rows)
    else:
        say("No members or candidates yet; become a candidate with solvent gov submit-candidacy")
    with Client(url, patience=2.0) as client:
        for motion in document["motions"]:
            print_motion(client, motion)


@click.command(name="submit-candidacy")
@tx_options
def submit_candidacy(options: TxOptions) -> None:
    """Become a candidate in every council election until you renounce that."""
    options.send("council", pallet.Stand(), "the candidacy")
    print_after_call(options)


@click.command(name="renounce-candidacy")
@tx_options
def renounce_candidacy(options: TxOptions) -> None:
    """Withdraw your candidacy and leave the council."""
    options.send("council", pallet.Retire(), "the withdrawal of the candidacy")
    print_after_call(options)


@click.command(name="vote-council")
@tx_options
@click.option(
    "--amount", type=AMOUNT, default="0", help="Back the ballot with this many SOLV. Required with CANDIDATES."
)
@click.argument("names", metavar="[CANDIDATES]...", nargs=-1, type=ACCOUNT)
def vote_council(options: TxOptions, amount: int, names: tuple[bytes, ...]) -> None:
    """Vote for up to 16 CANDIDATES for the council; without any, withdraw the ballot.

    The amount is split equally among the candidates, and tokens that counted in an election stay locked for the term.
    """
    if bool(names) != bool(amount):
        fail("a ballot needs both candidates and --amount, as in solvent gov vote-council --amount 100 //Alice //Bob")
    what = f"a ballot for {len(names)} candidate(s)" if names else "the withdrawal of the ballot"
    options.send("council", pallet.Elect(names, amount), what)
    print_after_call(options)


@click.command(name="vote-motion")
@tx_options
@click.argument("number", type=click.IntRange(0))
@click.argument("answer", type=click.Choice(("yes", "no")))
def vote_motion(options: TxOptions, number: int, answer: str) -> None:
    """Vote on council motion NUMBER (members only)."""
    decide(options, pallet.Speak(number, answer == "yes"), f"a {answer} to motion {number}")


COMMANDS = (council, submit_candidacy, renounce_candidacy, vote_council, vote_motion)
