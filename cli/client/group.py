"""``solvent group``: lists of workers that people trust with data, and how one comes to be on them."""

from __future__ import annotations

import click

from solvent.cli.client.tx import Sending, sending_options
from solvent.cli.options import NODE_URL
from solvent.cli.output import ACCOUNT, fail, print_json, print_table, say
from solvent.cli.suri import SURI_HELP, read_secret
from solvent.client import Client
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.pallets import groups

JSON = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
GROUP = click.argument("group")


@click.group(name="group")
def command() -> None:
    """Keep a list of workers that tasks can be for, or ask to be on one.

    \b
    solvent group create hospitals --from //Owner
    solvent group ask hospitals --from //Worker        a worker asks to join
    solvent group admit hospitals ADDRESS --from //Owner
    solvent task submit FILE --for hospitals --suri //Submitter
    """


@command.command()
@GROUP
@sending_options
def create(group: str, sending: Sending) -> None:
    """Begin GROUP, a name of small letters, digits, dots and hyphens; a deposit of 1 SOLV is held."""
    sending.send("groups", groups.Create(group), f"the group {group!r}")


@command.command()
@GROUP
@sending_options
def ask(group: str, sending: Sending) -> None:
    """Ask to join GROUP; a deposit of 1 SOLV is held until the answer."""
    sending.send("groups", groups.Ask(group), f"the request to join {group!r}")


@command.command()
@GROUP
@click.argument("account", type=ACCOUNT)
@sending_options
def admit(group: str, account: bytes, sending: Sending) -> None:
    """Add ACCOUNT to a GROUP of your own, asked or not."""
    sending.send("groups", groups.Admit(group, account), f"a new member of {group!r}")


@command.command()
@GROUP
@click.argument("account", type=ACCOUNT)
@sending_options
def remove(group: str, account: bytes, sending: Sending) -> None:
    """Take ACCOUNT off the list of a GROUP of your own, or turn down its request.

    Your open tasks for GROUP get other keys, but for those that ACCOUNT is auditing. Those of other submitters do when
    these follow or submit one.
    """
    sending.send("groups", groups.Remove(group, account), f"the removal from {group!r}")
    if sending.wait:
        _rekey(group, sending.seed, sending.url, sending.as_json, spares_audits=True)


@command.command()
@GROUP
@click.option("--from", "suri", required=True, metavar="SURI", help=f"Secret of the submitter, {SURI_HELP}.")
@NODE_URL
def rekey(group: str, suri: str, url: str) -> None:
    """Change the keys of all your open tasks for GROUP that somebody can read who has left it."""
    if not _rekey(group, read_secret(suri), url):
        say(f"None of your open tasks for {group!r} is to be kept from somebody who has left.")


def _rekey(group: str, seed: bytes, url: str, is_quiet: bool = False, spares_audits: bool = False) -> int:
    """Returns how many tasks a leaver could read."""
    from solvent.ml.submitter.private import change_keys, find_exposed, is_audited_by

    with Client(url, patience=2.0) as client:
        found = list(find_exposed(client, group, public_key(seed)))
        for task, leavers in found:
            if spares_audits and is_audited_by(client, task, leavers):
                told = f"keeps its keys while a leaver audits it: run `solvent group rekey {group}` when that is over"
            else:
                change_keys(client, seed, task, leavers)
                told = "has another key, for those who stay"
            if not is_quiet:
                say(f"Task 0x{task.hex()} {told}.")
    return len(found)


@command.command()
@GROUP
@sending_options
def leave(group: str, sending: Sending) -> None:
    """Leave GROUP, or ask no more to join it."""
    sending.send("groups", groups.Remove(group, sending.account), f"the goodbye to {group!r}")


@command.command()
@GROUP
@sending_options
def disband(group: str, sending: Sending) -> None:
    """End a GROUP of your own, and have the deposit back."""
    sending.send("groups", groups.Disband(group), f"the end of {group!r}")


@command.command()
@click.argument("group", required=False)
@NODE_URL
@JSON
def show(group: str | None, url: str, as_json: bool) -> None:
    """All groups, or who belongs to GROUP and who asks to."""
    with Client(url, patience=2.0) as client:
        found = dict(client.items(groups.GROUPS))
        asking = [one for one, _ in client.items(groups.REQUESTS)]
    if group is not None and group not in found:
        fail(f"no group is called {group!r}")
    documents = [
        {
            "group": name,
            "owner": to_ss58(one.owner),
            "members": [to_ss58(who) for who in one.members],
            "asking": [to_ss58(request.account) for request in asking if request.group == name],
        }
        for name, one in sorted(found.items())
        if group in (None, name)
    ]
    if as_json:
        print_json(documents)
    elif group is None:
        rows = [(one["group"], one["owner"], str(len(one["members"])), str(len(one["asking"]))) for one in documents]
        print_table("", ("group", "owner", ">members", ">ask to join"), rows)
    else:
        (one,) = documents
        say(f"{group}, kept by {one['owner']}")
        print_table(
            "",
            ("account", ""),
            [*((who, "member") for who in one["members"]), *((who, "asks to join") for who in one["asking"])],
        )
