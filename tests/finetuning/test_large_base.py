"""A base model that is larger than a placement, priced and submitted from its real shapes on the meta device."""

from __future__ import annotations

from pathlib import Path

import pytest
import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM, Qwen3Config

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.submitter.engine.submission import build_call
from solvent.ml.submitter.pricing.offer import make_offer
from solvent.ml.submitter.request import Request
from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import state_tree
from solvent.runtime.pallets import blobs, system, tasks, workers
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.parameters import TOKEN
from tests.scenarios.market import SUBMITTER, DirectChain

QWEN3_8B = {
    "vocab_size": 151_936,
    "hidden_size": 4096,
    "intermediate_size": 12_288,
    "num_hidden_layers": 36,
    "num_attention_heads": 32,
    "num_key_value_heads": 8,
    "head_dim": 128,
    "tie_word_embeddings": False,
}
GIB = 2**30


@pytest.mark.slow
@pytest.mark.usefixtures("library_warnings")
def test_qwen3_8b_with_lora_of_rank_32_keeps_its_guarantees(tmp_path: Path) -> None:
    with torch.device("meta"):
        base = AutoModelForCausalLM.from_config(Qwen3Config(**QWEN3_8B), dtype=torch.bfloat16)
        model = get_peft_model(base, LoraConfig(task_type="CAUSAL_LM", r=32, target_modules="all-linear"))
    optimizer = torch.optim.AdamW([weight for weight in model.parameters() if weight.requires_grad])
    rows = torch.randint(QWEN3_8B["vocab_size"], (4, 32))
    config = from_objects(model, None, optimizer, {"input_ids": rows, "labels": rows}, steps=4, batch_size=1)
    bundle = compile_task(config, tmp_path / "bundle")

    client = DirectChain()
    for who, role in (("//Solver1", workers.SOLVER), ("//Verifier1", workers.VERIFIER)):
        client.chain.submit(who, workers.Register(role, 50_000 * TOKEN, 1, 1))
        client.chain.submit(who, workers.Declare(role, system.RULES_VERSION))
    offer = make_offer(client, bundle, Request())
    guarantee = offer.guarantee
    assert (guarantee.omits_frozen, guarantee.warnings, offer.needs.obstacle) == (True, [], "")
    assert min(guarantee.risk) > 0

    record = offer.bundle.record
    start = check_bytes(record.init).start_state
    roots = tuple(index.to_bytes(32) for index in range(len(start)))
    leaves = ((name, kind.dtype, kind.shape, root) for (name, _, kind), root in zip(start, roots, strict=True))
    spec = replace(offer.spec, start=state_tree(leaves).root)
    plain = tasks.Submit(encode(spec), record.train, record.init, roots)
    network = client.read(system.PARAMETERS)
    counted = tasks.SubmitCounted(plain, tasks.count_distinct(plain, network.market))
    client.chain.submit(SUBMITTER, build_call(counted, offer.options, guarantee.requirements, True))

    task_id = tasks.compute_task_id(spec)
    sizes = [kind.bytes for _, _, kind in check_bytes(record.train).state]
    placed = sum(size for size, root in zip(sizes, client.read(tasks.FROZEN, task_id), strict=True) if not root)
    assert (round(sum(sizes) / GIB, 1), round(placed / GIB, 1)) == (16.2, 1.0)
    kept = client.read(tasks.MODELS, task_id)
    assert placed < kept.size < 2 * GIB
    assert blobs.pot_for(network.blobs, placed - 2**20) < kept.fee <= blobs.pot_for(network.blobs, kept.size)
