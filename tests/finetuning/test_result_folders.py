"""A result's folder is what ``save_pretrained`` writes, with a certificate, for whoever fetches it."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch
from peft import IA3Config, LoraConfig, PeftModel, VeraConfig, get_peft_model
from safetensors import safe_open
from safetensors.torch import load_file, load_model, save_file
from transformers import AutoConfig, AutoModel, AutoModelForCausalLM, AutoModelForSequenceClassification

import solvent
from solvent.certificates import InvalidCertificate
from solvent.certificates.verifying import hash_file
from solvent.formats.model_format import ADAPTER_FILE, read_format
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.capture.model_folder.saving import describe_format
from solvent.ml.certificates.held_out import score_model
from solvent.ml.certificates.inputs import confirm_inputs
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import tasks
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.support.chain import account
from tests.support.notebook import Notebook
from tests.support.submitting import fetch_model
from tests.support.verdicts import verify_accepting

TOKENS = (torch.arange(8)[:, None] + torch.arange(6)) % 20
DATA = {"input_ids": TOKENS, "labels": TOKENS}
SIZES = {"vocab_size": 20, "hidden_size": 16, "intermediate_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2}


def make(kind: str = "llama", auto: Any = AutoModelForCausalLM, **more: Any) -> Any:
    """Return a tiny model whose weights look pretrained."""
    model = auto.from_config(AutoConfig.for_model(kind, **SIZES | more))
    for one in model.parameters():
        one.data = 0.2 * torch.sin(torch.arange(one.numel()) ** 2.0).view_as(one)
    return model


def llama() -> Any:
    return make(tie_word_embeddings=True)


def with_lora(model: Any, **more: Any) -> Any:
    return get_peft_model(model, LoraConfig(r=2, lora_alpha=6, **{"target_modules": "all-linear"} | more))


MODELS: dict[str, Callable[[], Any]] = {
    "tied": llama,
    "masked": lambda: make("bert", AutoModel),
    "renamed": lambda: make("gpt_neox"),
    "lora": lambda: with_lora(llama(), task_type="CAUSAL_LM"),
    "dora": lambda: with_lora(llama(), use_dora=True),
    "new head": lambda: with_lora(make("bert", AutoModelForSequenceClassification), task_type="SEQ_CLS"),
    "ia3": lambda: get_peft_model(llama(), IA3Config()),
    "vera": lambda: get_peft_model(llama(), VeraConfig(r=4)),
}


def list_tensors(model: Any) -> dict[str, torch.Tensor]:
    return dict([*model.named_parameters(), *model.named_buffers()])


def train(notebook: Notebook, model: Any, **more: Any) -> bytes:
    optimizer = torch.optim.AdamW(model.parameters(), lr=0.05)
    solvent.train(model, None, optimizer, DATA, steps=2, batch_size=4, validation=DATA, **notebook.terms | more)
    return list(notebook.tasks)[-1]


@pytest.mark.parametrize("name", MODELS)
def test_the_format_gives_the_files_of_save_pretrained(name: str, tmp_path: Path) -> None:
    model = MODELS[name]()
    before, tensors = model.config.to_dict(), list_tensors(model)
    found = describe_format(model, tensors)
    assert found is not None
    assert model.config.to_dict() == before
    model.save_pretrained(tmp_path)
    torch.testing.assert_close(found.select_saved(tensors), load_file(tmp_path / found.weights_file), rtol=0, atol=0)
    written = {path.name: json.loads(path.read_text()) for path in tmp_path.glob("*.json")}
    for entries in written.values():
        entries |= {key: sorted(entries[key]) for key in ("target_modules",) if isinstance(entries.get(key), list)}
    assert {file: json.loads(text) for file, text in found.files.items()} == written


def test_experts_that_a_checkpoint_splits_are_saved_whole_and_load(tmp_path: Path) -> None:
    model = make("mixtral", num_local_experts=2, num_key_value_heads=2)
    found = describe_format(model, tensors := list_tensors(model))
    assert found is not None
    save_file(found.select_saved(tensors), tmp_path / found.weights_file)
    (tmp_path / "config.json").write_text(found.files["config.json"])
    torch.testing.assert_close(AutoModelForCausalLM.from_pretrained(tmp_path).state_dict(), model.state_dict())


def test_an_adapter_that_would_lose_trained_weights_is_saved_whole_and_no_path_is_public() -> None:
    base = llama()
    base.name_or_path = "/home/alice/models/tiny"
    model = with_lora(base)
    found = describe_format(model, list_tensors(model))
    assert found is not None
    assert json.loads(found.files["adapter_config.json"])["base_model_name_or_path"] == "tiny"
    base.model.norm.requires_grad_(True)
    found = describe_format(model, list_tensors(model))
    assert found is not None
    assert (found.weights_file, found.saved) == ("model.safetensors", {})


def test_llama_loads_from_the_file_and_folder_that_a_third_party_fetches(notebook: Notebook, tmp_path: Path) -> None:
    task = train(notebook, model := llama())
    notebook.move_to("elsewhere")
    trained = fetch_model(notebook.me, task)
    trained.save(tmp_path / "model.safetensors")
    trained.certify(tmp_path / "folder", notebook.site.client)
    load_model(again := llama(), tmp_path / "model.safetensors")
    for loaded in (again, AutoModelForCausalLM.from_pretrained(tmp_path / "folder")):
        torch.testing.assert_close(loaded.state_dict(), model.state_dict(), rtol=0, atol=0)
    assert not verify_accepting(tmp_path / "folder", notebook.site.genesis).weights.uncertified


def test_an_adapter_folder_loads_and_its_certificate_covers_names_and_configuration(
    notebook: Notebook, tmp_path: Path
) -> None:
    model = with_lora(llama().bfloat16(), task_type="CAUSAL_LM")
    task, folder, genesis = train(notebook, model), tmp_path / "adapter", notebook.site.genesis
    bundle = kept_bundle(task)
    assert bundle is not None
    assert bundle.halves
    notebook.move_to("elsewhere")
    fetch_model(notebook.me, task).certify(folder, notebook.site.client)
    assert {path.name for path in folder.iterdir()} == {
        ".gitattributes",
        ADAPTER_FILE,
        "adapter_config.json",
        "README.md",
        "certificate.json",
    }
    assert all("lora_" in name for name in load_file(folder / ADAPTER_FILE))
    assert PeftModel.from_pretrained(llama().bfloat16(), folder)(**DATA).loss == model(**DATA).loss
    verified = verify_accepting(folder, genesis)
    confirm_inputs(verified, bundle, bundle.folder)
    assert score_model(verified, bundle, 1), verified.findings.warnings

    def forge(file: str, change: Callable[[Path], object], message: str) -> None:
        """Change a file, and its digest in the certificate."""
        path, certificate = folder / file, folder / "certificate.json"
        own, text, digest = path.read_bytes(), certificate.read_text(), hash_file(path)
        change(path)
        certificate.write_text(text.replace(digest, hash_file(path)))
        with pytest.raises(InvalidCertificate, match=message):
            verify_accepting(folder, genesis)
        path.write_bytes(own)
        certificate.write_text(text)

    tensors = {name: one.clone() for name, one in load_file(folder / ADAPTER_FILE).items()}
    metadata, (first, second, *_) = safe_open(folder / ADAPTER_FILE, "pt").metadata(), [x for x in tensors if "_B" in x]
    swapped, fewer = tensors | {first: tensors[second], second: tensors[first]}, dict(list(tensors.items())[1:])
    forge(ADAPTER_FILE, lambda path: save_file(swapped, path, metadata), "differs from the certified one")
    forge(ADAPTER_FILE, lambda path: save_file(fewer, path, metadata), "lacks the trained tensor")
    forge("adapter_config.json", lambda path: path.write_text("{}"), "not the configuration that the task names")


def test_the_configuration_of_a_private_task_stays_off_the_chain(notebook: Notebook, tmp_path: Path) -> None:
    readers = tuple(to_ss58(account(who)) for who in (SOLVER, VERIFIER))
    notebook.site.market.run(lambda: notebook.site.market.number > 6)  # until the workers have registered
    task = train(notebook, model := with_lora(llama()), request=replace(notebook.terms["request"], readers=readers))
    public = read_format(notebook.client.read(tasks.PROGRAMS, notebook.tasks[task].init_program))
    assert public is not None
    assert (public.weights_file, public.files) == (ADAPTER_FILE, {})
    fetch_model(notebook.me, task).certify(tmp_path / "adapter", notebook.site.client)
    assert PeftModel.from_pretrained(llama(), tmp_path / "adapter")(**DATA).loss == model(**DATA).loss
    verified = verify_accepting(tmp_path / "adapter", notebook.site.genesis, accept_unconfirmed=True)
    assert (verified.ok, verified.uncovered) == (False, ["adapter_config.json"])
