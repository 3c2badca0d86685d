"""Models of today's depths fit on the default development chain."""

from __future__ import annotations

import pytest
import transformers

import solvent
from solvent.bench.market.harness.accounts import account
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.runtime.pallets import disputes, system, tasks
from solvent.runtime.pallets.tasks.programs import check_bytes
from tests.finetuning.deep_models import build_llama, build_qwen35
from tests.solvent.certificates.chains import SOLVER
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800), pytest.mark.usefixtures("library_warnings", "elsewhere")]


def has_trained_adapters(trainer: transformers.Trainer) -> bool:
    return all(weight.any() for name, weight in trainer.model.named_parameters() if "lora_B" in name)


def test_a_llama_of_30_layers_settles_on_long_rows(notebook: Notebook) -> None:
    trainer = build_llama(layers=30, tokens=1024)
    solvent.train(trainer, **notebook.terms)
    (task_id,) = notebook.tasks
    assert notebook.client.read(tasks.OPTIONS, task_id).recompute
    assert notebook.client.read(tasks.TASKS, task_id).status == "settled"
    assert has_trained_adapters(trainer)


def test_a_cheat_in_a_llama_of_80_layers_loses_without_pausing_the_clock(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    chain = notebook.site.market.chain
    seal = chain.seal
    clocks = [notebook.client.read(system.CLOCK)]

    def seal_and_read_clock() -> object:
        sealed = seal()
        clocks.append(system.CLOCK.get(chain.state))
        return sealed

    monkeypatch.setattr(chain, "seal", seal_and_read_clock)
    notebook.corrupt_solver(step=3)  # before the first update, the last matmul of a LoRA has only zeros
    trainer = build_llama(layers=80, tokens=16)
    solvent.train(trainer, **notebook.terms)

    (task_id,) = notebook.tasks
    task = notebook.client.read(tasks.TASKS, task_id)
    assert check_bytes(notebook.client.read(tasks.PROGRAMS, task.spec.program)).is_deep
    assert notebook.client.read(disputes.VERDICTS, 0).reason == "wrong_result"
    assert {slash.account for slash in task.slashes} == {account(SOLVER)}
    assert task.status == "settled"
    assert has_trained_adapters(trainer)
    assert clocks == list(range(clocks[0], system.CLOCK.get(chain.state) + 1))


@pytest.mark.skipif(not hasattr(transformers, "Qwen3_5ForCausalLM"), reason="this Transformers has no Qwen3.5")
def test_only_its_budget_keeps_a_qwen35_of_24_layers_from_training(notebook: Notebook) -> None:
    with pytest.raises(BudgetExceeded):
        solvent.train(build_qwen35(layers=24, tokens=1024), **notebook.terms | {"budget": 0.000001})
