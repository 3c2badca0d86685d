"""A task file may have the body of a training loop as its ``step``: what PyTorch makes of it, the program does."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.capture.user_step.objective import ObjectiveError
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.bundle import Bundle
from solvent.runtime.vm.check import decode_program

HEAD = """
import copy
import numpy as np
import torch
from torch import nn, optim
from torch.nn import functional as F
from torch.optim.swa_utils import AveragedModel, get_ema_multi_avg_fn

BATCH_SIZE, STEPS, WIDTH = 8, 20, 12

def DATA():
    rng = np.random.default_rng(0)
    x, label = rng.random((64, WIDTH), dtype=np.float32), rng.integers(0, 4, 64, dtype=np.int32)
    return {"x": x, "label": label}, None

def layers(*sizes):
    parts = [part for pair in zip(sizes, sizes[1:]) for part in (nn.Linear(*pair), nn.LeakyReLU(0.2))]
    return nn.Sequential(*parts[:-1])
"""

ONE = """
def build():
    model = layers(12, 8, 4)
    return model, optim.AdamW(model.parameters(), lr=1e-3)
"""

GAN = """
def build():
    G, D = layers(3, 8, 12), layers(12, 8, 1)
    return G, D, optim.Adam(G.parameters(), betas=(0.5, 0.999)), optim.Adam(D.parameters(), lr=1e-4)
"""


def compiled(folder: Path, source: str) -> Bundle:
    file = folder / "mine.py"
    file.write_text(HEAD + source)
    capture_file(file, folder / "out")
    return Bundle.open(folder / "out")


SAME = {
    "a GAN": f"""{GAN}
def step(G, D, opt_g, opt_d, x):
    D.zero_grad()
    real, fake = D(x), G(torch.randn(len(x), 3))
    ones, zeros = torch.ones_like(real), torch.zeros_like(real)
    loss = F.binary_cross_entropy_with_logits(real, ones)
    loss.backward()
    other = F.binary_cross_entropy_with_logits(D(fake.detach()), zeros)
    other.backward()
    opt_d.step()
    G.zero_grad()
    F.binary_cross_entropy_with_logits(D(fake), ones).backward()
    opt_g.step()
    print(f"{{loss.item():.3f}}")
    return loss.item() + other.item()
""",
    "a GAN with a gradient penalty and three steps of the critic": f"""{GAN}
def step(G, D, opt_g, opt_d, x):
    for _ in range(3):
        opt_d.zero_grad()
        fake = G(torch.randn(len(x), 3)).detach()
        share = torch.rand(len(x), 1)
        between = (share * x + (1 - share) * fake).requires_grad_(True)
        (slope,) = torch.autograd.grad(D(between).sum(), between, create_graph=True)
        loss = D(fake).mean() - D(x).mean() + 10 * ((slope.norm(2, dim=1) - 1) ** 2).mean()
        loss.backward()
        opt_d.step()
    for p in D.parameters():
        p.data.clamp_(-0.2, 0.2)
    opt_g.zero_grad()
    (-D(G(torch.randn(len(x), 3))).mean()).backward()
    opt_g.step()
    return loss
""",
    "a teacher, a schedule and clipped gradients": """
def build():
    student, teacher = layers(12, 4), layers(12, 8, 4)
    optimizer = optim.SGD(student.parameters(), lr=0.1, momentum=0.9)
    return student, teacher, optimizer, optim.lr_scheduler.OneCycleLR(optimizer, 0.2, total_steps=21)

def step(student, teacher, optimizer, scheduler, x, label):
    student.train(); teacher.eval()
    with torch.no_grad():
        soft = teacher(x).softmax(1)
    logits = student(x)
    loss = F.cross_entropy(logits, label) + F.kl_div(logits.log_softmax(1), soft, reduction="batchmean")
    optimizer.zero_grad()
    loss.backward()
    nn.utils.clip_grad_norm_(student.parameters(), 0.1)
    optimizer.step()
    scheduler.step()
    return loss
""",
    "two views, and a copy that follows slowly": """
def build():
    online, predictor = nn.Sequential(nn.Linear(12, 8), nn.BatchNorm1d(8)), nn.Linear(8, 8)
    target = copy.deepcopy(online).requires_grad_(False)
    return (online, predictor, target), optim.AdamW([*online.parameters(), *predictor.parameters()])

def step(models, optimizer, x):
    online, predictor, target = models
    a, b = x + 0.1 * torch.randn_like(x), F.dropout(x, 0.2)
    loss = 2 - F.cosine_similarity(predictor(online(a)), target(b)).mean()
    optimizer.zero_grad(); loss.backward(); optimizer.step()
    for p, q in zip(online.parameters(), target.parameters()):
        q.data = 0.9 * q.data + 0.1 * p.data
    return {"loss": loss}
""",
    "samples mixed in an order drawn by lot": f"""{ONE}
def step(model, optimizer, x, label):
    model = nn.DataParallel(model).module
    order, share = torch.randperm(len(x)), torch.rand(()).mul(0.5)
    noise = torch.empty_like(x).normal_(0.1, 0.2) + torch.empty_like(x).uniform_(-0.1, 0.1)
    output = model((1 - share) * x + share * x[order] + noise)
    loss = (1 - share) * F.cross_entropy(output, label) + share * F.cross_entropy(output, label[order])
    optimizer.zero_grad(); loss.backward(); optimizer.step()
    return loss
""",
    "denoising, by a table outside of the model": """
KEPT = torch.cumprod(1 - torch.linspace(1e-4, 0.02, 500), 0)

def build():
    times, net = nn.Embedding(500, 12), layers(12, 8, 12)
    return times, net, optim.Adam([*times.parameters(), *net.parameters()])

def step(times, net, optimizer, x):
    t, noise = torch.randint(0, 500, (len(x),)), torch.randn_like(x)
    kept = KEPT[t].unsqueeze(1)
    loss = F.mse_loss(net(kept.sqrt() * x + (1 - kept).sqrt() * noise + times(t)), noise)
    optimizer.zero_grad(); loss.backward(); optimizer.step()
    return loss
""",
    "an update written by hand, which is Lion's": """
class Kept(nn.Module):
    def __init__(self, model):
        super().__init__()
        for place, weights in enumerate(model.parameters()):
            self.register_buffer(f"momentum{place}", torch.zeros_like(weights))

def build():
    model = layers(12, 8, 4)
    return model, Kept(model)

def step(model, kept, x, label):
    loss = F.cross_entropy(model(x), label)
    gradients = torch.autograd.grad(loss, list(model.parameters()))
    with torch.no_grad():
        for weights, momentum, gradient in zip(model.parameters(), kept.buffers(), gradients):
            weights.mul_(0.999).sub_(1e-3 * torch.sign(0.9 * momentum + 0.1 * gradient))
            momentum.lerp_(gradient, 0.01)
    return loss
""",
    "accumulated gradients, clipped by value": f"""{ONE}
def step(model, optimizer, batch):
    total = 0.0
    for x, label in zip(batch["x"].chunk(4), batch["label"].chunk(4)):
        loss = F.cross_entropy(model(x), label) / 4
        loss.backward()
        total += loss.item()
    nn.utils.clip_grad_value_(model.parameters(), 0.01)
    optimizer.step()
    optimizer.zero_grad()
    return total
""",
    "an average of the weights": """
def build():
    model = layers(12, 4)
    averages = AveragedModel(model), AveragedModel(model, multi_avg_fn=get_ema_multi_avg_fn(0.9))
    return model, averages, optim.AdamW(model.parameters())

def step(model, averages, optimizer, x, label):
    loss = F.cross_entropy(model(x), label)
    optimizer.zero_grad(); loss.backward(); optimizer.step()
    for average in averages:
        average.update_parameters(model)
    return loss
""",
    "scaled losses of half precision": """
def build():
    model = torch.compile(layers(12, 4).bfloat16())
    return model, optim.AdamW(model.parameters(), fused=True), torch.amp.GradScaler("cpu")

def step(model, optimizer, scaler, x, label):
    with torch.autocast("cpu", dtype=torch.bfloat16):
        loss = F.cross_entropy(model(x.half()), label)
    optimizer.zero_grad()
    scaler.scale(loss).backward()
    scaler.unscale_(optimizer)
    scaler.step(optimizer)
    scaler.update()
    return loss
""",
}


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["a GAN", "a teacher, a schedule and clipped gradients"])
@pytest.mark.parametrize("name", SAME)
def test_a_step_trains_as_in_pytorch(name: str, tmp_path: Path) -> None:
    assert compiled(tmp_path, SAME[name]).compared_steps == 5


@pytest.mark.extended
def test_several_models_have_the_names_that_step_gives_them(tmp_path: Path) -> None:
    wide = SAME["a GAN"].replace("8, 12)", "8, 40)").replace("(12, 8", "(40, 8")
    bundle = compiled(tmp_path, f"WIDTH = 40\n{wide}")
    names = {tensor.name for tensor in bundle.record.model_tensors}
    assert {"G.0.weight", "D.2.bias"} < names
    kept = {source.name for source in decode_program(bundle.record.train).inputs if source.kind == "state"}
    assert {name.removeprefix("model.") for name in kept if name.startswith("model.")} == names, "no batch is kept"


@pytest.mark.extended
def test_a_table_outside_of_the_model_is_no_part_of_it(tmp_path: Path) -> None:
    bundle = compiled(tmp_path, SAME["denoising, by a table outside of the model"])
    assert {tensor.name.partition(".")[0] for tensor in bundle.record.model_tensors} == {"times", "net"}


def test_widened_tensors_are_reported(tmp_path: Path) -> None:
    assert "promoted to float32" in compiled(tmp_path, SAME["scaled losses of half precision"]).comparison_note


USUAL = """
    loss = F.cross_entropy(model(x), label)
    optimizer.zero_grad(); loss.backward()
"""
REFUSED = {
    "gradient accumulation": (
        DifferentTraining,
        "def step(model, optimizer, x, label):\n    loss = F.cross_entropy(model(x), label)\n"
        "    loss.backward(); optimizer.step()\n    return loss",
    ),
    "sets learning rates": (
        ObjectiveError,
        f"def step(model, optimizer, x, label):{USUAL}    optimizer.step(); optimizer.param_groups[0]['lr'] *= 0.99\n"
        "    return loss",
    ),
    "count is Python state": (
        DifferentTraining,
        f"count = 0\ndef step(model, optimizer, x, label):{USUAL}    global count\n    count += 1\n"
        "    if count % 50: optimizer.step()\n    return loss",
    ),
    "NumPy's random numbers": (
        DifferentTraining,
        f"def step(model, optimizer, x, label):\n    x = x * np.random.rand(){USUAL}    optimizer.step(); return loss",
    ),
    "it depends on the data": (
        UnsupportedOperator,
        f"def step(model, optimizer, x, label):{USUAL}    if loss.item() > 0.1: optimizer.step()\n    return loss",
    ),
    "scalar loss, got NoneType": (
        ObjectiveError,
        f"def step(model, optimizer, x, label):{USUAL}    optimizer.step()",
    ),
    "never calls optimizer.step": (
        ObjectiveError,
        f"def step(model, optimizer, x, label):{USUAL}    return loss",
    ),
    "takes model, optimizer, x, label, weight, but": (
        ObjectiveError,
        f"def step(model, optimizer, x, label, weight):{USUAL}    return loss",
    ),
    "CLIP_NORM cannot be combined": (
        TaskFileError,
        f"CLIP_NORM = 1.0\ndef step(model, optimizer, x, label):{USUAL}    optimizer.step()\n    return loss",
    ),
    r"step\(model: Sequential, optimizer: AdamW, x: the field x, label: the field label\) raised an error": (
        TaskFileError,
        "def step(model, optimizer, x, label):\n    raise ValueError('mine')",
    ),
}


@pytest.mark.extended(except_cases=["sets learning rates", "count is Python state", "never calls optimizer.step"])
@pytest.mark.parametrize("words", REFUSED)
def test_a_step_that_cannot_be_compiled_is_refused(words: str, tmp_path: Path) -> None:
    error, source = REFUSED[words]
    with pytest.raises(error, match=words):
        compiled(tmp_path, f"{ONE}\n{source}\n")


def test_several_models_without_a_step_function_are_refused(tmp_path: Path) -> None:
    with pytest.raises(TaskFileError, match="several models or optimizers"):
        compiled(tmp_path, GAN)


@pytest.mark.extended
def test_build_may_return_a_bare_module_that_step_updates_by_hand(tmp_path: Path) -> None:
    source = """
def build():
    return nn.Linear(WIDTH, 4)

def step(model, x, label):
    model.zero_grad()
    loss = F.cross_entropy(model(x), label)
    loss.backward()
    with torch.no_grad():
        for weight in model.parameters():
            weight -= 0.1 * weight.grad
    return loss
"""
    assert compiled(tmp_path, source).compared_steps > 0


@pytest.mark.extended
def test_a_step_that_wants_an_optimizer_which_build_did_not_return_is_explained(tmp_path: Path) -> None:
    source = """
def build():
    return nn.Linear(WIDTH, 4)

def step(model, optimizer, x, label):
    F.cross_entropy(model(x), label).backward()
    optimizer.step()
"""
    with pytest.raises(ObjectiveError, match=r"called with the 1 value\(s\) that build\(\) returns"):
        compiled(tmp_path, source)
