"""Compare the replay's matmul in Chromium with native AVX2, on one thread and in CPU time."""

from __future__ import annotations

import argparse
import math
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

from selenium.webdriver.chrome.webdriver import WebDriver

from solvent.ml.exact.kernels import INSTRUCTION_SETS
from web.browser import RemoteEngine, open_chromium, serve
from web.python.matmuls import multiply

NATIVE = "avx2" if "avx2" in INSTRUCTION_SETS else INSTRUCTION_SETS[0]
SIZES = ((64, 784, 128), (256, 576, 1536), (256, 1536, 576))
"""(rows, inner, columns) of linear layers: an MLP's for MNIST, and SmolLM2-135M's."""
ROUNDS = 3
OPERATIONS_PER_ROUND = 10**10


def read_tab_seconds(driver: WebDriver) -> float:
    """Return the CPU time of the tab's process, with its worker and its compiler threads."""
    driver.execute_cdp_cmd("Performance.enable", {})
    metrics = driver.execute_cdp_cmd("Performance.getMetrics", {})["metrics"]
    return next(float(metric["value"]) for metric in metrics if metric["name"] == "ProcessTime")


def _measure_seconds(clock: Callable[[], float], work: Callable[[], object]) -> float:
    began = clock()
    work()
    return clock() - began


def _compare(driver: WebDriver, engine: RemoteEngine, sizes: tuple[int, int, int]) -> str:
    operations = 2 * math.prod(sizes)
    repeats = OPERATIONS_PER_ROUND // operations
    request = {"sizes": sizes, "repeats": repeats}
    in_browser = partial(engine.call, "web.python.matmuls:multiply", request | {"kernels": "wasm"})
    natively = partial(multiply, request | {"kernels": NATIVE})
    if in_browser() != natively():  # this also lets the browser optimize the kernel
        sys.exit(f"The results of the matmul {sizes} differ.")
    browser_seconds = []
    native_seconds = []
    for _ in range(ROUNDS):
        browser_seconds.append(_measure_seconds(partial(read_tab_seconds, driver), in_browser))
        native_seconds.append(_measure_seconds(time.process_time, natively))
    gflop = repeats * operations / 1e9
    browser = gflop / median(browser_seconds)
    native = gflop / median(native_seconds)
    return f"{browser:.1f} GFLOP/s, {browser / native:.0%} of {NATIVE} at {native:.1f}; equal bits"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m web.benchmark", description=__doc__)
    parser.add_argument("site", type=Path, help="the built page")
    with serve(parser.parse_args().site) as url, open_chromium() as driver:
        engine = RemoteEngine(driver, url)
        if obstacle := engine.ready["cannotReplay"]:
            sys.exit(obstacle["message"])
        print(f"Chromium {driver.capabilities['browserVersion']}")
        print(f"start, with the self-test: {read_tab_seconds(driver):.1f} CPU s")
        for sizes in SIZES:
            print(f"matmul {' x '.join(map(str, sizes))}: {_compare(driver, engine, sizes)}", flush=True)


if __name__ == "__main__":
    main()
