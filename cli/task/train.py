"""``solvent task train``: a long training in parts, each proven and paid as it settles, until the model is good enough.

What ends it early is a rule of the submitter's alone: it scores each part's model on its own test set, and submits the
next part, or none. Nobody else has to believe in the score, so the chain need not know of it.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from solvent.cli.asking import confirm
from solvent.cli.output import fail, format_amount, print_json, print_table, say
from solvent.cli.suri import read_secret
from solvent.cli.task.local import opened
from solvent.cli.task.options import name_options, take
from solvent.cli.task.parallel import Wishes, continues_shards, train_in_shards
from solvent.cli.task.readers import tell_readers
from solvent.cli.task.restart import ARGUMENTS, Repeatable, command_line, options_of
from solvent.cli.task.submission import describe_price, paying_options, take_request, task_options
from solvent.cli.task.watch import watch_task
from solvent.client import Client, NodeUnreachable, WaitTimedOut
from solvent.ml.submitter.errors import PartFailed
from solvent.ml.submitter.parts import Plan, Rule, Score, make_plan, price_parts
from solvent.ml.submitter.prices import going_price
from solvent.ml.submitter.snapshots import take_snapshot
from solvent.ml.submitter.submitter import Submitter
from solvent.ml.submitter.terms import Request, require_affordable, with_limit
from solvent.ml.submitter.training import Training, describe_steps, paid_for
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


class Done(NamedTuple):
    """A part that has settled."""

    name: bytes
    task: Task
    score: Score


@dataclass
class Report:
    """A training that is told of as it goes, until the model is good enough. Mutable."""

    training: Training
    rule: Rule
    out: Path
    threads: int
    is_quiet: bool
    done: list[Done] = field(default_factory=list)

    def run(self) -> bool:
        """Have one part after the other trained; returns whether the model is good enough. Raises `SolventError`."""
        training = self.training
        while True:
            if training.latest is not None and self.rule.is_met(self.finish_part(training.latest)):
                return True
            if not training.ahead:
                return False
            (first, last), _ = training.ahead[0]
            name = training.submit_next()
            if not self.is_quiet:
                say(f"Submitted steps {first:,} to {last:,} as task 0x{name.hex()}")

    def finish_part(self, name: bytes) -> Score:
        """Follow a part to its end, write its model, and score that. Raises `PartFailed`."""
        from solvent.ml.training.atomic_files import write_atomically
        from solvent.ml.training.tensor_files import encode_tensors

        training = self.training
        steps = describe_steps(take_snapshot(training.client, name).task.spec)
        ended = watch_task(training.client, name, steps, is_quiet=self.is_quiet, seed=training.seed)
        part = training.settle(name, ended)
        write_atomically(self.out, encode_tensors(training.given.export(part.trained.state)))
        score = self.rule.measure(training.given, part.trained.state, self.threads)
        self.done.append(Done(name, part.task, score))
        if not self.is_quiet:
            last = part.task.spec.first_step + part.task.spec.steps
            say(f"After step {last:,}: {score}. Paid {format_amount(paid_for(part.task))}.")
        part.require_finite()
        return score


def explain_restart(training: Training, arguments: Sequence[str], error: BaseException) -> str:
    """How to go on after an interruption or an error, without paying for anything twice."""
    text, latest = "", training.latest
    if training.sent is not None and is_on_chain(training.client, training.sent):
        latest = training.sent
    elif training.sent is not None and isinstance(error, KeyboardInterrupt | NodeUnreachable | WaitTimedOut):
        late = command_line(arguments, ["--continue", "0x" + training.sent.hex()])
        text = (
            f"Task 0x{training.sent.hex()} may still reach the chain. If `solvent task list` shows it in a minute, go "
            f"on with:\n  {late}\nElse nothing was paid for it. "
        )
    start = options_of(error.spec) if isinstance(error, PartFailed) else None
    if start is None and latest is not None:
        start = ["--continue", "0x" + latest.hex()]
        if isinstance(error, KeyboardInterrupt) and not text:
            text = "What is on chain is trained and paid all the same. "
    return f"{text}Go on with:\n  {command_line(arguments, start)}"


def is_on_chain(client: Client, name: bytes) -> bool:
    """Whether the node that answers, if any does, knows a task."""
    try:
        return client.read(tasks.TASKS, name) is not None
    except SolventError:
        return False


@click.command(cls=Repeatable)
@click.option("--part", type=click.IntRange(1), help="Steps of each part. Default: a fifth of the schedule.")
@click.option(
    "--parallel", "shards", type=click.IntRange(2, 64), help="Let so many train side by side, each on its own samples."
)
@click.option(
    "--rounds", type=click.IntRange(1),
    help="How often what they have learned is merged, with --parallel. Default: 40 with momentum, else 5.",
)  # fmt: skip
@click.option(
    "--merge", "merging", type=click.Choice(["mean", "momentum"]),
    help="What a round of --parallel starts from: the mean of the models, or, after a start by one trainer, momentum "
    "beyond it. Default: momentum for Adam and its kin if each sample is seen 8 times at most, else the mean.",
)  # fmt: skip
@click.option(
    "--stop-at", "accuracy", type=click.FloatRange(0, 1), help="Stop at this accuracy on the test set, such as 0.97."
)
@click.option(
    "--stop-below",
    "loss",
    type=click.FloatRange(0, min_open=True),
    help="Stop when the loss on the test set, computed as in training, is below this: for models that are no "
    "classifiers, too.",
)
@task_options
@paying_options
@click.option(
    "--out", type=click.Path(dir_okay=False, path_type=Path), default=Path("model.safetensors"), show_default=True,
    help="The model, written anew after every part.",
)  # fmt: skip
@click.option("--threads", default=2, show_default=True, type=click.IntRange(1, 256), help="For scoring the model.")
def train(file: Path | str, url: str, as_json: bool, out: Path, threads: int, **options: Any) -> None:
    """Have FILE trained in parts until the model is good enough, and pay for no more than that took.

    Each part is a task that continues the one before, and is paid when it settles. The fee of all parts is shown first,
    and --max-fee bounds it; only that of one part is held at a time. Without --stop-at and --stop-below the whole
    schedule is done. After an interruption, --continue with the latest part goes on from there, and waits for that part
    if it is still in training.
    """
    if not os.access(out.absolute().parent, os.W_OK):
        fail(f"the model cannot be written to {out}: there is no such folder, or it is not yours")
    seed, request = read_secret(options.pop("suri")), take_request(options, file)
    rule = take(Rule, options)
    part, max_fee, yes = (options.pop(name) for name in ("part", "max_fee", "yes"))
    shards, rounds, merging = (options.pop(name) for name in ("shards", "rounds", "merging"))
    arguments = click.get_current_context().meta[ARGUMENTS]
    is_divided = shards is not None or continues_shards(request)
    if part if is_divided else rounds or merging:
        fail("--rounds and --merge go with --parallel, and --part without it")
    if is_divided:
        from solvent.ml.workloads.together import Division

        division = Division(shards, rounds, merging, options["steps"], options["batch_size"])
        with Submitter(seed, url) as me:
            train_in_shards(me, file, division, request, rule, Wishes(max_fee, yes, out, as_json), arguments)
        return
    with opened(file, reach=request.hosting.reach, **options) as given, Client(url) as client:
        request = with_limit(client, request)
        plan = make_plan(client, given, request.start, part)
        rule.require_measurable(given, threads)
        fees = price_parts(client, given, plan, request)
        require_affordable(sum(fees), max_fee)
        if fees and not as_json:
            show_plan(plan, fees, given.record.steps)
            say(describe_price(request.price_limit, going_price(client)))
            tell_price_of_one(client, given, plan, request)
            tell_readers(client, seed, request, given)
            question = f"Spend up to {format_amount(sum(fees))}, part by part?"
            if not yes and not confirm(question, "--yes begins without a question"):
                fail("nothing was submitted")
        run_and_tell(Report(Training(client, seed, given, plan, fees, request), rule, out, threads, as_json), arguments)


def run_and_tell(report: Report, arguments: Sequence[str]) -> None:
    """Have all parts trained, and say how that ended, or how to go on."""
    try:
        is_met = report.run()
    except KeyboardInterrupt as error:
        click.echo(f"\nStopped. {explain_restart(report.training, arguments, error)}", err=True)
        sys.exit(130)
    except (SolventError, OSError) as error:
        fail(f"{name_options(error)}\n{explain_restart(report.training, arguments, error)}")
    if report.is_quiet:
        print_json(training_document(report, is_met))
    else:
        tell_end(report, is_met)


def show_plan(plan: Plan, fees: Sequence[int], steps: int) -> None:
    """What all parts cost, for people; parts that cost the same share a line."""
    rows: list[tuple[int, int, int, int]] = []
    for (first, last), fee in zip(plan.parts, fees, strict=True):
        if rows and rows[-1][3] == fee:
            begin, _, count, _ = rows.pop()
            rows.append((begin, last, count + 1, fee))
        else:
            rows.append((first, last, 1, fee))
    print_table(
        "",
        [f"steps of {steps:,}", ">parts", ">fee of each, at most", ">together"],
        [
            [f"{first:,} to {last:,}", str(count), format_amount(fee), format_amount(count * fee)]
            for first, last, count, fee in rows
        ],
    )


def tell_price_of_one(client: Client, given: Bundle, plan: Plan, request: Request) -> None:
    """Say what all the steps would cost in one part; nothing where they are too many for that."""
    if len(plan.ends) > 1:
        with suppress(SolventError):
            (fee,) = price_parts(client, given, plan._replace(ends=plan.ends[-1:]), request)
            say(f"In one part they would cost at most {format_amount(fee)}.")


def training_document(report: Report, is_met: bool) -> dict[str, Any]:
    """How a training ended, as JSON."""
    training, last = report.training, report.done[-1]
    return {
        "task": "0x" + last.name.hex(),
        "reached": is_met,
        **last.score._asdict(),
        "step": last.task.spec.first_step + last.task.spec.steps,
        "steps": training.given.record.steps,
        "paid": str(training.paid),
        "not_needed": str(training.not_needed),
        "model": str(report.out),
        "parts": [
            {
                "task": "0x" + one.name.hex(),
                "first_step": one.task.spec.first_step,
                "steps": one.task.spec.steps,
                "paid": str(paid_for(one.task)),
                **one.score._asdict(),
            }
            for one in report.done
        ],
    }


def tell_end(report: Report, is_met: bool) -> None:
    """How a training ended, for people."""
    training, last, count = report.training, report.done[-1], len(report.training.tasks)
    if is_met:
        say("That is good enough.")
    elif report.rule != (None, None):
        say("All steps are done, and the model is not as good as you wanted. To do the schedule once more, go on with")
        say(f"--continue 0x{last.name.hex()} --first-step 0")
    left = training.not_needed
    unneeded = f"; the rest, up to {format_amount(left)}, was not needed" if left else ""
    say(f"Paid {format_amount(training.paid)} for {count} part{'s' if count > 1 else ''}{unneeded}.")
    say(f"Wrote the model to {report.out}.")
    best = max(report.done, key=lambda one: one.score.merit)
    if not is_met and best.score.merit > last.score.merit:
        say(f"It was better before, with {best.score}: solvent task result 0x{best.name.hex()}")
