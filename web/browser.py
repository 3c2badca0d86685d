"""Serving a built site on this machine and driving it in a browser, for its tests and its benchmark."""

from __future__ import annotations

import shutil
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from selenium.webdriver import Firefox, FirefoxOptions, FirefoxService
from selenium.webdriver.chrome.options import Options
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.chrome.webdriver import WebDriver

from solvent.cli.ports import reserve_port

SUB_PATH = "models/verify"
SCRIPT_SECONDS = 1800
FLAGS = (
    "--headless=new",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)
FIREFOX_PREFERENCES = {"network.proxy.type": 0, "network.dns.disabled": True, "ui.prefersReducedMotion": 1}


class _QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, format: str, *args: Any) -> None:
        pass


@contextmanager
def serve(site: Path) -> Iterator[str]:
    """Serve a folder under a sub-path, with no special headers. Yield its URL, which ends in a slash."""
    with TemporaryDirectory() as root:
        link = Path(root, SUB_PATH)
        link.parent.mkdir()
        link.symlink_to(site.resolve())
        with ThreadingHTTPServer(("127.0.0.1", 0), partial(_QuietHandler, directory=root)) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                yield f"http://127.0.0.1:{server.server_port}/{SUB_PATH}/"
            finally:
                server.shutdown()


@contextmanager
def open_chromium(*extra_flags: str) -> Iterator[WebDriver]:
    """Start a headless Chromium that reaches only this machine."""
    browser = shutil.which("chromium")
    driver_program = shutil.which("chromedriver")
    if browser is None or driver_program is None:
        raise FileNotFoundError("Chromium or its driver is missing: apt-get install chromium chromium-driver")
    options = Options()
    options.binary_location = browser
    for flag in (*FLAGS, *extra_flags):
        options.add_argument(flag)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    with WebDriver(options, Service(driver_program, port=reserve_port())) as driver:
        driver.set_script_timeout(SCRIPT_SECONDS)
        connection: Any = driver.command_executor
        connection.client_config.timeout = SCRIPT_SECONDS
        yield driver


@contextmanager
def open_firefox() -> Iterator[Firefox]:
    """Start a headless Firefox that reaches only this machine."""
    browser = shutil.which("firefox-esr")
    driver_program = shutil.which("geckodriver")
    if browser is None or driver_program is None:
        raise FileNotFoundError(
            "Firefox or its driver is missing: apt-get install firefox-esr, and put geckodriver on the PATH"
        )
    options = FirefoxOptions()
    options.binary_location = browser
    options.add_argument("-headless")
    for name, value in FIREFOX_PREFERENCES.items():
        options.set_preference(name, value)
    with Firefox(options, FirefoxService(driver_program, port=reserve_port())) as driver:
        yield driver


class EngineError(Exception):
    """The ``EngineError`` of ``web/engine/errors.js``."""

    def __init__(self, reason: str, message: str, detail: str) -> None:
        super().__init__(f"{message}\n{detail}")
        self.reason = reason


class RemoteEngine:
    """A site's ``Engine``, without the user interface. Mutable. Raises `EngineError` where that rejects."""

    def __init__(self, driver: WebDriver, url: str) -> None:
        self._driver = driver
        driver.get(f"{url}licenses.txt")
        self.ready = self.run_script(
            """const { Engine } = await import(arguments[0]);
            window.engine = new Engine();
            return engine.ready;""",
            f"{url}engine/engine.js",
        )

    def call(self, target: str, request: object = None, folders: Mapping[str, Path] | None = None) -> Any:
        """Call ``module:function`` in the worker, with these folders in its working directory."""
        self.choose(folders or {})
        return self.run_script("return engine.call(arguments[0], arguments[1], { folders });", target, request)

    def choose(self, folders: Mapping[str, Path]) -> None:
        """Choose the files of some folders as a reader does, and keep them in the page's variable ``folders``."""
        self.run_script("window.folders = {};")
        for name, folder in folders.items():
            files = sorted(path for path in folder.rglob("*") if path.is_file())
            chooser = self.run_script(
                """const chooser = Object.assign(document.createElement("input"), { type: "file", multiple: true });
                return document.body.appendChild(chooser);"""
            )
            chooser.send_keys("\n".join(str(path.resolve()) for path in files))
            self.run_script(
                """const [name, chooser, paths] = arguments;
                folders[name] = paths.map((path, index) => ({ path, file: chooser.files[index] }));""",
                name,
                chooser,
                [path.relative_to(folder).as_posix() for path in files],
            )

    def run_script(self, body: str, *arguments: object) -> Any:
        """Run the body of an async function in the page, and return its value."""
        script = f"""return (async () => {{ {body} }})().then((result) => ({{ result }}), (error) => {{
            if (error.name !== "EngineError") throw error;
            return {{ rejection: [error.reason, error.message, error.detail] }};
        }});"""
        outcome = self._driver.execute_script(script, *arguments)
        if "rejection" in outcome:
            raise EngineError(*outcome["rejection"])
        return outcome.get("result")
