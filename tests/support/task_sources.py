"""The texts of small task files."""

from __future__ import annotations

BUDGET_TASK = """
import torch
INPUTS = torch.arange(120.0).reshape(40, 3) / 120
DATA = (INPUTS, INPUTS[:, :1]), (INPUTS[:8], INPUTS[:8, :1])
STEPS, BATCH_SIZE, COMPARE = 8, 4, False
def build():
    model = torch.nn.Linear(3, 1)
    return model, torch.nn.MSELoss(), torch.optim.SGD(model.parameters(), lr=0.1)
"""
LOCAL_TASK = """
import numpy as np
from torch import nn, optim
def DATA():
    x = np.arange(240, dtype="float32").reshape(40, 6) / 240
    y = (np.arange(40) % 3).astype("int32")
    return {"x": x[:30], "y": y[:30]}, {"x": x[30:], "y": y[30:]}
BATCH_SIZE, STEPS, CLIP_NORM = 10, 6, 1.0
def LEARNING_RATES(step):
    return 0.01 / (1 + step)
def build():
    model = nn.Sequential(nn.Linear(6, 4), nn.GELU(), nn.LayerNorm(4), nn.Linear(4, 3))
    return model, nn.CrossEntropyLoss(), optim.AdamW(model.parameters(), lr=0.01)
"""
TASK_IN_PARTS = """
import numpy as np
from torch import nn, optim
def DATA():
    x, y = np.ones((20, 2), "float32"), np.ones(20, "int32")
    return {"x": x, "y": y}, {"x": x[:10], "y": y[:10]}
BATCH_SIZE, STEPS, INITIAL = 5, 8, {"weight": (0.0, 0.0), "bias": (0.0, 0.0)}
def LEARNING_RATES(step):
    return 0.0 if step < 2 else 0.5
def build():
    model = nn.Linear(2, 2)
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.5)
"""
"""It learns nothing in the first two steps, when it finds the wrong class everywhere, and all there is in the third."""
INT8_TASK = """
import numpy as np
from torch import nn, optim
def DATA():
    x = np.random.default_rng(0).normal(size=(256, 256)).astype("float32")
    return {"x": x, "y": x.argmax(1).astype("int32")}, None
BATCH_SIZE, STEPS = 256, 6
def build():
    model = nn.Sequential(nn.Linear(256, 256), nn.Tanh(), nn.Linear(256, 256))
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.5)
"""
NOTEBOOK_TASK = """
import numpy as np
from torch import nn, optim
def DATA():
    x = np.arange(240, dtype="float32").reshape(40, 6) / 240
    y = (x[:, 0] > 0.5).astype("int32")
    return {"x": x, "y": y}, {"x": x[::2], "y": y[::2]}
BATCH_SIZE, STEPS = 10, 60
def build():
    model = nn.Sequential(nn.Linear(6, 8), nn.BatchNorm1d(8), nn.ReLU(), nn.Linear(8, 2))
    return model, nn.CrossEntropyLoss(), optim.Adam(model.parameters(), lr=0.05)
"""
