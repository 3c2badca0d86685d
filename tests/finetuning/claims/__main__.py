"""Judge `solvent verify` on the folders, lies and options of a range of seeds, with one line for each and a tally.

    python -m tests.finetuning.claims 0 600
    python -m tests.finetuning.claims 0 600 --own-chain
    python -m tests.finetuning.claims 0 84 --rollouts

A line has the seed, the exit code, the CPU seconds, the case and its faults. The exit code is 1 if there is a fault.
"""

from __future__ import annotations

import argparse
import gc
import logging
import os
import sys
import time
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

os.environ["HF_HUB_OFFLINE"] = "1"  # the libraries read these when they are imported
os.environ["HF_HUB_DISABLE_PROGRESS_BARS"] = "1"
os.environ["HF_DATASETS_DISABLE_PROGRESS_BARS"] = "1"

import torch

from tests.finetuning.claims.cases import CYCLE, Case
from tests.finetuning.claims.own_chain import OwnChain, judge_own_chain
from tests.finetuning.claims.rollouts import Rollouts, judge_rollouts
from tests.finetuning.claims.verdicts import VERDICTS, Rule, judge
from tests.finetuning.claims.worlds import open_lab


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("end", type=int, help=f"the seed after the last; {CYCLE} seeds visit every folder")
    parser.add_argument("--without-claims", action="store_true", help="judge only the exit code and `established`")
    parser.add_argument("--own-chain", action="store_true", help="forge a field of a record on the trusted chain")
    parser.add_argument("--rollouts", action="store_true", help="forge the completions or advantages of GRPO and RLOO")
    options = parser.parse_args(arguments)

    verdicts: Counter[str] = Counter()
    broken: Counter[Rule] = Counter()
    with TemporaryDirectory() as folder, open_lab(Path(folder)) as lab:
        for seed in range(options.first, options.end):
            began = time.process_time()
            if options.own_chain:
                forged = OwnChain.draw(seed)
                forgery, judgement = judge_own_chain(lab, forged)
                case = f"{forged}; {forgery}"
            elif options.rollouts:
                sampled = Rollouts.draw(seed)
                judgement = judge_rollouts(lab, sampled)
                case = str(sampled)
            else:
                drawn = Case.draw(seed)
                judgement = judge(lab, drawn, has_claims=not options.without_claims)
                case = str(drawn)
            seconds = time.process_time() - began
            print(seed, judgement.output.code, f"{seconds:.2f}", case, *judgement.faults, sep="\t", flush=True)
            verdicts[VERDICTS.get(judgement.output.code, "other")] += 1
            broken.update({fault.rule for fault in judgement.faults})

    print(", ".join(f"{count} {verdict}" for verdict, count in verdicts.items()))
    print("Cases with faults:", ", ".join(f"{count} {rule}" for rule, count in broken.items()) or "none")
    return int(bool(broken))


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    torch.set_num_threads(1)
    gc.freeze()  # each call of a trainer collects garbage, and would walk all that the libraries have imported
    sys.exit(main(sys.argv[1:]))
