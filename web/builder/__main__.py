"""Build the verification page: static files for any web server."""

from __future__ import annotations

import argparse
import shutil
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from web.builder.engine import add_engine
from web.builder.licenses import add_licenses
from web.builder.page import add_page
from web.builder.tools import CACHE, BuildError


def build_site(site: Path, cache: Path) -> None:
    """Build the site. An earlier build is replaced once the new one is complete."""
    is_earlier_build = (site / "engine" / "solvent.bin").exists()
    if site.exists() and not is_earlier_build and (site.is_file() or any(site.iterdir())):
        raise BuildError(f"{site} is neither empty nor an earlier build: name another folder")
    cache.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=cache) as scratch:
        draft = Path(scratch, "site")
        add_engine(draft, cache)
        add_licenses(draft, cache)
        add_page(draft, cache)
        if site.exists():
            shutil.rmtree(site)
        shutil.copytree(draft, site)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m web.builder", description=__doc__)
    parser.add_argument("site", type=Path, help="the folder to write")
    parser.add_argument("--cache", type=Path, default=CACHE, help="where downloads and compiled files are kept")
    options = parser.parse_args()
    try:
        build_site(options.site.resolve(), options.cache.resolve())
    except BuildError as error:
        sys.exit(f"Error: {error}")
    size = sum(path.stat().st_size for path in options.site.rglob("*") if path.is_file())
    print(f"Built {options.site}: {size / 1e6:.1f} MB")


if __name__ == "__main__":
    main()
