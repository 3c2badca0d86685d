"""``solvent worker``: run one of the three worker roles against a node, until Ctrl-C or SIGTERM; see what it earned."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING, Any

import click

from solvent.cli.options import NODE_URL, SizeType, combine
from solvent.cli.output import ACCOUNT, AMOUNT, print_json, say
from solvent.cli.suri import SURI_HELP, read_secret
from solvent.cli.url_options import take_reach, url_options
from solvent.cli.worker.check import build_check
from solvent.cli.worker.config import read_config
from solvent.ml.adversaries.strategies import HONEST, SENTENCES, SILENT, STAGES
from solvent.places import data_path
from solvent.runtime.crypto import public_key

if TYPE_CHECKING:
    from solvent.ml.workers.registration import Offer


def default_work_dir() -> Path:
    """Where workers keep downloads and checkpoints unless told otherwise."""
    return data_path("workers")


@click.group(name="worker")
def command() -> None:
    """Earn by training (solver), by checking (verifier), or by checking the checkers (whistleblower).

    \b
    solvent worker check --suri @solver.key               whether all is ready for that, before anything is paid
    solvent worker solver --suri @solver.key              with the mnemonic in solver.key
    solvent worker verifier --config verifier.toml        every option may stand in a TOML file
    solvent worker status 5F...                           whether it gets work, why not, and what it kept
    solvent worker earnings 5F...                         what every task brought, fees, and penalties
    solvent worker leave --suri @solver.key               no more tasks, and the bond back

    A worker needs a node to talk to (--url), a key of its own with a few tokens for its bond and fees (--suri), and a
    folder that survives a restart (--work-dir). It may be killed at any moment: started again with the same key and
    folder, it goes on where it was. docs/running-a-worker.md tells the whole story.
    """


_password_file = click.option(
    "--password-file",
    type=click.Path(dir_okay=False, path_type=Path),
    help="File with the password of a key in the keystore; asked for when missing.",
)


_options = combine(
    url_options,
    click.option(
        "--config",
        type=click.Path(dir_okay=False, path_type=Path),
        callback=read_config,
        is_eager=True,
        expose_value=False,
        help="TOML file with any of these options under the same names; those given here win.",
    ),
    NODE_URL,
    click.option("--suri", required=True, help=f"Secret of the worker's account, {SURI_HELP}."),
    _password_file,
    click.option(
        "--device",
        default="cpu",
        show_default=True,
        type=click.Choice(["cpu", "cuda"]),
        help="What computes; exact results are the same bits on every device.",
    ),
    click.option("--threads", default=1, show_default=True, type=click.IntRange(1, 256), help="Cores for each job."),
    click.option(
        "--jobs",
        type=click.IntRange(1, 256),
        help="Trainings or replays at a time; the others wait. Default: cores / --threads.",
    ),
    click.option(
        "--max-memory",
        type=SizeType(),
        help="Most memory for all tasks together, as in 12GiB. It is not drawn for a task that may need more. "
        "Default: three quarters of the machine's.",
    ),
    click.option(
        "--max-disk",
        default="64GiB",
        show_default=True,
        type=SizeType(),
        help="Most disk space for data and checkpoints, if the disk has that much; what is left of settled tasks goes "
        "first. It is not drawn for a task that may need more.",
    ),
    click.option(
        "--work-dir",
        type=click.Path(file_okay=False, path_type=Path),
        help="Downloads and checkpoints. Default: ~/.local/share/solvent/workers.",
    ),
    click.option("--no-urls", is_flag=True, help="Take data from nodes only, whatever URLs tasks name."),
    click.option("--metrics-port", type=click.IntRange(0, 65535), help="Serve Prometheus metrics at 127.0.0.1."),
    click.option("--log-format", type=click.Choice(["text", "json"]), default="text", show_default=True),
    click.option(
        "--patience",
        type=click.FloatRange(0),
        help="Seconds after which a node that stays away ends the worker; without, it waits for ever.",
    ),
)


_offer_options = combine(
    click.option(
        "--price",
        default=1,
        show_default=True,
        type=click.IntRange(1),
        help="Units (10^-9 SOLV) for a unit of gas, which is a thousand scalar operations.",
    ),
    click.option(
        "--bond",
        default="1000",
        show_default=True,
        type=AMOUNT,
        help="Tokens to stake: they weigh in draws, back the jobs at hand, and pay for wrong or missing work.",
    ),
    click.option(
        "--capacity",
        default=4,
        show_default=True,
        type=click.IntRange(0, 64),
        help="Tasks held at a time, from the draw to the settlement. 0 finishes those at hand, and ends.",
    ),
    click.option(
        "--max-stake",
        type=AMOUNT,
        help="Most tokens to stake on one job; larger jobs go to others. Default: whatever the bond covers.",
    ),
    click.option(
        "--private-tasks/--no-private-tasks",
        default=True,
        show_default=True,
        help="Whether to take private tasks that name this worker.",
    ),
)


def _read_offer(options: dict[str, Any]) -> Offer:
    from solvent.ml.workers.registration import Offer

    return Offer(*(options[name] for name in ("price", "bond", "capacity", "max_stake", "private_tasks")))


class WorkerCommand(click.Command):
    """A role, whose help ends with the table of its strategies."""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Name and sentence of each."""
        with formatter.section("Strategies"):
            formatter.write_dl(list(SENTENCES[str(self.name)].items()))
        with formatter.section("Stages at which an adversary may fall silent"):
            formatter.write_text(", ".join(STAGES[str(self.name)]))


def _strategy_options(role: str) -> Callable[[Any], Any]:
    """What makes an adversary of a worker, to test a market with."""
    names, stages = list(SENTENCES[role]), list(STAGES[role])

    def decorate(function: Any) -> Any:
        silence = f"Fall silent there, whatever the strategy; `{SILENT}` does so at {stages[0]} unless told otherwise."
        function = click.option("--silent-at", type=click.Choice(stages), metavar="STAGE", help=silence)(function)
        choice = "An adversary to test a market with: one of those below."
        return click.option(
            "--strategy", type=click.Choice(names), default=HONEST, show_default=True, metavar="NAME", help=choice
        )(function)

    return decorate


@command.command(cls=WorkerCommand)
@_options
@_offer_options
@_strategy_options("solver")
@click.option(
    "--states-url",
    default="",
    help="Where you serve this worker's folder (the one it names when it starts). Verifiers then fetch checkpoints "
    "from there, and only models are uploaded.",
)
@click.option("--corrupt-step", type=click.IntRange(0), default=None, help="Step to break; default: past the middle.")
@click.option("--corrupt-value", type=click.IntRange(0), default=None, help="Value to break; default: the first "
              "layer's weight gradient.")  # fmt: skip
def solver(states_url: str, corrupt_step: int | None, corrupt_value: int | None, **options: Any) -> None:
    """Accept tasks, train them, register proofs and defend them.

    A task that is drawn for this worker must be accepted and proved in time, else part of its bond is lost. Checkpoints
    stay in --work-dir until the task is over, because any segment may be disputed until then.
    """
    from solvent.ml.adversaries.cheats import solver_strategy
    from solvent.ml.workers.solver import Solver

    offer, strategy = _read_offer(options), solver_strategy(options["strategy"], corrupt_step, corrupt_value)
    _serve("solver", options, lambda session: Solver(session, offer, strategy, states_url))


@command.command(cls=WorkerCommand)
@_options
@_offer_options
@_strategy_options("verifier")
@click.option("--friend", type=ACCOUNT, help="The solver whose proofs an `accomplice` passes unseen.")
def verifier(friend: bytes | None, **options: Any) -> None:
    """Replay randomly drawn segments of other people's work, and dispute what differs.

    A verdict that comes too late costs part of the bond, and so does one that is wrong.
    """
    from solvent.ml.adversaries.verifiers import verifier_strategy
    from solvent.ml.workers.verifier import Verifier

    if (options["strategy"] == "accomplice") != (friend is not None):
        raise click.UsageError("--strategy accomplice and --friend go together")
    offer, strategy = _read_offer(options), verifier_strategy(options["strategy"], friend or b"")
    _serve("verifier", options, lambda session: Verifier(session, offer, strategy))


@command.command(cls=WorkerCommand)
@_options
@_strategy_options("whistleblower")
@click.option(
    "--extra-segments",
    default=1,
    show_default=True,
    type=click.IntRange(0),
    help="Unaudited segments to re-run as well.",
)
@click.option(
    "--price",
    default=1,
    show_default=True,
    type=click.IntRange(0),
    help="What a unit of gas costs you, in units (10^-9 SOLV): proofs are left alone whose check is not expected to "
    "bring more, by how many have proved false on this chain. 0 checks everything.",
)
def whistleblower(extra_segments: int, price: int, **options: Any) -> None:
    """Re-run what verifiers passed, and challenge what they should not have.

    It registers for nothing: the bond of a dispute is all that it stakes, and half of the solver's lock what it wins.
    """
    from solvent.ml.adversaries.whistleblowers import whistleblower_strategy
    from solvent.ml.workers.whistleblower import Whistleblower

    strategy = whistleblower_strategy(options["strategy"])
    _serve("whistleblower", options, lambda session: Whistleblower(session, extra_segments, price, strategy))


@command.command()
@click.argument("account", type=ACCOUNT)
@NODE_URL
@click.option("--json", "as_json", is_flag=True, help="One JSON document instead of tables.")
def earnings(account: bytes, url: str, as_json: bool) -> None:
    """What ACCOUNT earned by task and by role, paid in fees, lost in penalties, and kept.

    ACCOUNT is an address or a development account such as //Solver. The node must keep an index, as `solvent dev` and
    full nodes do.
    """
    from solvent.cli.worker.earnings import collect_earnings, print_earnings
    from solvent.client import Client

    with Client(url) as client:
        report = collect_earnings(client, account)
    if as_json:
        print_json(report.document())
    else:
        print_earnings(report)


@command.command()
@click.argument("account", type=ACCOUNT)
@NODE_URL
@click.option("--json", "as_json", is_flag=True, help="One JSON document instead of text.")
def status(account: bytes, url: str, as_json: bool) -> None:
    """Whether ACCOUNT can be drawn for work, why not, and what it kept.

    It also says why the latest tasks are not its own, what the account is on, and when bonded money is free.
    """
    from solvent.cli.worker.status import print_status, status_document
    from solvent.client import Client

    with Client(url) as client:
        document = status_document(client, account)
    if as_json:
        print_json(document)
    else:
        print_status(document)


@command.command()
@click.option("--suri", required=True, help=f"Secret of the worker's account, {SURI_HELP}.")
@_password_file
@NODE_URL
def leave(suri: str, password_file: Path | None, url: str) -> None:
    """Stop working for good: take no more tasks, and take the bond out.

    It does what is possible now, and says what remains and when: call it again then.
    """
    from solvent.cli.worker.leaving import leave as take_out
    from solvent.client import Client

    seed = read_secret(suri, password_file)
    with Client(url) as client:
        steps = 0
        for step in take_out(client, seed, public_key(seed)):
            say(f"{step[0].upper()}{step[1:]}.")
            steps += 1
        if not steps:
            say("This account is registered for nothing, and no bond of it is held.")


command.add_command(build_check((solver, verifier, whistleblower), default_work_dir))


def _serve(role: str, options: dict[str, Any], build: Any) -> None:
    """Run a worker until it is told to stop; a clear message and exit code 1 when it cannot go on."""
    from solvent.client import Client, NodeUnreachable
    from solvent.ml.adversaries.silence import with_silence
    from solvent.ml.exact.devices import open_backend
    from solvent.ml.workers.common.jobs import ThreadedJobs
    from solvent.ml.workers.common.journal import Journal
    from solvent.ml.workers.common.limits import Limits, hold_memory, usable_disk
    from solvent.ml.workers.common.session import Session, claim_folder, run
    from solvent.ml.workers.common.waking import News, Waking
    from solvent.runtime.crypto import public_key, to_ss58
    from solvent.runtime.errors import SolventError

    stopped = _heed_signals()
    journal = Journal(role, options["log_format"] == "json")
    try:
        seed = read_secret(options["suri"], options["password_file"])
        open_backend(options["device"])
        account = to_ss58(public_key(seed))
        folder = (options["work_dir"] or default_work_dir()) / role / account
        folder.mkdir(parents=True, exist_ok=True)
        threads, waking = options["threads"], Waking()
        jobs = ThreadedJobs(options["jobs"] or max(1, (os.cpu_count() or 1) // threads), journal, waking)
        limits = Limits(options["max_memory"] or _usable_memory(), usable_disk(folder, options["max_disk"]))
        hold_memory(limits.memory)
        with claim_folder(folder):
            client = Client(options["url"])
            reach = take_reach(options)
            session = Session(
                client, seed, folder, journal, jobs, threads, options["device"], stopped, limits,
                reach=None if options["no_urls"] else reach, waking=waking, news=News(client, jobs.ring),
            )  # fmt: skip
            journal.event("started", account=account, url=options["url"], folder=str(folder), jobs=jobs.limit)
            if limits.disk < options["max_disk"]:
                journal.event("disk_limited", bytes=limits.disk, reason="the disk has less room than --max-disk")
            worker = build(with_silence(session, role, options["strategy"], options["silent_at"] or ""))
            if options["metrics_port"] is not None:
                from solvent.cli.worker.metrics import serve_metrics

                journal.event("metrics_served", port=serve_metrics(session, role, options["metrics_port"]))
            run(worker, options["patience"])
            try:
                worker.leave()
            except NodeUnreachable as error:
                journal.warn("left_unannounced", error=str(error))
    except (SolventError, OSError) as error:
        journal.warn("failed", error=f"{type(error).__name__}: {error}")
        sys.exit(1)
    journal.event("stopped")


def _heed_signals() -> Callable[[], bool]:
    """What says from now on whether this process was told to stop, by Ctrl-C or SIGTERM."""
    told: list[int] = []

    def stop(number: int, frame: FrameType | None) -> None:
        told.append(number)

    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGINT, stop)
    return lambda: bool(told)


def _usable_memory() -> int:
    """Three quarters of the machine's memory."""
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") // 4 * 3
