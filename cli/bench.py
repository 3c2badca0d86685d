"""``solvent bench``: measure, and say what was found; the measurements themselves are in ``bench/``."""

from __future__ import annotations

import importlib
from functools import partial
from pathlib import Path
from typing import Any

import click

from solvent.bench.report import Progress, Report, machine_line, silent
from solvent.cli.output import AMOUNT, console, fail, print_json, print_table
from solvent.runtime.pallets.system import RULES_VERSION
from solvent.runtime.releases import DIGESTS


@click.group(name="bench")
def command() -> None:
    """Measure speed, costs, equal bits, and whether honesty pays. docs/benchmarks.md has what was found."""


def bench_options(function: Any) -> Any:
    """Options that every benchmark has."""
    function = click.option("--json", "as_json", is_flag=True, help="Print JSON.")(function)
    return click.option("--quick", is_flag=True, help="End within a minute; rougher figures.")(function)


def measure(name: str, quick: bool, as_json: bool, is_long: bool = False, **options: Any) -> Report:
    """Run ``bench.<name>`` and print its report. The module is imported only now: some need PyTorch. One that
    ``is_long`` shows its progress beside JSON too, on stderr."""
    progress: Progress = silent if as_json else lambda line: console.print(line, style="dim", markup=False)
    if as_json and is_long:
        progress = partial(click.echo, err=True)
    report = importlib.import_module(f"solvent.bench.{name}").run(quick, progress, **options)
    assert isinstance(report, Report)
    if as_json:
        print_json(report.to_document())
        return report
    for table in report.tables:
        console.print()
        print_table(table.title, table.columns, table.rows)
    console.print()
    for remark in (*report.remarks, machine_line(report.machine)):
        console.print(remark, markup=False, soft_wrap=True)
    return report


@command.command()
@bench_options
@click.option("--device", type=click.Choice(["cpu", "cuda"]), default="cpu", show_default=True, help="Of our side.")
@click.option("--only", default="", metavar="WORD", help="Models with this in their names, such as ResNet or GPT-2.")
def exact(quick: bool, as_json: bool, device: str, only: str) -> None:
    """A bit-exact training step against PyTorch: time, memory, operators, and the cost of proving it."""
    from solvent.ml.exact.devices import DeviceMissing

    try:
        measure("training.exact", quick, as_json, device=device, only=only)
    except DeviceMissing as error:
        fail(str(error))


@command.command()
@bench_options
def functions(quick: bool, as_json: bool) -> None:
    """Nanoseconds for an element of exp, GELU, sigmoid and the other functions, beside PyTorch's."""
    measure("kernels.functions", quick, as_json)


@command.command()
@bench_options
def cross(quick: bool, as_json: bool) -> None:
    """The same bits from gcc, clang and zig, from every instruction set, and from emulated aarch64 and riscv64."""
    report = measure("kernels.cross", quick, as_json)
    if report.figures["equal"] < report.figures["lines"]:
        fail("not everything ran and gave equal bits: see the lines above")


@command.command()
@bench_options
@click.option("--keep", type=click.Path(file_okay=False, path_type=Path), help="Write cuda-CARD.json there, too.")
def card(quick: bool, as_json: bool, keep: Path | None) -> None:
    """An NVIDIA card: whether every kernel gives the processor's bits, and its speed beside cuBLAS. Eight minutes."""
    from solvent.bench.kernels.card import faults

    report = measure("kernels.card", quick, as_json, keep=keep)
    if report.figures["error"]:
        fail(report.figures["error"])
    if wrong := faults(report.figures):
        fail(f"not the processor's bits, see above: {', '.join(wrong)}")


@command.command()
@bench_options
def sanitize(quick: bool, as_json: bool) -> None:
    """The kernels on the tests' programs under the address, undefined-behaviour and thread sanitizers."""
    report = measure("kernels.sanitize", quick, as_json)
    if not report.figures["clean"]:
        fail("a sanitizer found something: see the lines above")


@command.command()
@bench_options
@click.option("--function", "functions", multiple=True, help="Only this one (exp, log, rsqrt, ...); repeatable.")
@click.option("--processes", type=click.IntRange(0, 256), default=0, help="Default: one for each processor.")
def exhaustive(quick: bool, as_json: bool, functions: tuple[str, ...], processes: int) -> None:
    """Every float through every function of one argument: correctly rounded, or the fixed program. Resumable."""
    from solvent.bench.kernels.exhaustive import FUNCTIONS

    unknown = [name for name in functions if name not in FUNCTIONS]
    if unknown:
        fail(f"no function is named {unknown[0]}; there are {', '.join(FUNCTIONS)}")
    report = measure("kernels.exhaustive", quick, as_json, functions=functions, processes=processes)
    wrong = [name for name, figures in report.figures.items() if figures["wrong"]]
    if wrong:
        fail(f"other bits than the definition's: {', '.join(wrong)}")


@command.command()
@bench_options
def estimates(quick: bool, as_json: bool) -> None:
    """What `task compile` says that a task takes, against what it takes."""
    measure("training.estimates", quick, as_json)


@command.command()
@bench_options
def compiling(quick: bool, as_json: bool) -> None:
    """How long `task compile` takes beside torch.export of the same models."""
    measure("training.compiling", quick, as_json)


@command.command()
@bench_options
def workloads(quick: bool, as_json: bool) -> None:
    """What 2, 4 and 8 trainers are worth beside one: loss, time, and cheats among them."""
    measure("market.workloads", quick, as_json)


@command.command()
@bench_options
def states(quick: bool, as_json: bool) -> None:
    """What is moved of a training's states, by model size: all of them, or what somebody needs."""
    measure("training.states", quick, as_json)


@command.command()
@bench_options
@click.option("--only", default="", metavar="NAME", help="A library (transformers, timm, ...), or one architecture.")
def operators(quick: bool, as_json: bool, only: str) -> None:
    """What 230 public models call of PyTorch, and how many of them can be trained. Takes most of an hour."""
    from solvent.bench.training.operators import NothingChosen

    try:
        measure("training.operators", quick, as_json, only=only)
    except NothingChosen as error:
        fail(str(error))


@command.command()
@bench_options
def disputes(quick: bool, as_json: bool) -> None:
    """Moves, bytes and chain time of a dispute, by model size."""
    measure("training.disputes", quick, as_json)


@command.command()
@bench_options
def detection(quick: bool, as_json: bool) -> None:
    """Published spoofs against plain proof-of-learning and against Solvent; how soon audits meet a cheat."""
    measure("comparison.detection", quick, as_json)


PICTURES = click.option(
    "--pictures",
    type=click.Path(file_okay=False, path_type=Path),
    help="Draw into this folder, too (takes matplotlib).",
)


@command.command()
@bench_options
@PICTURES
def protocol(quick: bool, as_json: bool, pictures: Path | None) -> None:
    """A task on a real chain, role by role, against plain PyTorch, replication and Ethereum."""
    measure("comparison.protocol", quick, as_json, pictures=pictures)


@command.command()
@bench_options
@PICTURES
def economics(quick: bool, as_json: bool, pictures: Path | None) -> None:
    """Strategic agents against the chain's rewards: whether honesty pays, and by which margin."""
    measure("market.economics", quick, as_json, pictures=pictures)


@command.command()
@bench_options
@PICTURES
@click.option("--only", type=click.Choice(["digits", "fashion", "patients"]), help="Of the samples.")
def privacy(quick: bool, as_json: bool, pictures: Path | None, only: str | None) -> None:
    """What features and mapped samples cost in accuracy, and what strangers recover of them."""
    measure("privacy.choices", quick, as_json, pictures=pictures, only=only or "")


@command.command()
@bench_options
@click.option(
    "--seed", type=click.IntRange(0), default=1, show_default=True, help="The same seed plays the same games."
)
@click.option("--minutes", type=click.FloatRange(0), default=5, show_default=True, help="For how long.")
@click.option(
    "--rules",
    type=click.Choice([str(version) for version in sorted({*DIGESTS, RULES_VERSION})]),
    default="2",
    show_default=True,
    help=f"Runtime version to play; {RULES_VERSION} is the code in runtime/.",
)
@click.option("--costs", is_flag=True, help="Only compare what an honest task takes under all versions of the rules.")
@click.option("--games", type=click.IntRange(1), help="Stop after so many games, if the time is not over before.")
@click.option(
    "--replay", default="", metavar="STRATEGY", help="Only play a finding again, and log its calls and events."
)
def profit(quick: bool, as_json: bool, rules: str, costs: bool, games: int | None, replay: str, **more: Any) -> None:
    """Search for coalitions that gain by cheating, harm honest parties or steer draws. Exits with 1 if it finds one."""
    from solvent.bench.market.profit_strategies import BadStrategy

    options = {"rules": int(rules), "costs": costs, "games": games or 0, **more}
    try:
        report = measure("market.profit", quick, as_json, is_long=not costs, strategy=replay, **options)
    except BadStrategy as error:
        raise click.BadParameter(str(error), param_hint="--replay") from None
    if report.figures["lines"]:
        fail(f"the rules of runtime version {rules} can be exploited: see the findings above")


@command.command()
@bench_options
def capacity(quick: bool, as_json: bool) -> None:
    """Tasks settled per block on an overloaded mainnet, and block import times, with 1,024 and 10,000 workers."""
    measure("network.capacity", quick, as_json)


@command.command()
@bench_options
@click.option("--seed", type=click.IntRange(0), default=1, show_default=True, help="Of who is drawn.")
def growth(quick: bool, as_json: bool, seed: int) -> None:
    """How large the chain's state becomes over 100,000 blocks of steady work, by pallet."""
    measure("market.growth", quick, as_json, seed=seed)


@command.command()
@bench_options
@click.option("--task-fee", type=AMOUNT, default="0", help="Tokens that a task pays its workers; default: 1000.")
@click.option("--validators", "count", type=click.IntRange(1), help="Active validators; default: a full set.")
@click.option("--stake", type=AMOUNT, default="0", help="Tokens that each validator stakes; default: the minimum.")
def validators(quick: bool, as_json: bool, task_fee: int, count: int | None, stake: int) -> None:
    """Validators' yearly return from task fees on mainnet, at three levels of use (runtime version 4)."""
    measure("market.validator_pay", quick, as_json, task_fee=task_fee, validators=count or 0, stake=stake)


@command.command()
@bench_options
@click.option("--write", is_flag=True, help="Put the outcomes into the table in docs/adversaries.md.")
@click.option("--only", default="", metavar="WORD", help="Those with this in their titles, such as bf16 or verifier.")
def adversaries(quick: bool, as_json: bool, write: bool, only: str) -> None:
    """Every adversary on a simulated network with honest workers: who finds it out, how soon, and what it loses."""
    measure("market.adversaries", quick, as_json, only=only, target=Path("docs/adversaries.md") if write else None)


@command.command()
@bench_options
@click.option("--picture", type=click.Path(dir_okay=False, path_type=Path), help="Draw the distances into an SVG file.")
def tolerance(quick: bool, as_json: bool, picture: Path | None) -> None:
    """Tolerant mode: how far honest training with PyTorch, and cheats, end from exact replay."""
    measure("tolerance.distances", quick, as_json, picture=picture)


@command.command()
@bench_options
def noise(quick: bool, as_json: bool) -> None:
    """Tolerant mode: whether the noise of a training's first segment, which the chain measures, tells of later ones."""
    measure("tolerance.noise", quick, as_json)


@command.command()
@bench_options
def leaps(quick: bool, as_json: bool) -> None:
    """Tolerant mode: whether audits of the largest segment meet a leap to a stolen or a nearly dead model."""
    measure("tolerance.leaps", quick, as_json)


@command.command()
@bench_options
def rpc(quick: bool, as_json: bool) -> None:
    """Calls per second by method and transport, and how soon a subscriber hears of a block."""
    measure("network.rpc", quick, as_json)


@command.command()
@bench_options
def transfers(quick: bool, as_json: bool) -> None:
    """Signed transfers per second: authored, and imported cold and warm."""
    measure("network.transfers", quick, as_json)


@command.command()
@bench_options
@click.option("--rate", type=click.IntRange(0), default=0, help="Transfers per second; default: 400, quick 100.")
@click.option("--seconds", type=click.IntRange(0), default=0, help="For how long; default: 60, quick 15.")
def network(quick: bool, as_json: bool, rate: int, seconds: int) -> None:
    """Signed transfers per second through four validators, and what one costs each node."""
    measure("network.throughput", quick, as_json, rate=rate, seconds=seconds)


@command.command()
@bench_options
@click.option("--docker", is_flag=True, help="On the containers of docker-compose.yml instead of processes.")
def recovery(quick: bool, as_json: bool, docker: bool) -> None:
    """Seconds from a healed fault (kill, pause, disconnect, restart) until finality advances on every node."""
    from solvent.bench.network.cluster import ClusterError

    try:
        measure("network.recovery", quick, as_json, docker=docker)
    except ClusterError as error:
        fail(str(error))


@command.command()
@bench_options
def upgrade(quick: bool, as_json: bool) -> None:
    """Whether containers of release 0.1.0 go over to new rules while a task is trained and one validator lags."""
    from solvent.bench.network.cluster import ClusterError

    try:
        measure("network.upgrade", quick, as_json)
    except ClusterError as error:
        fail(str(error))


@command.command()
@bench_options
def referendum(quick: bool, as_json: bool) -> None:
    """Whether people on a network of containers can vote somebody a payment, and other rules."""
    from solvent.bench.network.cluster import ClusterError

    try:
        measure("network.referendum", quick, as_json)
    except ClusterError as error:
        fail(str(error))


@command.command()
@bench_options
def sync(quick: bool, as_json: bool) -> None:
    """Empty blocks imported per second low and high on a chain, a warp, and updates of the state tree."""
    measure("network.sync", quick, as_json)


@command.command()
@bench_options
@click.option("--write", is_flag=True, help="Put what was measured into runtime/weights.py.")
@click.option("--only", default="", metavar="NAME", help="Calls and hooks whose names begin so, such as reports.")
def weights(quick: bool, as_json: bool, write: bool, only: str) -> None:
    """What each call costs in the worst case, against the committed table of weights."""
    target = Path(importlib.import_module("solvent.runtime.weights").__file__ or "") if write else None
    measure("weights.table", quick, as_json, target=target, only=only)
