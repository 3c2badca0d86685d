"""The ``solvent worker`` command group: its options, and the process that runs a role until it is told to stop."""

from __future__ import annotations

import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING, Any, NoReturn

import click

from solvent.cli.commands import Group
from solvent.cli.node_packages import refuse_windows
from solvent.cli.options import (
    IP_ADDRESS,
    JSON,
    NODE_URL,
    Devices,
    SizeType,
    combine,
    option_with_default,
)
from solvent.cli.output import ACCOUNT, AMOUNT, print_json, say
from solvent.cli.paths import UserPath
from solvent.cli.service import Service, get_log_stream
from solvent.cli.suri import read_secret, signer_option
from solvent.cli.url_options import take_url_policy, url_options
from solvent.cli.worker.check import build_check
from solvent.cli.worker.cluster import open_cluster, require_cluster_options
from solvent.cli.worker.config import read_config
from solvent.extrinsics.default_bonds import DEFAULT_BONDS, describe_default_bonds
from solvent.keys import ProxySeed, account_of
from solvent.machine.directories import data_path
from solvent.machine.resources import MAX_THREADS, count_cores, total_memory
from solvent.ml.adversaries.strategies import HONEST, SENTENCES, SILENT, STAGES
from solvent.node.signals import get_stop_signals
from solvent.runtime.errors import SolventError

if TYPE_CHECKING:
    from solvent.ml.workers.registration import Offer
    from solvent.ml.workers.service.session import Session
    from solvent.ml.workers.telemetry.event_log import EventLog


def default_work_dir() -> Path:
    """Return the default directory of workers' downloads and checkpoints."""
    return data_path("workers")


@click.group(name="worker", cls=Group)
def command() -> None:
    """Run a solver (trains), a verifier (audits) or a whistleblower (rechecks audits).

    \b
    solvent worker check --from @solver.key          check the setup, paying nothing
    solvent worker solver --from @solver.key         run with the mnemonic in solver.key
    solvent worker verifier --config verifier.toml   read options from a TOML file
    solvent worker status 5F...                      show whether it gets work, and may be switched off
    solvent worker finish                            finish the open jobs, and then stop
    solvent worker earnings 5F...                    show earnings, fees and penalties
    solvent worker leave --from @solver.key          stop taking tasks and unbond

    A worker needs a node (--url), its own key with enough SOLV for the bond and fees (--from), and a persistent folder
    (--work-dir). It can be killed at any time, and resumes when restarted with the same key and folder. See
    docs/tutorials/running-a-worker.md.
    """


SECTIONS = {
    "Account and node": ("--config", "--from", "--password-file", "--url", "--node-timeout"),
    "Market": (
        *("--price", "--bond", "--capacity", "--max-stake", "--max-window", "--speed", "--private-tasks"),
        *("--tolerant-tasks", "--no-rejoin", "--extra-segments"),
    ),
    "Resources": ("--device", "--threads", "--jobs", "--max-memory", "--max-disk", "--work-dir"),
    "Cluster": ("--cluster", "--cluster-storage", "--spread"),
    "Hosted files": ("--no-urls", "--allow-url", "--ipfs-gateway", "--s3-endpoint", "--states-url"),
    "Logs and metrics": ("--log-format", "--metrics-port", "--metrics-host"),
    "Testing a market": ("--strategy", "--silent-at", "--corrupt-step", "--corrupt-value", "--accomplice-of"),
}
SPEED = click.FloatRange(0, 1e9)
_password_file = click.option(
    "--password-file",
    type=UserPath(dir_okay=False),
    help="Read the password of a keystore key from this file. Default: prompt.",
)


_options = combine(
    url_options,
    click.option(
        "--config",
        type=UserPath(dir_okay=False),
        callback=read_config,
        is_eager=True,
        expose_value=False,
        help="Read options from this TOML file, under the same names. The command line overrides it.",
    ),
    NODE_URL,
    signer_option("Sign with this worker's account."),
    _password_file,
    click.option(
        "--device",
        default="cpu",
        show_default=True,
        type=Devices(several=True),
        metavar="cpu|cuda|cuda:N,...",
        help="Compute on the CPU or on NVIDIA GPUs: cuda is the first, and cuda:0,cuda:1 are two, numbered among those "
        "in CUDA_VISIBLE_DEVICES. Exact tasks give the same bits on all.",
    ),
    option_with_default("--threads", 1, click.IntRange(1, MAX_THREADS), "Use this many CPU cores per job."),
    click.option(
        "--jobs",
        type=click.IntRange(1, 256),
        help="Run at most this many trainings or replays at once; others wait for up to a quarter of their time. "
        "Default: one for each GPU, or cores / --threads, counting only the cores that CPU affinity and cgroups allow.",
    ),
    click.option(
        "--speed",
        type=SPEED,
        metavar="GFLOPS",
        help="Promise this speed on each job, in GFLOP/s. Large tasks name a minimum speed, and their deadlines assume "
        "it; 0 takes none of them. Default: a quarter of the measured speed, less if jobs share cores.",
    ),
    click.option(
        "--max-memory",
        type=SizeType(),
        help="Use at most this much memory for all tasks together, such as 12GiB. The worker is not drawn for a task "
        "that may need more. Default: three quarters of the machine's memory, or of the container's limit.",
    ),
    option_with_default(
        "--max-disk",
        "64GiB",
        SizeType(),
        "Use at most this much disk space for data and checkpoints; what ended tasks have left is evicted first. "
        "The worker is not drawn for a task that may need more.",
    ),
    click.option(
        "--work-dir",
        type=UserPath(file_okay=False),
        help="Keep downloads and checkpoints in this folder. Default: ~/.local/share/solvent/workers.",
    ),
    click.option("--no-urls", is_flag=True, help="Download data only from nodes, ignoring tasks' URLs."),
    click.option(
        "--metrics-port",
        type=click.IntRange(0, 65535),
        help="Serve Prometheus metrics on this port; 0 picks a free one. Default: off.",
    ),
    option_with_default(
        "--metrics-host",
        "127.0.0.1",
        IP_ADDRESS,
        "Serve metrics on the interface with this address; 0.0.0.0 or :: for all.",
    ),
    option_with_default("--log-format", "text", click.Choice(["text", "json"]), "Write logs as text or as JSON lines."),
    click.option(
        "--node-timeout",
        "patience",
        metavar="SECONDS",
        type=click.FloatRange(0),
        help="Exit if the node is unreachable for this many seconds. Default: wait indefinitely.",
    ),
)


_offer_options = combine(
    option_with_default(
        "--price",
        1,
        click.IntRange(1),
        "Ask this price, in units (10^-9 SOLV) per gas. One gas is a thousand scalar operations.",
    ),
    click.option(
        "--bond",
        type=AMOUNT,
        help="Bond this many SOLV. The bond weights the draws, covers the stakes of open jobs, and is slashed for "
        "wrong or missing work. Fines count towards it, unless they took the whole bond: raise it to replace them. "
        f"Default: the bond that the worker has, or else {describe_default_bonds()}.",
    ),
    option_with_default(
        "--capacity",
        4,
        click.IntRange(0, 64),
        "Hold this many tasks at once, from draw to settlement; a task larger than the others together "
        "may exceed it. 0 finishes the open ones and exits.",
    ),
    click.option(
        "--max-stake",
        type=AMOUNT,
        help="Stake at most this many SOLV on one job; larger jobs go to others. Default: whatever the bond covers.",
    ),
    click.option(
        "--private-tasks/--no-private-tasks",
        default=True,
        show_default=True,
        help="Accept private tasks whose allowlist includes this worker.",
    ),
    click.option(
        "--tolerant-tasks",
        is_flag=True,
        help="Also accept tolerant tasks. They lock larger stakes, and rounding errors alone can cost an honest solver "
        "its stake.",
    ),
    click.option(
        "--cluster",
        metavar="ADDRESS",
        help="Train, replay and trace disputes on the Dask cluster with this scheduler, such as tls://10.0.0.1:8786. "
        "The key stays in this process. --device, --threads and --capacity then apply to each Dask worker. Needs the "
        "extra `cluster`, and --cluster-storage.",
    ),
    click.option(
        "--cluster-storage",
        metavar="FOLDER|URL",
        help="With --cluster: pass data and states through this folder, which every machine has at the same path, or "
        "through s3://BUCKET/PREFIX.",
    ),
    click.option(
        "--max-window",
        type=click.IntRange(0),
        metavar="BLOCKS",
        help="Take no task that asks for a longer challenge window than this. The wait is paid. Default: no limit.",
    ),
    click.option(
        "--no-rejoin",
        is_flag=True,
        help="If `solvent worker leave` is used while this worker runs, idle instead of exiting, and take no new task "
        "after a restart. Also idle after `solvent worker finish`. For supervisors that restart every process, such as "
        "Docker.",
    ),
)


def _read_offer(session: Session, role: str, options: dict[str, Any]) -> Offer:
    from solvent.ml.workers.registration import Offer
    from solvent.ml.workers.service.departure import clear_departure, has_departed

    offer = Offer(
        price=options["price"],
        bond=DEFAULT_BONDS[role] if options["bond"] is None else options["bond"],
        capacity=options["capacity"],
        max_stake=options["max_stake"],
        private=options["private_tasks"],
        max_window=options["max_window"],
        tolerant=options["tolerant_tasks"],
        has_default_bond=options["bond"] is None,
    )
    if not options.get("no_rejoin"):
        clear_departure(session)
    elif has_departed(session):
        offer = replace(offer, capacity=0)
    if options["cluster"] and options["speed"] is None:
        return replace(offer, measures_speed=True)
    return replace(offer, speed=_choose_speed(session, options))


def _count_jobs(options: dict[str, Any]) -> int:
    gpus = options["device"].count("cuda")
    return int(options["jobs"] or gpus or max(1, count_cores() // options["threads"]))


def _choose_speed(session: Session, options: dict[str, Any]) -> int:
    """Return the operations per second to promise. At worst, all of a worker's tasks share its cores."""
    from solvent.ml.exact.devices import open_backend
    from solvent.ml.exact.speed import measure_speed, promise_speed
    from solvent.ml.workers.resources.gpus import Gpus

    if options["speed"] is not None:
        return int(options["speed"] * 10**9)
    gpus = list(session.compute.backends) if isinstance(session.compute, Gpus) else []
    slots = min(len(gpus), _count_jobs(options)) or _count_jobs(options)
    share = min(slots / max(options.get("capacity", 1), 1), 1)
    return promise_speed(
        share * min(measure_speed(open_backend(device, options["threads"])) for device in gpus or ["cpu"])
    )


class WorkerCommand(Service):
    """A role, whose help ends with the table of its strategies."""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the strategies and the stages of ``--silent-at``."""
        with formatter.section("Strategies"):
            formatter.write_dl(list(SENTENCES[str(self.name)].items()))
        with formatter.section("Stages for --silent-at"):
            formatter.write_text(", ".join(STAGES[str(self.name)]))


def _strategy_options(role: str) -> Callable[[Any], Any]:
    """Build the options that make a worker adversarial, for testing a market."""
    names, stages = list(SENTENCES[role]), list(STAGES[role])

    def decorate(function: Any) -> Any:
        silence = f"For testing: stop responding at this stage, with any strategy. Default for `{SILENT}`: {stages[0]}."
        function = click.option("--silent-at", type=click.Choice(stages), metavar="STAGE", help=silence)(function)
        choice = "For testing a market: play one of the strategies listed below."
        return click.option(
            "--strategy", type=click.Choice(names), default=HONEST, show_default=True, metavar="NAME", help=choice
        )(function)

    return decorate


@command.command(cls=WorkerCommand, sections=SECTIONS)
@_options
@_offer_options
@_strategy_options("solver")
@click.option(
    "--spread",
    is_flag=True,
    help="With --cluster: compute the micro-batches and packed rows of one update on several machines, with the same "
    "bits. A task that would not gain stays on one machine, and the log says why.",
)
@click.option(
    "--states-url",
    default="",
    help="Announce that you serve this worker's folder (logged at startup) at this URL. Verifiers then fetch "
    "checkpoints from it, and only models are uploaded. Never serve a folder that has held a private task.",
)
@click.option(
    "--corrupt-step",
    type=click.IntRange(0),
    default=None,
    help="For testing: corrupt this training step. Default: a step past the middle.",
)
@click.option(
    "--corrupt-value",
    type=click.IntRange(0),
    default=None,
    help="For testing: corrupt the value with this index. Default: the first layer's weight gradient.",
)
def solver(states_url: str, corrupt_step: int | None, corrupt_value: int | None, **options: Any) -> None:
    """Run a solver: accept tasks, train them, post proofs and defend them.

    The solver must accept and prove each task it is drawn for in time, or part of its bond is slashed. If it goes
    offline while it trains, it can be replaced and fined: after a day or more, or as little as ten minutes if it has
    hardly begun. On runtime version 7, minutes can always be enough. Checkpoints stay in --work-dir until the task
    ends, because any segment can be disputed until then.
    """
    from solvent.ml.adversaries.cheats import solver_strategy
    from solvent.ml.workers.solver import Solver

    strategy = solver_strategy(options["strategy"], corrupt_step, corrupt_value)

    def build(session: Session) -> Solver:
        return Solver(session, _read_offer(session, "solver", options), strategy, states_url)

    _serve("solver", options, build)


@command.command(cls=WorkerCommand, sections=SECTIONS)
@_options
@_offer_options
@_strategy_options("verifier")
@click.option(
    "--accomplice-of",
    "friend",
    type=ACCOUNT,
    help="With --strategy accomplice: pass this solver's proofs without replaying them.",
)
def verifier(friend: bytes | None, **options: Any) -> None:
    """Run a verifier: replay the trainings of solvers, and dispute mismatches.

    A late or wrong verdict costs part of the bond, and so can going offline during an audit.
    """
    from solvent.ml.adversaries.verifiers import verifier_strategy
    from solvent.ml.workers.verifier import Verifier

    if (options["strategy"] == "accomplice") != (friend is not None):
        raise click.UsageError("--strategy accomplice and --accomplice-of must be used together")
    strategy = verifier_strategy(options["strategy"], friend or b"")
    _serve("verifier", options, lambda session: Verifier(session, _read_offer(session, "verifier", options), strategy))


@command.command(cls=WorkerCommand, sections=SECTIONS)
@_options
@_strategy_options("whistleblower")
@option_with_default("--extra-segments", 1, click.IntRange(0), "Also replay this many unaudited segments per proof.")
@option_with_default(
    "--price",
    1,
    click.IntRange(0),
    "Assume this compute cost, in units (10^-9 SOLV) per gas, and skip proofs whose expected reward is lower, "
    "given the chain's rate of refuted proofs. 0 checks every proof.",
)
@click.option(
    "--private-tasks/--no-private-tasks",
    default=True,
    show_default=True,
    help="Check private tasks whose allowlist includes this account.",
)
def whistleblower(extra_segments: int, price: int, private_tasks: bool, **options: Any) -> None:
    """Run a whistleblower: recheck passed proofs, and challenge wrong ones.

    It does not register. It risks its fees and the bond of each dispute, and can win half of the solver's stake.
    """
    from solvent.ml.adversaries.whistleblowers import whistleblower_strategy
    from solvent.ml.workers.whistleblower import Whistleblower

    terms = extra_segments, price, whistleblower_strategy(options["strategy"]), private_tasks
    _serve("whistleblower", options, lambda session: Whistleblower(session, *terms, _choose_speed(session, options)))


@command.command()
@click.argument("account", type=ACCOUNT)
@NODE_URL
@JSON
def earnings(account: bytes, url: str, as_json: bool) -> None:
    """Show ACCOUNT's earnings by task and role, with fees and penalties.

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
@click.option(
    "--work-dir",
    type=UserPath(file_okay=False),
    help="Read the worker's problems from this folder, its --work-dir. Default: ~/.local/share/solvent/workers.",
)
@JSON
def status(account: bytes, url: str, as_json: bool, work_dir: Path | None = None) -> None:
    """Show whether ACCOUNT can be drawn for work, and whether its machine may be switched off.

    With open work, it shows what is at stake, and by when the machine must be back.

    Also shows its net earnings, its open tasks, why it was not drawn for recent tasks, its recent fines, and when
    unbonded SOLV can be withdrawn. On the worker's machine it also shows local problems, even without a node.
    """
    from solvent.cli.worker.obstacles import print_processes, read_processes
    from solvent.cli.worker.status import print_status, status_document
    from solvent.client import Client, ClientError

    processes = read_processes(work_dir or default_work_dir(), account)
    try:
        with Client(url) as client:
            document = status_document(client, account, processes)
    except ClientError:
        if processes and as_json:
            print_json({"processes": processes})
        elif processes:
            print_processes(processes)
        raise
    if as_json:
        print_json(document)
    else:
        print_status(document)


@command.command()
@click.option(
    "--work-dir",
    type=UserPath(file_okay=False),
    help="Tell the workers that run with this --work-dir. Default: ~/.local/share/solvent/workers.",
)
def finish(work_dir: Path | None) -> None:
    """Tell this machine's workers to take no new work, and to stop once their open work has ended.

    Their bonds stay, and they take work again when they are restarted. To withdraw a bond, use `solvent worker leave`.
    """
    from solvent.cli.worker.stopping import finish_workers

    finish_workers(work_dir or default_work_dir())


@command.command()
@signer_option("Sign with this worker's account.", allows_proxy=False)
@_password_file
@NODE_URL
def leave(suri: str, password_file: Path | None, url: str) -> None:
    """Stop taking tasks, and withdraw the bond.

    Does what is possible now, and prints what remains and when to run it again.
    """
    from solvent.cli.worker.leave import leave as take_out
    from solvent.client import Client

    secret_key = read_secret(suri, password_file)
    if isinstance(secret_key, ProxySeed):
        raise click.UsageError("a proxy cannot unbond or withdraw; give the account's own secret as --from")
    with Client(url) as client:
        steps = 0
        for step in take_out(client, secret_key, account_of(secret_key)):
            say(f"{step[0].upper()}{step[1:]}.")
            steps += 1
        if not steps:
            say("This account is not registered as a worker, and has no bond.")


command.add_command(build_check((solver, verifier, whistleblower), default_work_dir))


def _serve(role: str, options: dict[str, Any], build: Any) -> None:
    """Run a worker until it is stopped. Logs the error and exits if it cannot continue."""
    refuse_windows()
    from solvent.cli.worker.stopping import Farewell, idle_after_finishing
    from solvent.client import Client
    from solvent.ml.adversaries.silence import with_silence
    from solvent.ml.workers.migrations import migrate_folder
    from solvent.ml.workers.outage.finishing import clear_finishing
    from solvent.ml.workers.resources.limits import Limits, default_memory, hold_memory, usable_disk
    from solvent.ml.workers.service.departure import idle_while_departed
    from solvent.ml.workers.service.jobs import ThreadedJobs
    from solvent.ml.workers.service.monitor import Monitor
    from solvent.ml.workers.service.node_wait import NodeWait
    from solvent.ml.workers.service.second_copy import MachineLock
    from solvent.ml.workers.service.session import Session, claim_folder, run
    from solvent.ml.workers.service.wakeups import Notifications, WakeTimer
    from solvent.ml.workers.telemetry.event_log import EventLog
    from solvent.reads.caching import CachingClient
    from solvent.runtime.crypto import to_ss58

    require_cluster_options(options)
    stopped = _heed_signals()
    log = EventLog(role, options["log_format"] == "json", get_log_stream(sys.stdout))
    try:
        secret_key = read_secret(options["suri"], options["password_file"])
        account = to_ss58(account_of(secret_key))
        folder = (options["work_dir"] or default_work_dir()) / role / account
        _test_devices(options, folder)
        folder.mkdir(parents=True, exist_ok=True)
        threads, wake_timer = options["threads"], WakeTimer()
        jobs = ThreadedJobs(_count_jobs(options), log, wake_timer)
        limits = Limits(options["max_memory"] or default_memory(), usable_disk(folder, options["max_disk"]))
        hold_memory(limits.memory)
        cluster = open_cluster(options, f"{role}/{account}", log)
        machine_lock = MachineLock(role, account, options["url"])  # development chains share their accounts
        with claim_folder(folder), cluster.running() if cluster else nullcontext():
            clear_finishing(folder)
            client = CachingClient(Client(options["url"]))
            reach = take_url_policy(options)
            notifications = Notifications(client, jobs.wake)
            session = Session(
                client,
                secret_key,
                folder,
                log,
                jobs,
                threads,
                options["device"],
                stopped,
                limits,
                reach=None if options["no_urls"] else reach,
                wake_timer=wake_timer,
                notifications=notifications,
                cluster=cluster,
                machine_lock=machine_lock,
            )
            log.event("started", account=account, url=options["url"], folder=str(folder), jobs=jobs.limit)
            if limits.disk < options["max_disk"]:
                log.event("disk_limited", bytes=limits.disk, reason="the disk has less free space than --max-disk")
            for excess in _list_excesses(options):
                log.warn("overcommitted", reason=excess)
            worker = build(with_silence(session, role, options["strategy"], options["silent_at"] or ""))
            monitor = Monitor(session, role, client, jobs)
            if options["metrics_port"] is not None:
                from solvent.cli.worker.metrics import serve_metrics

                port = serve_metrics(session, role, options["metrics_port"], options["metrics_host"], monitor)
                log.event("metrics_served", port=port)
            farewell = Farewell(worker, role, client)
            with monitor.running(), closing(machine_lock), closing(notifications):
                # Jobs may take longer to stop than a supervisor waits, so the worker leaves the draw first.
                run(
                    worker,
                    options["patience"],
                    on_stop=farewell.begin,
                    must_wait=NodeWait(session, client, role).must_wait,
                    on_start=partial(migrate_folder, session),
                )
                farewell.end()
            if options.get("no_rejoin"):
                idle_while_departed(session)
                idle_after_finishing(session)
    except (SolventError, OSError) as error:
        _fail(error, log, stopped, bool(options.get("no_rejoin")))
    log.event("stopped")


def _fail(error: Exception, log: EventLog, stopped: Callable[[], bool], is_always_restarted: bool) -> NoReturn:
    """Log an error and exit. A second copy that would be restarted idles first, until it is told to stop."""
    from solvent.ml.workers.service.departure import POLL_SECONDS
    from solvent.ml.workers.service.second_copy import EXIT_STATUS, SecondCopy
    from solvent.ml.workers.telemetry.event_log import format_error

    log.warn("failed", error=format_error(error))
    if not isinstance(error, SecondCopy):
        sys.exit(1)
    while is_always_restarted and not stopped():
        time.sleep(POLL_SECONDS)
    sys.exit(EXIT_STATUS)


def _list_excesses(options: dict[str, Any]) -> Iterator[str]:
    """Describe the options that ask for more than this process is given."""
    if (options["max_memory"] or 0) > (memory := total_memory()):
        yield f"--max-memory is above the {memory / 2**30:.4g} GiB that this process may use, so it may be killed"
    cores, wanted = count_cores(), options["threads"] * _count_jobs(options)
    if wanted > cores and options["device"] == "cpu" and not options.get("cluster"):
        yield f"--threads and --jobs need {wanted} cores, but this process may use {cores}, so it may miss deadlines"


def _test_devices(options: dict[str, Any], folder: Path) -> None:
    """Run the self-tests. A failed GPU does not stop a worker that has a task's folder: the task may be open."""
    from solvent.ml.exact import selftest
    from solvent.ml.exact.devices import open_backend

    is_new = not options.get("cluster") and not any(folder.glob("?" * 64))
    for device in {"cpu", *(options["device"].split(",") if is_new else ())}:
        selftest.check(open_backend(device))


def _heed_signals() -> Callable[[], bool]:
    """Handle the signals that stop a worker, and return a function that reports whether one has arrived."""
    told: list[int] = []

    def stop(number: int, frame: FrameType | None) -> None:
        told.append(number)

    for number in get_stop_signals():
        signal.signal(number, stop)
    return lambda: bool(told)
