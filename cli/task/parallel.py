"""``solvent task train --parallel``: one training done by many, in rounds."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from solvent.cli.asking import confirm
from solvent.cli.output import fail, format_amount, print_json, say
from solvent.cli.task.local import describe_seconds
from solvent.cli.task.options import name_options
from solvent.cli.task.readers import tell_readers
from solvent.cli.task.restart import command_line
from solvent.cli.task.watch import TaskBars
from solvent.ml.submitter.parts import Rule
from solvent.ml.submitter.results import Trained
from solvent.ml.submitter.terms import Request, require_affordable
from solvent.runtime.errors import SolventError

if TYPE_CHECKING:
    from solvent.ml.submitter.snapshots import Snapshot
    from solvent.ml.submitter.submitter import Submitter
    from solvent.ml.workloads.course import Scheme
    from solvent.ml.workloads.outlook import Outlook
    from solvent.ml.workloads.together import Division
    from solvent.ml.workloads.workload import Round, Workload

ONE_TRAINER = "one trainer"
"""What the progress view calls who does the first steps."""


class Wishes(NamedTuple):
    """What the submitter wants beside the training."""

    max_fee: int | None
    yes: bool
    out: Path
    as_json: bool


def continues_shards(request: Request) -> bool:
    """Whether the task to go on with belongs to a training in shards."""
    if not isinstance(request.start.continues, bytes):
        return False
    from solvent.ml.workloads.together import find_folder

    return find_folder(request.start.continues) is not None


def train_in_shards(
    me: Submitter, source: Path | str, division: Division, request: Request, rule: Rule, wishes: Wishes,
    arguments: Sequence[str],
) -> None:  # fmt: skip
    """Price a training, ask, and follow it through all rounds. Ends the program where it cannot go on."""
    from solvent.ml.workloads.together import agree, open_workload

    with open_workload(me, source, division, request) as workload:
        rule.require_measurable(workload.course.whole)
        is_begun = workload.purse.most is not None
        most = _ask(workload, wishes) if workload.purse.most is None else workload.purse.most
        most = most if wishes.max_fee is None else wishes.max_fee
        if is_begun and not wishes.as_json:
            say(f"It goes on in {workload.course.scheme.shards} shards, for at most {format_amount(most)} in all.")
            tell_readers(me.client, me.seed, workload.request, workload.course.whole)
        agree(workload, most)
    rounds: dict[int, Round] = {}
    try:
        while True:
            rounds |= {one.number: one for one in _show_rounds(workload, rule, wishes.as_json)}
            merged = workload.finish()
            if not wishes.as_json:
                say(f"The last merge is task 0x{merged.hex()}, which somebody makes and somebody else audits ...")
            if workload.holds(merged):
                break
            if not wishes.as_json:
                say("A proof that the model rested on was false. Its round is merged again, without it.")
        trained = workload.result(merged)
    except (KeyboardInterrupt, SolventError, OSError) as error:
        _explain(workload, error, arguments)
    _tell_end(workload, trained, list(rounds.values()), wishes)


def _ask(workload: Workload, wishes: Wishes) -> int:
    """Say what it costs at most and what to expect, and go on only if that is wanted; returns the most."""
    from solvent.ml.workloads.outlook import look_ahead

    offers, scheme = workload.offers(), workload.course.scheme
    fees, calls = workload.highest_fees([one.estimate for one in offers])
    total = sum(fees) + calls
    require_affordable(total, wishes.max_fee)
    if wishes.as_json:
        return total
    record = workload.course.whole.record
    if scheme.alone:
        say(
            f"One trainer does the first {scheme.alone:,} steps, with the whole batch, for at most "
            f"{format_amount(fees[0])}."
        )
    merging = "with momentum" if scheme.momentum else "by mean"
    say(
        f"{scheme.shards} shards train {record.steps - scheme.alone:,} steps each, on batches of {record.batch_size} "
        f"of their own samples, and are merged {scheme.rounds} times {merging}. "
        f"Each round costs at most {format_amount(max(fees[bool(scheme.alone) : -1]))}. "
        "--rounds and --merge change that."
    )
    chosen = tell_readers(workload.me.client, workload.me.seed, workload.request, workload.course.whole)
    among = chosen.accounts if chosen else None
    say(_describe(look_ahead(workload.me.client, workload.course, offers, among), scheme.shards))
    say(
        f"Submitting all these tasks costs up to {format_amount(calls)} in fees. "
        f"Together that is at most {format_amount(total)}."
    )
    if not wishes.yes and not confirm(
        f"Spend up to {format_amount(total)}, round by round?", "--yes begins without a question"
    ):
        fail("nothing was submitted")
    return total


def _describe(outlook: Outlook, shards: int) -> str:
    """What to expect, in a sentence or two."""
    if outlook.fee is None or outlook.seconds is None or outlook.alone is None:
        return "No solver asks for such work now: it begins when one does."
    few = min(outlook.solvers, shards)
    there = "1 solver asks" if outlook.solvers == 1 else f"{outlook.solvers} solvers ask"
    turns = "" if few == shards else ", so that shards take turns"
    advice = ": this training is done sooner without --parallel" if outlook.alone <= outlook.seconds else ""
    return (
        f"{there} for such work now{turns}. By what they ask it would cost about {format_amount(outlook.fee)}, and "
        f"take about {describe_seconds(outlook.seconds)}. One trainer alone would take about "
        f"{describe_seconds(outlook.alone)}{advice}."
    )


def _show_rounds(workload: Workload, rule: Rule, is_quiet: bool) -> list[Round]:
    found, scheme = [], workload.course.scheme
    steps = max(workload.course.length_of(number) for number in scheme.numbers[bool(scheme.alone) :])
    with TaskBars([ONE_TRAINER] if scheme.alone else [], scheme.alone, is_quiet) as bars:
        for shard in range(scheme.shards):
            bars.add(_label(scheme, scheme.rounds, shard), steps)

        def show(number: int, seen: Mapping[int, Snapshot]) -> None:
            for shard, snapshot in seen.items():
                bars.show(_label(scheme, number, shard), snapshot, steps=snapshot.task.spec.steps)

        for one in workload.run(rule, show):
            found.append(one)
            if is_quiet:
                continue
            if scheme.is_start(one.number):
                say(f"One trainer has done the first {scheme.alone:,} steps after {one.seconds:.0f} s: {one.score}.")
            else:
                late = scheme.shards - len(one.arrived)
                lacking = f", without {late} that came too late" if late else ""
                say(f"Round {scheme.count(one.number)} is merged after {one.seconds:.0f} s{lacking}: {one.score}.")
    return found


def _label(scheme: Scheme, number: int, shard: int) -> str:
    """What the progress view calls a task of a round."""
    return ONE_TRAINER if scheme.is_start(number) else f"shard {shard + 1}"


def _explain(workload: Workload, error: BaseException, arguments: Sequence[str]) -> None:
    """End the program, and say how to go on without paying for anything twice."""
    known = workload.known(0)
    start = ["--continue", "0x" + known[min(known)].hex()] if known else None
    text = f"Go on with:\n  {command_line(arguments, start)}"
    if isinstance(error, KeyboardInterrupt):
        click.echo(f"\nStopped. What is on chain is trained and paid all the same. {text}", err=True)
        sys.exit(130)
    fail(f"{name_options(error)}\n{text}")


def _tell_end(workload: Workload, trained: Trained, rounds: Sequence[Round], wishes: Wishes) -> None:
    """Write the model, and say what it is worth and what it has cost."""
    from solvent.ml.training.atomic_files import write_atomically
    from solvent.ml.training.tensor_files import encode_tensors

    write_atomically(wishes.out, encode_tensors(workload.course.whole.export(trained.state)))
    if wishes.as_json:
        print_json(_document(workload, trained.name, rounds, wishes))
        return
    say(
        f"Paid {format_amount(workload.paid())} for tasks so far, and {format_amount(workload.purse.fees)} in fees. "
        f"Wrote the model to {wishes.out}."
    )


def _document(workload: Workload, merged: bytes, rounds: Sequence[Round], wishes: Wishes) -> dict[str, Any]:
    return {
        "task": "0x" + merged.hex(),
        "paid": str(workload.paid()),
        "fees": str(workload.purse.fees),
        "model": str(wishes.out),
        "rounds": [
            {
                "round": workload.course.scheme.count(one.number),
                "tasks": ["0x" + one.tasks[shard].hex() for shard in sorted(one.tasks)],
                "merged": [shard + 1 for shard in one.arrived],
                "seconds": round(one.seconds, 1),
                **one.score._asdict(),
            }
            for one in rounds
        ],
    }
