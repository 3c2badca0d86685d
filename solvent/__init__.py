"""The Solvent Python SDK.

`solvent.train` trains a model in one call, `solvent.evaluate` scores one, and `solvent.submit` starts a `Run` with any
plan. `solvent.record` certifies your own loop while it runs.
`solvent.dev` starts a development chain for them. `solvent.Client` is the JSON-RPC client: it reads the chain,
signs and submits extrinsics, transfers blobs and verifies storage proofs.
`solvent.verify_folder` checks a certified model against a chain, and `solvent.verify_by_replay` without one.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from solvent.version import VERSION as _VERSION

if TYPE_CHECKING:
    from solvent.certificates.verifying import verify_folder
    from solvent.client import Client, Outcome, Submitted
    from solvent.development import dev
    from solvent.following import follow_loss, wait_until_final
    from solvent.keys import ProxySeed
    from solvent.light import LightClient
    from solvent.ml.api.evaluate import evaluate
    from solvent.ml.api.record import record
    from solvent.ml.api.train import train
    from solvent.ml.backend.inputs.start_state import Start
    from solvent.ml.certificates.verifying import verify_by_replay
    from solvent.ml.harness import SolventLM as SolventLM
    from solvent.ml.submitter.plan import Parts, Rule, Single
    from solvent.ml.submitter.request import Request
    from solvent.ml.submitter.run import Run, submit
    from solvent.ml.workloads.shards import Shards
    from solvent.ml.workloads.sweep import Sweep
    from solvent.proxies import batch_all
    from solvent.runtime.crypto import derive_seed, public_key

__version__ = _VERSION

__all__ = [
    "Client",
    "LightClient",
    "Outcome",
    "Parts",
    "ProxySeed",
    "Request",
    "Rule",
    "Run",
    "Shards",
    "Single",
    "Start",
    "Submitted",
    "Sweep",
    "batch_all",
    "derive_seed",
    "dev",
    "evaluate",
    "follow_loss",
    "public_key",
    "record",
    "submit",
    "train",
    "verify_by_replay",
    "verify_folder",
    "wait_until_final",
]

_MODULES = {
    "ml.api.train": ("train",),
    "ml.api.record": ("record",),
    "ml.api.evaluate": ("evaluate",),
    "ml.submitter.plan": ("Parts", "Rule", "Single"),
    "ml.submitter.run": ("Run", "submit"),
    "ml.workloads.shards": ("Shards",),
    "ml.workloads.sweep": ("Sweep",),
    "client": ("Client", "Outcome", "Submitted"),
    "development": ("dev",),
    "ml.submitter.request": ("Request",),
    "ml.backend.inputs.start_state": ("Start",),
    "certificates.verifying": ("verify_folder",),
    "ml.certificates.verifying": ("verify_by_replay",),
    "light": ("LightClient",),
    "following": ("follow_loss", "wait_until_final"),
    "keys": ("ProxySeed",),
    "proxies": ("batch_all",),
    "runtime.crypto": ("derive_seed", "public_key"),
    "ml.harness": ("SolventLM",),  # not in `__all__`, or `import *` would need the extra lm-eval
}


if not TYPE_CHECKING:

    def __getattr__(name: str) -> Any:
        """Import an exported name on first use, so that a node, which imports this package, never loads PyTorch."""
        for module, names in _MODULES.items():
            if name in names:
                return getattr(import_module(f"solvent.{module}"), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        """List the lazily imported names too, for tab completion."""
        return sorted({*globals(), *__all__})
