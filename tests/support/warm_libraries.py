"""What the process that waits for `tests.support.warm` imports. It starts no thread, which its copies would lack."""

import gc
import importlib
import os

os.environ["OMP_NUM_THREADS"] = "1"

import torch._dynamo  # noqa: F401 (what tracing imports, two seconds' work)

import solvent.ml.capture.compile_file  # noqa: F401
import tests.support.seeds  # noqa: F401
from solvent.cli.root import COMMANDS, module_of
from solvent.ml.capture.decompose.decompositions import find_decompositions
from solvent.ml.capture.lowering import RULES
from solvent.ml.capture.trace.tracer import WHY

for _family in COMMANDS:
    importlib.import_module(module_of(_family))
find_decompositions(*RULES, *WHY)  # what each copy would list before its first trace
gc.freeze()  # a copy that looks through all objects for garbage would have to copy their memory
