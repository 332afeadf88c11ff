"""Parses templates of Go's text/template into functions that carry them out.

`parse` returns such a function; it is called with an `Execution`, which holds the data and collects
the output:

    run = Execution(Record({"Name": "web"}))
    parse("{{.Name}}", {})(run)
    run.text()

`lexer` splits the text into tokens, `expressions` parses pipelines.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from stack.engine_api.go_template.builtin_functions import BUILTINS
from stack.engine_api.go_template.execution import Execution
from stack.engine_api.go_template.expressions import ExpressionReader, Function, Pipeline
from stack.engine_api.go_template.lexer import Token
from stack.engine_api.go_template.values import Record, TemplateError, Value, kind

Action = Callable[[Execution], None]

_ABSENT: Final = frozenset(("define", "template", "block"))


class _Break(Exception):
    """Ends the innermost ``range``."""


class _Continue(Exception):
    """Goes on with the next item of the innermost ``range``."""


def parse(text: str, functions: Mapping[str, Function]) -> Action:
    """Parse a template that can call `functions` beside the builtin ones.

    Raises:
        TemplateError: what is wrong.
    """
    return _Reader(ExpressionReader(text, {**BUILTINS, **functions})).read()


class _Reader:
    def __init__(self, words: ExpressionReader) -> None:
        self._words = words
        self._loops = 0

    def read(self) -> Action:
        action, end = self._actions()
        if end.kind != "nothing":
            raise TemplateError(f"unexpected {{{{{end.text}}}}}", end.at)
        return action

    def _actions(self) -> tuple[Action, Token]:
        """Read up to the next ``end`` or ``else`` of this level; return that token too."""
        actions: list[Action] = []
        while (token := self._words.peek()).kind != "nothing":
            if token.kind == "plain":
                actions.append(_writing(self._words.take().text))
            elif token.kind == "word" and token.text in {"end", "else"}:
                self._words.take()
                break
            else:
                actions.append(self._action(token))

        def run_all(run: Execution) -> None:
            for action in actions:
                action(run)

        return run_all, token

    def _action(self, token: Token) -> Action:
        match token.text if token.kind == "word" else "":
            case "if" | "with":
                return self._block(self._choice)
            case "range":
                return self._block(self._range)
            case "break" | "continue":
                return self._jump()
            case word if word in _ABSENT:
                raise TemplateError(f"{{{{{word}}}}} is not supported", token.at)
        pipeline = self._words.pipeline()
        self._words.close()

        def run_one(run: Execution) -> None:
            value = _assigned(run, pipeline)
            if not pipeline.variables:
                run.print(value)

        return run_one

    def _block(self, read: Callable[[Token], Action]) -> Action:
        opened = self._words.take()
        declared = self._words.enter(opened)
        action = read(opened)
        self._words.close()
        self._words.leave(declared)
        return action

    def _choice(self, opened: Token) -> Action:
        """Read ``if`` or ``with`` and what follows ``else``."""
        branches = []
        while True:
            pipeline = self._words.pipeline()
            self._words.close()
            body, end = self._body(opened)
            branches.append((pipeline, body))
            if not (end.text == "else" and self._words.takes(opened.text)):
                break
        otherwise = self._otherwise(opened, end)

        def run_one(run: Execution) -> None:
            for pipeline, body in branches:
                run.spend(())
                value = _assigned(run, pipeline)
                if value or run.tries_all:
                    with run.at(value if opened.text == "with" else run.dot):
                        body(run)
                    if not run.tries_all:
                        return
            otherwise(run)

        return run_one

    def _body(self, opened: Token) -> tuple[Action, Token]:
        """Read what stands between the actions of a block, and the word that ends it."""
        action, end = self._actions()
        if end.kind == "nothing":
            raise TemplateError(f"{{{{{opened.text}}}}} has no {{{{end}}}}", opened.at)
        return action, end

    def _otherwise(self, opened: Token, end: Token) -> Action:
        """Read what stands between ``else`` and ``end``, if `end` is an ``else``."""
        if end.text == "end":
            return _writing("")
        self._words.close()
        action, end = self._body(opened)
        if end.text != "end":
            raise TemplateError("expected {{end}}; found {{else}}", end.at)
        return action

    def _range(self, opened: Token) -> Action:
        pipeline = self._words.pipeline(most=2)
        self._words.close()
        self._loops += 1
        body, end = self._body(opened)
        self._loops -= 1
        otherwise = self._otherwise(opened, end)

        def run_one(run: Execution) -> None:
            is_empty = True
            for item in _items(pipeline, run, opened):
                is_empty = False
                try:
                    with run.at(item):
                        body(run)
                except _Continue:
                    continue
                except _Break:
                    break
                if run.tries_all:
                    break
            if is_empty or run.tries_all:
                otherwise(run)

        return run_one

    def _jump(self) -> Action:
        token = self._words.take()
        self._words.close()
        if not self._loops:
            raise TemplateError(f"{{{{{token.text}}}}} outside {{{{range}}}}", token.at)
        jump = _Break if token.text == "break" else _Continue

        def run_one(run: Execution) -> None:
            if not run.tries_all:
                raise jump

        return run_one


def _writing(text: str) -> Action:
    return lambda run: run.write(text)


def _assigned(run: Execution, pipeline: Pipeline) -> Value:
    """Evaluate a pipeline, assign the value to its variables, and return the value."""
    value = pipeline.value(run)
    run.variables.update(dict.fromkeys(pipeline.variables, value))
    return value


def _items(pipeline: Pipeline, run: Execution, opened: Token) -> Iterable[Value]:
    """Yield the items of a ``range``, and assign each to the pipeline's variables.

    A single variable gets the item, and two variables get the index and the item.
    """
    many = pipeline.value(run)
    variables = pipeline.variables
    pairs: Iterable[tuple[Value, Value]]
    match many:
        case None:
            pairs = ()
        case bool() | float() | str() | Record():
            raise TemplateError(f"range can't iterate over a {kind(many)}", opened.at)
        case int():
            if len(variables) > 1:
                raise TemplateError("range over a number has one variable", opened.at)
            pairs = ((index, index) for index in range(many))
        case Mapping():
            pairs = sorted(many.items())
        case _:
            pairs = enumerate(many)
    for pair in pairs:
        run.spend(())
        run.variables.update(zip(reversed(variables), reversed(pair), strict=False))
        yield pair[1]
