"""`solvent.record` around a loop with Transformers and Accelerate, as their scripts without a trainer have it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import torch
import transformers
from accelerate import Accelerator
from accelerate.state import AcceleratorState, GradientState
from torch.utils.data import DataLoader

from tests.ml.loops.own_loops import Recorder, assert_as_in_pytorch


@pytest.fixture(autouse=True)
def _fresh_accelerator() -> Iterator[None]:
    """Accelerate keeps its settings for the whole process."""
    AcceleratorState._reset_state(reset_partial_state=True)
    yield
    AcceleratorState._reset_state(reset_partial_state=True)
    GradientState._reset_state()


def train_language_model(recorder: Recorder) -> list[float]:
    """It has a cache, tied weights, a clipping that binds, and a last update with one short batch."""
    config = transformers.GPT2Config(vocab_size=40, n_positions=16, n_embd=8, n_layer=1, n_head=2)
    config.bos_token_id = config.eos_token_id = 0
    config.resid_pdrop = config.embd_pdrop = config.attn_pdrop = 0.0
    model = transformers.GPT2LMHeadModel(config)
    optimizer = torch.optim.SGD(model.parameters(), 0.1, momentum=0.9)
    scheduler = transformers.get_scheduler("linear", optimizer, 1, 10)
    rows = [{"input_ids": tokens, "labels": tokens} for tokens in torch.randint(40, (18, 6))]
    accelerator, log = Accelerator(gradient_accumulation_steps=2, cpu=True), []
    model, optimizer, loader, scheduler = accelerator.prepare(model, optimizer, DataLoader(rows, 4), scheduler)  # type: ignore[arg-type]
    with recorder(model, optimizer):
        for batch in loader:
            with accelerator.accumulate(model):
                loss = model(**batch).loss
                accelerator.backward(loss)
                if accelerator.sync_gradients:
                    log.append(accelerator.clip_grad_norm_(model.parameters(), 0.1).item())
                optimizer.step()
                scheduler.step()
                optimizer.zero_grad()
            log.append(loss.item())
    return log


@pytest.mark.extended
@pytest.mark.thorough
def test_a_loop_with_accelerate_trains_as_without_the_block(tmp_path: Path) -> None:
    assert_as_in_pytorch(train_language_model, tmp_path / "model")
    assert transformers.AutoModelForCausalLM.from_pretrained(tmp_path / "model").config.n_embd == 8
