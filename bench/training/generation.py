"""The texts of ``solvent bench evaluation``: lm-eval's GSM8K task, on word problems that are made here."""

from __future__ import annotations

import random
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
FEW_SHOT_EXAMPLES = 2
MAX_NEW_TOKENS = 64
NAMES = ("Ada", "Ben", "Cleo", "Dev", "Emil", "Farah")
GOODS = ("apples", "pencils", "stamps", "marbles", "cookies")


class Answers(NamedTuple):
    """A model's ``texts`` in the order of the problems, and the share of them whose last number is right."""

    texts: list[str]
    exact_match: float


def save_model(folder: Path) -> str:
    """Copy the model into a folder, so that no worker waits for the hub. Return its path."""
    transformers = import_module("transformers")
    transformers.AutoModelForCausalLM.from_pretrained(MODEL).save_pretrained(folder)
    transformers.AutoTokenizer.from_pretrained(MODEL).save_pretrained(folder)
    return str(folder)


def answer_problems(model: Any, count: int) -> Answers:
    """Run a model of lm-eval on so many problems, with the prompts, stop strings and filters of GSM8K."""
    lm_eval = import_module("lm_eval")
    tasks = import_module("lm_eval.tasks")
    dataset = import_module("datasets").Dataset
    chance = random.Random(0)
    sizes = {"train": 4 * FEW_SHOT_EXAMPLES, "test": count}
    splits = {name: dataset.from_list([_write_problem(chance) for _ in range(size)]) for name, size in sizes.items()}
    gsm8k = import_module("yaml").safe_load(Path(tasks.__path__[0], "gsm8k", "gsm8k.yaml").read_bytes())
    report = lm_eval.simple_evaluate(
        model,
        tasks=[gsm8k | {"custom_dataset": lambda **_: splits}],
        task_manager=tasks.TaskManager(include_defaults=False),
        num_fewshot=FEW_SHOT_EXAMPLES,
        gen_kwargs={"max_gen_toks": MAX_NEW_TOKENS},
        bootstrap_iters=0,
    )
    texts = {sample["doc_id"]: sample["resps"][0][0] for sample in report["samples"]["gsm8k"]}
    return Answers(list(texts.values()), float(report["results"]["gsm8k"]["exact_match,flexible-extract"]))


def _write_problem(chance: random.Random) -> dict[str, str]:
    name = chance.choice(NAMES)
    goods = chance.choice(GOODS)
    boxes = chance.randint(2, 5)
    per_box = chance.randint(3, 9)
    given = chance.randint(2, 4)
    bought = boxes * per_box
    left = bought - given
    return {
        "question": f"{name} buys {boxes} boxes of {per_box} {goods} each, and gives {given} {goods} to a friend. "
        f"How many {goods} does {name} have left?",
        "answer": f"{name} buys {boxes} * {per_box} = {bought} {goods}.\n"
        f"So {name} has {bought} - {given} = {left} {goods} left.\n#### {left}",
    }
