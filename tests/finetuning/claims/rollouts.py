"""Judging `solvent verify` on folders of GRPO and RLOO, whose publisher may have forged completions or advantages."""

from __future__ import annotations

import io
import runpy
from collections.abc import Iterator
from contextlib import ExitStack, chdir, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from random import Random
from typing import Any
from unittest import mock

import numpy as np

from solvent.formats.rollouts import FOREIGN_TOKENS
from solvent.ml.live.training import LiveRun
from solvent.ml.online import shapes
from solvent.ml.rollouts import scoring
from solvent.ml.rollouts.sampler import Sampler
from tests.finetuning.claims.machine import Output, run_verify
from tests.finetuning.claims.verdicts import FAILED, UNCONFIRMED, VERIFIED, Fault, Judgement, Rule
from tests.finetuning.claims.worlds import Lab
from tests.finetuning.online.online_trainers import END_TOKENS
from tests.support.seeds import seed_generators

SCRIPT = """
import torch, solvent
from tests.finetuning.online import online_trainers as tiny

torch.manual_seed(1)
judge = torch.nn.Linear(1, 1)
calls = 0

def reward(completion_ids, **_):
    global calls
    calls += 1
    scores = torch.tensor(tiny.variety(completion_ids))
    {scoring}
    {change}
    return scores.tolist()

trainer = tiny.build("out", {method!r}, lambda: dict(reward_funcs=reward, {parts}), {arguments})
solvent.train(trainer, local=True, certify="model", include_data={include_data})
"""
LONG_PROMPTS = "train_dataset=tiny.build_prompts().map(lambda row: {'prompt': ' '.join([row['prompt']] * 8)})"
KINDS: dict[str, dict[str, Any]] = {
    "GRPO": {},
    "RLOO": {"method": "RLOO", "parts": "peft_config=tiny.build_lora(lora_dropout=0.1)", "arguments": "top_p=0.9"},
    "reward model": {"scoring": "scores = judge(scores[:, None]).flatten().detach()"},
    "several programs": {"parts": LONG_PROMPTS, "arguments": "max_completion_length=40, gradient_accumulation_steps=2"},
    "without data": {"include_data": False},
}
PLAIN_SCRIPT = {"method": "GRPO", "parts": "", "arguments": "", "scoring": "", "include_data": True}

HONEST = "honest"
FORGED_TOKENS = ("one token replaced", "a completion ended early", "a row copied", "another seed")
NEGATED = "advantages negated"
DEEDS = (HONEST, *FORGED_TOKENS, NEGATED)
TICKS = count()
MACHINES = {
    "": "",
    "rounds otherwise": "scores = scores * (1 + 1e-7 * torch.arange(len(scores)))",
    "has half precision": "scores = scores.bfloat16().float() + 0.3 * torch.arange(len(scores))",
    "times out once": "scores[0] -= 5 * (calls == 2)",
    "cannot run the reward": "scores = scores * 0",
    "reads the clock": "from tests.finetuning.claims.rollouts import TICKS; scores = -scores; scores[0] -= next(TICKS)",
}
"""What the reader's machine does to the rewards of the same script."""
WORLDS = [
    *((kind, HONEST, False) for kind in KINDS),
    *(("GRPO", deed, pretends) for deed in DEEDS[1:] for pretends in (False, True)),
    ("GRPO", HONEST, True),
    ("RLOO", FORGED_TOKENS[0], True),
    ("reward model", FORGED_TOKENS[0], True),
    ("reward model", NEGATED, False),
    ("several programs", FORGED_TOKENS[1], True),
    ("without data", FORGED_TOKENS[2], True),
]
SEEDS_PER_WORLD = 4


@dataclass(frozen=True)
class Rollouts:
    """A folder and a command line.

    :ivar pretends: Whether the folder's program leaves its counter at 0 for any token.
    """

    kind: str = "GRPO"
    deed: str = HONEST
    pretends: bool = False
    has_task: bool = False
    replay: str = ""
    machine: str = ""

    @classmethod
    def draw(cls, seed: int) -> Rollouts:
        """Return a seed's case. A world's first has only ``--task``, and its second only a complete replay."""
        block, place = divmod(seed, SEEDS_PER_WORLD)
        world = WORLDS[block % len(WORLDS)]
        if place < 2:
            return cls(*world, has_task=place == 0, replay="all" * place)
        random = Random(seed)
        has_task = random.random() < 0.7
        machines = [name for name in MACHINES if name != "has half precision" or world[0] == "reward model"]
        return cls(*world, has_task, random.choice(["", "", "2", "all"]), random.choice(machines) * has_task)

    @property
    def is_honest(self) -> bool:
        return self.deed == HONEST and not self.pretends

    @property
    def has_count(self) -> bool:
        """Whether the folder's own counter is above 0."""
        return self.deed in FORGED_TOKENS and not self.pretends

    def render(self, change: str) -> str:
        return SCRIPT.format(**PLAIN_SCRIPT | KINDS[self.kind], change=change)


def publish(lab: Lab, case: Rollouts) -> Path:
    """Return the folder of a case's world."""
    home = lab.folder / "rollouts" / f"{case.kind}, {case.deed}, {case.pretends}"
    if not home.exists():
        home.mkdir(parents=True)
        lab.patches.setenv("XDG_DATA_HOME", str(home / "publisher"))
        (home / "actual.py").write_text(case.render("scores = -scores" if case.deed == NEGATED else ""))
        with chdir(home), _forging(case), redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
            runpy.run_path("actual.py", run_name="__main__")
        has_plan = b"step_programs" in (home / "model" / "certificate.json").read_bytes()
        assert has_plan == (case.kind == "several programs")
    return home / "model"


def _compiling_for_free(case: Rollouts) -> Any:
    """A tiny model would never earn a second program."""
    is_free = case.kind == "several programs"
    return mock.patch.object(shapes, "OPERATIONS_PER_LAYER", 0 if is_free else shapes.OPERATIONS_PER_LAYER)


def _forging(case: Rollouts) -> ExitStack:
    sample, state, count_foreign = Sampler.sample, LiveRun.state, scoring.count_foreign

    def forge(sampler: Sampler, weights: Any, prompts: Any, is_prompt: Any, seed: int, steps: range) -> np.ndarray:
        completions = sample(sampler, weights, prompts, is_prompt, seed + (case.deed == "another seed"), steps)
        return _forge_tokens(completions.copy(), case.deed) if steps.start else completions

    uncounted = {FOREIGN_TOKENS: np.zeros((), np.float32)}
    stack = ExitStack()
    stack.enter_context(_compiling_for_free(case))
    stack.enter_context(mock.patch.object(Sampler, "sample", forge))
    # Solvent itself would stop at the first foreign token.
    stack.enter_context(mock.patch.object(LiveRun, "state", lambda run: state(run) | uncounted))
    if case.pretends:
        stack.enter_context(mock.patch.object(scoring, "count_foreign", lambda *given: count_foreign(*given) * 0))
    return stack


def _forge_tokens(completions: np.ndarray, deed: str) -> np.ndarray:
    row = int(np.isin(completions[:, 0], END_TOKENS).argmin())
    if deed == "one token replaced":
        completions[row, 0] = 10 + (completions[row, 0] == 10)
    elif deed == "a completion ended early":
        completions[row] = 0
        completions[row, 0] = END_TOKENS[0]
    elif deed == "a row copied":
        completions[row - 1] = completions[row]
    return completions


def judge_rollouts(lab: Lab, case: Rollouts) -> Judgement:
    """Run a case, and return the output with its faults."""
    folder = publish(lab, case)
    lab.patches.setenv("XDG_DATA_HOME", str(lab.folder / "reader"))
    script = folder.with_name("train.py")
    script.write_text(case.render(MACHINES[case.machine]))
    arguments = [str(folder), "--json", "--threads", "1"]
    arguments += ["--task", str(script)] * case.has_task + ["--replay", case.replay] * bool(case.replay)
    seed_generators("reader")
    with chdir(folder.parent), _compiling_for_free(case):
        output = run_verify(arguments, None, 0)
    return Judgement(output, [*_judge_standings(case, output), *_judge_verdict(case, output)])


def _judge_standings(case: Rollouts, output: Output) -> Iterator[Fault]:
    standings = output.standings
    if output.crash or ("tokens" not in standings and output.code != FAILED):
        yield Fault(Rule.BAD_OUTPUT, output.crash or f"no claim about the tokens in {standings}")
    if "Cannot follow" in (error := output.document.get("error", "")):
        yield Fault(Rule.BAD_OUTPUT, error)
    may_be_checked = case.is_honest and case.has_task
    for subject in ("tokens", "training"):
        if standings.get(subject) == "checked" and not may_be_checked:
            yield Fault(Rule.UNTRUE_STANDING, f"{subject} is checked")
    if standings.get("tokens") == "false" and case.deed not in FORGED_TOKENS:
        yield Fault(Rule.HONEST_FAILS, "the model did sample these tokens")
    if may_be_checked and not case.machine and set(standings.values()) != {"checked"}:
        yield Fault(Rule.HONEST_UNCHECKED, output.document.get("error", str(standings)))
    for sentence in output.document.get("established", ()):
        if "samples every token" in sentence and not may_be_checked:
            yield Fault(Rule.UNTRUE_SENTENCE, sentence)


def _judge_verdict(case: Rollouts, output: Output) -> Iterator[Fault]:
    if output.code not in (allowed := _list_allowed_codes(case)):
        rule = Rule.HONEST_FAILS if case.is_honest else Rule.FORGERY_PASSES
        yield Fault(rule, f"exit code {output.code}, and not {allowed}: {output.document.get('error', '')}")


def _list_allowed_codes(case: Rollouts) -> tuple[int, ...]:
    has_data = case.kind != "without data"
    if case.has_count:
        return (FAILED,)
    if not case.has_task:  # a forgery that its program does not count replays
        return (VERIFIED,) if case.replay == "all" and has_data else (UNCONFIRMED,)
    if case.is_honest:
        return {"": (VERIFIED,), "rounds otherwise": (VERIFIED, UNCONFIRMED)}.get(case.machine, (UNCONFIRMED,))
    if not has_data or (case.deed == NEGATED and case.kind == "reward model"):
        return (UNCONFIRMED,)
    # With true tokens, a program that pretends is only another program. Other rewards may hide negated ones.
    is_certain = case.deed in FORGED_TOKENS or (case.deed == NEGATED and not case.machine)
    return (FAILED,) if is_certain else (FAILED, UNCONFIRMED)
