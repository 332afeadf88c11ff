"""Parses what is in an action of a template: pipelines of values, functions and variables.

Each becomes a function that returns its value.  Errors that no value can fix are raised here:
unknown functions and variables, and wrong numbers of arguments.
"""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from stack.engine_api.go_template.execution import Execution
from stack.engine_api.go_template.lexer import Token, number, tokens, unquoted
from stack.engine_api.go_template.values import (
    TemplateError,
    UnfitValue,
    UnknownFunction,
    Value,
    kind,
)

Expression = Callable[[Execution], Value]
Function = tuple[Callable[..., Value], int, int]
"""What is called, and the least and the greatest number of arguments."""

_MAX_DEPTH: Final = 50
_CONSTANTS: Final[Mapping[str, Value]] = {"true": True, "false": False, "nil": None}
_OPERANDS: Final = frozenset(("word", "path", "text", "character", "number"))
_SHORT: Final = frozenset(("and", "or"))


class Pipeline(NamedTuple):
    """An expression, and the numbers of the variables to which its value is assigned.

    A ``range`` may have two variables, for the index and the item.
    """

    value: Expression
    variables: tuple[int, ...]


class ExpressionReader:
    """Reads a template word by word, and pipelines as a whole."""

    def __init__(self, text: str, functions: Mapping[str, Function]) -> None:
        self._tokens = tokens(text)
        self._ahead: deque[Token] = deque()
        self._end = Token("nothing", "", len(text))
        self._functions = functions
        self._declared: list[str] = []
        self._numbers: dict[str, list[int]] = {}
        self._last_number = 0
        self._depth = 0

    def peek(self, number: int = 0) -> Token:
        """Return the next word, or one after it; of the kind ``nothing`` after the last."""
        while len(self._ahead) <= number:
            self._ahead.append(next(self._tokens, self._end))
        return self._ahead[number]

    def take(self) -> Token:
        """Return the next word and go on to the one after it."""
        token = self.peek()
        self._ahead.popleft()
        return token

    def takes(self, text: str) -> bool:
        """Consume the next token if it is this sign or word, and return whether it was."""
        token = self.peek()
        is_next = token.kind in {"sign", "word"} and token.text == text
        if is_next:
            self.take()
        return is_next

    def close(self) -> None:
        """Take the end of an action."""
        token = self.take()
        if token.kind != "close":
            raise TemplateError("unexpected word in an action", token.at)

    def enter(self, token: Token) -> int:
        """Begin a block or parenthesis, and return what `leave` needs."""
        self._depth += 1
        if self._depth > _MAX_DEPTH:
            raise TemplateError(f"nested more than {_MAX_DEPTH} times", token.at)
        return len(self._declared)

    def leave(self, declared: int) -> None:
        """End a block, and with it the variables that were declared in it."""
        self._depth -= 1
        while len(self._declared) > declared:
            self._numbers[self._declared.pop()].pop()

    def pipeline(self, most: int = 1) -> Pipeline:
        """Read a pipeline that declares or changes up to `most` variables."""
        names, sign = self._variables()
        if len(names) > most:
            raise TemplateError("too many variables", names[most].at)
        value = self._command(None)
        while self.takes("|"):
            value = self._command(value)
        find = self._declare if sign == ":=" else self._number
        return Pipeline(value, tuple([find(name) for name in names]))

    def _variables(self) -> tuple[list[Token], str]:
        """Read the names before ``:=`` or ``=``, and that sign."""
        names: list[Token] = []
        while self.peek().text[:1] == "$" and self.peek(1).text in {":=", "=", ","}:
            names.append(self.take())
            sign = self.take().text
            if sign != ",":
                return names, sign
        if names:
            raise TemplateError("variables without :=", names[0].at)
        return names, ""

    def _declare(self, token: Token) -> int:
        self._last_number += 1
        self._declared.append(token.text)
        self._numbers.setdefault(token.text, []).append(self._last_number)
        return self._last_number

    def _number(self, token: Token) -> int:
        """Return the number of the innermost declared variable with a token's name."""
        numbers = self._numbers.get(token.text.partition(".")[0])
        if not numbers:
            raise TemplateError("undefined variable", token.at)
        return numbers[-1]

    def _command(self, last: Expression | None) -> Expression:
        """Read a function with its arguments, or a value; `last` is what stands before a ``|``."""
        first = self.take()
        is_call = first.kind == "word" and first.text not in _CONSTANTS
        is_path = first.kind == "path" and _begins_operand(first)
        value = None if is_call or is_path else self._operand(first)
        arguments = []
        while _begins_operand(self.peek()):
            arguments.append(self._operand(self.take()))
        if last is not None:
            arguments.append(last)
        if value is None:
            return self._path(first, arguments) if is_path else self._call(first, arguments)
        if arguments:
            raise TemplateError("can't give an argument to what is no function", first.at)
        if first.text == "nil":
            raise TemplateError("nil is not a command", first.at)
        return value

    def _operand(self, token: Token) -> Expression:
        if not _begins_operand(token):
            raise TemplateError("missing value in an action", token.at)
        if token.text == "(":
            return self._parenthesis(token)
        if token.kind == "path":
            return self._path(token, [])
        if token.kind == "word" and token.text not in _CONSTANTS:
            return self._call(token, [])
        read = unquoted if token.kind == "text" else number
        value = _CONSTANTS[token.text] if token.kind == "word" else read(token)
        return lambda _: value

    def _path(self, token: Token, arguments: list[Expression]) -> Expression:
        """Read the members of a value; with arguments the last one is a method."""
        start, *names = token.text.split(".")
        names = [name for name in names if name]
        variable = self._number(token) if start not in {"", "$"} else 0

        def run_one(run: Execution) -> Value:
            if variable:
                value = run.variable(variable, token)
            elif start == "$":
                value = run.root
            else:
                value = run.dot
            if arguments:
                return run.call(value, names, [argument(run) for argument in arguments], token)
            return run.member(value, names, token)

        return run_one

    def _parenthesis(self, opened: Token) -> Expression:
        self.enter(opened)
        value, variables = self.pipeline()
        self._depth -= 1  # a variable outlives its parenthesis
        closed = self.take()
        if closed.text[:1] != ")":
            raise TemplateError("unclosed left parenthesis", opened.at)
        names = closed.text.split(".")[1:]

        def run_one(run: Execution) -> Value:
            result = value(run)
            run.variables.update(dict.fromkeys(variables, result))
            return run.member(result, names, closed)

        return run_one

    def _call(self, token: Token, arguments: list[Expression]) -> Expression:
        name = token.text
        if name in _SHORT:
            if not arguments:
                raise TemplateError(f"wrong number of arguments for {name}", token.at)
            return _first_of(name, arguments)
        if name not in self._functions:
            # A word alone may be anything, such as a part of a password.
            raise UnknownFunction(
                token.at, f"{name} …" if arguments else "", sorted({*self._functions, *_SHORT})
            )
        call, least, most = self._functions[name]
        if not least <= len(arguments) <= most:
            raise TemplateError(f"wrong number of arguments for {name}", token.at)

        def run_one(run: Execution) -> Value:
            values = [argument(run) for argument in arguments]
            run.spend(values)
            try:
                result = call(*values)
            except TemplateError as error:
                raise type(error)(f"error calling {name}: {error.problem}", token.at) from None
            run.spend((result,))
            return result

        return run_one


def _begins_operand(token: Token) -> bool:
    if token.kind in _OPERANDS:
        return token.text[0] != ")"
    return token.kind == "sign" and token.text == "("


def _first_of(name: str, arguments: list[Expression]) -> Expression:
    """``and`` gives the first value that is false, ``or`` the first that is true, or the last."""

    def run_one(run: Execution) -> Value:
        value: Value = None
        for argument in arguments:
            value = argument(run)
            if bool(value) == (name == "or"):
                break
        return value

    def try_all(run: Execution) -> Value:
        values = [argument(run) for argument in arguments]
        if len(set(map(kind, values))) > 1:
            raise UnfitValue("which of several kinds of values it is shows when it runs")
        return values[0]

    return lambda run: try_all(run) if run.tries_all else run_one(run)
