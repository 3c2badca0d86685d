"""``solvent gov`` commands for the treasury: show it, request payments, and approve or reject them."""

from __future__ import annotations

import click

from solvent.cli.client.gov_output import Clock, decide, events_of
from solvent.cli.client.gov_propose import payment_of, payment_options
from solvent.cli.client.tx import TxOptions, tx_options
from solvent.cli.commands import Command
from solvent.cli.options import JSON, NODE_URL
from solvent.cli.output import ACCOUNT, AMOUNT, format_amount, print_json, print_table, say, show_amount
from solvent.client import Client
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import council, payments

NUMBER = click.argument("number", type=click.IntRange(0))


@click.command()
@NODE_URL
@JSON
def treasury(url: str, as_json: bool) -> None:
    """Show the treasury's balance, obligations and payment requests."""
    with Client(url, patience=2.0) as client:
        clock = Clock(client)
        document = client.call("governance_treasury")
    if as_json:
        print_json(document)
        return
    balance = format_amount(int(document["balance"]))
    owed = format_amount(int(document["owed"]))
    say(f"The treasury has {balance} and owes {owed}; next payout {clock.until(document['nextPayment'])}")
    if int(document["owed"]) > int(document["balance"]):
        say(f"Any shortfall is paid later; an installment lapses after {payments.PATIENCE} missed payouts")
    if document["councilBudget"] is not None:
        say(
            f"Until then the council may approve {show_amount(int(document['councilBudget']), 'down')}; more needs a "
            "referendum"
        )
    say(f"Its address is {document['account']}")
    rows = [
        (
            str(payment["number"]),
            payment["status"],
            format_amount(int(payment["pay"]["amount"])),
            show_amount(int(payment["paid"])),
            payment["pay"]["to"],
            payment["pay"]["purpose"],
        )
        for payment in document["payments"]
    ]
    if rows:
        print_table("", (">number", "status", ">amount", ">paid", "to", "for"), rows)


@click.command(name="request-payment", cls=Command)
@tx_options
@click.option("--to", type=ACCOUNT, help="Pay this account. Default: the sender.")
@payment_options
@click.argument("amount", type=AMOUNT)
def request_payment(options: TxOptions, to: bytes | None, purpose: str, parts: int, every: int, amount: int) -> None:
    """Request a treasury payment of AMOUNT SOLV from the council.

    This holds a bond (by default 5% of AMOUNT, with a minimum), which is lost if the council rejects the request.
    """
    payment = payment_of(to or options.account, purpose, amount, parts, every)
    what = f"the request for {format_amount(amount)} to {to_ss58(payment.to)}"
    for event in events_of(options.send("payments", payments.Ask(payment), what), payments.PaymentAsked):
        say(f"Created request {event.request}; the council decides with solvent gov approve {event.request}, or reject")
        say(f"A bond of {format_amount(event.bond)} is held until then, and lost if it is rejected")
        with Client(options.url, patience=2.0) as client:
            budget = client.call("governance_treasury")["councilBudget"]
        if budget is not None and amount > int(budget):
            say(f"The council may approve only {show_amount(int(budget), 'down')} more in this spend period")
            say(f"For a referendum instead: solvent gov withdraw {event.request}, then solvent gov propose pay")


@click.command()
@tx_options
@NUMBER
def withdraw(options: TxOptions, number: int) -> None:
    """Withdraw payment request NUMBER and get the bond back.

    This is not possible while the council votes on it.
    """
    options.send("payments", payments.Withdraw(number), f"the withdrawal of request {number}")


@click.command()
@tx_options
@NUMBER
def approve(options: TxOptions, number: int) -> None:
    """Move to approve payment request NUMBER (council members only)."""
    decide(options, council.Move(council.ApprovePayment(number)), f"the motion to approve payment {number}")


@click.command()
@tx_options
@NUMBER
def reject(options: TxOptions, number: int) -> None:
    """Move to reject payment request NUMBER and slash its bond (council members only)."""
    decide(options, council.Move(council.RejectPayment(number)), f"the motion to reject payment {number}")


COMMANDS = (treasury, request_payment, withdraw, approve, reject)
