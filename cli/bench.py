"""``solvent bench``: run a benchmark from ``bench/`` and print its report."""

from __future__ import annotations

import importlib
import signal
from functools import partial
from pathlib import Path
from typing import Any

import click

from solvent.bench.report import Progress, Report, machine_line, silent
from solvent.cli.commands import Group
from solvent.cli.options import JSON, option_with_default
from solvent.cli.output import AMOUNT, Styled, fail, print_json, print_table, say
from solvent.cli.paths import UserPath
from solvent.runtime.pallets.system import RULES_VERSION
from solvent.runtime.releases import DIGESTS

SECTIONS = {
    "Training": (
        *("local", "exact", "finetune", "large", "int8", "evaluation", "padding", "operators"),
        *("workloads", "spread", "privacy", "record", "rollouts"),
    ),
    "Kernels": ("functions", "cross", "exhaustive", "sanitize", "gpu"),
    "Verification": ("protocol", "audit", "disputes", "detection", "tolerance", "noise", "leaps"),
    "Incentives": ("economics", "profit", "adversaries", "homes", "validators"),
    "Chain and network": (
        *("network", "transfers", "capacity", "growth", "weights", "rpc", "sync", "blobs"),
        *("recovery", "referendum"),
    ),
}


@click.group(name="bench", cls=Group, sections=SECTIONS)
def command() -> None:
    """Run benchmarks of speed, cost, determinism and incentives.

    docs/reference/benchmarks.md has the recorded results.
    """


def bench_options(function: Any) -> Any:
    """Options that every benchmark has."""
    function = JSON(function)
    return click.option("--quick", is_flag=True, help="Run a short version, with less precise results.")(function)


def measure(name: str, quick: bool, as_json: bool, is_long: bool = False, **options: Any) -> Report:
    """Run ``bench.<name>`` and print its report. The module is imported on demand, because some need PyTorch.

    With ``is_long``, progress is shown on stderr even under ``--json``.
    """
    progress: Progress = silent if as_json else lambda line: say(Styled(line, "dim"))
    if as_json and is_long:
        progress = partial(say, err=True)
    report = importlib.import_module(f"solvent.bench.{name}").run(quick, progress, **options)
    assert isinstance(report, Report)
    if as_json:
        print_json(report.to_document())
        return report
    for table in report.tables:
        say()
        print_table(table.title, table.columns, table.rows)
    say()
    for remark in (*report.remarks, machine_line(report.machine)):
        say(remark)
    return report


def measure_on_cluster(name: str, quick: bool, as_json: bool, **options: Any) -> Report:
    """Run a benchmark that starts a network of nodes, and exit with a message if that network fails."""
    from solvent.bench.network.cluster import ClusterError

    try:
        return measure(name, quick, as_json, **options)
    except ClusterError as error:
        fail(str(error))


@command.command()
@bench_options
@click.option(
    "--updates",
    type=click.IntRange(2),
    metavar="N",
    help="Instead, compare N updates of GRPO with TRL's, and one with short completions. Each takes about a minute.",
)
def rollouts(quick: bool, as_json: bool, updates: int | None) -> None:
    """Compare the CPU time of exact sampling with that of Transformers' generate.

    It needs the huggingface extra, and downloads 270 MB.
    """
    if updates is None:
        measure("training.rollouts", quick, as_json)
    else:
        measure("training.online_updates", quick, as_json, is_long=True, updates=updates)


@command.command()
@bench_options
@option_with_default(
    "--device", "cpu", click.Choice(["cpu", "cuda"]), "Run Solvent's kernels on the CPU or on an NVIDIA GPU."
)
@click.option(
    "--only",
    default="",
    metavar="WORD",
    help="Run only models whose name contains WORD, such as ResNet or GPT-2. "
    "The word subnormals measures how special values slow the CPU kernels instead.",
)
def exact(quick: bool, as_json: bool, device: str, only: str) -> None:
    """Compare a bit-exact training step with PyTorch's: time, memory, operators and proof cost."""
    from solvent.ml.exact.devices import DeviceMissing

    if only.lower() == "subnormals":
        if device != "cpu":
            fail(f"--only subnormals measures the CPU kernels: leave out --device {device}")
        measure("kernels.subnormals", quick, as_json)
        return
    try:
        measure("training.exact", quick, as_json, device=device, only=only)
    except DeviceMissing as error:
        fail(str(error))


@command.command()
@bench_options
def audit(quick: bool, as_json: bool) -> None:
    """Time an audit with its segments replayed one at a time and side by side, in one process and on Dask workers."""
    measure("market.audits", quick, as_json)


@command.command()
@bench_options
@click.option(
    "--model",
    "models",
    multiple=True,
    type=click.Choice(["tiny", "135M", "1.1B"]),
    help="Measure this model; repeatable. Default: 135M and 1.1B.",
)
@click.option(
    "--tokens",
    "lengths",
    multiple=True,
    type=click.IntRange(2, 8192),
    help="Train on rows of this length; repeatable. Default: 256 and 2048.",
)
@click.option(
    "--base",
    "bases",
    multiple=True,
    type=click.Choice(["bfloat16", "nf4"]),
    help="Keep the frozen weights in this format; repeatable. nf4 needs bitsandbytes. Default: bfloat16.",
)
@option_with_default("--steps", 2, click.IntRange(2, 6), "Train this many steps.")
@click.option("--cheat", is_flag=True, help="Have the solver lie about a weight's gradient; measure the dispute.")
@click.option("--chats", is_flag=True, help="Give chats of four lengths a step program each; settle and dispute them.")
def large(quick: bool, as_json: bool, **options: Any) -> None:
    """Fine-tune Llama-type models with LoRA: each role's CPU time and peak memory, compared with PyTorch.

    It needs transformers and peft, and takes about an hour on two cores.
    """
    measure("training.large", quick, as_json, is_long=True, **options)


@command.command()
@bench_options
@click.option(
    "--steps",
    "lengths",
    multiple=True,
    type=click.IntRange(2),
    help="Train this many steps, the encoder in each epoch; repeatable. Default: 100 and 10, and 30 for the encoder.",
)
@click.option("--only", type=click.Choice(["lora", "encoder"]), help="Run only this job. Default: both.")
@click.option("--model", metavar="NAME", help="Train this language model with LoRA. Default: SmolLM2-135M-Instruct.")
@option_with_default("--tokens", 16, click.IntRange(4, 128), "The median length of the encoder's texts.")
@click.option("--load-best", "loads_best", is_flag=True, help="Train the encoder with load_best_model_at_end.")
def finetune(quick: bool, as_json: bool, **options: Any) -> None:
    """Fine-tune with a Trainer on a chain: wall time, and each role's CPU time and disk writes, against PyTorch.

    The jobs are LoRA on SmolLM2-135M-Instruct, and all weights of the encoder all-MiniLM-L6-v2. It needs the
    huggingface extra, downloads 360 MB for itself and 270 MB for each worker, and takes about an hour.
    """
    given = {name: value for name, value in options.items() if value is not None}
    measure("training.finetune", quick, as_json, is_long=True, **given)


@command.command()
@bench_options
@click.option(
    "--only",
    default="",
    metavar="WORD",
    help="Run only calls whose name contains WORD, such as SFT or CNN. "
    "The word growth trains, scores, certifies and verifies at two sizes instead.",
)
def local(quick: bool, as_json: bool, only: str) -> None:
    """Time whole local calls against PyTorch: CPU time, peak memory, and the time until the first update.

    It needs the huggingface extra, downloads 620 MB, and takes about 20 minutes on one core.
    """
    measure("training.calls", quick, as_json, is_long=True, only=only)


@command.command()
@bench_options
@click.option("--model", metavar="NAME", help="Use this causal language model. Default: SmolLM2-135M-Instruct.")
@click.option("--tokens", type=click.IntRange(2, 1024), help="Use rows of this many tokens. Default: 256.")
def spread(quick: bool, as_json: bool, **options: Any) -> None:
    """Spread a LoRA update of nine rows over two Dask workers, and calculate the critical path on 2, 4 and 8.

    It needs two idle cores and the huggingface and cluster extras, downloads 270 MB, and takes a few minutes.
    """
    given = {name: value for name, value in options.items() if value is not None}
    measure("training.spread", quick, as_json, is_long=True, **given)


@command.command()
@bench_options
@click.option(
    "--only", default="", metavar="WORD", help="Run only what has WORD in its name, such as ViT, LoRA or variants."
)
@click.option(
    "--results",
    type=UserPath(dir_okay=False),
    help="Keep each result in this JSON file, and resume after those that it has.",
)
def int8(quick: bool, as_json: bool, **options: Any) -> None:
    """Train a GPT, a ViT and a Llama with LoRA in int8, bfloat16 and float32, and compare held-out losses.

    It needs the huggingface extra, downloads 620 MB, and takes about 40 minutes on one core.
    """
    measure("training.int8", quick, as_json, is_long=True, **options)


@command.command()
@bench_options
@click.option(
    "--honest",
    is_flag=True,
    help="Instead, record 100,000 updates of honest loops, and fail if one is refused. --quick records a fiftieth.",
)
@click.option(
    "--results",
    type=UserPath(dir_okay=False),
    help="With --honest, keep each loop's result in this JSON file, and resume after those that it has.",
)
def record(quick: bool, as_json: bool, honest: bool, results: Path | None) -> None:
    """Compare the CPU time of a training loop with and without solvent.record: an MLP, a CNN and a GPT."""
    if results and not honest:
        raise click.UsageError("--results is for --honest: add that, or use --json to save the times")
    if not honest:
        measure("training.record", quick, as_json)
    elif measure("training.record_honest", quick, as_json, is_long=True, results=results).figures["refused"]:
        fail("an honest loop was refused: see above")


@command.command()
@bench_options
def cross(quick: bool, as_json: bool) -> None:
    """Check bit-exactness across gcc, clang, zig, instruction sets, and emulated aarch64 and riscv64."""
    report = measure("kernels.cross", quick, as_json)
    if report.figures["equal"] < report.figures["lines"]:
        fail("some builds did not run or gave different bits: see above")


@command.command()
@bench_options
@click.option(
    "--keep",
    type=UserPath(file_okay=False),
    help="Write the report cuda-<GPU name>.json to this folder, not the current one, and fail without a GPU.",
)
@click.option(
    "--only",
    type=click.Choice(["check", "cost"]),
    help="check: leave out speeds and counts, and exit with 0 only if every part ran and passed. "
    "cost: check nothing, and calculate the launches, memory and time of a LoRA step; that needs no GPU.",
)
def gpu(quick: bool, as_json: bool, keep: Path | None, only: str | None) -> None:
    """Check that Solvent works on this GPU, and time its kernels against cuBLAS and PyTorch.

    The check has four parts: each kernel and a LoRA step, which must match the CPU bit for bit, a step in tolerant
    mode, and a task with a dispute on a development chain. It downloads nothing, and ends with a report to send in.
    It uses the first GPU of CUDA_VISIBLE_DEVICES.

    Also counts registers, spills and instructions in the machine code, which needs the extra `cuda-tools` but no GPU.
    """
    if only == "cost":
        if keep:
            raise click.UsageError("--only cost writes no report: leave out --keep, and use --json to save its results")
        measure("kernels.gpu_step_cost", quick, as_json)
        return
    from solvent.bench.kernels.gpu_comparisons import FAILED
    from solvent.bench.kernels.gpu_parts import PASSED

    only_check = only == "check"
    report = measure("kernels.gpu", quick, as_json, is_long=True, keep=keep, only_check=only_check)
    unpassed = [f"{part['part']} {part['result']}" for part in report.figures["parts"] if part["result"] != PASSED]
    if not only_check:
        _require_gpu_benchmark(report, keep)
    if unpassed and (only_check or report.figures["result"] == FAILED):
        fail(f"the check did not pass (see above): {', '.join(unpassed)}")


def _require_gpu_benchmark(report: Report, keep: Path | None) -> None:
    """Exit with 1 if the GPU was not usable or gave other bits, or if the counts miss their targets."""
    from solvent.bench.kernels.gpu_comparisons import faults

    counts = report.figures["counts"]
    has_gpu = report.figures["card"] is not None
    if report.figures["error"] and (keep or has_gpu or counts["error"]):
        fail("; ".join(filter(None, (report.figures["error"], counts["error"]))))
    if wrong := faults(report.figures):
        fail(f"the GPU failed, or its results differ from the CPU's (see above): {', '.join(wrong)}")
    if counts["missed"] and not has_gpu:
        fail(f"the kernels miss their targets: {'; '.join(counts['missed'])}")


@command.command()
@bench_options
def sanitize(quick: bool, as_json: bool) -> None:
    """Run the kernels under the address, undefined-behaviour and thread sanitizers."""
    report = measure("kernels.sanitize", quick, as_json)
    if not report.figures["clean"]:
        fail("a sanitizer reported an error: see above")


@command.command()
@bench_options
@click.option(
    "--function", "functions", multiple=True, help="Check only this function (exp, log, rsqrt, ...). Repeatable."
)
@click.option(
    "--processes", type=click.IntRange(0, 256), default=0, help="Use this many processes. Default: one per CPU core."
)
def exhaustive(quick: bool, as_json: bool, functions: tuple[str, ...], processes: int) -> None:
    """Check every unary function against its definition on all float32 inputs.

    A function is defined as correctly rounded, or by a fixed program. An interrupted run resumes.
    """
    from solvent.bench.kernels.exhaustive import FUNCTIONS

    unknown = [name for name in functions if name not in FUNCTIONS]
    if unknown:
        fail(f"there is no function {unknown[0]}; choose from {', '.join(FUNCTIONS)}")
    report = measure("kernels.exhaustive", quick, as_json, functions=functions, processes=processes)
    wrong = [name for name, figures in report.figures.items() if figures["wrong"]]
    if wrong:
        fail(f"results differ from the definition: {', '.join(wrong)}")


@command.command()
@bench_options
@click.option(
    "--only", default="", metavar="NAME", help="Run only this library (transformers, timm, ...) or architecture."
)
def operators(quick: bool, as_json: bool, only: str) -> None:
    """Survey the PyTorch operators of over 200 public models, and count how many can be trained.

    Takes most of an hour.
    """
    from solvent.bench.training.operators import NothingChosen

    try:
        measure("training.operators", quick, as_json, only=only)
    except NothingChosen as error:
        fail(str(error))


PICTURES = click.option(
    "--plots",
    "pictures",
    type=UserPath(file_okay=False),
    help="Also save plots in this folder (needs matplotlib).",
)


@command.command()
@bench_options
@PICTURES
def protocol(quick: bool, as_json: bool, pictures: Path | None) -> None:
    """Measure a task's cost per role on a real chain, against PyTorch, replication and Ethereum."""
    measure("comparison.protocol", quick, as_json, plot_folder=pictures)


@command.command()
@bench_options
@PICTURES
def economics(quick: bool, as_json: bool, pictures: Path | None) -> None:
    """Simulate strategic agents to measure whether honesty pays, and by what margin."""
    measure("market.economics.safety_margins", quick, as_json, plot_folder=pictures)


@command.command()
@bench_options
@PICTURES
@click.option("--only", type=click.Choice(["digits", "fashion", "patients"]), help="Run only this dataset.")
def privacy(quick: bool, as_json: bool, pictures: Path | None, only: str | None) -> None:
    """Measure the accuracy cost of features and mapped samples, and what an attacker can recover."""
    measure("privacy.choices", quick, as_json, plot_folder=pictures, only=only or "")


@command.command()
@bench_options
@option_with_default("--seed", 1, click.IntRange(0), "Seed the search; the same seed plays the same games.")
@option_with_default("--minutes", 5, click.FloatRange(0), "Search for this many minutes.")
@click.option("--cpu-time", is_flag=True, help="Count --minutes in CPU time, as suits a busy machine.")
@click.option(
    "--runtime",
    "rules",
    default=str(RULES_VERSION),
    show_default=True,
    type=click.Choice([str(version) for version in sorted({max(DIGESTS), RULES_VERSION})]),
    help=f"Test this runtime version; {RULES_VERSION} runs the sources in runtime/.",
)
@click.option("--costs", is_flag=True, help="Only compare an honest task's cost on the sealed runtime and the draft.")
@click.option("--games", type=click.IntRange(1), help="Stop after this many games, or when the time is up.")
@click.option("--accidents", is_flag=True, help="Play only games in which workers restart or lose their files.")
@click.option("--real-week", is_flag=True, help="Give workers the real week, instead of one of six hours.")
@click.option(
    "--replay",
    default="",
    metavar="STRATEGY",
    help="Replay only this finding's strategy, and log its calls and events.",
)
def profit(quick: bool, as_json: bool, rules: str, costs: bool, games: int | None, replay: str, **more: Any) -> None:
    """Search for coalitions that gain by cheating, harm honest parties or steer draws. Exits with 1 if it finds one.

    Ctrl-C or SIGTERM ends the search early, with its report.
    """
    from solvent.bench.market.profit.strategies import BadStrategy

    options = {"rules": int(rules), "costs": costs, "games": games or 0, **more}
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        report = measure("market.profit.exploit_search", quick, as_json, is_long=not costs, strategy=replay, **options)
    except BadStrategy as error:
        raise click.BadParameter(str(error), param_hint="--replay") from None
    finally:
        signal.signal(signal.SIGTERM, previous_handler)
    if report.figures["lines"]:
        fail(f"runtime version {rules} can be exploited: see the findings above")


@command.command()
@bench_options
@option_with_default("--seed", 1, click.IntRange(0), "Seed the homes' hours, the submissions and the draws.")
def homes(quick: bool, as_json: bool, seed: int) -> None:
    """Simulate a month of 20 workers that are off 16 hours a day.

    Exits with 1 if a task does not settle, a stake or a model is lost, or the workers together lose money.
    """
    if measure("market.homes", quick, as_json, is_long=True, seed=seed).figures["faults"]:
        fail("the market did not work with these homes: see above")


@command.command()
@bench_options
@option_with_default("--seed", 1, click.IntRange(0), "Seed the draws of workers.")
def growth(quick: bool, as_json: bool, seed: int) -> None:
    """Measure state growth per pallet over 50,000 blocks of steady work."""
    measure("market.growth", quick, as_json, seed=seed)


@command.command()
@bench_options
@click.option(
    "--task-fee", type=AMOUNT, default="0", help="Assume that a task pays its workers this many SOLV. Default: 1000."
)
@click.option(
    "--validators", "count", type=click.IntRange(1), help="Assume this many active validators. Default: a full set."
)
@click.option(
    "--stake", type=AMOUNT, default="0", help="Assume that each validator stakes this many SOLV. Default: the minimum."
)
def validators(quick: bool, as_json: bool, task_fee: int, count: int | None, stake: int) -> None:
    """Estimate validators' yearly return on mainnet at three loads.

    Counts task fees only.
    """
    measure("market.economics.validator_pay", quick, as_json, task_fee=task_fee, validators=count or 0, stake=stake)


@command.command()
@bench_options
@click.option("--write", is_flag=True, help="Update the adversaries that escape in docs/design/guarantees.md.")
@click.option(
    "--only",
    default="",
    metavar="WORD",
    help="Run only adversaries whose title contains WORD, such as bf16 or verifier.",
)
def adversaries(quick: bool, as_json: bool, write: bool, only: str) -> None:
    """Run every adversary against honest workers: who detects it, how soon, and what it loses."""
    measure(
        "market.adversaries", quick, as_json, only=only, target=Path("docs/design/guarantees.md") if write else None
    )


@command.command()
@bench_options
@click.option(
    "--plot",
    "picture",
    type=UserPath(dir_okay=False),
    help="Plot the distances into this SVG file.",
)
def tolerance(quick: bool, as_json: bool, picture: Path | None) -> None:
    """Measure how far honest and dishonest tolerant training end from an exact replay."""
    measure("tolerance.distances", quick, as_json, plot_path=picture)


@command.command()
@bench_options
@click.option(
    "--baseline",
    type=UserPath(exists=True, dir_okay=False),
    help="Also sync a node of this `solvent` executable, such as an older release's. Each syncs from the other.",
)
def sync(quick: bool, as_json: bool, baseline: Path | None) -> None:
    """Measure full sync and warp sync between two node processes, and state tree updates."""
    measure("network.sync", quick, as_json, baseline=baseline and baseline.absolute())


@command.command()
@bench_options
@click.option(
    "--rate",
    type=click.IntRange(0),
    default=0,
    help="Send this many transfers per second. Default: 400, or 100 with --quick.",
)
@click.option(
    "--seconds", type=click.IntRange(0), default=0, help="Run for this many seconds. Default: 60, or 15 with --quick."
)
def network(quick: bool, as_json: bool, rate: int, seconds: int) -> None:
    """Measure transfer throughput with four validators, and the cost per transfer on each node."""
    measure("network.throughput", quick, as_json, rate=rate, seconds=seconds)


@command.command()
@bench_options
@click.option("--docker", is_flag=True, help="Use the containers of docker-compose.yml instead of processes.")
def recovery(quick: bool, as_json: bool, docker: bool) -> None:
    """Measure the time until finality resumes after a kill, pause, disconnect or restart.

    Exits with 1 if it does not resume, or if a finalized block is lost.
    """
    report = measure_on_cluster("network.recovery", quick, as_json, docker=docker)
    if report.figures["finalized_lost"]:
        fail("a node lost a finalized block: see above")
    if report.figures["worst_recovery_seconds"] is None:
        fail("finality did not resume in time: see above. If other programs use this machine's cores, stop them")


@command.command()
@bench_options
def referendum(quick: bool, as_json: bool) -> None:
    """Test referenda for a treasury payment and a runtime upgrade on a network of containers."""
    measure_on_cluster("network.referendum", quick, as_json)


@command.command()
@bench_options
def blobs(quick: bool, as_json: bool) -> None:
    """Measure blob transfer between nodes against HTTP at 0 to 200 ms, and finality during a transfer."""
    measure_on_cluster("network.blobs", quick, as_json)


@command.command()
@bench_options
@click.option("--write", is_flag=True, help="Write the measured weights to runtime/weights.py.")
@click.option(
    "--only",
    default="",
    metavar="NAME",
    help="Measure only calls and hooks whose name starts with NAME, such as reports.",
)
def weights(quick: bool, as_json: bool, write: bool, only: str) -> None:
    """Measure each call's worst-case weight, and compare it with the committed table."""
    target = Path(importlib.import_module("solvent.runtime.weights").__file__ or "") if write else None
    measure("weights.table", quick, as_json, target=target, only=only)


WITHOUT_OPTIONS = {
    "functions": (
        "kernels.functions",
        "Time exp, GELU, sigmoid and other element-wise functions against PyTorch, in ns per element.",
    ),
    "evaluation": (
        "training.evaluation",
        "Compare the CPU time of an evaluation on the network with that of Transformers and lm-eval.\n\n"
        "It needs transformers, and the extra lm-eval for generation. It downloads two small models.",
    ),
    "padding": (
        "training.padding",
        "Compare the cost of fine-tuning on chats: padded, and packed into one length or several.\n\n"
        "It needs transformers and peft.",
    ),
    "workloads": (
        "market.workloads",
        "Compare data-parallel training on 2, 4 and 8 solvers with one: loss, time and cheating.",
    ),
    "disputes": ("training.disputes", "Measure a dispute's moves, bytes and chain time by model size."),
    "detection": (
        "comparison.detection",
        "Test published spoofing attacks on plain proof-of-learning and on Solvent.\n\n"
        "Also measures how soon audits detect a cheating solver.",
    ),
    "capacity": (
        "network.capacity",
        "Measure tasks settled per block and import times on an overloaded mainnet.\n\n"
        "Runs with 1,024 and 10,000 workers.",
    ),
    "noise": (
        "tolerance.noise",
        "Test whether the first segment's rounding noise predicts that of later ones (tolerant mode).",
    ),
    "leaps": (
        "tolerance.leaps",
        "Test whether auditing the largest segment detects a jump to another model (tolerant mode).\n\n"
        "The jump leads to a stolen or a nearly dead model.",
    ),
    "rpc": ("network.rpc", "Measure RPC calls per second by method and transport, and subscription latency."),
    "transfers": ("network.transfers", "Measure signed transfers per second: authoring, and cold and warm import."),
}
"""Command -> (its module in ``bench``, its help), for the benchmarks that only print their report."""


def _add_benchmarks_without_options() -> None:
    for name, (module, help_text) in WITHOUT_OPTIONS.items():
        callback = bench_options(partial(measure, module))
        command.command(name=name, help=help_text)(callback)


_add_benchmarks_without_options()
