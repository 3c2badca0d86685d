"""What the build refuses, and what it publishes."""

from __future__ import annotations

import pytest

from web.builder.__main__ import build_site
from web.builder.kernels import compile_source, fetch_zig
from web.builder.packages import LIBSODIUM, PYODIDE, WHEELS, find_download
from web.builder.tools import CACHE, BuildError

pytestmark = pytest.mark.thorough


@pytest.mark.parametrize(
    ("expression", "complaint"),
    [
        ("x[i] <= 0.0f ? 0.0f : x[i]", "wrong for -0"),
        ("x[i] >= y[i] ? x[i] : y[i]", "wrong for -0"),
        ("__builtin_wasm_relaxed_max_f32x4(*(quad *)x, *(quad *)y)[i]", "relaxed_max"),
    ],
)
def test_code_whose_bits_would_change_is_refused(tmp_path, expression, complaint):
    source = tmp_path / "kernel.c"
    source.write_text(
        "typedef float quad __attribute__((vector_size(16)));"
        f"void kernel(float *restrict out, float *x, float *y) {{ for (int i = 0; i < 4; i++) out[i] = {expression}; }}"
    )
    with pytest.raises(BuildError, match=complaint):
        compile_source(fetch_zig(CACHE), source, tmp_path)


def test_a_download_with_another_digest_is_refused(tmp_path):
    (tmp_path / "pyodide.tgz").write_bytes(b"other")
    with pytest.raises(BuildError, match=PYODIDE.sha256):
        find_download(PYODIDE, tmp_path)


def test_a_folder_with_other_files_is_not_replaced(tmp_path):
    (tmp_path / "notes").touch()
    with pytest.raises(BuildError, match="name another folder"):
        build_site(tmp_path, CACHE)
    assert (tmp_path / "notes").exists()


def test_every_package_has_its_license(site):
    text = (site / "licenses.txt").read_text("utf-8")
    for package in (PYODIDE, LIBSODIUM, *WHEELS):
        assert f"\n{package.name} {package.version}" in text
