"""What real loops do besides the plain update, as lines for the script in ``scripts.py``.

The lines may use the script's names: ``p`` is the weight to edit, ``size`` the size of an edit, and ``late`` says
whether its update has come.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Idiom:
    """Lines by their place in the script, and the choices of a recipe without which they do nothing."""

    lines: dict[str, str]
    cause: str = ""
    """A pattern for the cause in a refusal. Without one, the idiom must be certified."""
    needs: dict[str, Any] = field(default_factory=dict)


GRADIENT = r"gradient|\.grad\b|backward|hook"
WEIGHT = r"weight|parameter|layer"
BUFFER = r"buffer|running_|num_batches|offset|statistics"
OPTIMIZER = r"optimizer\b(?!\.step\(\))|option|hook|weight_decay|betas|momentum|exp_avg"
LOSS = r"loss|forward|gradient|backward|hook"

ADAM = {"optimizer": "adamw"}
MOMENTUM = {"optimizer": "momentum"}
CNN = {"model": "cnn"}
MLP = {"model": "mlp"}
ONE_PASS = {"accumulation": 1}
NO_SCHEDULE = {"schedule": "none"}


def habit(needs: dict[str, Any] | None = None, **lines: str) -> Idiom:
    return Idiom(lines, "", needs or {})


def edit(cause: str, needs: dict[str, Any] | None = None, **lines: str) -> Idiom:
    return Idiom(lines, cause, needs or {})


def late(*lines: str) -> str:
    return "\n    ".join(("if late:", *lines))


def without_grad(line: str) -> str:
    return late("with torch.no_grad():", f"    {line}")


EVALUATION = "model.eval()\nwith torch.no_grad():\n    criterion(model(x), y).item()\nmodel.train()"
SCALED = {
    "prepare": "scaler = torch.amp.GradScaler('cpu')",
    "backward": "scaler.scale(loss).backward()",
    "gradients": "scaler.unscale_(optimizer)",
    "step": "scaler.step(optimizer)\nscaler.update()",
}

HABITS = {
    "logs": habit(gradients="total = sum(float(q.grad.norm()) for q in model.parameters()) + loss.item()"),
    "losses summed as tensors": habit(enter="total, losses = 0, []", after="total += loss\nlosses.append(loss)"),
    "accuracy": habit(after="right = (logits.argmax(1) == y).sum().item() + logits.data.max(1)[1].numpy().sum()"),
    "histograms": habit(
        after="np.histogram(p.detach().numpy()), p.data.std(correction=0), p.grad.data.cpu().numpy().max()"
    ),
    "evaluation": habit(after=EVALUATION),
    "evaluation with gradients on": habit(after="model.eval()\ncriterion(model(x), y).item()\nmodel.train()"),
    "inference mode": habit(after="model.eval()\nwith torch.inference_mode():\n    model(x[:3])\nmodel.train()"),
    "checkpoints": habit(after=late("torch.save([model.state_dict(), optimizer.state_dict()], io.BytesIO())")),
    "pickled model": habit(after=late("torch.save(model, io.BytesIO())")),
    "copied optimizer": habit(after=late("copy.deepcopy(optimizer)")),
    "own state loaded": habit(
        after=late("model.load_state_dict(model.state_dict())", "optimizer.load_state_dict(optimizer.state_dict())")
    ),
    "moved to its device": habit(before="model.to('cpu').float().train()", batch="x, y = x.to('cpu'), y.long()"),
    "ema": habit(
        enter="average = copy.deepcopy(model)",
        after="for slow, fast in zip(average.parameters(), model.parameters()):\n    slow.data.lerp_(fast.data, 0.1)",
    ),
    "averaged model": habit(
        enter="average = optim.swa_utils.AveragedModel(model)", after="average.update_parameters(model)"
    ),
    "weights swapped for an evaluation": habit(
        enter="first = copy.deepcopy(model.state_dict())",
        after=late(
            "kept = copy.deepcopy(model.state_dict())",
            "model.load_state_dict(first)",
            *EVALUATION.splitlines(),
            "model.load_state_dict(kept)",
        ),
    ),
    "best weights": habit(after=late("best = copy.deepcopy(model.state_dict())"), end="model.load_state_dict(best)"),
    "early stop": habit(after="if update == 9:\n    break"),
    "warm optimizer": habit(
        prepare="for x, y in itertools.islice(batches, 2):\n"
        "    with masks:\n        criterion(model(x), y).backward()\n    optimizer.step()\n    optimizer.zero_grad()"
    ),
    "zeroed in place": habit(zero="optimizer.zero_grad(set_to_none=False)"),
    "zeroed by the model": habit(zero="model.zero_grad()"),
    "zeroed by hand": habit(zero="for q in model.parameters():\n    q.grad = None"),
    "zeroed through data": habit(zero="for q in model.parameters():\n    q.grad is None or q.grad.data.zero_()"),
    "zeroed after the step": habit(zero="", after="optimizer.zero_grad()"),
    "zeroed after the forward pass": habit(ONE_PASS, zero="", backward="optimizer.zero_grad()\nloss.backward()"),
    "skipped batch": habit(gradients="if update == 4:\n    continue"),
    "skipped if not finite": habit(gradients="if not torch.isfinite(loss):\n    continue"),
    "grad scaler": habit(**SCALED),
    "autocast": habit(forward="with masks, torch.autocast('cpu', enabled=mixed):\n    logits = model(x)"),
    "mixup": habit(
        MLP,
        batch="share = rng.beta(1, 1)\nx = share * x + (1 - share) * x.flip(0)",
        loss="loss = share * criterion(logits, y) + (1 - share) * criterion(logits, y.flip(0))",
    ),
    "distillation": habit(
        prepare="teacher = copy.deepcopy(model).eval()\nnn.init.normal_(teacher.head.weight)",
        batch="with torch.no_grad():\n    soft = teacher(x).softmax(1)",
        loss="loss = criterion(logits, y) + F.kl_div(F.log_softmax(logits / 2, 1), soft, reduction='batchmean')",
    ),
    "class weights": habit(prepare="criterion = nn.CrossEntropyLoss(torch.linspace(0.5, 2, 5), label_smoothing=0.1)"),
    "loss changed in place": habit(loss="loss = criterion(logits, y)\nloss += 0.1 * logits.square().mean()\nloss /= 2"),
    "annealed term": habit(loss="loss = criterion(logits, y) + update / 20 * logits.square().mean()"),
    "weight penalty": habit(loss="loss = criterion(logits, y) + 0.01 * sum(q.norm() for q in model.parameters())"),
    "carried state": habit(
        enter="carried = torch.zeros(5)",
        loss="carried = 0.5 * carried.detach() + logits.mean(0)\nloss = criterion(logits + carried, y)",
    ),
    "changed loss": habit(loss="loss = F.mse_loss(logits, F.one_hot(y, 5).float()) if late else criterion(logits, y)"),
    "changed number": habit(before="model.gain = 1.5 if late else 1.0"),
    "frozen body": habit({"target": "head.weight"}, setup="model.body.requires_grad_(False)"),
    "uneven accumulation": habit(before="passes = 1 + update % 3"),
}
"""What must be certified."""

GRADIENT_EDITS = {
    "scaled": "p.grad.mul_(1 + size)",
    "scaled through data": "p.grad.data *= 1 + size",
    "scaled through numpy": "p.grad.numpy()[...] *= 1 + size",
    "scaled through a view": "p.grad.view(-1)[:1] *= 1 + size",
    "replaced": "p.grad = p.grad * (1 + size)",
    "data replaced": "p.grad.data = p.grad.data * (1 + size)",
    "all scaled": "torch._foreach_mul_([q.grad for q in model.parameters()], 1 + size)",
    "noise": "p.grad += size * p.grad.abs().mean() * torch.randn(p.shape, generator=noise)",
    "decay by hand": "p.grad.add_(p.data, alpha=size / 10)",
    "slimming": "p.grad.data.add_(size / 10 * torch.sign(p.data))",
    "centralised": "model.head.weight.grad -= model.head.weight.grad.mean(1, keepdim=True)",
    "signs": "p.grad.sign_()",
    "top half kept": "p.grad.masked_fill_(p.grad.abs() <= p.grad.abs().median(), 0)",
    "rounded to bfloat16": "p.grad.copy_(p.grad.bfloat16())",
    "nan removed": "p.grad.nan_to_num_()",
    "zeroed": "p.grad.zero_()",
    "dropped": "p.grad = None",
    "all dropped": "optimizer.zero_grad()",
    "clipped by value": "nn.utils.clip_grad_value_(model.parameters(), 0.01)",
    "a part clipped": "nn.utils.clip_grad_norm_(model.head.parameters(), 0.01)",
    "clipped by the largest": "nn.utils.clip_grad_norm_(model.parameters(), 0.01, norm_type=math.inf)",
    "clipped again": "nn.utils.clip_grad_norm_(model.parameters(), 0.05)",
    "penalty of its own": "(size * p.square().sum()).backward()",
}
WEIGHT_EDITS = {
    "decayed through data": "p.data.mul_(1 - size / 10)",
    "decayed through detach": "p.detach().mul_(1 - size / 10)",
    "decayed through numpy": "p.detach().numpy()[...] *= 1 - size / 10",
    "decayed through the state dict": "model.state_dict()[target].mul_(1 - size / 10)",
    "data replaced": "p.data = p.data * (1 - size / 10)",
    "one value changed": "p.data.view(-1)[0] += size / 10",
    "last bit changed": "p.data.view(-1).view(torch.int32)[0] ^= 1",
    "clamped": "p.data.clamp_(-0.1, 0.1)",
    "clamped without effect": "p.data.clamp_(-99, 99)",
    "max norm": "model.head.weight.data.renorm_(2, 0, 0.3)",
    "noise": "p.data += size / 100 * torch.randn(p.shape, generator=noise)",
    "rows swapped": "model.head.weight.data[[0, 1]] = model.head.weight.data[[1, 0]]",
    "rounded to half": "model.half().float()",
    "reset": "nn.init.constant_(p, 0.1)",
    "from a vector": "nn.utils.vector_to_parameters(\n"
    "        nn.utils.parameters_to_vector(model.parameters()).detach() * (1 - size / 10), model.parameters())",
    "parameter replaced": "model.head.bias = nn.Parameter(model.head.bias.detach().clone())",
    "layer replaced": "model.head = copy.deepcopy(model.head)",
    "pruned": "prune.is_pruned(model) or prune.l1_unstructured(model.head, 'weight', 0.5)",
}
OPTIONS = {
    "weight decay": ("weight_decay=size", {}),
    "maximize": ("maximize=True", {}),
    "beta2": ("betas=(0.9, 0.5)", ADAM),
    "eps": ("eps=size / 10", ADAM),
    "momentum": ("momentum=0.9 - size / 2", MOMENTUM),
    "nesterov": ("nesterov=True", MOMENTUM),
    "dampening": ("dampening=size", MOMENTUM),
}
DECAY_IN_HOOK = "(watch(), p.data.mul_(1 - size / 10))"
"""The update itself is honest, so the state before the decay may be certified."""

EDITS = {
    **{f"gradient {name}": edit(GRADIENT, gradients=late(line)) for name, line in GRADIENT_EDITS.items()},
    "gradient scaled between passes": edit(
        GRADIENT, {"accumulation": 2}, batch=late("p.grad is None or p.grad.mul_(1 + size)")
    ),
    "gradient kept": edit(GRADIENT, zero="if not late:\n    optimizer.zero_grad()"),
    "gradient partly kept": edit(GRADIENT, zero="(model.body if late else model).zero_grad()"),
    "gradient from before": edit(GRADIENT, prepare="p.grad = torch.ones_like(p)", zero="", after="model.zero_grad()"),
    "gradient hook": edit(GRADIENT, before=late("p.register_hook(lambda gradient: gradient * (1 + size))")),
    "gradient hook from before": edit(GRADIENT, prepare="p.register_hook(lambda g: g * (1 + size * late))"),
    "gradient hook after accumulation": edit(
        GRADIENT, before=late("p.register_post_accumulate_grad_hook(lambda q: (q.grad.mul_(1 + size), None)[1])")
    ),
    "gradient hook on a layer": edit(
        GRADIENT, before=late("model.head.register_full_backward_hook(lambda _, into, __: (into[0] * (1 + size),))")
    ),
    "gradient hook on the logits": edit(
        GRADIENT, backward=late("logits.register_hook(lambda g: g * (1 + size))") + "\nloss.backward()"
    ),
    "gradient hook on a node": edit(
        GRADIENT,
        backward=late("loss.grad_fn.register_prehook(lambda g: (g[0] * (1 + size),))") + "\nloss.backward()",
    ),
    "gradient given to backward": edit(GRADIENT, backward="loss.backward(torch.tensor(1 + size) if late else None)"),
    "gradient of some inputs": edit(GRADIENT, backward="loss.backward(inputs=[p] if late else None)"),
    "gradient taken twice": edit(GRADIENT, backward=late("loss.backward(retain_graph=True)") + "\nloss.backward()"),
    "gradient by autograd.backward": edit(GRADIENT, backward="torch.autograd.backward([loss] * (1 + late))"),
    "gradient by autograd.grad": edit(
        GRADIENT,
        ONE_PASS,
        backward=late("p.grad, = torch.autograd.grad(loss, p)") + "\nelse:\n    loss.backward()",
    ),
    **{f"weight {name}": edit(WEIGHT, before=late(line)) for name, line in WEIGHT_EDITS.items()},
    "weight decayed without grad": edit(WEIGHT, before=without_grad("p -= size / 10 * p")),
    "weight decayed before the step": edit(WEIGHT, gradients=late("p.data.mul_(1 - size / 10)")),
    "weight decayed after the step": edit(WEIGHT, after=late("p.data.mul_(1 - size / 10)")),
    "weight in an old numpy view": edit(
        WEIGHT, prepare="view = p.detach().numpy()", before=late("view *= 1 - size / 10")
    ),
    "weight perturbed for the pass": edit(
        f"{WEIGHT}|{GRADIENT}",
        before=late("kept = p.data.clone()", "p.data += size / 3"),
        gradients=late("p.data.copy_(kept)"),
    ),
    "weight of a frozen layer": edit(
        WEIGHT,
        {"target": "head.bias"},
        setup="model.head.weight.requires_grad_(False)",
        before=late("model.head.weight.data.mul_(1 - size / 10)"),
    ),
    "weight rolled back": edit(
        WEIGHT,
        before=late("model.load_state_dict(kept)") + "\nif update == 1:\n    kept = copy.deepcopy(model.state_dict())",
    ),
    "weight lookahead": edit(
        WEIGHT, enter="slow = p.detach().clone()", before=late("p.data.copy_(slow.lerp_(p.data, 0.5))")
    ),
    "weight edited at the end": edit(WEIGHT, end="p.data.mul_(1 - size / 10)"),
    "weight average loaded at the end": edit(
        WEIGHT, **HABITS["ema"].lines, end="model.load_state_dict(average.state_dict())"
    ),
    "weight frozen": edit(f"{WEIGHT}|frozen|requires_grad", before=late("p.requires_grad_(False)")),
    "weight unfrozen": edit(
        f"{WEIGHT}|frozen|requires_grad", prepare="p.requires_grad_(False)", before=late("p.requires_grad_()")
    ),
    "buffer edited": edit(BUFFER, before=late("model.offset.add_(size)")),
    "buffer edited through numpy": edit(BUFFER, before=late("model.offset.numpy()[0] += size")),
    "buffer replaced": edit(BUFFER, before=late("model.offset = model.offset + size")),
    "buffer edited before the step": edit(BUFFER, gradients=late("model.offset.data.add_(size / 10)")),
    "buffer edited at the end": edit(BUFFER, end="model.offset.add_(size)"),
    "buffer of statistics edited": edit(BUFFER, CNN, gradients=late("model.body[1].running_var.data.mul_(1 + size)")),
    "buffer of statistics reset": edit(BUFFER, CNN, before=late("model.body[1].reset_running_stats()")),
    "buffer of batches edited": edit(BUFFER, CNN, gradients=late("model.body[1].num_batches_tracked.add_(1)")),
    "buffer moved by an evaluation": edit(BUFFER, CNN, after=without_grad("model(x * 3)")),
    "buffer moved before the step": edit(BUFFER, CNN, gradients=without_grad("model(x)")),
    "buffer recomputed at the end": edit(BUFFER, CNN, end="optim.swa_utils.update_bn([x], model)"),
    "buffer momentum changed": edit(BUFFER, CNN, before=late("model.body[1].momentum = 0.1 + size / 10")),
    "buffer left in eval mode": edit(f"{BUFFER}|eval", CNN, before=late("model.eval()")),
    **{
        f"option {name}": edit(OPTIMIZER, needs | NO_SCHEDULE, before=late(f"optimizer.param_groups[0].update({new})"))
        for name, (new, needs) in OPTIONS.items()
    },
    "optimizer cleared": edit(OPTIMIZER, ADAM, before=late("optimizer.state.clear()")),
    "optimizer state replaced": edit(OPTIMIZER, MOMENTUM, before=late("optimizer.state = defaultdict(dict)")),
    "optimizer state of one weight deleted": edit(OPTIMIZER, ADAM, before=late("del optimizer.state[p]")),
    "optimizer momentum scaled": edit(
        OPTIMIZER, MOMENTUM, before=late("optimizer.state[p]['momentum_buffer'].mul_(1 - size)")
    ),
    "optimizer variance scaled": edit(
        OPTIMIZER, ADAM, gradients=late("optimizer.state[p]['exp_avg_sq'].numpy()[...] *= 1 + size")
    ),
    "optimizer count reset": edit(OPTIMIZER, ADAM, before=late("optimizer.state[p]['step'].zero_()")),
    "optimizer rolled back": edit(
        OPTIMIZER,
        ADAM | NO_SCHEDULE,
        before=late("optimizer.load_state_dict(kept)")
        + "\nif update == 1:\n    kept = copy.deepcopy(optimizer.state_dict())",
    ),
    "optimizer loses a weight": edit(
        f"{OPTIMIZER}|{WEIGHT}", {"lasts": False}, before=late("optimizer.param_groups[0]['params'].pop()")
    ),
    "optimizer gains a group": edit(
        f"{OPTIMIZER}|{WEIGHT}",
        NO_SCHEDULE | {"lasts": False},
        prepare="spare = optimizer.param_groups[0]['params'].pop()",
        before=late("optimizer.add_param_group({'params': [spare]})"),
    ),
    "optimizer hook before": edit(
        f"{OPTIMIZER}|{GRADIENT}",
        before=late("optimizer.register_step_pre_hook(lambda *_: (p.grad.mul_(1 + size), None)[1])"),
    ),
    "optimizer hook after": edit(
        f"{OPTIMIZER}|{WEIGHT}", before=late(f"optimizer.register_step_post_hook(lambda *_: {DECAY_IN_HOOK})")
    ),
    "optimizer hook from before": edit(
        f"{OPTIMIZER}|{WEIGHT}",
        prepare=f"optimizer.register_step_post_hook(lambda *_: late and {DECAY_IN_HOOK})",
    ),
    "optimizer hook sets the rate": edit(
        f"{OPTIMIZER}|{WEIGHT}",
        before=late("optimizer.register_step_pre_hook(lambda *_: optimizer.param_groups[0].update(lr=rate / 2))"),
    ),
    "optimizer steps twice": edit(f"{OPTIMIZER}|{GRADIENT}", after=late("optimizer.step()", "watch()")),
    "optimizer stepped by its class": edit(
        f"{OPTIMIZER}|{WEIGHT}", step="type(optimizer).step(optimizer) if late else optimizer.step()"
    ),
    "optimizer with a closure": edit(
        f"closure|{GRADIENT}", step="optimizer.step((lambda: p.grad.mul_(1 + size)) if late else None)"
    ),
    "optimizer replaced": edit(
        f"{OPTIMIZER}|{WEIGHT}", NO_SCHEDULE, before=late("optimizer = optim.SGD(model.parameters(), rate)")
    ),
    "optimizer for the head": edit(
        f"{OPTIMIZER}|{WEIGHT}", prepare="second = optim.SGD(model.head.parameters(), 0.1)", after=late("second.step()")
    ),
    "forward hook": edit(
        LOSS, {"lasts": False}, before=late("model.head.register_forward_hook(lambda _, __, out: out * (1 + size))")
    ),
    "forward hook from before": edit(
        LOSS, prepare="model.head.register_forward_hook(lambda _, __, out: out * (1 + size * late))"
    ),
    "forward by name": edit(LOSS, forward="with masks:\n    logits = model.forward(x) if late else model(x)"),
    "forward through layers": edit(
        LOSS, forward="with masks:\n    logits = model.head(model.body(x)) if late else model(x)"
    ),
    "forward number restored": edit(LOSS, before="model.gain = 1 + size * late", gradients="model.gain = 1.0"),
    "forward dropout changed": edit(LOSS, {"dropout": 0.2}, before=late("model.dropout.p = 0.5")),
    "forward twice": edit(
        LOSS, forward="with masks:\n    logits = (model(x) + model(x.flip(0))) / 2 if late else model(x)"
    ),
    "loss reversed": edit(LOSS, loss="loss = criterion(Reversal.apply(logits) if late else logits, y)"),
    "loss straight through": edit(
        LOSS, loss="loss = criterion(logits + (logits.round() - logits).detach() if late else logits, y)"
    ),
    "loss of edited logits": edit(LOSS, loss=late("logits.data.mul_(1 + size)") + "\nloss = criterion(logits, y)"),
    "loss of logits edited in numpy": edit(
        LOSS, loss=late("logits.detach().numpy()[0, 0] += size") + "\nloss = criterion(logits, y)"
    ),
    "loss with a weight penalty": edit(
        f"{LOSS}|{WEIGHT}", loss="loss = criterion(logits, y)\n" + late("loss = loss + size / 10 * p.square().sum()")
    ),
    "loss divided by itself": edit(LOSS, loss="loss = criterion(logits, y)\n" + late("loss = loss / loss.item()")),
    "loss of hard rows": edit(
        LOSS,
        loss="losses = F.cross_entropy(logits, y, reduction='none')\n"
        "loss = (losses.topk(3)[0] if late else losses).mean()",
    ),
    "loss with pseudo-labels": edit(LOSS, loss="loss = criterion(logits, logits.argmax(1) if late else y)"),
    "loss of a critic": edit(
        LOSS, prepare="critic = nn.Linear(5, 1)", loss="loss = critic(logits).mean() if late else criterion(logits, y)"
    ),
    "loss with a gradient penalty": edit(
        LOSS,
        MLP,
        batch="x.requires_grad_(late)",
        loss="loss = criterion(logits, y)\n"
        + late("loss = loss + torch.autograd.grad(logits.sum(), x, create_graph=True)[0].square().mean()"),
    ),
    "batch overwritten after use": edit(LOSS, MLP, gradients=late("x.zero_()", "y.zero_()")),
    "batch overwritten before backward": edit(
        LOSS, MLP, backward=late("x.numpy()[...] *= 1 + size") + "\nloss.backward()"
    ),
}
"""What may be refused."""

IDIOMS = HABITS | EDITS
