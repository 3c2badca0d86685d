"""A LoRA of diffusers, with the library's scheduler in the loss, as in its script for text-to-image training."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from diffusers import DDPMScheduler, UNet2DConditionModel
from diffusers.training_utils import compute_snr
from peft import LoraConfig
from torch import Tensor, nn
from torch.utils.data import DataLoader, StackDataset

import solvent
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.validate.constant_rng import ConstantRandomNumbers, with_constant_draws
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import run_locally
from solvent.runtime.codec import encode, replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.vm.check import decode_program
from tests.finetuning import tiny
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.solvent.certificates.verifying import verify
from tests.support.chain import account
from tests.support.notebook import Notebook
from tests.support.terminals import ROOT, blocks

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings")]
SNR_GAMMA = 5.0


class Denoising(nn.Module):
    """The body of the script's loop, on encoded images and captions."""

    def __init__(self, prediction: str) -> None:
        super().__init__()
        self.scheduler: Any = DDPMScheduler(beta_schedule="scaled_linear", prediction_type=prediction)
        self.unet: Any = UNet2DConditionModel(
            block_out_channels=(8,),
            down_block_types=("DownBlock2D",),
            up_block_types=("UpBlock2D",),
            layers_per_block=1,
            norm_num_groups=2,
            cross_attention_dim=8,
            attention_head_dim=2,
        )
        self.unet.requires_grad_(False)
        targets = ["to_k", "to_q", "to_v", "to_out.0"]
        self.unet.add_adapter(LoraConfig(r=2, init_lora_weights="gaussian", target_modules=targets))

    def forward(self, latents: Tensor, captions: Tensor) -> Tensor:
        noise = torch.randn_like(latents)
        timesteps = torch.randint(0, self.scheduler.config.num_train_timesteps, (len(latents),))
        noisy = self.scheduler.add_noise(latents, noise, timesteps)
        predicted = self.unet(noisy, timesteps, captions, return_dict=False)[0]
        if self.scheduler.config.prediction_type == "epsilon":
            return nn.functional.mse_loss(predicted, noise)
        snr = compute_snr(self.scheduler, timesteps)
        weights = torch.stack([snr, SNR_GAMMA * torch.ones_like(timesteps)], dim=1).min(dim=1)[0] / (snr + 1)
        velocity = self.scheduler.get_velocity(latents, noise, timesteps)
        losses: Tensor = nn.functional.mse_loss(predicted, velocity, reduction="none").mean(dim=[1, 2, 3]) * weights
        return losses.mean()


def build(prediction: str) -> tuple[Denoising, torch.optim.Optimizer, Any]:
    torch.manual_seed(0)
    model = tiny.as_pretrained(Denoising(prediction))
    trained = [parameter for parameter in model.parameters() if parameter.requires_grad]
    data = StackDataset(latents=torch.randn(12, 4, 4, 4), captions=torch.randn(12, 3, 8))
    return model, torch.optim.AdamW(trained, 1e-2, eps=1e-5), data


@pytest.mark.thorough(except_cases=["v_prediction"])
@pytest.mark.parametrize("prediction", ["epsilon", "v_prediction"])
def test_a_lora_ends_in_pytorchs_weights_with_constant_draws(prediction: str, tmp_path: Path) -> None:
    model, optimizer, data = build(prediction)
    loader = DataLoader(data, batch_size=2)
    bundle = compile_task(from_objects(model, None, optimizer, loader, epochs=1), tmp_path)
    assert bundle.compared_steps == 5
    program = with_constant_draws(decode_program(bundle.record.train))
    _, state = run_locally(Bundle(bundle.folder, replace(bundle.record, train=encode(program))), 0, 1, lambda *_: None)

    trained = {name: parameter for name, parameter in model.named_parameters() if parameter.requires_grad}
    start = nn.utils.parameters_to_vector(trained.values()).detach()
    for batch in loader:
        optimizer.zero_grad()
        with ConstantRandomNumbers():
            loss = model(**batch)
        loss.backward()
        optimizer.step()
    wanted = nn.utils.parameters_to_vector(trained.values()).detach()
    found = torch.from_numpy(np.concatenate([state[f"model.{name}"].reshape(-1) for name in trained]))
    assert (found - wanted).norm() < 1e-3 * (wanted - start).norm()


@pytest.mark.thorough
def test_a_lora_agrees_at_the_tasks_own_draws_and_verifies(
    notebook: Notebook, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    model, optimizer, data = build("epsilon")
    solvent.train(model, None, optimizer, data, batch_size=4, steps=6, certify=tmp_path / "model", **notebook.terms)
    assert "agrees with PyTorch's" in "".join(capsys.readouterr())
    assert all(parameter.any() for name, parameter in model.named_parameters() if "lora_B" in name)
    assert verify(notebook.site, tmp_path / "model")["verdict"] == "verified"


@pytest.mark.thorough
def test_the_guides_module_trains_as_a_private_task(notebook: Notebook) -> None:
    [listing] = [block for block in blocks(ROOT / "docs/guides/hugging-face.md", "python") if "Denoising" in block]
    names: dict[str, Any] = {"__name__": __name__, "nn": nn, "torch": torch}
    exec(compile(listing, "hugging-face.md", "exec", dont_inherit=True), names)
    parts, optimizer, data = build("epsilon")
    model = names["Denoising"](parts.unet, parts.scheduler)
    schedule = parts.scheduler.alphas_cumprod.clone()
    request = solvent.Request(price_limit=10, readers=(to_ss58(account(SOLVER)), to_ss58(account(VERIFIER))))

    solvent.train(model, None, optimizer, data, batch_size=4, steps=2, **notebook.terms | {"request": request})

    assert all(parameter.any() for name, parameter in model.named_parameters() if "lora_B" in name)
    assert torch.equal(parts.scheduler.alphas_cumprod, schedule), "the script can still sample with its scheduler"
