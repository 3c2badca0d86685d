"""What each kind of row does, on a small package and on Solvent itself."""

from __future__ import annotations

import pickle
import runpy
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module, reload
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import pytest

import solvent
from solvent import moved
from solvent.compat import importer
from solvent.compat.tables import MOVED_MODULES, OLD_MEMBERS, OLD_NAMES, SPLIT_MODULES
from solvent.runtime.releases import DIGESTS
from solvent.runtime.releases.archives import import_sealed

SHOP = "solvent.shop"
FILES = {
    "__init__.py": "def __getattr__(name):\n    if name == 'lazy':\n        return 1\n    raise AttributeError(name)",
    "cart.py": "LIMIT = 1\nclass Cart:\n    def total(self):\n        return 3",
    "till.py": "from solvent.shop.cart import Cart\n__all__ = ['pay']\nLIMIT = 2\nTAX = 7\ndef pay(): ...",
}


@pytest.fixture
def cart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """A module of a package that has a row of each kind. It has lost names to `till`, which imports it."""
    (tmp_path / "shop").mkdir()
    for name, source in FILES.items():
        (tmp_path / "shop" / name).write_text(source)
    monkeypatch.setattr(solvent, "__path__", [*solvent.__path__, str(tmp_path)])
    monkeypatch.setitem(MOVED_MODULES, f"{SHOP}.basket", [f"{SHOP}.cart"])
    monkeypatch.setitem(MOVED_MODULES, f"{SHOP}.both", [f"{SHOP}.cart", f"{SHOP}.till"])
    monkeypatch.setitem(MOVED_MODULES, f"{SHOP}.common", [SHOP])
    monkeypatch.setitem(MOVED_MODULES, f"{SHOP}.common.till", [f"{SHOP}.till"])
    monkeypatch.setattr(importer, "PARENTS", {*importer.PARENTS, SHOP, f"{SHOP}.common"})
    monkeypatch.setitem(OLD_NAMES, f"{SHOP}.cart", {"Basket": f"{SHOP}.cart:Cart", "buy": f"{SHOP}.till:pay"})
    monkeypatch.setitem(OLD_NAMES, f"{SHOP}.till", {"settle": f"{SHOP}.till:pay"})
    monkeypatch.setitem(OLD_MEMBERS, f"{SHOP}.cart", {"Cart.add_up": "total"})
    monkeypatch.setitem(SPLIT_MODULES, f"{SHOP}.cart", [f"{SHOP}.till"])
    yield import_module(f"{SHOP}.cart")
    for name in [name for name in sys.modules if name.startswith(SHOP)]:
        del sys.modules[name]
    del solvent.shop


def import_all(module: str) -> set[str]:
    names: dict[str, Any] = {}
    exec(f"from {module} import *", {}, names)
    return set(names)


def test_a_name_that_has_left_its_module_is_imported_on_first_use(cart: Any) -> None:
    assert vars(cart)["Basket"] is cart.Cart
    assert not hasattr(cart, "__wrapped__")
    assert f"{SHOP}.till" not in sys.modules
    assert cart.buy is cart.settle is resolve_name(f"{SHOP}.till:pay")
    assert (cart.LIMIT, cart.TAX) == (1, 7)


def test_unknown_names_and_paths_fail_as_usual(cart: Any) -> None:
    with pytest.raises(AttributeError, match=f"module '{SHOP}.cart' has no attribute 'nothing'"):
        cart.nothing()
    with pytest.raises(ModuleNotFoundError, match="nothing"):
        import_module(f"{SHOP}.common.nothing")


def test_a_star_import_has_the_old_names(cart: Any) -> None:
    assert import_all(f"{SHOP}.basket") == {"LIMIT", "Cart", "Basket", "buy"}
    assert import_all(f"{SHOP}.till") == {"pay", "settle"}


def test_an_old_path_is_the_same_module_and_an_attribute_of_its_package(cart: Any) -> None:
    assert solvent.shop.basket is import_module(f"{SHOP}.basket") is cart
    assert cart.__spec__.name == f"{SHOP}.cart"
    assert solvent.shop.common.till is import_module(f"{SHOP}.till")
    assert solvent.shop.lazy == 1


def test_a_divided_module_takes_each_name_from_the_first_that_has_it(cart: Any) -> None:
    both = import_module(f"{SHOP}.both")
    assert (both.LIMIT, both.TAX, both.Basket, both.buy) == (1, 7, cart.Cart, both.pay)


def test_pickles_and_journals_find_a_class_by_its_old_path_and_name(cart: Any) -> None:
    stored = pickle.dumps(cart.Cart(), protocol=2).replace(b"cart\nCart", b"basket\nBasket")
    assert b"Basket" in stored
    assert type(pickle.loads(stored)) is cart.Cart
    assert resolve_name(f"{SHOP}.basket:Basket") is cart.Cart


def test_an_old_path_runs_as_a_program(cart: Any) -> None:
    assert runpy.run_module(f"{SHOP}.common.till", run_name="__main__")["TAX"] == 7


def test_a_subclass_extends_a_method_by_its_old_name(cart: Any) -> None:
    class Taxed(cart.Basket):
        def add_up(self) -> int:
            return super().add_up() + 1

    assert (Taxed().add_up(), Taxed().total()) == (4, 3)


def test_an_old_name_follows_a_reload(cart: Any) -> None:
    before = cart.Cart
    assert reload(cart).Basket is cart.Cart is not before


def test_solvent_moved_still_shows_the_tables() -> None:
    assert moved.new_name("chain.store") == moved.SINCE_0_4["solvent.chain.store"] == "solvent.chain.storage.store"
    assert ("rpc", "rpc", "view:node_view") in moved.ROWS
    assert moved.forward("solvent.chain.store")("Gap") is resolve_name("solvent.chain.storage.store:Gap")
    finders = list(sys.meta_path)
    moved.install()
    assert sys.meta_path == finders


@pytest.mark.extended
def test_a_sealed_runtime_gets_no_rows() -> None:
    assert "__getattr__" in vars(import_module("solvent.runtime.pallets.tasks"))
    assert "__getattr__" not in vars(import_sealed(max(DIGESTS), "pallets.tasks"))


@pytest.mark.extended
def test_a_node_loads_neither_a_shim_nor_torch() -> None:
    code = "import sys, solvent.cli.node.main, solvent.node.network_service; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert "solvent.compat.importer" in loaded
    assert {"solvent.compat.shims", "torch", "numpy"}.isdisjoint(loaded)
