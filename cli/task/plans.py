"""What the commands print for each plan: its quote before payment, and its result."""

from __future__ import annotations

import itertools
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from solvent.cli.output import print_json, print_table, say, show_amount
from solvent.cli.task.curves import draw_curves
from solvent.cli.task.local import describe_seconds
from solvent.cli.task.report import describe_price
from solvent.errors import RpcFailed, UnknownTask
from solvent.following import fetch_losses
from solvent.ml.submitter.events import RunFinished, TaskProgress
from solvent.ml.submitter.inputs.private_tasks import Chosen, describe_readers, find_chosen, find_lacking, stays_at_home
from solvent.ml.submitter.plan import Parts, Rule, Single
from solvent.ml.submitter.pricing.costs import maximum_cost
from solvent.ml.submitter.pricing.detection_guarantee import describe_promises
from solvent.ml.submitter.run import Run
from solvent.ml.training.precision.int8_programs import uses_int8
from solvent.ml.workloads.sweep import Sweep
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks.programs import check_bytes

if TYPE_CHECKING:
    from solvent.ml.workloads.round_schedule import Course


def _course_of(run: Run) -> Course | None:
    from solvent.ml.workloads.shards import ShardBuilder

    return run.builder.course if isinstance(run.builder, ShardBuilder) else None


def show_readers(run: Run) -> Chosen | None:
    """Print who can read a run's tasks, and return its allowlist if it is private."""
    chosen, bundle = find_chosen(run.client, run.request.readers, run.journal.account), run.builder.bundle
    is_local = stays_at_home(bundle)
    note = bundle.comparison_note if is_local or uses_int8(check_bytes(bundle.record.train)) else ""
    for line in (find_lacking(run.client, chosen, run.request.verifiers), note, describe_readers(chosen, is_local)):
        if line:
            say(line)
    return chosen


def show_quote(run: Run) -> None:
    """Print what a run's rounds cost, how long it may take, and who can read it."""
    quote, rows, first = run.quote, [], 1
    for (count, fee), same in itertools.groupby(
        (len(one), maximum_cost(one[0].offer.estimate)) for one in quote.rounds
    ):
        last = first + len(list(same)) - 1
        rows.append([f"{first} to {last}" if last > first else str(first), str(count), show_amount(fee, "up")])
        first = last + 1
    print_table("", ["stage", ">tasks per stage", ">maximum fee per task"], rows)
    say(describe_price(quote.rounds[0][0].offer))
    for line in describe_promises(quote.promises):
        say(line)
    chosen = show_readers(run)
    if isinstance(run.plan, Parts) and len(quote.rounds) > 1 and not run.journal.entries:
        with suppress(SolventError):  # they may be too many steps for one task
            say(f"As a single task it would cost at most {show_amount(run.builder.quote(plan=Single()).total, 'up')}.")
    if course := _course_of(run):
        _show_outlook(run, course, chosen.accounts if chosen else None)
    tasks, fees, deposits = (show_amount(one, "up") for one in (quote.tasks, quote.fees, quote.deposits))
    say(f"The tasks cost up to {tasks}; submitting them costs up to {fees} in fees.")
    say(f"Listing fees of up to {deposits} are held meanwhile, and refunded as tasks settle.")


def _show_outlook(run: Run, course: Course, among: tuple[bytes, ...] | None) -> None:
    from solvent.ml.workloads.estimate import look_ahead

    scheme, record = course.scheme, course.whole.record
    if scheme.alone:
        say(f"A single solver trains the first {scheme.alone:,} steps, with the whole batch.")
    say(
        f"{scheme.shards} shards train {record.steps - scheme.alone:,} steps each, on batches of {record.batch_size} "
        f"of their own samples, and are merged {scheme.rounds} times "
        f"{'with momentum' if scheme.momentum else 'by mean'}. --rounds and --merge change that."
    )
    solvers, fee, seconds, alone = look_ahead(run.client, course, [one[0].offer for one in run.quote.rounds], among)
    if fee is None or seconds is None or alone is None:
        say("No solver can take these tasks now. Training starts when one can.")
        return
    say(
        f"{solvers} solver{'s' * (solvers > 1)} can take these tasks now"
        f"{', so shards take turns' if solvers < scheme.shards else ''}. At their prices it would cost about "
        f"{show_amount(fee)}, and take about {describe_seconds(seconds)}. A single solver would take about "
        f"{describe_seconds(alone)}{': this training is faster without --parallel' if alone <= seconds else ''}."
    )


class Curves:
    """Training losses by job key and step. Mutable."""

    def __init__(self) -> None:
        self._points = defaultdict[str, dict[int, float]](dict)

    def add(self, event: TaskProgress) -> None:
        if event.snapshot.loss is not None:
            self._points[event.key][event.snapshot.task.spec.first_step + event.snapshot.step] = event.snapshot.loss

    def draw(self, run: Run) -> str:
        """Return the curves as SVG, with all the losses that the node has."""
        first = {name: schedule.start for name, schedule in run.builder.schedules.items()}
        for key, one in [item for done in run.journal.rounds for item in done.tasks.items()]:
            with suppress(RpcFailed, UnknownTask):
                losses = fetch_losses(run.client, one.task)
                self._points[key] |= {first[key] + step: loss for step, loss in losses.items()}
            first[key] = one.step
        return draw_curves({key: sorted(one.items()) for key, one in self._points.items()}, "steps", "training loss")


def show_result(run: Run, out: Path, curves: Curves, as_json: bool) -> None:
    """Print how a finished run ended, for people or as JSON."""
    journal, best = run.journal, run.journal.rounds[-1].ranking[0]
    document = {"name": run.name, "task": "0x" + best.task.hex(), "paid": str(journal.paid), "fees": str(journal.fees)}
    paid = {entry.task: entry.paid or 0 for entry in journal.entries}
    if isinstance(run.plan, Sweep):
        more = _end_sweep(run, out.with_suffix(".svg"), curves, paid, as_json)
    elif course := _course_of(run):
        more = {"rounds": [_round_document(run, course, number) for number in range(len(journal.rounds) - 1)]}
    else:
        more = _end_parts(run, run.plan, paid, as_json) if isinstance(run.plan, Parts) else {}
    if as_json:
        print_json({**document, "model": str(out), **more})
    else:
        say(f"{RunFinished(best.task, journal.paid, journal.fees)} Wrote the model to {out}.")


def _round_document(run: Run, course: Course, number: int) -> dict[str, Any]:
    done, entries = run.journal.rounds[number], run.journal.get_round(number)
    tasks = [entries[key].task for key in sorted(entries, key=int)]
    return {
        "round": course.scheme.count(number), "tasks": ["0x" + task.hex() for task in tasks],
        "merged": sorted(map(int, done.tasks)), "seconds": round(done.seconds, 1), **done.score._asdict(),
    }  # fmt: skip


def _end_parts(run: Run, plan: Parts, paid: dict[bytes, int], as_json: bool) -> dict[str, Any]:
    parts, rule = [done.tasks[""] for done in run.journal.rounds], run.plan.rule
    last, best, is_met = parts[-1], max(parts, key=lambda one: one.score.merit), rule.is_met(parts[-1].score)
    not_needed = run.builder.quote(run.journal.rounds, Parts(plan.steps)).tasks
    firsts = [run.builder.schedules[""].start, *(one.step for one in parts)]
    if not as_json and is_met:
        saving = f" Stopping early saved up to {show_amount(not_needed, 'up')}." if not_needed else ""
        say(f"The target is reached.{saving}")
    elif not as_json:
        if rule != Rule():
            say(f"The target was not reached. To repeat the schedule: --continue 0x{last.task.hex()} --first-step 0")
        if best.score.merit > last.score.merit:
            say(f"An earlier part was better, with {best.score}: solvent task result 0x{best.task.hex()}")
    listed = [
        {"task": "0x" + one.task.hex(), "first_step": first, "steps": one.step - first, "paid": str(paid[one.task]),
         **one.score._asdict()}
        for first, one in zip(firsts, parts, strict=False)
    ]  # fmt: skip
    steps = {"step": last.step, "steps": run.builder.bundle.record.steps}
    return {"reached": is_met, **last.score._asdict(), **steps, "not_needed": str(not_needed), "parts": listed}


def _end_sweep(run: Run, picture: Path, curves: Curves, paid: dict[bytes, int], as_json: bool) -> dict[str, Any]:
    picture.write_text(curves.draw(run), encoding="utf-8")
    rounds, variants = run.journal.rounds, run.plan.variants
    ranked = dict.fromkeys(one.job.key for done in reversed(rounds) for one in done.ranking)
    trained = {key: [done.tasks[key] for done in rounds if key in done.tasks] for key in ranked}
    costs = {key: sum(paid[one.task] for one in parts) for key, parts in trained.items()}
    if not as_json:
        rows = [[key, str(len(x)), str(x[-1].score), show_amount(costs[key])] for key, x in trained.items()]
        print_table("", ["settings", ">rounds", "final score", ">paid"], rows)
        say(f"{rows[0][0]} is the best. Wrote a plot of all losses to {picture}.")
    listed = [
        {"figures": variants[key], "scores": [one.score._asdict() for one in parts], "paid": str(costs[key])}
        for key, parts in trained.items()
    ]
    return {"best": listed[0]["figures"], "picture": str(picture), "variants": listed}
