"""Which published model a training starts from, as Transformers' ``from_pretrained`` has noted it."""

from __future__ import annotations

import re
from pathlib import Path

from torch import nn

from solvent.ml.capture.user_step.step_arguments import find_all

REPOSITORY = re.compile(r"\w[\w.-]*(/\w[\w.-]*)?", re.ASCII)


def find_repository(objects: object) -> str | None:
    """Return the hub repository of the largest pretrained model among these objects and their submodules.

    It is empty for a local folder, whose path is nobody else's business, and None if no model is pretrained.
    """
    modules = (module for model in find_all(objects, nn.Module) for module in model.modules())
    named = [module for module in modules if vars(module).get("name_or_path")]
    if not named:
        return None
    name = str(max(named, key=lambda module: sum(parameter.numel() for parameter in module.parameters())).name_or_path)
    return name if REPOSITORY.fullmatch(name) and not Path(name).exists() else ""
