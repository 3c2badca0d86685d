"""What the process that waits for `tests.support.warm` imports. It starts no thread, which its copies would lack."""

import gc
import importlib
import os

os.environ["OMP_NUM_THREADS"] = "1"

import torch._dynamo  # noqa: F401 (what tracing imports, two seconds' work)

import solvent.ml.capture.compile_file  # noqa: F401
import tests.support.seeds  # noqa: F401
from solvent.cli.root import COMMANDS, module_of

for _family in COMMANDS:
    importlib.import_module(module_of(_family))
gc.freeze()  # a copy that looks through all objects for garbage would have to copy their memory
