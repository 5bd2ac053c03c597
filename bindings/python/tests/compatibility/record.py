"""Records the installed package's API."""

import ast
import inspect
import os
import pkgutil
import sys
from abc import ABC
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any, Generic

from mypy import build, nodes, types
from mypy.modulefinder import BuildSource
from mypy.options import Options
from mypy.subtypes import find_member
from mypy.typeops import type_object_type
from mypy.typevars import fill_typevars

from .annotations import Annotations
from .baseline import PACKAGE, Item
from .runtime import signature

# Programs don't call these on an instance. The constructor is recorded under the class's name.
_IMPLICIT_METHODS = {"__init__", "__new__", "__del__", "__dir__", "__repr__", "__replace__"}

# What a `with` statement passes. A method may accept more, but programs don't depend on that.
_EXIT_PARAMETERS = (
    "(kind: type[BaseException] | None, error: BaseException | None, trace: typing.Any, /)"
)


def record(destination: Path) -> None:
    """Write the snapshot to a file."""
    destination.write_text("".join(f"{item}\n" for item in _Api().items()))


class _Api:
    """Takes the types from mypy, and everything else from the imported package."""

    def __init__(self) -> None:
        self._modules = list(_public_modules(PACKAGE))
        options = Options()
        options.cache_dir = os.devnull
        source = BuildSource(None, "program", f"import {', '.join(self._modules)}")
        files = build.build([source], options).files
        self._symbols = {
            f"{module}.{name}": files[module].names[name].node
            for module in self._modules
            for name in dir(import_module(module))
            if name == "__version__" or name in import_module(module).__all__
        }
        # If a class is exported twice, its first name is used in annotations.
        self._classes = {
            node.fullname: name
            for name, node in reversed(self._symbols.items())
            if isinstance(node, nodes.TypeInfo)
        }
        self._annotations = Annotations(self._classes)

    def items(self) -> list[Item]:
        items = [Item("module", module) for module in self._modules]
        for name, node in self._symbols.items():
            if not name.endswith(".__version__"):
                items.append(Item("export", name))
            items += self._export(name, node)
        return self._annotations.declarations() + items

    def _export(self, name: str, node: nodes.SymbolNode | None) -> Iterator[Item]:
        value = pkgutil.resolve_name(name)
        if isinstance(node, nodes.TypeInfo):
            yield from self._class(name, node, value)
        elif isinstance(node, nodes.TypeAlias) and isinstance(value, type):
            target = types.get_proper_type(node.target)
            assert isinstance(target, types.Instance)
            yield from self._constructor(name, target.type, value)
        elif isinstance(node, nodes.FuncBase | nodes.Decorator) and node.type:
            yield from self._function(name, node.type)
        elif isinstance(node, nodes.Var) and node.type:
            yield self._item("attribute", name, f": {self._annotations.format(node.type)}")

    def _class(self, name: str, info: nodes.TypeInfo, cls: type) -> Iterator[Item]:
        parameters = ", ".join(map(self._annotations.format, info.defn.type_vars))
        yield self._item("class", name, parameters and f"[{parameters}]")
        for base in cls.__mro__[1:]:
            path = f"{base.__module__}.{base.__qualname__}"
            if path in self._classes or not (_is_ours(path) or base in (object, ABC, Generic)):
                yield Item("subclass", name, f": {self._classes.get(path, path)}")
        yield from self._constructor(name, info, cls)

        instance = fill_typevars(info)
        if isinstance(instance, types.TupleType):
            instance = instance.partial_fallback
        members = {member for base in info.mro if _is_ours(base.fullname) for member in base.names}
        for member in sorted(members):
            node, found = info[member].node, find_member(member, instance, instance)
            if found is None or not _is_public(member, node):
                continue
            variable = node.var if isinstance(node, nodes.Decorator) else node
            is_property = getattr(variable, "is_property", False)
            if isinstance(node, nodes.Var) or is_property:
                is_writable = not is_property or isinstance(node, nodes.OverloadedFuncDef)
                kind = "variable" if is_writable else "attribute"
                yield self._item(kind, f"{name}.{member}", f": {self._annotations.format(found)}")
            else:
                yield from self._function(f"{name}.{member}", found)

    def _constructor(self, name: str, info: nodes.TypeInfo, cls: type) -> Iterator[Item]:
        if issubclass(cls, BaseException) and not inspect.isfunction(cls.__init__):
            # The built-in constructor takes anything, but programs only pass it a message.
            yield Item("def", name, f"(message: str, /) -> {self._classes[info.fullname]}")
            return
        constructor = type_object_type(info)
        assert isinstance(constructor, types.FunctionLike), f"{name} has an invalid constructor"
        for overload in constructor.items:
            detail = self._signature(name, overload, overload.ret_type)
            # If a constructor needs private values, only the package can call it.
            if not self._annotations.take_omitted():
                yield Item("def", name, detail)

    def _function(self, name: str, declared: types.Type) -> Iterator[Item]:
        function = types.get_proper_type(declared)
        assert isinstance(function, types.FunctionLike), f"{name} is not a function"
        is_async = inspect.iscoroutinefunction(pkgutil.resolve_name(name))
        for overload in function.items:
            result = types.get_proper_type(overload.ret_type)
            if is_async and isinstance(result, types.Instance):
                yield self._item("async def", name, self._signature(name, overload, result.args[2]))
            else:
                yield self._item("def", name, self._signature(name, overload, overload.ret_type))

    def _signature(self, name: str, function: types.CallableType, result: types.Type) -> str:
        returns = _Source(self._annotations.format(result))
        if name.endswith((".__exit__", ".__aexit__")):
            return f"{_EXIT_PARAMETERS} -> {returns}"
        function = function.with_unpacked_kwargs()
        actual = signature(name)
        defaults = {it.name: it.default for it in actual.parameters.values()} if actual else {}
        # The interpreter passes the arguments of special methods by position.
        is_special = name.endswith("__") and not name.endswith(".__call__")
        parameters = []
        arguments = zip(function.arg_names, function.arg_kinds, function.arg_types, strict=True)
        for position, (argument, kind, declared) in enumerate(arguments):
            argument = None if is_special else argument
            default = _literal(defaults.get(argument or "", ...))
            parameters.append(
                inspect.Parameter(
                    argument or f"arg{position}",
                    _parameter_kind(kind, has_name=argument is not None),
                    default=default if kind.is_optional() else inspect.Parameter.empty,
                    annotation=_Source(self._annotations.format(declared)),
                )
            )
        return str(inspect.Signature(parameters, return_annotation=returns))

    def _item(self, kind: str, name: str, detail: str) -> Item:
        for omitted in self._annotations.take_omitted():
            print(f"warning: {name} uses `{omitted}`, which is recorded as `Any`", file=sys.stderr)
        return Item(kind, name, detail)


class _Source(str):
    """Text that `inspect.Signature` prints without quotes."""

    def __repr__(self) -> str:
        return str(self)


def _public_modules(name: str) -> Iterator[str]:
    # Django's modules, such as `apps`, are only there for Django to find.
    if hasattr(import_module(name), "__all__"):
        yield name
    for module in pkgutil.iter_modules(getattr(import_module(name), "__path__", [])):
        if not module.name.startswith("_"):
            yield from _public_modules(f"{name}.{module.name}")


def _is_ours(path: str) -> bool:
    return path.startswith(f"{PACKAGE}.")


def _is_public(member: str, node: nodes.SymbolNode | None) -> bool:
    if not member.isidentifier():  # mypy's own entries
        return False
    if member.startswith("__") and member.endswith("__"):
        return member not in _IMPLICIT_METHODS and not isinstance(node, nodes.Var)
    return not member.startswith("_")


def _parameter_kind(kind: nodes.ArgKind, *, has_name: bool) -> Any:
    if kind == nodes.ARG_STAR:
        return inspect.Parameter.VAR_POSITIONAL
    if kind == nodes.ARG_STAR2:
        return inspect.Parameter.VAR_KEYWORD
    if kind.is_named():
        return inspect.Parameter.KEYWORD_ONLY
    return (
        inspect.Parameter.POSITIONAL_OR_KEYWORD if has_name else inspect.Parameter.POSITIONAL_ONLY
    )


def _literal(value: object) -> _Source:
    """Format a default value, or `...` if it has no literal form."""
    try:
        ast.literal_eval(repr(value))
    except (SyntaxError, ValueError):
        return _Source("...")
    return _Source(repr(value))
