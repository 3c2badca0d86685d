"""``solvent examples``: copy the files that the guides use out of the installed package."""

from __future__ import annotations

import os
from pathlib import Path

import click

from solvent.cli.options import JSON, option_with_default
from solvent.cli.output import fail, print_json, print_table, say
from solvent.cli.paths import UserPath

SOURCE = Path(__file__).parents[1] / "examples"
EXAMPLES = {
    "mnist.py": "An MLP that classifies MNIST digits. Start with this one.",
    "cnn.py": "A convolutional network with batch norm, on the same digits.",
    "gan.py": "A GAN: two models and a custom training step.",
    "gpt.py": "A small GPT with its own data and learning-rate schedule.",
    "finetuning/sft.py": "Supervised fine-tuning on chats, with TRL and LoRA.",
    "finetuning/qlora.py": "QLoRA: fine-tuning on a base that bitsandbytes loads in 4 bits.",
    "finetuning/dpo.py": "Direct preference optimization, with TRL and LoRA.",
    "finetuning/grpo.py": "Reinforcement learning with TRL's GRPO, in which a reader can check every token.",
    "finetuning/text_classification.py": "Sequence classification with the Trainer of Transformers.",
    "finetuning/masked_lm.py": "Masked language modelling.",
    "finetuning/embeddings.py": "Text embeddings with Sentence Transformers.",
    "finetuning/image_classification.py": "Image classification with augmentation.",
    "finetuning/vision_language.py": "A vision-language model, with TRL and LoRA.",
    "finetuning/lightning_module.py": "A LightningModule with its Trainer.",
    "grafana-dashboard.json": "A Grafana dashboard for the Prometheus metrics of nodes.",
}
KEPT = "kept"


@click.command(name="examples")
@click.argument("names", nargs=-1, type=click.Choice(list(EXAMPLES)), metavar="[NAME]...")
@option_with_default("--out", "examples", UserPath(file_okay=False), "Copy into this folder.")
@click.option("--list", "only_list", is_flag=True, help="List the files; copy nothing.")
@click.option("--force", is_flag=True, help="Replace existing files that differ.")
@JSON
def command(names: tuple[str, ...], out: Path, only_list: bool, force: bool, as_json: bool) -> None:
    """Copy the files that the guides use, or only the named ones, to a folder.

    Each file is reported as copied, unchanged (it is there already), kept (a different file has its name) or replaced
    (with --force).
    """
    files = [{"name": name, "description": EXAMPLES[name]} for name in dict.fromkeys(names or EXAMPLES)]
    if not only_list:
        for file in files:
            target = out / file["name"]
            file |= {"path": str(target), "status": copy(SOURCE / file["name"], target, force)}
    if as_json:
        print_json({"files": files})
        return
    columns = ["name", "description"] if only_list else ["name", "status", "description"]
    print_table("", columns, [[file[column] for column in columns] for file in files])
    if only_list:
        return
    say(f"Folder: {out.absolute()}")
    if any(file["status"] == KEPT for file in files):
        say("Kept files differ from the originals; --force replaces them, --out chooses another folder.")


def copy(source: Path, target: Path, force: bool) -> str:
    """Copy one file; returns its status."""
    content = source.read_bytes()
    try:
        exists = os.path.lexists(target)
        if target.is_file() and target.read_bytes() == content:
            return "unchanged"
        if exists and not force:
            return KEPT
        target.parent.mkdir(parents=True, exist_ok=True)
        target.unlink(missing_ok=True)  # a link is replaced, not the file that it points to
        target.write_bytes(content)
    except OSError as error:
        fail(f"cannot write {target}: {error.strerror}; choose another folder with --out")
    return "replaced" if exists else "copied"
