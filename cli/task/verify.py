"""``solvent task verify``: replay a task on this machine, and dispute it if it is false."""

from __future__ import annotations

import sys
from dataclasses import asdict
from functools import partial

import click

from solvent.cli.commands import Command
from solvent.cli.output import print_json, say
from solvent.cli.suri import read_secret, signer_option
from solvent.cli.task.options import CountOr, in_options, task_command, threads_option
from solvent.client import Client
from solvent.ml.submitter.run import connect


@click.command(cls=Command)
@task_command
@click.option(
    "--segments",
    type=CountOr("all"),
    default="all",
    show_default=True,
    help="Replay all segments, which needs nothing from the solver, or the initialization, the last and N - 1 random "
    "others. A withheld start state is demanded, which costs 5 % of a dispute bond if it is delivered.",
)
@signer_option(
    "Post a dispute's bond from this account. Default on a development chain: //Submitter.",
    required=False,
)
@threads_option(help="Threads for the replay.")
def verify(name: bytes, segments: int | str, suri: str | None, threads: int, url: str, as_json: bool) -> None:
    """Replay TASK on this machine, and dispute it if a root differs. The exit code is 0 only if the proof holds.

    A dispute can begin only in the challenge window; `task submit --challenge-blocks replay` asks for one that is long
    enough. If this command is interrupted, repeat it: it resumes, also in a dispute.
    """
    from solvent.ml.submitter.outputs.task_verify import verify_task
    from solvent.ml.submitter.outputs.verification import VerificationStatus

    report = partial(say, err=as_json)
    with Client(url) as client:
        if suri is None and client.call("system_chainType") != "Development":
            raise click.UsageError("--from is required, except on a development chain")
        secret_key, _ = connect(read_secret(suri) if suri else None, client)
        count = segments if isinstance(segments, int) else None  # None replays all
        try:
            with in_options():
                result = verify_task(client, secret_key, name, count, threads, report)
        except KeyboardInterrupt:
            say("", "Stopped. Repeat the command to resume; in a dispute, do so before your clock ends.", err=True)
            sys.exit(130)
    if as_json:
        amounts = {"slashed": str(result.slashed), "reward": str(result.reward)}
        print_json({"task": "0x" + name.hex(), **asdict(result), **amounts})
    else:
        say(result.summary)
    sys.exit(0 if result.outcome == VerificationStatus.CONFIRMED else 1)
