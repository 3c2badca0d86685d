"""The verification page, as a reader uses it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from selenium.common.exceptions import TimeoutException
from selenium.webdriver import Firefox
from selenium.webdriver.chrome.webdriver import WebDriver
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.wait import WebDriverWait

from solvent.certificates.records import WITHOUT_CHAIN
from solvent.text.terminal import printable
from tests.web.folders import Inputs

PATIENCE_SECONDS = 600
LISTS = ("warnings", "established", "assumed")
OR_LINKED = " (unless a symbolic link is there, which a page cannot read)"
"""What only the page adds to a sentence about a missing file."""
NO_GENESIS_APPLIES = {
    "reason": "This folder was made without a chain, so no genesis hash applies to it.",
    "advice": "Clear the genesis hash, and press Replay and verify.",
}
"""What the page says in place of `WITHOUT_CHAIN`, which names options that the page does not have."""
READ_REPORT = """
const all = (selector) => [...document.querySelectorAll(selector)];
const quote = (node) => (node.nodeName === "CODE" ? "`" + node.textContent + "`" : node.textContent);
const text = (element) => [...element.childNodes].map(quote).join("");
return {
  verdict: all("#verdict")[0].dataset.verdict,
  reason: all("#reason").map(text).join(),
  advice: all("#advice").map(text).join(),
  claims: all(".claim").map((row) => [row.dataset.standing, text(row.lastChild)]),
  ...Object.fromEntries(arguments[0].map((name) => [name, all(`#${name} li`).map(text)])),
};
"""


class Page:
    """A window of Chromium with the page. Mutable: it browses."""

    def __init__(self, driver: WebDriver, url: str) -> None:
        self.driver = driver
        self.url = url
        self.resize(1280)
        # Without a GPU, an animation takes CPU time from the engine.
        features = [{"name": "prefers-reduced-motion", "value": "reduce"}]
        driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})
        driver.get(url)

    def resize(self, width: int, height: int = 900) -> None:
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def script(self, code: str, *arguments: object) -> Any:
        return self.driver.execute_script(code, *arguments)

    def all(self, selector: str) -> list[WebElement]:
        return self.driver.find_elements(By.CSS_SELECTOR, selector)

    def one(self, selector: str) -> WebElement:
        """Wait for an element."""
        try:
            return WebDriverWait(self.driver, PATIENCE_SECONDS, 0.2).until(lambda _: self.all(selector))[0]
        except TimeoutException:
            raise AssertionError(f"no {selector} in:\n{self.all('body')[0].text}") from None

    def click(self, selector: str) -> None:
        self.one(selector).click()

    def fill(self, **values: str) -> None:
        """Paste text into the fields with these ids."""
        self.script(
            """for (const [id, value] of Object.entries(arguments[0])) {
              const field = Object.assign(document.getElementById(id), { value });
              field.dispatchEvent(new Event("input", { bubbles: true }));
            }""",
            values,
        )

    def type_genesis(self, *keys: str) -> None:
        if not self.all("#chain[open]"):
            self.click("#chain > summary")
        self.one("#genesis").send_keys(*keys)

    def pick(self, field: str, folder: Path) -> None:
        self._expect("change")
        self.one(f"#{field}-picker").send_keys(str(folder))
        self._wait_until_read()

    def drop(self, target: str, *paths: Path) -> None:
        """Drag files or folders from the desktop onto the element with this id."""
        self._expect("drop")
        box = self.script(
            "arguments[0].scrollIntoView(); return arguments[0].getBoundingClientRect()", self.one(f"#{target}")
        )
        data = {"items": [], "files": [*map(str, paths)], "dragOperationsMask": 1}
        for kind in ("dragEnter", "dragOver", "drop"):
            event = {"type": kind, "x": box["x"] + 20, "y": box["y"] + 20, "data": data}
            self.driver.execute_cdp_cmd("Input.dispatchDragEvent", event)
        self._wait_until_read()

    def _expect(self, event: str) -> None:
        self.script("window.chosen = new Promise((done) => addEventListener(arguments[0], () => done()))", event)

    def _wait_until_read(self) -> None:
        self.script("return chosen")
        self.one("form:not(:has([aria-busy=true]))")

    def enter(self, inputs: Inputs) -> None:
        self.pick("model", inputs.folder)
        if inputs.base:
            self.pick("base", inputs.base)
        elif self.all("#base.filled"):
            self.click("#base [aria-label=Remove]")
        self.fill_options(inputs)

    def fill_options(self, inputs: Inputs) -> None:
        lists = {"allow": "\n".join(inputs.allow), "accept": "\n".join(inputs.accept)}
        self.fill(genesis=inputs.genesis, segments=inputs.replay, **lists)

    def run(self, button: str) -> dict[str, Any]:
        """Press a button, and return the report that it leads to."""
        self.click(button)
        self.one("#verdict, #problem:not(:empty)")
        assert self.all("#verdict"), self.one("form").text
        report: dict[str, Any] = self.script(READ_REPORT, [*LISTS, "unconfirmed"])
        return report

    def refuse(self, button: str) -> str:
        """Press a button, and return why no check has started."""
        self.click(button)
        self.one("#verdict, #problem:not(:empty)")
        assert not self.all("#stop, #verdict")
        return self.one("#problem").text

    def list_commands(self) -> list[str]:
        return [command.text for command in self.all(".command")]

    def check(self, inputs: Inputs) -> dict[str, Any]:
        self.enter(inputs)
        return self.run("#replay" if inputs.replay else "#verify")

    def check_as_command(self, inputs: Inputs) -> dict[str, Any]:
        """Return the page's report, after comparing each of its sentences with the command's."""
        document = inputs.run_command()
        claims = document["claims"]
        expected = {name: [*map(printable, document.get(name, ()))] for name in LISTS} | {
            "verdict": document["verdict"],
            "claims": [[claim["standing"], printable(claim["how"])] for claim in claims],
        }
        report = self.check(inputs)
        if document["verdict"] in ("failed", "unchecked"):
            error = printable(document["error"])
            rows = [[standing, how.replace(error, "see above")] for standing, how in expected["claims"]]
            expected |= {"reason": error, "claims": rows if len(rows) > 1 else []}
            if document["error"] == WITHOUT_CHAIN:
                expected |= NO_GENESIS_APPLIES
        else:  # the headline may be the first doubt
            doubts = {*map(printable, document["unconfirmed"])}
            shown = sorted(doubt.replace(OR_LINKED, "") for doubt in report["unconfirmed"])
            assert shown == sorted(doubts - {report["reason"]}), f"the page has\n{shown}\nand the command\n{doubts}"
        for name, value in reversed(expected.items()):
            assert report[name] == value, f"the page has the {name}\n{report[name]}\nand the command\n{value}"
        return report


class FirefoxPage(Page):
    """A window of Firefox, whose driver can neither drop files nor choose a folder."""

    def __init__(self, driver: Firefox, url: str) -> None:
        self.driver = driver
        self.url = url
        driver.get(url)

    def pick(self, field: str, folder: Path) -> None:
        """Choose a folder's files, and hand them to the page with the paths that its picker would give."""
        files = sorted(path for path in folder.rglob("*") if path.is_file())
        chooser = self.script(
            """const chooser = Object.assign(document.createElement("input"), { type: "file", multiple: true });
            return document.body.appendChild(chooser);"""
        )
        chooser.send_keys("\n".join(map(str, files)))
        self.script(
            """const [chooser, picker, paths] = arguments;
            for (const [index, value] of paths.entries())
              Object.defineProperty(chooser.files[index], "webkitRelativePath", { value });
            picker.files = chooser.files;
            picker.dispatchEvent(new Event("change"));
            chooser.remove();""",
            chooser,
            self.one(f"#{field}-picker"),
            [path.relative_to(folder.parent).as_posix() for path in files],
        )
        self.one(f"#{field}[aria-busy=false]")
