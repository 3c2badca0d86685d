"""Folders to give to both the page and the command."""

from __future__ import annotations

import json
import shutil
import warnings
from collections.abc import Callable
from contextlib import chdir, closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

import solvent
from solvent.certificates.objections import AGAINST_WITNESSES, DEVELOPMENT
from solvent.certificates.verifying import verify_unanchored
from solvent.cli.verify import command
from solvent.ml.training.saved_models import input_files
from tests.finetuning.claims.cases import CYCLE, HONEST, PLAIN, UNANCHORED, Case

WORLDS = (
    ("both", HONEST),
    ("adapter", HONEST),
    ("trained", "false last step"),
    ("scored", "false rows"),
    ("continued", "other learning rate"),
    ("private", "copied labels"),
    ("local, both", "second score"),
    ("local, plan", HONEST),
)
"""A world costs more to build than all its cases, so these are few, and all their cases are used."""
CASES = [
    case
    for case in map(Case.draw, range(CYCLE))
    if (case.kind, case.deed) in WORLDS and (case.names_chain or case.options.replay)  # the page asks for one of them
]


@dataclass(frozen=True)
class Inputs:
    """A folder, and the options of `solvent verify` that the page has too."""

    folder: Path
    genesis: str
    replay: str = ""
    base: Path | None = None
    allow: tuple[str, ...] = ()
    accept: tuple[str, ...] = ()

    def copy_to(self, folder: Path) -> Inputs:
        return replace(self, folder=shutil.copytree(self.folder, folder))

    def run_command(self) -> dict[str, Any]:
        """Return the command's JSON."""
        options = [("--genesis", self.genesis), ("--replay", self.replay), ("--base", self.replay and self.base)]
        options += [("--allow", name) for name in self.allow]
        options += [("--accept", name) for name in self.accept]
        words = [str(word) for option in options if option[1] for word in option]
        arguments = [str(self.folder), *words, "--threads", "1", "--json"]
        document: dict[str, Any] = json.loads(CliRunner().invoke(command, arguments, catch_exceptions=False).stdout)
        return document


def unpack_example(site: Path, folder: Path) -> Inputs:
    """Write the page's example, which is the README's model, as the folder that it was."""
    for file in json.loads((site / "example" / "index.json").read_text()):
        (folder / file["path"]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(site / "example" / file["name"], folder / file["path"])
    return Inputs(folder, "", "all")


def settle_classifier(home: Path) -> Inputs:
    """Certify the example's training on a chain."""
    import torch
    from torch import nn

    from tests.support.notebook import Notebook

    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(784, 32), nn.ReLU(), nn.Linear(32, 10))
    training = (model, nn.CrossEntropyLoss(), torch.optim.Adam(model.parameters(), lr=0.01), "mnist")
    with pytest.MonkeyPatch.context() as patches, closing(Notebook(home, patches)) as notebook:
        solvent.train(*training, steps=625, certify=home / "model", include_data=True, **notebook.terms)
    return Inputs(home / "model", "0x" + notebook.site.genesis.hex(), accept=(DEVELOPMENT,))


def train_and_score(home: Path) -> Inputs:
    """Certify a training of several tasks, and a score of it, with their rows."""
    from tests.finetuning.claims.verdicts import publish
    from tests.finetuning.claims.worlds import open_lab

    with open_lab(home) as lab:
        world = lab.world("continued", HONEST)
        folder = publish(world, Case("continued"), home / "model")
        return Inputs(folder, world.site.genesis.hex(), "all")


def generate_claims(home: Path) -> dict[int, Inputs]:
    """Build the folders of `CASES`, by seed."""
    from tests.finetuning.claims import edits, scripts
    from tests.finetuning.claims.verdicts import list_allowed, publish
    from tests.finetuning.claims.worlds import open_lab

    generated = {}
    with open_lab(home) as lab:
        for case in CASES:
            world = lab.world(case.kind, case.deed)
            lab.patches.setenv("XDG_DATA_HOME", str(home / "reader"))
            folder = publish(world, case, home / f"seed-{case.seed}")
            if case.removed:
                edits.remove_evidence(world, folder, case.removed)
            has_base = world.kind.family != PLAIN and (case.options.base or case.options.task)
            generated[case.seed] = Inputs(
                folder,
                "" if case.options.node == UNANCHORED else world.site.genesis.hex(),
                case.options.replay,
                lab.place(world.published) / scripts.BASE if has_base else None,
                tuple(list_allowed(world, case)),
                AGAINST_WITNESSES if case.seed % 3 else (),
            )
    return generated


def train_lora(home: Path) -> tuple[Inputs, list[float]]:
    """Certify a LoRA of a small Llama whose base is in bfloat16. Also return the losses that its trainer logged."""
    import peft
    import torch
    import transformers

    from tests.finetuning import tiny
    from tests.support.notebook import Notebook

    with (
        pytest.MonkeyPatch.context() as patches,
        warnings.catch_warnings(action="ignore"),
        closing(Notebook(home, patches)) as notebook,
        chdir(home),
    ):
        tiny.build_llama().to(torch.bfloat16).save_pretrained("base")
        base = transformers.AutoModelForCausalLM.from_pretrained("base")
        tokenizer = tiny.build_tokenizer()
        settings = {"max_steps": 8, "per_device_train_batch_size": 2, "learning_rate": 0.01, "logging_steps": 1}
        settings["gradient_accumulation_steps"] = 2
        trainer = transformers.Trainer(
            peft.get_peft_model(base, peft.LoraConfig(task_type="CAUSAL_LM")),
            transformers.TrainingArguments("out", use_cpu=True, save_strategy="no", report_to=[], **settings),
            train_dataset=[tokenizer(f"w{number} w1 w2 w3 w4 w5") for number in range(16)],
            processing_class=tokenizer,
            data_collator=transformers.DataCollatorForLanguageModeling(tokenizer, mlm=False),
        )
        solvent.train(trainer, certify="adapter", include_data=True, **notebook.terms)
    _leave_out_base(home / "adapter")
    losses = [entry["loss"] for entry in trainer.state.log_history if "loss" in entry]
    return Inputs(home / "adapter", notebook.site.genesis.hex(), "all", home / "base", accept=(DEVELOPMENT,)), losses


def _leave_out_base(folder: Path) -> None:
    """A folder includes a local base. Make it like one whose base is on the hub."""
    spec = verify_unanchored(folder).certified.last.spec
    leaves = input_files.read_start_leaves(folder, spec)
    assert leaves is not None
    tensors = input_files.read_start_tensors(folder, spec, leaves)
    fresh = {name: tensor for name, tensor in tensors.items() if "lora_" in name or "inv_freq" in name}
    input_files.write_start(folder, spec, leaves, fresh)


def flip_last_bit(content: bytes) -> bytes:
    return content[:-1] + bytes([content[-1] ^ 1])


def _edit_header(edit: Callable[[bytes], bytes]) -> Callable[[bytes], bytes]:
    def rewrite(content: bytes) -> bytes:
        end = 8 + int.from_bytes(content[:8], "little")
        header = edit(content[8:end])
        return len(header).to_bytes(8, "little") + header + content[end:]

    return rewrite


def _edit_tensor(**fields: object) -> Callable[[bytes], bytes]:
    def edit(text: bytes) -> bytes:
        header = json.loads(text)
        header[max(header.keys() - {"__metadata__"})].update(fields)
        return json.dumps(header).encode()

    return _edit_header(edit)


MALFORMATIONS: dict[str, Callable[[bytes], bytes]] = {
    "flipped bit": flip_last_bit,
    "empty": lambda content: b"",
    "truncated": lambda content: content[:-1],
    "trailing bytes": lambda content: content + bytes(4),
    "header length beyond 32 bits": lambda content: content[:4] + b"\1" + content[5:],
    "Git LFS pointer": lambda content: b"version https://git-lfs.github.com/spec/v1\n",
    "not UTF-8": _edit_header(lambda text: text.replace(b"dtype", b"dtyp\xff", 1)),
    "deep nesting": _edit_header(lambda text: b'{"a":' + b"[" * 50_000 + b"]" * 50_000 + b"}"),
    "nesting within the limit": _edit_header(lambda text: b'{"a":' * 800 + b'"' + b"[" * 2000 + b'"' + b"}" * 800),
    "repeated keys": _edit_header(lambda text: text.rstrip()[:-1] + b"," + text[1:]),
    "unknown dtype": _edit_tensor(dtype="F33"),
    "shape beyond 32 bits": _edit_tensor(shape=[2**32, 2**32]),
    "overlap": _edit_tensor(data_offsets=[0, 4]),
}
"""Ways to spoil a safetensors file."""
