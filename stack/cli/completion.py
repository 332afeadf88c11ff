"""``stack completion``: prints a shell completion script."""

import click
from click.shell_completion import get_completion_class

from stack.console.terminal import say
from stack.errors import StackError

VARIABLE = "_STACK_COMPLETE"
"""The environment variable with which the script requests completions from click."""

_PLACES = """\b
bash  eval "$(stack completion bash)"     in ~/.bashrc
zsh   eval "$(stack completion zsh)"      in ~/.zshrc
fish  stack completion fish | source      in ~/.config/fish/config.fish
"""


@click.command("completion", epilog=_PLACES)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print a completion script for SHELL."""
    kind = get_completion_class(shell)
    if kind is None:
        raise StackError(f"{shell} is not supported by this version of click")
    # only the template: click's own method would run the shell to get its version
    made = kind(click.get_current_context().find_root().command, {}, "stack", VARIABLE)
    say(made.source_template % made.source_vars())
