"""``solvent group``: manage groups, the on-chain allowlists of workers for private tasks."""

from __future__ import annotations

import click

from solvent.cli.client.tx import TxOptions, tx_options
from solvent.cli.commands import Group
from solvent.cli.options import JSON, NODE_URL
from solvent.cli.output import ACCOUNT, fail, print_json, print_table, say
from solvent.cli.suri import read_secret, signer_option
from solvent.client import Client
from solvent.keys import account_of
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import groups

GROUP = click.argument("group")


@click.group(name="group", cls=Group)
def command() -> None:
    """Manage groups: allowlists of workers for private tasks.

    \b
    solvent group create hospitals --from //Owner
    solvent group join hospitals --from //Worker       a worker asks to join
    solvent group add hospitals ADDRESS --from //Owner
    solvent task submit FILE --for hospitals --from //Submitter
    """


@command.command()
@GROUP
@tx_options
def create(group: str, options: TxOptions) -> None:
    """Create GROUP, for a deposit of 1 SOLV.

    A name consists of lowercase letters, digits, dots and hyphens.
    """
    options.send("groups", groups.Create(group), f"the group {group!r}")


@command.command()
@GROUP
@tx_options
def join(group: str, options: TxOptions) -> None:
    """Request to join GROUP. A deposit of 1 SOLV is held until the owner decides."""
    options.send("groups", groups.Ask(group), f"the request to join {group!r}")


@command.command()
@GROUP
@click.argument("account", type=ACCOUNT)
@tx_options
def add(group: str, account: bytes, options: TxOptions) -> None:
    """Add ACCOUNT to a GROUP that you own, with or without its request."""
    options.send("groups", groups.Admit(group, account), f"a new member of {group!r}")


@command.command()
@GROUP
@click.argument("account", type=ACCOUNT)
@tx_options
def remove(group: str, account: bytes, options: TxOptions) -> None:
    """Remove ACCOUNT from a GROUP that you own, or reject its request.

    Your open tasks for GROUP get new keys, except those that ACCOUNT is auditing. Other submitters' tasks get new keys
    when those submitters next follow or submit a task.
    """
    options.send("groups", groups.Remove(group, account), f"the removal from {group!r}")
    if options.wait:
        _rekey(group, options.secret_key, options.url, options.as_json, spares_audits=True)


@command.command()
@GROUP
@signer_option("Sign with the tasks' submitter.")
@NODE_URL
def rekey(group: str, suri: str, url: str) -> None:
    """Rotate the keys of your open tasks for GROUP that a former member can read."""
    if not _rekey(group, read_secret(suri), url):
        say(f"None of your open tasks for {group!r} is readable by a former member.")


def _rekey(group: str, secret_key: bytes, url: str, is_quiet: bool = False, spares_audits: bool = False) -> int:
    """Rotate the keys of tasks that a former member can read, and return how many such tasks there are.

    If a task's rotation fails for good, rotate the others and then exit with 1.
    """
    from solvent.ml.submitter.retry import is_transient
    from solvent.ml.submitter.tasks.key_rotation import change_keys, find_exposed, find_without_workers, is_audited_by

    failures: list[str] = []
    with Client(url, patience=2.0) as client:
        exposed = list(find_exposed(client, group, account_of(secret_key)))
        for task, leavers in exposed:
            if spares_audits and is_audited_by(client, task, leavers):
                note = f"keeps its keys while a former member audits it: run `solvent group rekey {group}` afterwards"
            else:
                try:
                    change_keys(client, secret_key, task, leavers)
                except SolventError as error:
                    if is_transient(error):
                        raise
                    failures.append(f"Task 0x{task.hex()}: {error}")
                    continue
                note = "has a new key for the remaining members"
            if not is_quiet:
                say(f"Task 0x{task.hex()} {note}.")
        deserted = list(find_without_workers(client, group, account_of(secret_key)))
    if not is_quiet:
        for task in deserted:
            say(
                f"Former members can still read task 0x{task.hex()}: all its workers have left, so it keeps its keys. "
                "If its training has not started, withdraw it with `solvent task cancel`."
            )
    if failures:
        fail("the key rotation failed for these tasks, so former members can still read them", *failures)
    return len(exposed) + len(deserted)


@command.command()
@GROUP
@tx_options
def leave(group: str, options: TxOptions) -> None:
    """Leave GROUP, or withdraw your request to join it."""
    options.send("groups", groups.Remove(group, options.account), f"the request to leave {group!r}")


@command.command()
@GROUP
@tx_options
def delete(group: str, options: TxOptions) -> None:
    """Delete a GROUP that you own, and get the deposit back.

    Anybody can then take its name, and read what is submitted for it from a machine that has not recorded you as its
    owner. While a script may still name GROUP, remove its members instead.
    """
    options.send("groups", groups.Disband(group), f"the deletion of {group!r}")


@command.command()
@click.argument("group", required=False)
@NODE_URL
@JSON
def show(group: str | None, url: str, as_json: bool) -> None:
    """List all groups, or the members and join requests of GROUP."""
    with Client(url, patience=2.0) as client:
        all_groups = dict(client.items(groups.GROUPS))
        requests = [request_key for request_key, _ in client.items(groups.REQUESTS)]
    if group is not None and group not in all_groups:
        fail(f"there is no group {group!r}; solvent group show lists all")
    documents = [
        {
            "group": name,
            "owner": to_ss58(record.owner),
            "members": [to_ss58(who) for who in record.members],
            "asking": [to_ss58(request.account) for request in requests if request.group == name],
        }
        for name, record in sorted(all_groups.items())
        if group in (None, name)
    ]
    if as_json:
        print_json(documents)
    elif group is None:
        rows = [
            (entry["group"], entry["owner"], str(len(entry["members"])), str(len(entry["asking"])))
            for entry in documents
        ]
        print_table("", ("group", "owner", ">members", ">requests"), rows)
    else:
        (entry,) = documents
        say(f"{group}, owned by {entry['owner']}")
        print_table(
            "",
            ("account", ""),
            [*((who, "member") for who in entry["members"]), *((who, "asks to join") for who in entry["asking"])],
        )
