"""Format the signatures of functions, classes and type aliases as Python source."""

from __future__ import annotations

from griffe import Attribute, Class, Expr, ExprName, Function, Object, Parameter, ParameterKind

from docs.tooling.markdown import WIDTH
from docs.tooling.public_api import constructor, find, is_callable_or_property, members, public_api

_STARS = {ParameterKind.var_positional: "*", ParameterKind.var_keyword: "**"}


def signature(one: Object, name: str, *, with_constructor: bool = True) -> str:
    """Return the object's signature under the given name, or one signature for each overload."""
    if isinstance(one, Function):
        keyword = "async def" if "async" in one.labels else "def"
        marks = [f"@{label}\n" for label in ("classmethod", "staticmethod") if label in one.labels]
        marks += [f"@{each.value}\n" for each in one.decorators if each.callable_path.startswith("contextlib.")]
        variants = one.overloads or [one]
        return "\n".join(
            "".join(marks) + _call(f"{keyword} {name}", each, f" -> {each.returns}" if each.returns else "")
            for each in variants
        )
    if isinstance(one, Class):
        initializer = constructor(one)
        if initializer is not None and (with_constructor or "dataclass" in one.labels):
            return _call(f"class {name}", initializer, "")
        return _class_body(one, name)
    assert isinstance(one, Attribute)
    return f"{name}: {one.annotation}" if is_callable_or_property(one) else _assignment(one)


def _call(head: str, function: Function, tail: str) -> str:
    parts: list[str] = []
    previous = None
    for one in function.parameters:
        if one.name in ("self", "cls"):
            continue
        if previous is ParameterKind.positional_only and one.kind is not previous:
            parts.append("/")
        if one.kind is ParameterKind.keyword_only and previous not in (one.kind, ParameterKind.var_positional):
            parts.append("*")
        parts.append(_parameter(one))
        previous = one.kind
    if previous is ParameterKind.positional_only:
        parts.append("/")
    line = f"{head}({', '.join(parts)}){tail}"
    return line if len(line) <= WIDTH - 20 else "\n".join([f"{head}(", *(f"    {part}," for part in parts), f"){tail}"])


def _parameter(one: Parameter) -> str:
    stars = _STARS.get(one.kind, "") if one.kind else ""
    annotation = f": {one.annotation}" if one.annotation else ""
    default = f" = {_value(one.default)}" if one.default is not None and not stars else ""
    return f"{stars}{one.name}{annotation}{default}"


def _class_body(one: Class, name: str) -> str:
    """Return the class statement with its fields, as for an enum, a named tuple or a typed dictionary."""
    bases = [str(base) for base in one.bases if _is_known(base)]
    bases += [f"{keyword}={value}" for keyword, value in one.keywords.items()]
    fields = [
        f"    {_assignment(each)}"
        for each in members(one)
        if isinstance(each, Attribute) and not is_callable_or_property(each) and _is_field(each)
    ]
    head = f"class {name}({', '.join(bases)})" if bases else f"class {name}"
    return "\n".join([f"{head}:", *fields]) if fields else head


def _is_known(base: str | Expr) -> bool:
    found = find(base if isinstance(base, str) else base.canonical_path)
    return found is None or found in public_api()


def _is_field(one: Attribute) -> bool:
    """Return whether the attribute is declared in the class body, and not assigned in `__init__`."""
    return "class-attribute" in one.labels or one.value is None


def _assignment(one: Attribute) -> str:
    annotation = f": {one.annotation}" if one.annotation else ""
    return f"{one.name}{annotation}" + ("" if one.value is None else f" = {_value(one.value)}")


def _value(value: str | Expr) -> str:
    """Return the source of a value, in which a named constant is replaced with its definition."""
    if isinstance(value, ExprName):
        constant = find(value.canonical_path)
        if isinstance(constant, Attribute) and constant.value is not None:
            return _value(constant.value)
    return str(value)
