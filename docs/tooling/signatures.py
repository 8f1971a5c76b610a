"""Format the signatures of functions, classes and type aliases as Python source."""

from __future__ import annotations

from griffe import Attribute, Class, Expr, ExprCall, ExprName, Function, Object, Parameter, ParameterKind

from docs.tooling.markdown import WIDTH
from docs.tooling.public_api import (
    constructor,
    documented_overloads,
    find,
    is_callable_or_property,
    members,
    public_api,
)

_STARS = {ParameterKind.var_positional: "*", ParameterKind.var_keyword: "**"}


def signature(obj: Object, name: str, *, with_constructor: bool = True) -> str:
    """Return the object's signature under the given name, or one signature for each overload."""
    if isinstance(obj, Function):
        keyword = "async def" if "async" in obj.labels else "def"
        decorators = [f"@{label}\n" for label in ("classmethod", "staticmethod") if label in obj.labels]
        decorators += [f"@{each.value}\n" for each in obj.decorators if each.callable_path.startswith("contextlib.")]
        variants = documented_overloads(obj) or [obj]
        return "\n".join(
            "".join(decorators) + _call(f"{keyword} {name}", each, f" -> {each.returns}" if each.returns else "")
            for each in variants
        )
    if isinstance(obj, Class):
        initializer = constructor(obj)
        if initializer is not None and (with_constructor or "dataclass" in obj.labels):
            return _call(f"class {name}", initializer, "")
        return _class_body(obj, name)
    assert isinstance(obj, Attribute)
    return f"{name}: {obj.annotation}" if is_callable_or_property(obj) else _assignment(obj)


def _call(head: str, function: Function, tail: str) -> str:
    parts: list[str] = []
    previous = None
    for obj in function.parameters:
        if obj.name in ("self", "cls") or (obj.name.startswith("_") and obj.kind is ParameterKind.keyword_only):
            continue
        if previous is ParameterKind.positional_only and obj.kind is not previous:
            parts.append("/")
        if obj.kind is ParameterKind.keyword_only and previous not in (obj.kind, ParameterKind.var_positional):
            parts.append("*")
        parts.append(_parameter(obj))
        previous = obj.kind
    if previous is ParameterKind.positional_only:
        parts.append("/")
    line = f"{head}({', '.join(parts)}){tail}"
    return line if len(line) <= WIDTH - 20 else "\n".join([f"{head}(", *(f"    {part}," for part in parts), f"){tail}"])


def _parameter(obj: Parameter) -> str:
    stars = _STARS.get(obj.kind, "") if obj.kind else ""
    annotation = f": {obj.annotation}" if obj.annotation else ""
    default = f" = {_value(obj.default)}" if obj.default is not None and not stars else ""
    return f"{stars}{obj.name}{annotation}{default}"


def _class_body(obj: Class, name: str) -> str:
    """Return the class statement with its fields, as for an enum, a named tuple or a typed dictionary."""
    bases = [str(base) for base in obj.bases if _is_documented_or_external(base)]
    bases += [f"{keyword}={value}" for keyword, value in obj.keywords.items()]
    fields = [
        f"    {_assignment(each)}"
        for each in members(obj)
        if isinstance(each, Attribute) and not is_callable_or_property(each) and _is_field(each)
    ]
    head = f"class {name}({', '.join(bases)})" if bases else f"class {name}"
    return "\n".join([f"{head}:", *fields]) if fields else head


def _is_documented_or_external(base: str | Expr) -> bool:
    found = find(base if isinstance(base, str) else base.canonical_path)
    return found is None or found in public_api()


def _is_field(obj: Attribute) -> bool:
    """Return whether the attribute is declared in the class body, and not assigned in `__init__`."""
    return "class-attribute" in obj.labels or obj.value is None


def _assignment(obj: Attribute) -> str:
    annotation = f": {obj.annotation}" if obj.annotation else ""
    return f"{obj.name}{annotation}" + ("" if obj.value is None else f" = {_value(obj.value)}")


def _value(value: str | Expr) -> str:
    """Return the source of a value, in which a named constant is replaced with its definition."""
    if isinstance(value, ExprCall) and str(value.function) == "option":  # a field with its default and help text
        return _value(value.arguments[0])
    if isinstance(value, ExprName):
        constant = find(value.canonical_path)
        if isinstance(constant, Attribute) and constant.value is not None:
            return _value(constant.value)
    return str(value)
