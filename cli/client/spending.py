"""``solvent gov``: the treasury's money, asking for it, and what the council says to that."""

from __future__ import annotations

import click

from solvent.cli.client.deciding import payment_of
from solvent.cli.client.governing import Clock, decide, events_of, plain
from solvent.cli.client.tx import Sending, sending_options
from solvent.cli.options import NODE_URL
from solvent.cli.output import ACCOUNT, AMOUNT, format_amount, print_json, print_table, say
from solvent.client import Client
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import council, payments

NUMBER = click.argument("number", type=click.IntRange(0))


@click.command()
@NODE_URL
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def treasury(url: str, as_json: bool) -> None:
    """What the treasury has, owes and has paid, and what people ask of it."""
    with Client(url, patience=2.0) as client:
        clock, found = Clock(client), client.call("governance_treasury")
    if as_json:
        print_json(found)
        return
    balance, owed = format_amount(int(found["balance"])), format_amount(int(found["owed"]))
    say(f"The treasury has {balance} and owes {owed}; it pays {clock.until(found['nextPayment'])}")
    if int(found["owed"]) > int(found["balance"]):
        say(f"What it lacks then it pays later; after {payments.PATIENCE} days of payment a part has lapsed")
    if found.get("councilBudget") is not None:
        say(f"Until then the council may approve {format_amount(int(found['councilBudget']))}; more needs a referendum")
    say(f"Its address is {found['account']}")
    rows = [
        (
            str(one["number"]),
            one["status"],
            format_amount(int(one["pay"]["amount"])),
            format_amount(int(one["paid"])),
            one["pay"]["to"],
            plain(one["pay"]["purpose"]),
        )
        for one in found["payments"]
    ]
    if rows:
        print_table("", (">number", "", ">amount", ">paid", "to", "for"), rows)


@click.command()
@sending_options
@click.option("--to", type=ACCOUNT, help="Who receives it; the sender if missing.")
@click.option("--for", "purpose", required=True, help="What it is for, for people to read.")
@click.option("--parts", default=1, type=click.IntRange(1, 12), help="Be paid in so many equal parts.")
@click.option("--every", default=0, type=click.IntRange(0), help="Blocks between two parts.")
@click.argument("amount", type=AMOUNT)
def ask(sending: Sending, to: bytes | None, purpose: str, parts: int, every: int, amount: int) -> None:
    """Ask the council for AMOUNT tokens of the treasury. That binds a twentieth, lost if it says no."""
    payment = payment_of(to or sending.account, purpose, amount, parts, every)
    what = f"the request for {format_amount(amount)} to {to_ss58(payment.to)}"
    for asked in events_of(sending.send("payments", payments.Ask(payment), what), payments.PaymentAsked):
        say(f"It is payment {asked.request}; the council decides by solvent gov approve {asked.request}, or reject")
        say(f"{format_amount(asked.bond)} are bound until then, and lost if it is rejected")
        with Client(sending.url, patience=2.0) as client:
            budget = client.call("governance_treasury").get("councilBudget")
        if budget is not None and amount > int(budget):
            say(f"The council may approve only {format_amount(int(budget))} more in this spend period")
            say(f"For a referendum instead: solvent gov withdraw {asked.request}, then solvent gov propose pay")


@click.command()
@sending_options
@NUMBER
def withdraw(sending: Sending, number: int) -> None:
    """Ask for payment NUMBER no more, and have the bond back. Not while the council votes on it."""
    sending.send("payments", payments.Withdraw(number), f"the withdrawal of request {number}")


@click.command()
@sending_options
@NUMBER
def approve(sending: Sending, number: int) -> None:
    """As a member of the council, move to approve payment NUMBER."""
    decide(sending, council.Move(council.ApprovePayment(number)), f"the motion to approve payment {number}")


@click.command()
@sending_options
@NUMBER
def reject(sending: Sending, number: int) -> None:
    """As a member of the council, move to reject payment NUMBER, and keep its bond."""
    decide(sending, council.Move(council.RejectPayment(number)), f"the motion to reject payment {number}")


COMMANDS = (treasury, ask, withdraw, approve, reject)
