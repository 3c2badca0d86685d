"""Reinforcement learning with TRL's GRPO: a tiny model learns to answer in digits. It downloads nothing.

python grpo.py [SEED]
"""

import string
import sys

from datasets import Dataset
from tokenizers import Tokenizer, models, pre_tokenizers
from transformers import LlamaConfig, LlamaForCausalLM, PreTrainedTokenizerFast, set_seed
from trl import GRPOConfig, GRPOTrainer

import solvent


def share_of_digits(completions: list[str], **_: object) -> list[float]:
    return [sum(map(str.isdigit, text.split())) / 8 for text in completions]


seed = int(sys.argv[1]) if sys.argv[1:] else 0
set_seed(seed)
words = ["<pad>", "<end>", *string.ascii_lowercase, *string.digits]
vocabulary = Tokenizer(models.WordLevel({word: number for number, word in enumerate(words)}, "<pad>"))
vocabulary.pre_tokenizer = pre_tokenizers.WhitespaceSplit()
shape = {"hidden_size": 16, "intermediate_size": 32, "num_hidden_layers": 1, "num_attention_heads": 2}

trainer = GRPOTrainer(
    model=LlamaForCausalLM(LlamaConfig(**shape, vocab_size=len(words), eos_token_id=1, bos_token_id=None)),
    reward_funcs=share_of_digits,
    args=GRPOConfig("grpo-output", max_completion_length=8, max_steps=40, learning_rate=0.02, seed=seed, use_cpu=True),
    train_dataset=Dataset.from_dict({"prompt": [f"s a y {letter}" for letter in string.ascii_lowercase]}),
    processing_class=PreTrainedTokenizerFast(tokenizer_object=vocabulary, pad_token="<pad>", eos_token="<end>"),
)
solvent.train(trainer, local=True, certify="grpo-model", include_data=True)  # was: trainer.train()
