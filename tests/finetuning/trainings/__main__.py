"""Judge the trainings of a range of seeds, with one line for each and a tally.

    python -m tests.finetuning.trainings 0 2000 --log trainings.tsv

A run with the same log leaves out the seeds that it has, and counts them in its tally. So a run can be resumed, and
several processes can share a log. The exit code is 1 if a training fails.
"""

from __future__ import annotations

import argparse
import gc
import logging
import sys
import time
from collections import Counter
from pathlib import Path

import torch

from tests.finetuning.trainings.recipes import Recipe
from tests.finetuning.trainings.verdicts import Finding, judge, minimise


def run_seed(seed: int, minimises: bool) -> str:
    """Return a seed's line: seed, outcome, CPU seconds, evidence and recipe, separated by tabs."""
    began = time.process_time()
    recipe = Recipe.draw(seed)
    verdict = judge(recipe)
    seconds = time.process_time() - began
    if minimises and (verdict.outcome.is_failure or verdict.outcome is Finding.REFUSED_OBSCURELY):
        recipe, verdict = minimise(recipe, verdict)
    evidence = " ".join(verdict.evidence.split())
    return f"{seed}\t{verdict.outcome}\t{seconds:.2f}\t{evidence}\t{recipe}"


def read_log(path: Path | None) -> dict[int, str]:
    """Return the lines of a log by their seeds."""
    lines = path.read_text("utf-8").splitlines() if path and path.exists() else []
    return {int(line.split("\t")[0]): line for line in lines}


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("end", type=int, help="the seed after the last")
    parser.add_argument("--log", type=Path, help="a file to append the lines to")
    parser.add_argument("--minimise", action="store_true", help="print the simplest recipe that fails as a seed's does")
    options = parser.parse_args(arguments)

    lines = read_log(options.log)
    outcomes: Counter[Finding] = Counter()
    seconds = 0.0
    for seed in range(options.first, options.end):
        if seed not in lines:
            lines[seed] = run_seed(seed, options.minimise)
            print(lines[seed], flush=True)
            if options.log:
                with options.log.open("a", encoding="utf-8") as log:
                    log.write(f"{lines[seed]}\n")
        _, outcome, taken, *_ = lines[seed].split("\t")
        outcomes[Finding(outcome)] += 1
        seconds += float(taken)

    tally = ", ".join(f"{outcomes[outcome]} {outcome}" for outcome in Finding)
    print(f"{tally}; {seconds / max(1, outcomes.total()):.2f} CPU seconds each")
    return int(any(outcome.is_failure for outcome in outcomes))


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    torch.set_num_threads(1)
    gc.freeze()  # each call of a trainer collects garbage, and would walk all that the libraries have imported
    sys.exit(main(sys.argv[1:]))
