"""What a reader does on the page, and what it shows."""

from __future__ import annotations

import os
import platform
import re
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.expected_conditions import number_of_windows_to_be
from selenium.webdriver.support.wait import WebDriverWait

from solvent.certificates.verifying import verify_unanchored
from solvent.machine import resources
from tests.web.folders import Inputs, flip_last_bit
from tests.web.page import PATIENCE_SECONDS, Page
from tests.web.sites import copy_site
from web.browser import open_chromium, serve

pytestmark = pytest.mark.thorough

REPLAYED = ["checked", "you replayed all 12 segments, bit for bit"]
HUB_ADVICE = "hf download NAME --local-dir DIR"
OTHER_GENESIS = "0x" + "12" * 32
HOSTILE = "<img src=x onerror=alert(1)>$(id)\u202e\u061cgnp\x1b"
REQUESTING_MODULE = b"""
from contextlib import suppress
from js import XMLHttpRequest

def request(urls, emit):
    for url in urls:
        with suppress(Exception):
            call = XMLHttpRequest.new()
            call.open("GET", url, False)
            call.send()
"""
STOP_AT_FIRST_LOSS = """
new MutationObserver((_, observer) => {
  if (!document.getElementById("loss-curve")) return;
  observer.disconnect();
  window.shownPercent = document.querySelector("[role=progressbar]").ariaValueNow;
  window.asksBeforeLeaving = () => !dispatchEvent(new Event("beforeunload", { cancelable: true }));
  window.hasAsked = asksBeforeLeaving();
  document.getElementById("stop").click();
}).observe(document.body, { childList: true, subtree: true });
"""


def test_the_example_replays_without_a_chain(page: Page) -> None:
    page.fill(genesis=OTHER_GENESIS)
    report = page.run("#example")
    assert report["verdict"] == "verified"
    assert REPLAYED in report["claims"]
    assert "at step 625" in page.one("#output").text
    assert report["claims"][1][1].endswith("; first weights: drawn from the seed")
    assert "does not show that the model is good" in page.one("#verdict > header").text
    assert not page.all(".command")


def test_a_phone_shows_the_example_on_its_first_screen(page: Page) -> None:
    page.resize(360, 560)
    bottom = page.script("scrollTo(0, 0); return arguments[0].getBoundingClientRect().bottom", page.one("#example"))
    page.resize(1280)
    assert bottom <= 560


def test_several_tasks_and_a_score_are_replayed(page: Page, scored: Inputs) -> None:
    report = page.check_as_command(replace(scored, genesis=""))
    assert report["verdict"] == "verified"
    assert [row.text for row in page.all(".claim dt")][-2:] == ["computation", "score"]
    assert all("bit for bit" in how for _, how in report["claims"][-2:])
    assert len(verify_unanchored(scored.folder).certified.lineage) > 1


def test_a_replay_continues_while_the_licences_are_open(site: Path, example: Inputs) -> None:
    with serve(site) as url, open_chromium() as driver:
        page = Page(driver, url)
        page.enter(example)
        page.click("#replay")
        page.script("arguments[0].click()", page.one("footer a"))  # the link moves as the result grows
        WebDriverWait(driver, PATIENCE_SECONDS).until(number_of_windows_to_be(2))
        assert page.one("#verdict").get_attribute("data-verdict") == "verified"


def assert_no_witness_is_named(page: Page, report: dict[str, Any]) -> None:
    assert {standing for standing, _ in report["claims"]} <= {"checked", "publisher"}
    assert not re.search(r"settled|solver|verifiers|[Ww]orkers", page.one("#verdict").get_property("textContent"))


def test_a_local_folder_is_verified_by_its_complete_replay_alone(page: Page, example: Inputs) -> None:
    assert [button.get_property("id") for button in page.all(".form-actions button:not([hidden])")] == ["replay"]
    report = page.check_as_command(example)
    assert report["verdict"] == "verified"
    assert "on its stated inputs" in report["reason"]
    assert_no_witness_is_named(page, report)
    assert page.one(".command").text == "solvent verify model --replay all"

    assert page.check_as_command(replace(example, replay="1"))["verdict"] == "unconfirmed"


def test_a_chains_folder_has_no_witness_unless_its_chain_is_named(page: Page, lora: Inputs) -> None:
    report = page.check_as_command(replace(lora, genesis=""))
    assert report["verdict"] == "verified"
    assert_no_witness_is_named(page, report)


def test_a_verified_folder_offers_its_replay(page: Page, settled: Inputs) -> None:
    assert REPLAYED not in page.check_as_command(settled)["claims"]
    page.drop("model", settled.folder)
    page.run("#verify")
    assert REPLAYED in page.run("#replay-all")["claims"]
    start = f"solvent verify model --genesis {settled.genesis} --accept development"
    assert page.list_commands() == [f"{start} --replay all", f"{start} --task FILE --replay all"]


def test_a_lora_replays_with_the_losses_of_its_trainer(page: Page, lora_and_losses: tuple[Inputs, list[float]]) -> None:
    lora, losses = lora_and_losses
    assert page.check_as_command(lora)["verdict"] == "verified"
    assert "at step 8" in page.one("#output").text
    shown = []
    for key in (Keys.HOME, *[Keys.RIGHT] * 7):
        page.one("#loss-curve > svg").send_keys(key)
        shown.append(float(page.one(".reading").text.split()[-1]))
    assert shown == pytest.approx(losses, abs=1e-4)
    # The engine has just seen the base.
    assert "the folder lacks 12 tensors" in page.check_as_command(replace(lora, base=None))["unconfirmed"][0]


@pytest.mark.parametrize("pattern", ["model.safetensors", "reproduce/inputs/data-*"])
def test_a_flipped_bit_fails_in_a_file_that_has_just_passed(page: Page, settled: Inputs, pattern: str) -> None:
    inputs = replace(settled, replay="1")
    assert page.check(inputs)["verdict"] == "verified"
    path = next(settled.folder.glob(pattern))
    before = path.stat()
    path.write_bytes(flip_last_bit(path.read_bytes()))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert page.check_as_command(inputs)["verdict"] == "failed"


def test_only_the_readers_genesis_hash_counts(page: Page, lora: Inputs) -> None:
    report = page.check_as_command(replace(lora, genesis=OTHER_GENESIS))
    assert (report["verdict"], report["claims"]) == ("failed", [])
    assert report["advice"].startswith("Check the hash")
    assert page.one("#verdict").text.count("from another chain") == 1
    page.fill(genesis="")
    page.type_genesis("0x12", Keys.ENTER)
    assert page.one("#problem:not(:empty)").text == "A genesis hash is 0x and 64 hex digits."


def test_any_change_of_an_input_removes_the_verdict(page: Page, lora: Inputs) -> None:
    page.enter(lora)
    page.drop("model", lora.folder)
    changes = (
        lambda: page.type_genesis(" "),
        lambda: page.fill(allow="notes.json"),
        lambda: page.click("#base [aria-label=Remove]"),
        lambda: page.drop("model", lora.folder),
        lambda: page.drop("model", lora.folder / "certificate.json"),
    )
    for change in changes:
        assert page.run("#verify")["verdict"] == "verified"
        change()
        assert not page.all("#verdict")
    assert "That is a file" in page.one("#model").text


@pytest.mark.parametrize("gesture", ["pick", "drop"])
def test_a_parent_folder_is_opened_only_if_it_has_nothing_else(page: Page, settled: Inputs, gesture: str) -> None:
    parent = settled.folder.parent
    (parent / "__MACOSX" / "model").mkdir(parents=True)
    for name in (".DS_Store", "__MACOSX/model/._certificate.json", "model/.DS_Store", "model/Thumbs.db"):
        (parent / name).write_bytes(b"\0\5\26\7")
    getattr(page, gesture)("model", parent)
    page.fill_options(settled)
    assert page.run("#verify")["verdict"] == "verified"

    (parent / "model.safetensors").write_text("other weights")
    getattr(page, gesture)("model", parent)
    assert f"such as {parent.name}/model" in page.one("#model [role=alert]").text
    assert not page.all("#model.filled")


def test_a_drop_has_every_file_and_empty_folder(page: Page, settled: Inputs) -> None:
    for number in range(150):  # a browser lists 100 at a time
        (settled.folder / f"{number}.json").touch()
    (settled.folder / "tokenizer.model").mkdir()
    page.drop("model", settled.folder)
    page.fill_options(settled)
    assert [page.run("#verify")["reason"]] == settled.run_command()["unconfirmed"]


def test_the_publishers_tensors_cannot_be_the_readers_base(page: Page, lora: Inputs) -> None:
    page.enter(lora)
    for base in (lora.folder, lora.folder.parent, next(lora.folder.rglob("start-*.safetensors"))):
        page.drop("base", base)
        assert "files of the model's own folder" in page.refuse("#replay")


def link_as_snapshot(folder: Path, repository: Path) -> Path:
    """Lay a folder out as the Hugging Face cache does."""
    snapshot = shutil.copytree(folder, repository / "snapshots" / ("a" * 40))
    (repository / "blobs").mkdir()
    for number, path in enumerate([path for path in snapshot.rglob("*") if path.is_file()]):
        blob = path.rename(repository / "blobs" / f"{number:064x}")
        path.symlink_to(os.path.relpath(blob, path.parent))
    return snapshot


def test_a_base_is_read_from_the_hub_cache_although_links_are_hidden(page: Page, lora: Inputs, tmp_path: Path) -> None:
    assert lora.base
    repository = tmp_path / "models--owner--base"
    snapshot = link_as_snapshot(lora.base, repository)
    assert page.check_as_command(replace(lora, base=repository))["verdict"] == "verified"
    page.drop("base", snapshot)
    assert HUB_ADVICE in page.one("#base [role=alert]").text
    page.drop("model", lora.folder)
    page.drop("base", snapshot / "model.safetensors")
    assert page.run("#replay")["verdict"] == "verified"


def test_a_base_that_came_through_xet_gets_advice_that_works(page: Page, lora: Inputs, tmp_path: Path) -> None:
    assert lora.base
    repository = tmp_path / "hub" / "models--owner--base"
    snapshot = link_as_snapshot(lora.base, repository)
    blob = (snapshot / "model.safetensors").resolve()
    (tmp_path / "hub" / "blobs").mkdir()
    blob.symlink_to(blob.rename(tmp_path / "hub" / "blobs" / blob.name))
    page.pick("base", repository)
    assert HUB_ADVICE in page.one("#base [role=alert]").text
    assert page.check(replace(lora, base=shutil.copytree(snapshot, tmp_path / "copy")))["verdict"] == "verified"


def test_a_model_in_the_hub_cache_gets_advice_and_no_blame(page: Page, lora: Inputs, tmp_path: Path) -> None:
    repository = tmp_path / "models--owner--adapter"
    for folder in (link_as_snapshot(lora.folder, repository), repository):
        page.pick("model", folder)
        assert HUB_ADVICE in page.one("#model [role=alert]").text


@pytest.mark.parametrize("name", ["adapter_model.safetensors", "adapter_config.json"])
def test_a_file_that_the_browser_hides_accuses_nobody(page: Page, lora: Inputs, tmp_path: Path, name: str) -> None:
    path = lora.folder / name
    path.symlink_to(path.rename(tmp_path / "cached"))  # as git-annex does
    assert lora.run_command()["verdict"] == "verified"
    report = page.check(lora)
    assert (report["verdict"], report["claims"]) == ("unchecked", [])
    assert report["reason"].startswith(f"`{name}` is missing (unless a symbolic link")


def test_the_text_of_a_folder_stays_text(page: Page, settled: Inputs, tmp_path: Path) -> None:
    inputs = settled.copy_to(tmp_path / (HOSTILE + "W" * 150))
    (inputs.folder / f"{HOSTILE}\n.json").touch()
    assert "<img src=x" in page.check_as_command(inputs)["reason"]
    assert not page.all("img")
    assert not {"\u202e", "\u061c", "\x1b"} & set(page.script("return document.body.textContent"))
    assert page.one(".command").text.startswith("solvent verify DIR ")
    for width in (390, 1280):
        page.resize(width)
        assert page.script("return document.documentElement.scrollWidth") <= width


def test_stop_claims_nothing_and_the_page_works_afterwards(page: Page, settled: Inputs) -> None:
    page.script(STOP_AT_FIRST_LOSS)
    report = page.check(replace(settled, replay="all"))
    assert (report["verdict"], report["claims"]) == ("stopped", [])
    assert 0 <= int(page.script("return shownPercent")) <= 100
    assert page.script("return [hasAsked, asksBeforeLeaving()]") == [True, False]
    assert page.check(settled)["verdict"] == "verified"


def test_a_model_that_is_too_large_gets_the_command_and_no_blame(page: Page, settled: Inputs) -> None:
    os.truncate(settled.folder / "model.safetensors", 2**31)
    report = page.check(settled)
    assert (report["verdict"], report["claims"]) == ("unchecked", [])
    assert "only files under 2 GiB" in report["reason"]
    assert page.one(".command").text == f"solvent verify model --genesis {settled.genesis} --accept development"


def test_a_replay_beyond_the_memory_leaves_the_weights_certified(site: Path, settled: Inputs, tmp_path: Path) -> None:
    source = Path(resources.__file__).read_bytes() + b"available_memory = lambda: 10**6"
    small = copy_site(site, tmp_path / "site", {"solvent/machine/resources/__init__.py": source})  # hides the module
    with serve(small) as url, open_chromium() as driver:
        report = Page(driver, url).check(replace(settled, replay="all"))
    assert (report["verdict"], report["claims"][0][0]) == ("unconfirmed", "chain")
    assert report["reason"].endswith("is available in a browser, so run `solvent verify` instead.")


def test_the_policy_refuses_another_server(page: Page, tmp_path: Path, requests: list[str]) -> None:
    with serve(tmp_path) as other:
        assert page.script(
            "return fetch(arguments[0], { mode: 'no-cors' }).then(() => false, () => true)", f"{other}note"
        )
    assert f"GET {other}note" not in requests
    assert "Content Security Policy" in str(page.driver.get_log("browser"))


def test_the_policy_binds_the_worker_that_reads_the_files(site: Path, tmp_path: Path, requests: list[str]) -> None:
    probing = copy_site(site, tmp_path, {"requesting.py": REQUESTING_MODULE})
    with serve(probing) as own, serve(probing) as other, open_chromium() as driver:
        Page(driver, own).script(
            "return import(arguments[0]).then(({ Engine }) => new Engine().call('requesting:request', arguments[1]))",
            f"{own}engine/engine.js",
            [f"{own}note", f"{other}note"],
        )
    assert f"GET {own}note" in requests
    assert f"GET {other}note" not in requests


@pytest.mark.skipif(platform.machine() != "x86_64", reason="only x86 has a switch for the instruction")
def test_a_browser_without_fused_multiply_add_only_verifies(site: Path, settled: Inputs) -> None:
    with serve(site) as url, open_chromium("--js-flags=--no-enable-fma3") as driver:
        page = Page(driver, url)
        assert page.check_as_command(settled)["verdict"] == "verified"
        assert not page.all("#replay-all")
        report = page.check(replace(settled, replay="all"))
        assert report["verdict"] == "unconfirmed"
        assert "multiply-add" in page.one(".notice").text
        assert page.one(".command").text.endswith("--replay all")


def test_a_page_that_cannot_start_says_what_to_do(site: Path, settled: Inputs, tmp_path: Path) -> None:
    incomplete = shutil.copytree(site, tmp_path / "site", ignore=shutil.ignore_patterns("worker.js"))
    with serve(incomplete) as url, open_chromium() as driver:
        page = Page(driver, (site / "index.html").as_uri())
        assert "python3 -m http.server" in page.one("main").text
        assert not page.one("form").is_displayed()

        page = Page(driver, url)
        assert page.check(settled)["verdict"] == "unchecked"
        assert page.one(".command").text.startswith("solvent verify model")
