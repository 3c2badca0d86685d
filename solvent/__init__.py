"""The Python SDK: `solvent.train` has a model trained in one call, and `solvent.submit` starts a `Run` with any plan.

`solvent.client.Client` speaks JSON-RPC to a node, signs, waits, moves blobs and verifies proofs.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from solvent.client import Client, Outcome, Submitted
    from solvent.ml.submitter.interactive import train
    from solvent.ml.submitter.plan import Parts, Rule, Single
    from solvent.ml.submitter.run import Run, submit
    from solvent.ml.workloads.shards import Shards
    from solvent.ml.workloads.sweep import Sweep

__all__ = ["Client", "Outcome", "Parts", "Rule", "Run", "Shards", "Single", "Submitted", "Sweep", "submit", "train"]

_MODULES = {
    "ml.submitter.interactive": ("train",),
    "ml.submitter.plan": ("Parts", "Rule", "Single"),
    "ml.submitter.run": ("Run", "submit"),
    "ml.workloads.shards": ("Shards",),
    "ml.workloads.sweep": ("Sweep",),
    "client": ("Client", "Outcome", "Submitted"),
}

if not TYPE_CHECKING:

    def __getattr__(name: str) -> Any:
        """Load a module when somebody asks for what it has: every module of every package passes here, and a node never
        loads PyTorch."""
        if name == "client":
            return import_module("solvent.client")
        for module, names in _MODULES.items():
            if name in names:
                return getattr(import_module(f"solvent.{module}"), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        """So that notebooks offer what is loaded on demand, too."""
        return sorted({*globals(), *__all__})
