"""What a task's inputs may depend on besides its script: the compiler, the libraries and PyTorch's thread count."""

from __future__ import annotations

import json
import platform
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from solvent.ml.training import compiler_version
from solvent.ml.training.tensors import ArtifactError
from solvent.version import VERSION

LIBRARIES = {
    "PIL": "pillow",
    "accelerate": "accelerate",
    "bitsandbytes": "bitsandbytes",
    "datasets": "datasets",
    "lightning": "lightning",
    "numpy": "numpy",
    "peft": "peft",
    "pytorch_lightning": "pytorch-lightning",
    "sentence_transformers": "sentence-transformers",
    "timm": "timm",
    "tokenizers": "tokenizers",
    "torch": "torch",
    "torchvision": "torchvision",
    "transformers": "transformers",
    "trl": "trl",
}
"""The packages whose versions are recorded, by module."""
RUNNING = {"python": platform.python_version(), "solvent": VERSION}
"""The versions that run. An editable installation's metadata would name the release that it was installed with."""
MAX_TORCH_THREADS = 1024
MAX_VERSIONS = 64
WORD = re.compile(r"[\w.+!-]{1,64}", re.ASCII)


@dataclass(frozen=True)
class Environment:
    """The process that built a task's model and samples. ``versions`` is by package, and has Python and Solvent too."""

    threads: int
    versions: Mapping[str, str]
    compiler: int = compiler_version.CURRENT

    @property
    def release(self) -> str | None:
        """The version of Solvent."""
        return self.versions.get("solvent")

    @classmethod
    def of_process(cls, threads: int) -> Environment:
        """Describe this process, with the libraries that it has imported."""
        versions = dict(RUNNING)
        for module, package in LIBRARIES.items():
            versions[package] = str(getattr(sys.modules.get(module), "__version__", ""))
        return cls(
            min(threads, MAX_TORCH_THREADS), {name: text for name, text in versions.items() if WORD.fullmatch(text)}
        )

    @classmethod
    def parse(cls, document: Mapping[str, Any]) -> Environment:
        """Read an untrusted JSON object, in which later releases may have more fields. Raises `ArtifactError`."""
        threads = document.get("threads")
        if type(threads) is not int or not 1 <= threads <= MAX_TORCH_THREADS:
            raise ArtifactError(f"`threads` must be an integer from 1 to {MAX_TORCH_THREADS:,}")
        versions = document.get("versions")
        if not isinstance(versions, dict) or len(versions) > MAX_VERSIONS:
            raise ArtifactError(f"`versions` must be an object with at most {MAX_VERSIONS} entries")
        if not all(isinstance(text, str) and WORD.fullmatch(text) for text in (*versions, *versions.values())):
            raise ArtifactError("`versions` must hold only names of packages and version numbers")
        compiler = document.get("compiler", 3)  # that of release 0.7.0, which stored no number
        if type(compiler) is not int:
            raise ArtifactError("`compiler` must be an integer")
        return cls(threads, versions, compiler)

    def encode(self) -> bytes:
        """Return the JSON that `parse` reads."""
        document = {"compiler": self.compiler, "threads": self.threads, "versions": dict(self.versions)}
        return json.dumps(document, indent=2, sort_keys=True).encode()
