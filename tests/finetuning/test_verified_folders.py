"""A verified folder loads as the model that was trained, whatever was done to it and whatever its submitter stated."""

from __future__ import annotations

import dataclasses
import re
import runpy
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from unittest import mock

import pytest
import torch
from peft import AutoPeftModelForCausalLM, LoraConfig, get_peft_model
from safetensors import SafetensorError, safe_open
from safetensors.torch import load_file, save_file
from sentence_transformers import SentenceTransformer
from transformers import AutoModelForCausalLM, AutoModelForSequenceClassification, AutoTokenizer

import solvent
from solvent.certificates import InvalidCertificate, Unconfirmed
from solvent.certificates.findings import OUTDATED_FORMAT, STATED_FORMAT
from solvent.certificates.statement import CERTIFICATE_FILE
from solvent.certificates.verifying import LOADS_DIFFERENTLY
from solvent.formats.model_format import ALTERED_MODEL
from solvent.ml.backend.inputs.kept_bundles import tasks_folder
from solvent.ml.capture.stages import write as write_stage
from solvent.ml.certificates.formats import UNALTERED_MODEL
from solvent.ml.submitter import Start
from solvent.ml.submitter.engine import interim_parts
from solvent.ml.submitter.tasks import task_files
from solvent.ml.training.saved_models.model_folder import write_model_folder
from solvent.runtime.codec import replace
from tests.finetuning import tiny
from tests.finetuning.model_folders import capture_here
from tests.solvent.certificates.chains import forge_certificate, read_evidence, rewrite_digests
from tests.solvent.certificates.verifying import verify
from tests.support.notebook import Notebook
from tests.support.submitting import submit_task
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.usefixtures("library_warnings")
TEXTS = ["w0 w2 w4", "w1 w3 w5 w1 w3"]
COMMON = """
import torch
from datasets import Dataset
from peft import LoraConfig, get_peft_model
from sentence_transformers import SentenceTransformer, SentenceTransformerTrainer, SentenceTransformerTrainingArguments
from sentence_transformers.sentence_transformer.losses import MultipleNegativesRankingLoss
from sentence_transformers.sentence_transformer.modules import Dense
from transformers import AutoModelForCausalLM, AutoTokenizer, Trainer, TrainingArguments

STEPS = 2
COMPARE = False
OPTIONS = {"max_steps": STEPS, "per_device_train_batch_size": 4, "learning_rate": 0.01, "use_cpu": True}
OPTIONS |= {"output_dir": "out", "save_strategy": "no", "disable_tqdm": True, "report_to": []}
TOKENS = (torch.arange(8)[:, None] + torch.arange(4)) % 20 + 6

def build_trainer(model):
    rows = [{"input_ids": row, "labels": row} for row in TOKENS.tolist()]
    tokenizer = AutoTokenizer.from_pretrained("llama")
    return Trainer(model, TrainingArguments(**OPTIONS), train_dataset=rows, processing_class=tokenizer)
"""
TASKS = {
    "plain": """
DATA = (TOKENS / 8, torch.arange(8) % 4)
BATCH_SIZE = 4

def build():
    model = torch.nn.Sequential(torch.nn.Linear(4, 4), torch.nn.Tanh(), torch.nn.Linear(4, 4))
    return model, torch.nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr=0.1)
""",
    "transformers": """
def build():
    model = AutoModelForCausalLM.from_pretrained("llama")
    return build_trainer(model)
""",
    "adapter": """
def build():
    settings = LoraConfig(r=2, lora_alpha=64, task_type="CAUSAL_LM")
    model = get_peft_model(AutoModelForCausalLM.from_pretrained("llama"), settings)
    return build_trainer(model)
""",
    "sentence": """
def build():
    model = SentenceTransformer("bert")
    model[1].pooling_mode = "cls"
    torch.manual_seed(0)
    model.append(Dense(64, 8))
    rows = Dataset.from_list([{"anchor": f"w{number} w9", "positive": f"w{number}"} for number in range(8)])
    arguments = SentenceTransformerTrainingArguments(**OPTIONS)
    return SentenceTransformerTrainer(model, arguments, rows, loss=MultipleNegativesRankingLoss(model))
""",
}
PICKING = """
from transformers import EarlyStoppingCallback

OPTIONS |= {"max_steps": 4, "eval_strategy": "steps", "eval_steps": 2, "save_strategy": "steps", "save_steps": 2}
OPTIONS |= {"load_best_model_at_end": True, "metric_for_best_model": "loss", "greater_is_better": True}

def build():
    rows = [{"input_ids": row, "labels": row} for row in TOKENS.tolist()]
    model = AutoModelForCausalLM.from_pretrained("llama")
    callbacks = [EarlyStoppingCallback()]
    return Trainer(model, TrainingArguments(**OPTIONS), train_dataset=rows, eval_dataset=rows, callbacks=callbacks)
"""
HALF_ADAPTER = """
from tests.finetuning.trainers_in_parts import Reporter

OPTIONS |= {{"max_steps": 4, "save_strategy": "steps", "save_steps": 2}}

def build():
    torch.manual_seed(0)
    base = AutoModelForCausalLM.from_pretrained("llama", dtype=torch.bfloat16)
    trainer = build_trainer(get_peft_model(base, LoraConfig(r=2, task_type="CAUSAL_LM")))
    {}
    return trainer
"""
CLASSIFIER = """
from transformers import AutoModelForSequenceClassification

def build():
    model = AutoModelForSequenceClassification.from_pretrained("llama", pad_token_id=None)
    rows = [{"input_ids": row[: 2 + number % 3], "label": number % 2} for number, row in enumerate(TOKENS.tolist())]
    tokenizer = AutoTokenizer.from_pretrained("llama", pad_token="<end>")
    return Trainer(model, TrainingArguments(**OPTIONS), train_dataset=rows, processing_class=tokenizer)
"""
LABELLED = """
from random import Random

def build():
    random = Random(0)
    labels = {number: random.randbytes(5).hex() for number in range(22_000)}
    return build_trainer(AutoModelForCausalLM.from_pretrained("llama", id2label=labels))
"""


def run_plain(folder: Path) -> torch.Tensor:
    model = torch.nn.Sequential(torch.nn.Linear(4, 4), torch.nn.Tanh(), torch.nn.Linear(4, 4))
    model.load_state_dict(load_file(folder / "model.safetensors"))
    outputs: torch.Tensor = model(torch.eye(4))
    return outputs


def run_language_model(folder: Path, loader: Any = AutoModelForCausalLM) -> torch.Tensor:
    tokenizer = AutoTokenizer.from_pretrained(folder)
    chat = tokenizer.apply_chat_template([{"role": "user", "content": TEXTS[0]}], tokenize=False)
    inputs = tokenizer([*TEXTS, chat], padding=True, return_tensors="pt")
    logits: torch.Tensor = loader.from_pretrained(folder)(inputs["input_ids"]).logits
    return logits


LOADERS: dict[str, Callable[[Path], torch.Tensor]] = {
    "plain": run_plain,
    "transformers": run_language_model,
    "adapter": lambda folder: run_language_model(folder, AutoPeftModelForCausalLM),
    "sentence": lambda folder: torch.as_tensor(SentenceTransformer(str(folder)).encode(TEXTS)),
}


class CertifiedFolders(NamedTuple):
    """A market, each kind's task file and certified folder, and a ``spare`` folder of files that loaders act on."""

    notebook: Notebook
    root: Path
    spare: Path


def certify(notebook: Notebook, text: str, folder: Path, steps: int | None = None) -> Path:
    """Train a task file, which is kept beside the certified ``folder``."""
    file = folder.with_suffix(".py")
    file.write_text(COMMON + text)
    bundle = task_files.capture(file, folder.with_suffix(".compiled"), steps)
    submit_task(notebook.me, bundle, notebook.terms["request"]).result().certify(folder, notebook.client)
    return folder


@pytest.fixture(scope="module")
def gallery(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CertifiedFolders]:
    root = tmp_path_factory.mktemp("gallery")
    with pytest.MonkeyPatch.context() as patches, closing(Notebook(root, patches)) as notebook:
        patches.chdir(root)
        patches.setattr(task_files, "run_capture", capture_here)
        for name, model in (("llama", tiny.build_llama()), ("bert", tiny.build_bert("BertModel"))):
            model.save_pretrained(name)
            tiny.build_tokenizer().save_pretrained(name)
        settings = LoraConfig(r=2, target_modules="all-linear", init_lora_weights=False)
        get_peft_model(tiny.build_llama(), settings).save_pretrained("spare")
        Path("spare/special_tokens_map.json").write_text('{"pad_token": "w0"}')
        Path("spare/added_tokens.json").write_text('{"w0 w2": 1}')
        Path("spare/additional_chat_templates").mkdir()
        Path("spare/additional_chat_templates/default.jinja").write_text("w9")
        yield CertifiedFolders(notebook, root, root / "spare")


def get_folder(gallery: CertifiedFolders, kind: str) -> Path:
    folder = gallery.root / kind
    return folder if folder.exists() else certify(gallery.notebook, TASKS[kind], folder)


NAMES = """
    README.md readme LICENSE LICENSE-1.txt loss.png model.sig train.log .gitattributes .git/HEAD runs/a.log
    additional_chat_templates/a.png 1_Pooling/README .cache/huggingface/download/config.json.metadata
    tokenizer.model.png tekken.json.log config.json Config.json modules.json model.safetensors pytorch_model.bin
    model.safetensors.index.json llama/config.json chat_template.jinja tokenizer.model vocab.txt modeling.py
    2_Dense/model.safetensors 2_Dense/pytorch_model.bin
"""


def pick_file(folder: Path, random: Random) -> Path:
    return random.choice(sorted(path for path in folder.rglob("*") if path.is_file()))


def pick_target(folder: Path, random: Random) -> Path:
    target = folder / random.choice(NAMES.split())
    target.parent.mkdir(parents=True, exist_ok=True)
    return target


def add_file(folder: Path, spare: Path, random: Random) -> None:
    shutil.copy(pick_file(spare, random), pick_target(folder, random))


def add_spares(folder: Path, spare: Path, random: Random) -> None:
    """Add an adapter, tokens or a template under the names that loaders look for, at the top or below it."""
    target = folder / random.choice(["", "", "logs", ".git", ".cache/huggingface"])
    for source in sorted(spare.rglob(random.choice(["adapter_*", "*tokens*", "*.jinja"]))):
        (target / source.relative_to(spare)).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, target / source.relative_to(spare))


def remove_file(folder: Path, spare: Path, random: Random) -> None:
    pick_file(folder, random).unlink()


def rename_file(folder: Path, spare: Path, random: Random) -> None:
    pick_file(folder, random).replace(pick_target(folder, random))


def edit_file(folder: Path, spare: Path, random: Random) -> None:
    path = pick_file(folder, random)
    data = original = path.read_bytes()
    for old, new in (("silu", "relu"), ("gelu", "relu"), ('"cls"', '"max"'), ('alpha": 64', 'alpha": 1'), ("w2", "w_")):
        data = data.replace(old.encode(), new.encode())
    path.write_bytes(data if data != original else data[:-1] + b"\n")


def edit_weights(folder: Path, spare: Path, random: Random) -> None:
    path = random.choice(sorted(folder.rglob("*model.safetensors")) or [folder / "model.safetensors"])
    with safe_open(path, "pt") as file:
        metadata = file.metadata()
    tensors = {name: tensor.clone() for name, tensor in load_file(path).items()}
    name = random.choice(sorted(tensors))
    twin = random.choice([other for other in sorted(tensors) if tensors[other].shape == tensors[name].shape])
    variants = [
        tensors,
        tensors | {name: tensors[twin], twin: tensors[name]},
        tensors | {name: tensors[name].view(torch.int32)},
        tensors | {"lm_head.bias": torch.ones(64)},
        {other: tensor for other, tensor in tensors.items() if other != name},
    ]
    save_file(random.choice(variants), path, metadata)


def drop_evidence(folder: Path, spare: Path, random: Random) -> None:
    evidence = read_evidence(folder)
    programs = random.sample(evidence.programs, random.randrange(max(len(evidence.programs), 1)))
    forge_certificate(folder, replace(evidence, programs=tuple(programs), archived=()))


def strip_folder(folder: Path, spare: Path, random: Random) -> None:
    """Leave only the weights, and the evidence that says nothing of other files."""
    forge_certificate(folder, replace(read_evidence(folder), programs=()))
    for path in sorted(folder.rglob("*.j*")):
        if path.name != CERTIFICATE_FILE:
            path.unlink()


CHANGES = [
    add_file,
    add_file,
    add_spares,
    remove_file,
    rename_file,
    edit_file,
    edit_weights,
    drop_evidence,
    strip_folder,
]


@pytest.mark.parametrize(
    "seeds", [pytest.param(range(50), id="sample"), pytest.param(range(50, 500), id="rest", marks=pytest.mark.slow)]
)
@pytest.mark.parametrize("kind", TASKS)
def test_a_changed_folder_that_is_verified_loads_as_the_untouched_one(
    gallery: CertifiedFolders, tmp_path: Path, kind: str, seeds: range
) -> None:
    original = get_folder(gallery, kind)
    genesis = gallery.notebook.site.genesis
    assert verify_accepting(original, genesis).ok
    expected = LOADERS[kind](original)
    verdicts = set()
    for seed in seeds:
        random = Random(f"{kind} {seed}")
        folder = Path(shutil.copytree(original, tmp_path / str(seed)))
        for change in random.choices(CHANGES, k=random.randint(1, 2)):
            # An earlier change may have ruined what this one reads.
            with suppress(OSError, ValueError, KeyError, TypeError, InvalidCertificate, SafetensorError):
                change(folder, gallery.spare, random)
                rewrite_digests(folder)
        try:
            verify_accepting(folder, genesis)
        except InvalidCertificate as error:
            verdicts.add(type(error))
        else:
            verdicts.add(None)
            assert torch.equal(LOADERS[kind](folder), expected), seed
        shutil.rmtree(folder)
    assert verdicts == {None, Unconfirmed, InvalidCertificate}


def test_the_spare_files_do_change_what_a_loader_does(gallery: CertifiedFolders, tmp_path: Path) -> None:
    original = get_folder(gallery, "transformers")
    for pattern in ("adapter_*", "*.jinja"):
        folder = Path(shutil.copytree(original, tmp_path / pattern.strip("*")))
        for source in gallery.spare.rglob(pattern):
            (folder / source.relative_to(gallery.spare)).parent.mkdir(exist_ok=True)
            shutil.copy(source, folder / source.relative_to(gallery.spare))
        assert not torch.equal(run_language_model(folder), run_language_model(original))
        assert not verify_accepting(folder, gallery.notebook.site.genesis, accept_unconfirmed=True).ok


def test_a_modules_tensor_counts_only_in_the_modules_own_file(gallery: CertifiedFolders, tmp_path: Path) -> None:
    folder = Path(shutil.copytree(get_folder(gallery, "sentence"), tmp_path / "model"))
    module_path = folder / "2_Dense/model.safetensors"
    module = {name: tensor.clone() for name, tensor in load_file(module_path).items()}

    def refuse(tensors: dict[str, torch.Tensor], cause: str) -> None:
        save_file(tensors, module_path)
        rewrite_digests(folder)
        with pytest.raises(InvalidCertificate, match=cause):
            verify_accepting(folder, gallery.notebook.site.genesis)

    refuse(module | {"linear.bias": module["linear.bias"] + 1}, "`linear.bias` in 2_Dense/model.safetensors differs")
    with safe_open(folder / "model.safetensors", "pt") as file:
        metadata = file.metadata()
    inner = {name: tensor.clone() for name, tensor in load_file(folder / "model.safetensors").items()}
    save_file(inner | {"2_Dense/linear.bias": module.pop("linear.bias")}, folder / "model.safetensors", metadata)
    refuse(module, "does not belong in model.safetensors")


@pytest.mark.parametrize("kind", TASKS)
def test_the_task_file_confirms_an_honest_folder(gallery: CertifiedFolders, kind: str) -> None:
    folder = get_folder(gallery, kind)
    document = verify(gallery.notebook.site, folder, "--task", folder.with_suffix(".py"), "--replay", "all")
    assert document["ok"], document
    assert STATED_FORMAT not in document["assumed"]
    assert (UNALTERED_MODEL in document["assumed"]) == (kind != "plain")


@pytest.mark.thorough
def test_a_trainer_is_confirmed_at_the_length_that_it_was_submitted_with(
    gallery: CertifiedFolders, tmp_path: Path
) -> None:
    text = TASKS["adapter"] + "OPTIONS |= {'gradient_accumulation_steps': 2}"
    folder = certify(gallery.notebook, text, tmp_path / "model", steps=3)
    document = verify(gallery.notebook.site, folder, "--task", folder.with_suffix(".py"), "--accept", "other-training")
    assert document["ok"], document
    assert "other-training" in document["accepted"]


@pytest.mark.thorough
def test_a_scripts_adapter_is_confirmed_by_a_file_that_draws_the_same_weights(
    gallery: CertifiedFolders, tmp_path: Path
) -> None:
    text = COMMON + TASKS["adapter"].replace("    settings =", "    torch.manual_seed(5)\n    settings =")
    file = tmp_path / "task.py"
    file.write_text(text)
    solvent.train(runpy.run_path(str(file))["build"](), certify=tmp_path / "model", **gallery.notebook.terms)

    def check(changed: str) -> Any:
        file.write_text(changed)
        return verify(gallery.notebook.site, tmp_path / "model", "--task", file, "--replay", "all")

    assert check(text)["verdict"] == "verified"
    other_seed = text.replace("seed(5)", "seed(6)")
    assert "Cannot confirm the initial weights" in check(other_seed)["unconfirmed"][0]
    other_base = other_seed.replace("    return build_t", "    model.lm_head.weight.data[0] += 1\n    return build_t")
    assert "base model is not the one" in check(other_base)["error"]


@pytest.mark.thorough(except_cases=["transformers-model.config.hidden_act = 'relu'-hidden_act"])
@pytest.mark.parametrize(
    ("kind", "lie", "key"),
    [
        ("transformers", "model.config.hidden_act = 'relu'", "hidden_act"),
        ("adapter", "model.peft_config['default'].lora_alpha = 1", "lora_alpha"),
        ("adapter", "model.peft_config['default'].base_model_name_or_path = 'bert'", "base_model_name_or_path"),
    ],
)
def test_a_dishonest_configuration_fails_against_the_innocent_task_file(
    gallery: CertifiedFolders, tmp_path: Path, kind: str, lie: str, key: str
) -> None:
    innocent = tmp_path / "innocent.py"
    innocent.write_text(COMMON + TASKS[kind])
    folder = certify(gallery.notebook, TASKS[kind].replace("    return", f"    {lie}\n    return"), tmp_path / "model")
    assert STATED_FORMAT in verify(gallery.notebook.site, folder)["assumed"]
    document = verify(gallery.notebook.site, folder, "--task", innocent, "--replay", "all")
    # The same base may be in another place.
    assert document["verdict"] == ("unconfirmed" if key == "base_model_name_or_path" else "failed")
    assert f"differs in `{key}`" in document["error"]


@pytest.mark.thorough
def test_a_model_that_loads_as_another_is_not_confirmed_even_if_its_submitter_hides_that(
    gallery: CertifiedFolders, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = gallery.notebook.site
    text = TASKS["transformers"].replace("    return", "    model.model.norm.variance_epsilon = 1.0\n    return")
    honest = certify(gallery.notebook, text, tmp_path / "honest")
    assert verify(site, honest)["unconfirmed"] == [LOADS_DIFFERENTLY]
    assert verify(site, honest, "--allow", ALTERED_MODEL)["ok"]
    with monkeypatch.context() as patches:
        patches.setattr(write_stage, "check_reloading", lambda _model, _processor, model_format, _: (model_format, ""))
        hidden = certify(gallery.notebook, text, tmp_path / "hidden")
    assert "loads as another model" in verify(site, hidden, "--task", hidden.with_suffix(".py"))["unconfirmed"][0]


def test_a_trainer_that_picks_its_best_part_is_confirmed(gallery: CertifiedFolders, tmp_path: Path) -> None:
    file = tmp_path / "task.py"
    file.write_text(COMMON + PICKING)
    solvent.train(runpy.run_path(str(file))["build"](), certify=tmp_path / "model", **gallery.notebook.terms)
    document = verify(gallery.notebook.site, tmp_path / "model", "--task", file, "--replay", "all")
    assert document["ok"], document
    assert "Of the schedule's 4 steps, the training ran 0 to 2." in document["warnings"]


@pytest.mark.thorough
def test_parts_that_started_from_unsettled_proofs_are_confirmed_with_their_batches(
    gallery: CertifiedFolders, tmp_path: Path
) -> None:
    file = tmp_path / "task.py"
    file.write_text(COMMON + PICKING + "OPTIONS |= {'greater_is_better': False, 'max_steps': 6}")
    site = gallery.notebook.site

    def train(name: str) -> dict[str, Any]:
        trainer = runpy.run_path(str(file))["build"]()
        solvent.train(trainer, name=name, certify=tmp_path / name, compare=False, **gallery.notebook.terms)
        assert len(verify_accepting(tmp_path / name, site.genesis).certified.lineage) == 3
        return verify(site, tmp_path / name, "--task", file, "--replay", "all")

    document = train("honest")
    assert document["ok"], document
    assert not any("Of the schedule's" in warning for warning in document["warnings"])
    *_, first = verify_accepting(tmp_path / "honest", site.genesis).certified.lineage
    compiled = tasks_folder() / first.hex()
    inputs = ("--data", compiled / "data.safetensors", "--base", compiled / "start.safetensors")
    assert verify(site, tmp_path / "honest", "--replay", "all", *inputs)["ok"]
    faster = tmp_path / "faster.py"
    faster.write_text(file.read_text() + "\nOPTIONS |= {'learning_rate': 0.02}")
    assert "other learning rates" in verify(site, tmp_path / "honest", "--task", faster)["error"]

    with mock.patch.object(interim_parts, "_list_steps", return_value=range(2)):  # each part repeats the first
        assert "trained on other batches or learning rates" in train("dishonest")["error"]


@pytest.mark.thorough
def test_a_configuration_with_22000_labels_is_certified(gallery: CertifiedFolders, tmp_path: Path) -> None:
    folder = certify(gallery.notebook, LABELLED, tmp_path / "model")
    file = folder.with_suffix(".py")
    document = verify(gallery.notebook.site, folder, "--task", file)
    assert document["ok"], document
    assert len(AutoModelForCausalLM.from_pretrained(folder).config.id2label) == 22_000
    file.write_text(file.read_text().replace("Random(0)", "Random(1)"))
    assert "differs in `id2label`" in verify(gallery.notebook.site, folder, "--task", file)["error"]
    (folder / "config.json").write_text("{}")
    assert verify(gallery.notebook.site, folder)["verdict"] == "failed"
    (folder / "config.json").unlink()
    assert verify(gallery.notebook.site, folder)["missing"] == ["config.json"]


def test_the_configuration_has_the_token_ids_that_the_trainer_takes_from_the_tokenizer(
    gallery: CertifiedFolders, tmp_path: Path
) -> None:
    file = tmp_path / "task.py"
    file.write_text(COMMON + CLASSIFIER)
    trainer = runpy.run_path(str(file))["build"]()
    folder = tmp_path / "model"
    solvent.train(trainer, certify=folder, compare=False, **gallery.notebook.terms)
    assert verify_accepting(folder, gallery.notebook.site.genesis).ok
    inputs = AutoTokenizer.from_pretrained(folder)(TEXTS, padding=True, return_tensors="pt")
    loaded = AutoModelForSequenceClassification.from_pretrained(folder)
    assert torch.equal(loaded(**inputs).logits, trainer.model.eval()(**inputs).logits)


@pytest.mark.thorough
def test_a_round_that_changes_the_model_gets_a_folder_of_its_own_files(
    gallery: CertifiedFolders, tmp_path: Path
) -> None:
    notebook = gallery.notebook
    file = tmp_path / "task.py"
    file.write_text(COMMON + TASKS["transformers"] + "OPTIONS |= {'learning_rate': 0.02}")
    folder = tmp_path / "model"

    def train_rounds() -> None:
        trainer = runpy.run_path(str(file))["build"]()
        solvent.train(trainer, compare=False, **notebook.terms)
        trainer.model.config.hidden_act = "relu"
        trainer.model.model.layers[0].mlp.act_fn = torch.nn.ReLU()
        solvent.train(trainer, certify=folder, compare=False, **notebook.terms)
        assert verify_accepting(folder, notebook.site.genesis).ok
        tokens = torch.arange(6, 12)[None]
        loaded = AutoModelForCausalLM.from_pretrained(folder)
        assert torch.equal(loaded(tokens).logits, trainer.model.eval()(tokens).logits)

    train_rounds()
    paid = notebook.tasks.keys()
    train_rounds()
    assert notebook.tasks.keys() == paid


@pytest.mark.thorough(except_cases=["model.model.norm.variance_epsilon = 1.0-model_changes.py"])
@pytest.mark.parametrize(
    ("change", "outdated"),
    [
        ("TOKENS[0] += 1", ""),
        ("model.model.norm.variance_epsilon = 1.0", ALTERED_MODEL),
        ("model.config.id2label = {0: 'no', 1: 'yes'}", "config.json"),
        ("model = AutoModelForCausalLM.from_pretrained('llama', hidden_act='relu')", "config.json"),
    ],
)
def test_a_continuation_with_other_files_is_not_verified_whoever_writes_its_folder(
    gallery: CertifiedFolders, tmp_path: Path, caplog: pytest.LogCaptureFixture, change: str, outdated: str
) -> None:
    notebook = gallery.notebook
    file = tmp_path / "task.py"
    file.write_text(COMMON + TASKS["transformers"].replace("    return", f"    {change}\n    return"))
    bundle = task_files.capture(file, tmp_path / "task")

    def train_from(start: Start, folder: Path) -> tuple[bytes, bool]:
        """Return the task, and whether a stranger's folder of it is verified."""
        request = dataclasses.replace(notebook.terms["request"], start=start)
        trained = submit_task(notebook.me, bundle, request).result()
        messages: list[str] = []
        write_model_folder(notebook.client, trained.name, trained.state, None, folder, warn=messages.append)
        is_verified = verify(notebook.site, folder)["ok"]
        assert messages == ([] if is_verified or start.fine_tunes else [OUTDATED_FORMAT])
        return trained.name, is_verified

    base_id = read_evidence(get_folder(gallery, "transformers")).task
    continued, is_verified = train_from(Start(continues=base_id), tmp_path / "continued")
    assert set(re.findall("this training differs in `(.*?)`", caplog.text)) == set(outdated.split())
    assert is_verified == (not outdated)
    if not outdated:
        return
    assert OUTDATED_FORMAT in (tmp_path / "continued" / "README.md").read_text()
    assert verify(notebook.site, tmp_path / "continued", "--allow", ALTERED_MODEL)["ok"]
    assert verify(notebook.site, tmp_path / "continued", "--task", file)["verdict"] == "unconfirmed"
    later, is_verified = train_from(Start(continues=continued), tmp_path / "later")
    assert not is_verified
    _, is_verified = train_from(Start(fine_tunes=later), tmp_path / "tuned")
    assert is_verified == (outdated != ALTERED_MODEL)


@pytest.mark.thorough
@pytest.mark.parametrize("callbacks", ["", "trainer.add_callback(Reporter())"], ids=["one task", "parts"])
def test_a_scripts_adapter_on_a_base_that_it_rounded_to_half_precision_is_confirmed(
    gallery: CertifiedFolders, tmp_path: Path, callbacks: str
) -> None:
    file = tmp_path / "task.py"
    file.write_text(COMMON + HALF_ADAPTER.format(callbacks))
    trainer = runpy.run_path(str(file))["build"]()
    solvent.train(trainer, name=tmp_path.name, certify=tmp_path / "model", **gallery.notebook.terms)
    assert len(verify_accepting(tmp_path / "model", gallery.notebook.site.genesis).certified.lineage) == 1 + bool(
        callbacks
    )
    document = verify(gallery.notebook.site, tmp_path / "model", "--task", file, "--replay", "all")
    assert document["ok"], document
    if not callbacks:
        file.write_text(file.read_text().replace("torch.bfloat16", "torch.float16"))
        assert "base model is not the one" in verify(gallery.notebook.site, tmp_path / "model", "--task", file)["error"]
