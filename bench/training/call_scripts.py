"""The users' scripts of `calls`. Each builds its objects, and then makes one call, with PyTorch or with Solvent.

``python -P call_scripts.py SIDE WORKLOAD FOLDER``, where SIDE is ``pytorch`` or ``solvent``, and WORKLOAD has the
fields of `Workload` as JSON. Its last line is JSON. Like a user, it knows only Solvent's public API.
"""

from __future__ import annotations

import json
import math
import os
import random
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from importlib import import_module
from pydoc_data.topics import topics
from typing import Any, NamedTuple

PYTORCH, SOLVENT = "pytorch", "solvent"
SMOLLM = "HuggingFaceTB/SmolLM2-135M-Instruct"
SPREAD = 0.6
"""The standard deviation of the logarithm of a text's length."""
MAX_LENGTH_FACTOR = 5
"""No text is longer than this many times the median length."""
EPOCH_BATCHES = 50
"""A longer training repeats its rows after this many batches."""
CLASSES = 4
IMAGE_SIZE, IMAGE_PADDING = 32, 4
ARGUMENTS = {"report_to": "none", "use_cpu": True, "disable_tqdm": True, "save_strategy": "no", "bf16": False}
"""All other arguments of a trainer keep their defaults."""


@dataclass(frozen=True)
class Workload:
    """A model and its data, for one of the `SCRIPTS`."""

    script: str
    model: str
    """A pretrained model's name or folder. With a ``shape``, the ``model_type`` of one with random weights."""
    batches: int
    batch_size: int = 8
    words: int = 0
    """The median length of a text."""
    shape: dict[str, Any] = field(default_factory=dict)
    tokenizer: str = SMOLLM
    """For a language model with random weights."""


class Calls(NamedTuple):
    """The two ways to do a job. Each returns a loss."""

    pytorch: Callable[[], float]
    solvent: Callable[[Any], float]
    """Takes the module `solvent`."""


class Clock:
    """This process's CPU time without its imports, of which many happen only within a call. Mutable."""

    def __init__(self) -> None:
        self._import_seconds = 0.0
        self._is_importing = False
        machinery: Any = import_module("importlib._bootstrap")
        self._load = machinery._find_and_load
        machinery._find_and_load = self._time_import

    def read(self) -> float:
        return time.process_time() - self._import_seconds

    def _time_import(self, *arguments: Any) -> Any:
        if self._is_importing:
            return self._load(*arguments)
        self._is_importing = True
        began = time.process_time()
        try:
            return self._load(*arguments)
        finally:
            self._import_seconds += time.process_time() - began
            self._is_importing = False


def draw_lengths(workload: Workload) -> list[int]:
    """Return the log-normal length of each text."""
    generator = random.Random(0)
    count = min(workload.batches, EPOCH_BATCHES) * workload.batch_size
    lengths = (round(generator.lognormvariate(math.log(workload.words), SPREAD)) for _ in range(count))
    return [min(max(length, 4), MAX_LENGTH_FACTOR * workload.words) for length in lengths]


def draw_texts(workload: Workload) -> list[str]:
    """Return excerpts from Python's language reference, without its rulers and tables."""
    generator = random.Random(1)
    words = [word for word in " ".join(topics.values()).split() if word.strip(".,").isalpha()]
    texts = []
    for length in draw_lengths(workload):
        first = generator.randrange(len(words) - length)
        texts.append(" ".join(words[first : first + length]))
    return texts


def load_language_model(workload: Workload) -> tuple[Any, Any]:
    """Return a model in float32, and its tokenizer."""
    transformers = import_module("transformers")
    tokenizer = transformers.AutoTokenizer.from_pretrained(workload.tokenizer if workload.shape else workload.model)
    tokenizer.pad_token = tokenizer.pad_token or tokenizer.eos_token
    if not workload.shape:
        return transformers.AutoModelForCausalLM.from_pretrained(workload.model, dtype="float32"), tokenizer
    config = transformers.AutoConfig.for_model(workload.model, vocab_size=len(tokenizer), **workload.shape)
    return transformers.AutoModelForCausalLM.from_config(config), tokenizer


def describe_training(trainer: Any) -> Calls:
    """Return the calls of a trainer, with the mean loss of its updates."""

    def train(solvent: Any) -> float:
        solvent.train(trainer, local=True)
        return float(trainer.state.log_history[-1]["train_loss"])

    return Calls(lambda: float(trainer.train().training_loss), train)


def build_fine_tuning(workload: Workload, folder: str) -> Calls:
    """Train with TRL's ``SFTTrainer``: a pretrained model with LoRA, and all weights of any other."""
    datasets, peft, trl = import_module("datasets"), import_module("peft"), import_module("trl")
    model, tokenizer = load_language_model(workload)
    adapters = None if workload.shape else peft.LoraConfig(task_type="CAUSAL_LM", r=8, target_modules="all-linear")
    arguments = trl.SFTConfig(
        folder, max_steps=workload.batches, per_device_train_batch_size=workload.batch_size, **ARGUMENTS
    )
    texts = datasets.Dataset.from_dict({"text": draw_texts(workload)})
    trainer = trl.SFTTrainer(model, arguments, train_dataset=texts, processing_class=tokenizer, peft_config=adapters)
    return describe_training(trainer)


def build_classification(workload: Workload, folder: str) -> Calls:
    """Train an encoder with a ``Trainer``, which pads each batch to its longest row of random tokens."""
    torch, transformers = import_module("torch"), import_module("transformers")
    config = transformers.AutoConfig.for_model(workload.model, num_labels=CLASSES, **workload.shape)
    model = transformers.AutoModelForSequenceClassification.from_config(config)
    rows = [torch.randint(3, config.vocab_size, (length,)) for length in draw_lengths(workload)]

    def collate(batch: list[dict[str, Any]]) -> dict[str, Any]:
        padding = config.pad_token_id
        ids = torch.nn.utils.rnn.pad_sequence([row["input_ids"] for row in batch], True, padding)
        return {"input_ids": ids, "attention_mask": (ids != padding).long(), "labels": ids[:, 0] % CLASSES}

    arguments = transformers.TrainingArguments(
        folder, max_steps=workload.batches, per_device_train_batch_size=workload.batch_size, **ARGUMENTS
    )
    return describe_training(transformers.Trainer(model, arguments, collate, [{"input_ids": row} for row in rows]))


def build_scoring(workload: Workload, folder: str) -> Calls:
    """Compute a language model's loss on texts, against ``trainer.evaluate()``."""
    transformers = import_module("transformers")
    model, tokenizer = load_language_model(workload)
    trainer = transformers.Trainer(
        model,
        transformers.TrainingArguments(folder, per_device_eval_batch_size=workload.batch_size, **ARGUMENTS),
        transformers.DataCollatorForLanguageModeling(tokenizer, mlm=False),
        eval_dataset=[tokenizer(text) for text in draw_texts(workload)],
    )
    return Calls(
        lambda: float(trainer.evaluate()["eval_loss"]),
        lambda solvent: float(solvent.evaluate(trainer, local=True).metrics["loss"]),
    )


def build_convolutions(channels: list[int], has_batch_norm: bool = False) -> Any:
    """Return a CNN that halves its images after each convolution."""
    nn = import_module("torch").nn
    layers = []
    for inputs, outputs in zip([3, *channels], channels, strict=False):
        normalization = [nn.BatchNorm2d(outputs)] if has_batch_norm else []
        pooling = nn.AvgPool2d(2) if has_batch_norm else nn.MaxPool2d(2)
        layers += [nn.Conv2d(inputs, outputs, 3, padding=1), *normalization, nn.ReLU(), pooling]
    features = channels[-1] * (IMAGE_SIZE >> len(channels)) ** 2
    return nn.Sequential(*layers, nn.Flatten(), nn.Linear(features, CLASSES))


class AugmentedImages:
    """Random images, which are shifted and flipped at random each time that they are read."""

    def __init__(self, count: int) -> None:
        self._torch = torch = import_module("torch")
        self.labels = torch.randint(CLASSES, (count,))
        self.images = torch.randn(count, 3, IMAGE_SIZE, IMAGE_SIZE) + 0.1 * self.labels.view(-1, 1, 1, 1)

    def __len__(self) -> int:
        return len(self.labels)

    def __getitem__(self, row: int) -> tuple[Any, Any]:
        torch = self._torch
        top, left = torch.randint(2 * IMAGE_PADDING + 1, (2,)).tolist()
        padded = torch.nn.functional.pad(self.images[row], (IMAGE_PADDING,) * 4)
        image = padded[:, top : top + IMAGE_SIZE, left : left + IMAGE_SIZE]
        return image.flip(2) if torch.rand(()) < 0.5 else image, self.labels[row]


def build_augmentation(workload: Workload, folder: str) -> Calls:
    """Train a CNN from an augmenting ``DataLoader``, against a plain loop. The loss is that of 64 images afterwards."""
    torch = import_module("torch")
    model, loss = build_convolutions(**workload.shape), torch.nn.CrossEntropyLoss()
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01, momentum=0.9)
    data = AugmentedImages(min(workload.batches, EPOCH_BATCHES) * workload.batch_size)
    loader = torch.utils.data.DataLoader(data, batch_size=workload.batch_size, shuffle=True)
    epochs = workload.batches // len(loader)

    def score() -> float:
        with torch.no_grad():
            return float(loss(model.eval()(data.images[:64]), data.labels[:64]))

    def loop() -> float:
        for _ in range(epochs):
            for images, labels in loader:
                optimizer.zero_grad()
                loss(model(images), labels).backward()
                optimizer.step()
        return score()

    def train(solvent: Any) -> float:
        solvent.train(model, loss, optimizer, loader, epochs=epochs, local=True)
        return score()

    return Calls(loop, train)


SCRIPTS = {
    "fine-tuning": build_fine_tuning,
    "classification": build_classification,
    "augmentation": build_augmentation,
    "scoring": build_scoring,
}


def time_call(side: str, calls: Calls) -> dict[str, Any]:
    """Make one side's call, and return its loss, its CPU seconds, and those until the end of its first update."""
    clock = Clock()
    updates: list[float] = []

    def note_update(*_: object) -> None:
        if not updates:
            updates.append(clock.read() - began)

    def listen(progress: Any) -> None:
        if progress.stage == "training" and progress.done:
            note_update()

    began = clock.read()
    if side == PYTORCH:
        import_module("torch.optim.optimizer").register_optimizer_step_post_hook(note_update)
        loss = calls.pytorch()
    else:
        with import_module("solvent.ml.progress").reporting(listen):
            loss = calls.solvent(import_module("solvent"))
    return {"loss": loss, "cpu_seconds": clock.read() - began, "first_update_seconds": updates[0] if updates else None}


def run(side: str, fields: str, folder: str) -> dict[str, Any]:
    """Run a workload's script on one core."""
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    workload = Workload(**json.loads(fields))
    import_module("torch").manual_seed(0)
    return time_call(side, SCRIPTS[workload.script](workload, folder))


if __name__ == "__main__":
    print(json.dumps(run(*sys.argv[1:])))
