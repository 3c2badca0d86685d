"""``solvent task disputes``: the moves and verdicts of a task's disputes."""

from __future__ import annotations

from contextlib import suppress

import click

from solvent.cli.dispute_report import DisputeRecord, dispute_document, read_disputes, show_leaf, show_moves
from solvent.cli.node_warnings import read_indexed_from
from solvent.cli.output import STDOUT, Styled, print_json, say, show_amount, warn
from solvent.cli.task.options import task_command
from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets.disputes import OLDEST

PAGE = 100


@click.command()
@task_command
def disputes(name: bytes, url: str, as_json: bool) -> None:
    """Show every move of TASK's disputes, and the scalar operation that decided each."""
    with Client(url) as client:
        slashes = take_snapshot(client, name).task.slashes
        records = read_disputes(client, name)
        pruned = _describe_pruned(client, name)
    if pruned:
        warn(pruned)
    if as_json:
        documents = []
        for record in records:
            loser_slashes = [slash for slash in slashes if slash.account == record.loser]
            documents.append(dispute_document(record, loser_slashes, {}))
        print_json(documents)
        return
    if not records and not pruned:
        say("This task has no disputes.")
    for record in records:
        _show_dispute(record)


def _describe_pruned(client: Client, task_id: bytes) -> str:
    """Return a warning if the state lacks some of a task's disputes, or may; otherwise an empty string."""
    oldest = client.read(OLDEST)
    if not oldest:
        return ""
    with suppress(RpcFailed):  # the node keeps no index
        page = client.call("disputes_list", None, "0x" + task_id.hex(), PAGE)
        numbers = ", ".join(str(item["dispute"]) for item in reversed(page["items"]) if item["dispute"] < oldest)
        if numbers:
            return f"the chain has pruned disputes of this task ({numbers}); see solvent query dispute NUMBER"
        if page["next"] is None and not read_indexed_from(page):
            return ""
    return (
        "the chain prunes old disputes, and this node cannot tell whether the task had any; use the --url of one with "
        "an index of the full history"
    )


def _show_dispute(record: DisputeRecord) -> None:
    dispute = record.dispute
    verdict = record.verdict
    status = dispute.status.replace("_", " ")
    say((Styled(f"Dispute {record.number}", "bold"), f" about segment {dispute.segment}, {status}"))
    for party, account in (("challenger", dispute.challenger), ("defender", dispute.defender)):
        turn = ", to move" if dispute.waits_for == party else ""
        say(f"  {party:<10} {to_ss58(account)}{turn}")
    show_moves(STDOUT, record, {})
    if verdict is not None:
        if verdict.evidence.opcode:
            show_leaf(STDOUT, verdict.evidence, ("the defender", "the challenger"))
        say(f"The {verdict.winner} won: {verdict.reason.replace('_', ' ')}. Reward {show_amount(record.reward)}.")
