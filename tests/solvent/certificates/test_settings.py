"""Which settings of a covered configuration are known to keep a loader within the covered files."""

from __future__ import annotations

import json

import pytest

from solvent.certificates.redirects import find_redirects, has_vocabulary_path
from solvent.certificates.stamps import drop_stamps, find_malformed_stamps

POOLING = "sentence_transformers.models.Pooling"


@pytest.mark.parametrize(
    ("name", "settings", "keys"),
    [
        ("config.json", {"transformers_weights": "w"}, ["transformers_weights"]),
        ("config.json", {"configuration_files": ["config.4.json"]}, ["configuration_files"]),
        ("config.json", {"text_config": {"attn_implementation": "owner/kernel"}}, ["attn_implementation"]),
        ("config.json", {"base_model_name_or_path": "other"}, ["base_model_name_or_path"]),
        ("config.json", {"auto_map": {"A": "own.Model"}}, ["auto_map"]),
        ("config.json", {"a": "LICENSE", "b": ["model\\loss.png"], "c": {"d": "/data/table"}}, ["a", "b", "d"]),
        ("config.json", {"_name_or_path": "a/b", "label2id": {"a_file": "1"}, "id2label": {"0": "LICENSE"}}, []),
        ("config.json", {"activation_function": "gelu_new", "drop_path": [0.1]}, []),
        ("generation_config.json", {"stop_strings": ["</s>"]}, []),
        ("adapter_config.json", {"base_model_name_or_path": "a/b", "target_modules": r".*\.q_proj"}, []),
        ("tokenizer_config.json", {"auto_map": {"A": [None, "o/r--m.C"]}, "vocab_file": None}, ["auto_map"]),
        ("tokenizer_config.json", {"vocab": "words", "merges": "model/LICENSE"}, ["merges", "vocab"]),
        ("tokenizer_config.json", {"init_inputs": ["words"], "source_spm": "words"}, ["init_inputs", "source_spm"]),
        ("tokenizer_config.json", {"mecab_kwargs": {"mecab_option": "-d words"}}, ["mecab_option"]),
        ("tokenizer_config.json", {"eos_token": "</s>", "padding_side": "left", "merges": ["a /"]}, []),
        ("special_tokens_map.json", {"vocab": "words", "eos_token": {"content": "</s>"}}, ["vocab"]),
        ("sentence_bert_config.json", {"model_args": {"subfolder": ".git", "variant": "b"}}, ["subfolder", "variant"]),
        ("sentence_bert_config.json", {"processor_kwargs": {"vocab": "words"}}, ["vocab"]),
        ("2_Dense/config.json", {"activation_function": "torch.nn.modules.activation.Tanh"}, []),
        ("2_Dense/config.json", {"activation_function": "__main__.Swish"}, ["activation_function"]),
        ("router_config.json", {"types": {"query_0_Pooling": POOLING}, "structure": {}}, []),
        ("router_config.json", {"types": {".git": POOLING}, "structure": {}}, ["types"]),
        ("router_config.json", {"types": {"query_0_Own": "own.Module"}, "structure": {}}, ["types"]),
        ("modules.json", [{"path": "", "type": POOLING}], []),
        ("modules.json", [{"path": "../other", "type": "own.Module"}], ["path", "type"]),
    ],
)
def test_only_settings_that_are_known_to_be_harmless_pass(name: str, settings: object, keys: list[str]) -> None:
    assert find_redirects(name, settings) == keys


def test_a_long_key_is_refused_before_its_entries_are_read() -> None:
    key = "a" * 2**20
    assert find_redirects("config.json", {key: ["text"] * 100_000}) == [key]


def test_a_stamp_is_ignored_only_in_the_file_of_its_library() -> None:
    stamps = {"transformers_version": "5.0.0", "peft_version": "0.22.0"}
    assert drop_stamps("config.json", stamps) == {"peft_version": "0.22.0"}
    assert drop_stamps("1_Pooling/config.json", stamps) == stamps


def test_a_path_in_place_of_a_vocabulary_is_found_however_it_is_spelled() -> None:
    assert has_vocabulary_path(b'{"model": {"vocab": "words"}}')
    assert has_vocabulary_path(b'{"model": {"\\u0076\\u006Fcab"\n:\t"words"}}')
    assert not has_vocabulary_path(json.dumps({"model": {"vocab": {"vocab": 0, '"vocab": "': 1}}}).encode())


@pytest.mark.parametrize(
    ("key", "well_formed", "malformed"),
    [
        ("transformers_version", "5.0.0.dev0", "five"),
        ("transformers_version", "4.57.1", 5),
        ("peft_version", "0.22.1.dev0@UNKNOWN", "0.22\n"),
        ("__version__", {"sentence_transformers": "6.3.0", "pytorch": "any"}, {"sentence_transformers": ""}),
        ("__version__", {}, None),
    ],
)
def test_a_stamp_must_be_a_version(key: str, well_formed: object, malformed: object) -> None:
    assert find_malformed_stamps({key: well_formed}) == []
    assert find_malformed_stamps({key: malformed}) == [key]
