"""Converts mypy's types back to source code that uses only public names."""

from collections.abc import Iterable, Mapping

from mypy import nodes, types

from .baseline import PACKAGE, Item

_VARIANCE = {nodes.COVARIANT: ", covariant=True", nodes.CONTRAVARIANT: ", contravariant=True"}
_PARAM_SPEC_PARTS = {types.ParamSpecFlavor.ARGS: ".args", types.ParamSpecFlavor.KWARGS: ".kwargs"}


class Annotations:
    """Formats types, and collects the imports and type variables that they need."""

    def __init__(self, public_names: Mapping[str, str]) -> None:
        self._public_names = public_names
        self._imports = {"typing"}
        # The name of each type variable, by its original name and its definition.
        self._variables: dict[tuple[str, str], str] = {}
        self._omitted: list[str] = []

    def format(self, declared: types.Type) -> str:
        """Return an annotation. Any part that a program can't name becomes `Any`."""
        match it := types.get_proper_type(declared):
            case types.AnyType():
                return "typing.Any"
            case types.NoneType():
                return "None"
            case types.UninhabitedType():
                return "typing.NoReturn"
            case types.UnionType():
                return " | ".join(map(self.format, it.items))
            case types.LiteralType() if not it.is_enum_literal():
                return f"typing.Literal[{it.value_repr()}]"
            case types.TypeType():
                return f"type[{self.format(it.item)}]"
            case types.TupleType() if it.partial_fallback.type.fullname == "builtins.tuple":
                return f"tuple[{self._list(it.items) or '()'}]"
            case types.TupleType():
                return self._instance(it.partial_fallback)
            case types.TypedDictType() if not it.is_anonymous():
                return self._instance(it.fallback)
            case types.Instance():
                return self._instance(it)
            case types.CallableType():
                return f"typing.Callable[{self._parameters(it)}, {self.format(it.ret_type)}]"
            case types.ParamSpecType():
                suffix = _PARAM_SPEC_PARTS.get(it.flavor, "")
                return self._variable(it.name, "ParamSpec({!r})") + suffix
            case types.TypeVarType():
                bound = self.format(it.upper_bound)
                limits = self._list(it.values) or ("" if bound == "object" else f"bound={bound}")
                arguments = (limits and f", {limits}") + _VARIANCE.get(it.variance, "")
                return self._variable(it.name, f"TypeVar({{!r}}{arguments})")
        return self._omit(str(it))

    def take_omitted(self) -> list[str]:
        """Return the types that have been replaced by `Any` since the last call."""
        omitted, self._omitted = self._omitted, []
        return omitted

    def declarations(self) -> list[Item]:
        """Return the imports and type variables of all the annotations so far."""
        return [Item("import", module) for module in sorted(self._imports)] + [
            Item("typevar", name, f" = typing.{definition.format(name)}")
            for (_, definition), name in self._variables.items()
        ]

    def _list(self, items: Iterable[types.Type]) -> str:
        return ", ".join(map(self.format, items))

    def _instance(self, instance: types.Instance) -> str:
        path, module = instance.type.fullname, instance.type.module_name
        if path in self._public_names:
            name = self._public_names[path]
        elif path.startswith(f"{PACKAGE}."):
            return self._omit(path)
        elif module == "builtins":
            name = instance.type.name
        else:
            self._imports.add(module)
            name = path
        arguments = self._list(instance.args) + (", ..." if name == "tuple" else "")
        return f"{name}[{arguments}]" if arguments else name

    def _parameters(self, function: types.CallableType) -> str:
        if specification := function.param_spec():
            name, prefix = self.format(specification), self._list(function.arg_types[:-2])
            return f"typing.Concatenate[{prefix}, {name}]" if prefix else name
        if all(kind == nodes.ARG_POS for kind in function.arg_kinds):
            return f"[{self._list(function.arg_types)}]"
        return "..."

    def _variable(self, name: str, definition: str) -> str:
        # Different modules can use one name for different variables.
        count = sum(original == name for original, _ in self._variables)
        return self._variables.setdefault((name, definition), f"{name}{count + 1 if count else ''}")

    def _omit(self, description: str) -> str:
        self._omitted.append(description)
        return "typing.Any"
