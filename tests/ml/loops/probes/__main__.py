"""Judge the loops of a range of seeds, with one line for each and a tally.

    python -m tests.ml.loops.probes 0 1000 --log loops.tsv

A run with the same log leaves out the seeds that it has, and counts them in its tally. The exit code is 1 if a loop
fails.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

import torch

from tests.ml.loops.probes.recipes import Recipe
from tests.ml.loops.probes.scripts import Script
from tests.ml.loops.probes.verdicts import Finding, judge, minimise


def run_seed(seed: int, minimises: bool) -> str:
    """Return a seed's line: seed, outcome, CPU seconds, evidence and recipe, separated by tabs."""
    began = time.process_time()
    recipe = Recipe.draw(seed)
    verdict = judge(recipe)
    seconds = time.process_time() - began
    if minimises and verdict.outcome.is_failure:
        recipe, verdict = minimise(recipe, verdict)
        with TemporaryDirectory() as folder:
            print(Script(recipe, Path(folder)).text)
    return f"{seed}\t{verdict.outcome}\t{seconds:.2f}\t{' '.join(verdict.evidence.split())}\t{recipe}"


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("end", type=int, help="the seed after the last")
    parser.add_argument("--log", type=Path, help="a file to append the lines to")
    parser.add_argument("--minimise", action="store_true", help="print the simplest script that fails as a seed's does")
    options = parser.parse_args(arguments)

    logged = options.log.read_text("utf-8").splitlines() if options.log and options.log.exists() else []
    lines = {int(line.split("\t")[0]): line for line in logged}
    outcomes: Counter[Finding] = Counter()
    for seed in range(options.first, options.end):
        if seed not in lines:
            lines[seed] = run_seed(seed, options.minimise)
            print(lines[seed], flush=True)
            if options.log:
                with options.log.open("a", encoding="utf-8") as log:
                    log.write(f"{lines[seed]}\n")
        outcomes[Finding(lines[seed].split("\t")[1])] += 1

    print(", ".join(f"{outcomes[outcome]} {outcome}" for outcome in Finding))
    return int(any(outcome.is_failure for outcome in outcomes))


if __name__ == "__main__":
    torch.set_num_threads(1)
    sys.exit(main(sys.argv[1:]))
