"""`WrapperGuard`: finds out, before a part is paid, whether a hook's replacement of a method changes the update.

A wrapper of ``training_step`` or ``optimizer.step`` really runs in every update, where the other guards see what it
does. But the first of those updates has paid for the part by then. So one update is *rehearsed* beforehand, on a loss
that reaches no parameter: once with the original methods, and once with those that the loop has now.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from types import FunctionType
from typing import Any, NamedTuple

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.patching import assigning

Method = tuple[Any, str]
"""An object, and the name of one of its methods."""
Effects = list[tuple[str, str]]
"""What a rehearsed update has done, in order: each value with the words that name it in a refusal."""
REPLACES = "a hook or callback replaces {names}"
CHANGES = (
    REPLACES + ", which changes {effect}. All steps run the same code, so a wrapper may only log or time the method: "
    "override it in a subclass, or replace it between two calls"
)


class _Original(NamedTuple):
    owner: Any
    name: str
    method: Callable[..., Any]


class WrapperGuard:
    """The methods of a running loop that hooks have replaced. Mutable.

    :param list_methods: returns the methods by which the running loop steps its optimizer and its schedule.
    """

    def __init__(self, list_methods: Callable[[], Iterable[Method]]) -> None:
        self._list_methods = list_methods
        self._originals: dict[tuple[int, str], _Original] = {}
        self._effects: Effects | None = None

    @property
    def is_rehearsing(self) -> bool:
        """Whether the running update is a rehearsal, which must `note` its effects and have no others."""
        return self._effects is not None

    @property
    def names(self) -> str:
        """The names of the methods that are replaced now; empty if there is none."""
        return " and ".join(f"{type(owner).__name__}.{name}" for owner, name, _ in self._list_replaced())

    def is_replaced(self, *names: str) -> bool:
        """Return whether a method with one of these names is replaced now."""
        return any(original.name in names for original in self._list_replaced())

    def list_functions(self) -> list[Callable[..., Any]]:
        """Return the functions from which the variables of the guarded methods' wrappers can be reached."""
        methods = [getattr(owner, name) for owner, name, _ in self._originals.values()]
        return [function for method in methods for function in _list_layers(method)]

    def _list_replaced(self) -> list[_Original]:
        return [original for original in self._originals.values() if _is_replaced(original)]

    @contextmanager
    def guarding(self, owner: Any, *names: str) -> Iterator[None]:
        """Guard a run in this block, whose loss passes through these methods. A refusal names the replaced ones."""
        self._originals = {(id(owner), name): _Original(owner, name, getattr(owner, name)) for name in names}
        try:
            yield
        except UnsupportedTrainer as refusal:
            suspects = REPLACES.format(names=self.names)
            if self.names and suspects not in str(refusal):
                refusal.args = (f"{refusal}. Note that {suspects}",)
            raise
        finally:
            self._originals = {}

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Watch a callback's hook, which runs in this block. The libraries replace some of the methods themselves."""
        originals = [_Original(owner, name, getattr(owner, name)) for owner, name in self._list_methods()]
        yield
        for original in filter(_is_replaced, originals):
            self._originals.setdefault((id(original.owner), original.name), original)

    def note(self, effect: str, value: Any) -> None:
        """Note an effect of the rehearsed update."""
        assert self._effects is not None
        self._effects.append((effect, repr(value)))  # in which NaN equals NaN

    def validate(self, rehearse: Callable[[], None]) -> None:
        """Raise `UnsupportedTrainer` if the replaced methods give the update that ``rehearse`` runs other effects."""
        try:
            with ExitStack() as stack:
                for owner, name, method in self._list_replaced():
                    stack.enter_context(assigning(owner, **{name: method}))
                expected = self._list_effects(rehearse)
        except Exception:  # the update cannot be rehearsed, so only its real run can tell
            return
        try:
            effects = self._list_effects(rehearse)
        except UnsupportedTrainer:
            raise
        except Exception:  # whatever the user's code raises, as for lack of a hook that runs within the update
            return
        if effects != expected:
            raise UnsupportedTrainer(CHANGES.format(names=self.names, effect=_name_difference(effects, expected)))

    def _list_effects(self, rehearse: Callable[[], None]) -> Effects:
        effects: Effects = []
        with assigning(self, _effects=effects):
            rehearse()
        return effects


def _is_replaced(original: _Original) -> bool:
    return bool(getattr(original.owner, original.name) != original.method)  # each look-up binds a method anew


def _list_layers(method: Any) -> Iterator[Callable[..., Any]]:
    """Yield a method and all that it wraps, each also as it was before `functools.wraps` gave it a library's name."""
    while method is not None:
        yield method
        function = getattr(method, "__func__", method)
        if isinstance(function, FunctionType):
            yield FunctionType(function.__code__, function.__globals__, closure=function.__closure__)
        method = getattr(method, "__wrapped__", None)


def _name_difference(effects: Effects, expected: Effects) -> str:
    """Name the first effect that is missing, or else the first that is added."""
    missing = [effect for effect in expected if effect not in effects]
    added = [effect for effect in effects if effects.count(effect) > expected.count(effect)]
    differences = missing or added
    return differences[0][0] if differences else "the order of the loop's steps"
