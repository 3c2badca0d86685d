"""Tests that need Transformers, PEFT, TRL, Sentence Transformers or Lightning: `make test-finetuning`."""

import os

os.environ["HF_HUB_OFFLINE"] = "1"  # models and tokenizers are built here, tiny and random
os.environ["HF_HUB_DISABLE_TELEMETRY"] = "1"
os.environ["TOKENIZERS_PARALLELISM"] = "false"
