"""What the commands print for each plan: its quote before payment, and its result."""

from __future__ import annotations

import itertools
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from solvent.cli.output import explain, print_json, print_table, say, show_amount
from solvent.cli.task.curves import draw_curves
from solvent.cli.task.output_files import keeping_foreign
from solvent.cli.task.report import FULL_ASSURANCE, describe_price, describe_program_deposits, pluralize
from solvent.development import is_own_chain
from solvent.errors import RpcFailed, UnknownTask
from solvent.following import fetch_losses
from solvent.ml.submitter.events import RunFinished, TaskProgress
from solvent.ml.submitter.matching.detection_guarantee import summarize_guarantees
from solvent.ml.submitter.plan import Parts, Rule, Single
from solvent.ml.submitter.pricing.costs import maximum_cost
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.private_tasks import (
    Allowlist,
    describe_readers,
    explain_allowlist_shortage,
    keeps_samples_local,
    resolve_allowlist,
)
from solvent.ml.training.precision.int8_programs import uses_int8
from solvent.ml.workloads.sweep import Sweep
from solvent.runtime.errors import SolventError
from solvent.text.times import show_duration

if TYPE_CHECKING:
    from solvent.ml.workloads.round_schedule import RoundSchedule


def _find_course(run: Run) -> RoundSchedule | None:
    """Return the round schedule of a data-parallel run; None for any other run."""
    from solvent.ml.workloads.shards import ShardBuilder

    return run.builder.course if isinstance(run.builder, ShardBuilder) else None


def show_readers(run: Run) -> Allowlist | None:
    """Print who can read a run's tasks, and return its allowlist if it is private."""
    allowlist = resolve_allowlist(run.client, run.request.readers, run.journal.account)
    bundle = run.builder.bundle
    is_local = keeps_samples_local(bundle)
    comparison_note = ""
    if is_local or any(map(uses_int8, bundle.programs.programs)):
        comparison_note = bundle.comparison_note
    missing_workers = explain_allowlist_shortage(run.client, allowlist, run.request.verifiers)
    explain(missing_workers, comparison_note, describe_readers(allowlist, is_local))
    return allowlist


def show_quote(run: Run) -> None:
    """Print what a run's rounds cost, how long it may take, and who can read it."""
    quote = run.quote
    _print_stages(run)
    explain(describe_price(quote.rounds[0][0].offer))
    allowlist = show_readers(run)
    explain(*summarize_guarantees(quote.guarantees, FULL_ASSURANCE, is_own_chain(run.client)))
    if isinstance(run.plan, Parts) and len(quote.rounds) > 1 and not run.journal.entries:
        with suppress(SolventError):  # they may be too many steps for one task
            single_total = run.builder.quote(plan=Single()).total
            say(f"As a single task it would cost at most {show_amount(single_total, 'up')}.")
    course = _find_course(run)
    if course:
        _show_shards(run, course, allowlist.accounts if allowlist else None)
    task_costs = show_amount(quote.tasks, "up")
    fees = show_amount(quote.fees, "up")
    deposits = show_amount(quote.deposits, "up")
    say(f"The tasks cost up to {task_costs}; submitting them costs up to {fees} in fees.")
    say(f"Listing fees of up to {deposits} are held meanwhile, and refunded as tasks settle.")
    explain(describe_program_deposits(quote.program_deposits))


def _print_stages(run: Run) -> None:
    """Print each round's number of tasks and their fee. Consecutive rounds that are alike share a row."""
    stages = [(len(prices), maximum_cost(prices[0].offer.estimate)) for prices in run.quote.rounds]
    rows = []
    first = 1
    for (task_count, fee), alike in itertools.groupby(stages):
        last = first + len(list(alike)) - 1
        numbers = f"{first} to {last}" if last > first else str(first)
        rows.append([numbers, str(task_count), show_amount(fee, "up")])
        first = last + 1
    print_table("", ["stage", ">tasks per stage", ">maximum fee per task"], rows)


def _show_shards(run: Run, course: RoundSchedule, allowlist: tuple[bytes, ...] | None) -> None:
    """Print how a data-parallel run is divided, and its likely cost and duration with today's solvers."""
    from solvent.ml.workloads.estimate import forecast_training

    scheme = course.scheme
    record = course.whole.record
    if scheme.alone:
        say(f"A single solver trains the first {scheme.alone:,} steps, with the whole batch.")
    merge = "with momentum" if scheme.momentum else "by mean"
    explain(
        f"{scheme.shards} shards train {record.steps - scheme.alone:,} steps each, on batches of {record.batch_size} "
        f"of their own samples, and are merged {scheme.rounds} times {merge}. --rounds and --merge change that."
    )
    offers = [prices[0].offer for prices in run.quote.rounds]
    solvers, fee, seconds, single_seconds = forecast_training(run.client, course, offers, allowlist)
    if fee is None or seconds is None or single_seconds is None:
        say("No solver can take these tasks now. Training starts when one can.")
        return
    turns = ", so shards take turns" if solvers < scheme.shards else ""
    advice = ": this training is faster without --parallel" if single_seconds <= seconds else ""
    explain(
        f"{solvers} {pluralize(solvers, 'solver')} can take these tasks now{turns}. At their prices it would cost "
        f"about {show_amount(fee)} plus fees, and take about {show_duration(seconds)}. A single solver would "
        f"take about {show_duration(single_seconds)}{advice}."
    )


class Curves:
    """Training losses by job key and step. Mutable."""

    def __init__(self) -> None:
        self._losses = defaultdict[str, dict[int, float]](dict)

    def add(self, event: TaskProgress) -> None:
        snapshot = event.snapshot
        if snapshot.loss is not None:
            step = snapshot.task.spec.first_step + snapshot.step
            self._losses[event.key][step] = snapshot.loss

    def draw(self, run: Run) -> str:
        """Return the curves as SVG, with all the losses that the node has."""
        first_steps = {key: schedule.start for key, schedule in run.builder.schedules.items()}
        for finished_round in run.journal.rounds:
            for key, result in finished_round.tasks.items():
                with suppress(RpcFailed, UnknownTask):
                    losses = fetch_losses(run.client, result.task)
                    self._losses[key] |= {first_steps[key] + step: loss for step, loss in losses.items()}
                first_steps[key] = result.step
        curves = {key: sorted(losses.items()) for key, losses in self._losses.items()}
        return draw_curves(curves, "steps", "training loss")


def show_result(run: Run, out: Path, curves: Curves, as_json: bool) -> None:
    """Print how a finished run ended, for people or as JSON."""
    journal = run.journal
    best = journal.rounds[-1].ranking[0]
    document: dict[str, Any] = {
        "name": run.name,
        "task": "0x" + best.task.hex(),
        "paid": str(journal.paid),
        "fees": str(journal.fees),
        "model": str(out),
    }
    paid_by_task = {entry.task: entry.paid or 0 for entry in journal.entries}
    course = _find_course(run)
    if isinstance(run.plan, Sweep):
        document |= _report_sweep(run, out.with_suffix(".svg"), curves, paid_by_task, as_json)
    elif course:
        training_rounds = len(journal.rounds) - 1  # the last round only merges
        document["rounds"] = [_round_document(run, course, number) for number in range(training_rounds)]
    elif isinstance(run.plan, Parts):
        document |= _report_parts(run, run.plan, paid_by_task, as_json)
    if as_json:
        print_json(document)
    else:
        finished = RunFinished(best.task, journal.paid, journal.fees, journal.has_storage)
        say(f"{finished} Wrote the model to {out}.")


def _round_document(run: Run, course: RoundSchedule, number: int) -> dict[str, Any]:
    finished_round = run.journal.rounds[number]
    entries = run.journal.get_round(number)
    task_ids = [entries[shard].task for shard in sorted(entries, key=int)]
    return {
        "round": course.scheme.count(number),
        "tasks": ["0x" + task_id.hex() for task_id in task_ids],
        "merged": sorted(int(shard) for shard in finished_round.tasks),
        "seconds": round(finished_round.seconds, 1),
        **finished_round.score._asdict(),
    }


def _report_parts(run: Run, plan: Parts, paid_by_task: dict[bytes, int], as_json: bool) -> dict[str, Any]:
    """Print whether a run in parts reached its target, unless ``as_json``. Return its JSON fields."""
    parts = [finished_round.tasks[""] for finished_round in run.journal.rounds]
    last = parts[-1]
    best = max(parts, key=lambda part: part.score.merit)
    is_met = plan.rule.is_met(last.score)
    remaining_cost = run.builder.quote(run.journal.rounds, Parts(plan.steps)).tasks
    if not as_json and is_met:
        saving = f" Stopping early saved up to {show_amount(remaining_cost, 'up')}." if remaining_cost else ""
        say(f"The target is reached.{saving}")
    elif not as_json:
        if plan.rule != Rule():
            say(f"The target was not reached. To repeat the schedule: --continue 0x{last.task.hex()} --first-step 0")
        if best.score.merit > last.score.merit:
            say(f"An earlier part was better, with {best.score}: solvent task result 0x{best.task.hex()}")

    part_documents = []
    first_step = run.builder.schedules[""].start
    for part in parts:
        part_documents.append(
            {
                "task": "0x" + part.task.hex(),
                "first_step": first_step,
                "steps": part.step - first_step,
                "paid": str(paid_by_task[part.task]),
                **part.score._asdict(),
            }
        )
        first_step = part.step
    return {
        "reached": is_met,
        **last.score._asdict(),
        "step": last.step,
        "steps": run.builder.bundle.record.steps,
        "not_needed": str(remaining_cost),
        "parts": part_documents,
    }


def _report_sweep(
    run: Run, plot: Path, curves: Curves, paid_by_task: dict[bytes, int], as_json: bool
) -> dict[str, Any]:
    """Write a sweep's plot, and print its ranking unless ``as_json``. Return its JSON fields."""
    with keeping_foreign(run, plot):
        plot.write_text(curves.draw(run), encoding="utf-8")
    rounds = run.journal.rounds
    variants = run.plan.variants
    # A variant that survived more rounds ranks higher.
    ranked_keys = dict.fromkeys(part.job.key for finished in reversed(rounds) for part in finished.ranking)
    rows = []
    documents = []
    for key in ranked_keys:
        parts = [finished.tasks[key] for finished in rounds if key in finished.tasks]
        cost = sum(paid_by_task[part.task] for part in parts)
        scores = [part.score._asdict() for part in parts]
        rows.append([key, str(len(parts)), str(parts[-1].score), show_amount(cost)])
        documents.append({"figures": variants[key], "scores": scores, "paid": str(cost)})
    if not as_json:
        kept_key = next(iter(ranked_keys))
        if all(part.score.is_measured for part in rounds[0].tasks.values()):
            verdict = f"{kept_key} is the best."
        else:
            verdict = f"Without a test set, the variants are not ranked. The model is that of {kept_key}."
        print_table("", ["settings", ">rounds", "final score", ">paid"], rows)
        say(f"{verdict} Wrote a plot of all losses to {plot}.")
    return {"best": documents[0]["figures"], "picture": str(plot), "variants": documents}
