"""``stack completion``: prints a shell completion script."""

import click
from click.shell_completion import BashComplete, FishComplete, ZshComplete

from stack.console.terminal import say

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
    kind = {"bash": BashComplete, "zsh": ZshComplete, "fish": FishComplete}[shell]
    # only the template: click's own method would run the shell to get its version
    made = kind(click.get_current_context().find_root().command, {}, "stack", VARIABLE)
    say(made.source_template % made.source_vars())
