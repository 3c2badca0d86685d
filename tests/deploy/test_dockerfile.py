"""The images can compile, and then load, the dependencies that have no wheel for x86-64 or aarch64."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

DOCKERFILE = (Path(__file__).resolve().parents[2] / "Dockerfile").read_text(encoding="utf-8")


def get_system_packages(stage: str) -> set[str]:
    """Return the Debian packages that a stage installs, with those of the stages that it derives from."""
    found = re.search(rf"^FROM (\S+) AS {stage}\n(.*?)(?=^FROM |\Z)", DOCKERFILE, flags=re.MULTILINE | re.DOTALL)
    if found is None:  # the base image
        return set()
    parent, body = found.groups()
    packages = " ".join(re.findall(r"apt-get install (.*)", body)).split()
    return set(packages) | get_system_packages(parent)


@pytest.mark.parametrize("image", ["node", "worker", "worker-gpu"])
@pytest.mark.parametrize(
    ("to_compile", "to_load"),
    [
        pytest.param({"gcc", "libc6-dev", "libgmp-dev"}, "libgmp10", id="fastecdsa"),
        pytest.param({"g++", "libleveldb-dev"}, "libleveldb1d", id="plyvel"),
    ],
)
def test_an_image_has_what_a_dependency_without_a_wheel_needs(image: str, to_compile: set[str], to_load: str) -> None:
    assert to_compile <= get_system_packages(f"{image}-dependencies")
    assert to_load in get_system_packages(image)
