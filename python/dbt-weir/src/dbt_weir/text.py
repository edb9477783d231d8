"""Quotes and compares SQL text."""

import re
from collections.abc import Iterable, Mapping

_TOKEN = re.compile(
    r"""
      (?P<ignored> \s+ | --[^\n]* | /\*(?!\+).*?\*/ )
    | [eE]'(?:[^'\\]|\\.|'')*'
    | '(?:[^']|'')*' | "(?:[^"]|"")*" | `(?:[^`]|``)*`
    | (?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?P=tag)
    | /\*\+.*?\*/
    | \w+
    | (?:(?!--|/\*)[-+*/<>=~!@\#%^&|?:])+
    | .
    """,
    re.VERBOSE | re.DOTALL,
)


def tokens(sql: str) -> list[str]:
    """Returns the tokens of a statement, without its layout, its comments and its final semicolon."""
    found = [match[0] for match in _TOKEN.finditer(sql) if match["ignored"] is None]
    return found[:-1] if found[-1:] == [";"] else found


def outer_tokens(sql: str) -> list[str]:
    """Returns the tokens that are outside all parentheses, in upper case."""
    depth = 0
    outer = []
    for token in tokens(sql):
        if token in {"(", ")"}:
            depth += 1 if token == "(" else -1
        elif depth == 0:
            outer.append(token.upper())
    return outer


def unquote(token: str) -> str:
    """Returns the value of a name or a string literal."""
    quote = token[0]
    return token[1:-1].replace(quote * 2, quote) if quote in "'\"`" else token


def identifier(name: str) -> str:
    """Quotes a name with backticks, which both of Weir's dialects accept."""
    return "`" + name.replace("`", "``") + "`"


def identifiers(names: Iterable[str]) -> str:
    """Returns a list of quoted names."""
    return ", ".join(map(identifier, names))


def literal(value: object) -> str:
    """Returns a value as a string literal."""
    text = str(value).lower() if isinstance(value, bool) else str(value)
    return "'" + text.replace("'", "''") + "'"


def with_clause(options: Mapping[str, object]) -> str:
    """Returns a WITH clause, or nothing if there are no options."""
    pairs = ", ".join(f"{literal(key)} = {literal(value)}" for key, value in sorted(options.items()))
    return f"WITH ({pairs})" if options else ""


def options_of(statement: str) -> dict[str, str]:
    """Returns the options of a statement that SHOW CREATE has printed."""
    found = tokens(statement)
    for start in range(len(found)):
        if found[start : start + 2] == ["WITH", "("]:
            pairs = found[start + 2 : found.index(")", start)]
            return dict(zip(map(unquote, pairs[0::4]), map(unquote, pairs[2::4]), strict=True))
    return {}
