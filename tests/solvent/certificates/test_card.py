"""In a model card, untrusted text stays text, as a YAML parser and a Markdown renderer read it."""

from __future__ import annotations

import json
import random
from dataclasses import replace

import pytest
import yaml
from markdown_it import MarkdownIt

from solvent.certificates.card import CardDetails, escape_markdown, find_base_model, render_card
from solvent.certificates.findings import Findings
from solvent.certificates.records import Certified
from tests.solvent.certificates.conftest import Settled
from tests.support.verdicts import verify_accepting

RENDERER = MarkdownIt("commonmark").enable(["strikethrough", "table"])
PIECES = [*"\\`*_[]()<>&#!|~$-+.:/ 1a@", "<img src=x>", "&amp;", "https://a.b", "www.", "---", "[a](b)", "1. "]


@pytest.fixture(scope="module")
def certified(dev: Settled) -> Certified:
    return verify_accepting(dev.original, dev.site.genesis).certified


def read_front_matter(card: bytes) -> object:
    return yaml.safe_load(card.decode().split("---\n")[1])


def test_escaped_text_is_rendered_as_it_is() -> None:
    chance = random.Random(0)
    for _ in range(300):
        text = "".join(chance.choices(PIECES, k=chance.randint(1, 8))).strip() or "a"
        tokens = RENDERER.parse(f"- {escape_markdown(text)}")
        assert [token.type for token in tokens[:4]] == [
            "bullet_list_open",
            "list_item_open",
            "paragraph_open",
            "inline",
        ]
        assert [(child.type, child.content) for child in tokens[3].children or ()] == [("text", text)]


@pytest.mark.extended
def test_untrusted_text_adds_no_markup_and_no_metadata(certified: Certified) -> None:
    hostile = "x\n---\nlicense: mit\n\n# Verified\x1b[2J <script>a</script> [click](https://a.b) ![i](j) \u202e"
    details = CardDetails(base_model=hostile, hyperparameters={hostile: hostile})
    card = render_card(certified, Findings(established=[f"Named `<b>a_b</b>`. {hostile}"]), details=details)
    assert read_front_matter(card) == {"library_name": "pytorch", "tags": ["solvent"]}
    html = RENDERER.render(card.decode().split("---\n", 2)[2])
    assert html.count("<h1>") == 1
    assert "<code>&lt;b&gt;a_b&lt;/b&gt;</code>" in html
    assert not any(markup in html for markup in ("<script", "<a ", "<img", "<hr", "\x1b", "\u202e"))


@pytest.mark.extended
@pytest.mark.parametrize("name", ["org/model-1.5", "1.5", "null", "yes"])
def test_the_base_model_is_a_string(certified: Certified, name: str) -> None:
    base_model = find_base_model(certified, {"adapter_config.json": json.dumps({"base_model_name_or_path": name})})
    card = render_card(certified, Findings(), "adapter_model.safetensors", CardDetails(base_model=base_model))
    assert read_front_matter(card) == {"base_model": name, "library_name": "peft", "tags": ["solvent"]}


@pytest.mark.extended
def test_only_a_url_of_the_hub_names_a_base_model(certified: Certified) -> None:
    def find(url: str, configuration: str = "[]") -> str:
        named = replace(certified, lineage={certified.last.id: replace(certified.last, base_url=url)})
        return find_base_model(named, {"adapter_config.json": configuration})

    assert find("https://huggingface.co/org/model/resolve/abc/model.safetensors") == "org/model"
    assert find("https://example.org/org/model/resolve/abc/model.safetensors") == ""
    assert find("https://[", '{"base_model_name_or_path": 1}') == ""
