"""The entry point of ``stack``: runs a command and turns errors into messages and exit codes.

`stack.cli.commands` has the commands, and `stack.errors` has the errors with their exit codes. Both
are imported late, because ``dial-stdio`` at the remote end of SSH needs neither, and because the
commands use modules that Windows lacks.
"""

import gc
import os
import sys

_INTERRUPTED_EXIT_CODE = 130
"""Shells report a process that Ctrl-C has ended with this code."""

_GC_THRESHOLD = 100_000
"""High on purpose: commands create few reference cycles, and GC costs 10 % of the run time."""


def main() -> None:
    """Run the command line and exit."""
    if sys.platform == "win32":
        sys.exit("error: stack does not run on Windows itself: use it in WSL ('wsl --install')")
    gc.set_threshold(_GC_THRESHOLD)
    _open_closed_streams()
    if sys.argv[1:] == ["system", "dial-stdio"]:
        from stack.engine.dial import dial_at_once

        try:
            dial_at_once()
        except OSError as error:
            sys.exit(f"error: the connection to the API failed: {error}")
    code = run(sys.argv[1:])
    try:
        sys.stdout.flush()
        sys.stderr.flush()
    except OSError, ValueError:
        code = code or 1
    os._exit(code)  # skips the interpreter's cleanup: nothing is open, and it takes time


def _open_closed_streams() -> None:
    """Connect a standard stream that the caller has closed (``<&-``) to /dev/null."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode, encoding="utf-8"))  # noqa: PTH123, SIM115


def run(arguments: list[str]) -> int:
    """Run one command; returns its exit code. Errors are printed to standard error."""
    import click

    from stack.cli.root_command import cli
    from stack.console.terminal import say, use_ansi
    from stack.deploy.secrets.hidden_values import hide_values
    from stack.errors import ComposeError, StackError
    from stack.user_files import begin_command

    hide_values(())  # until a project is loaded
    is_completion = "_STACK_COMPLETE" in os.environ  # which must neither wait nor ask for approval
    begin_command(lambda text: say(text, err=True), skips_pipes=is_completion)
    use_ansi("auto")  # until --ansi is parsed
    try:
        code = cli.main(arguments, prog_name="stack", standalone_mode=False)
        sys.stdout.flush()  # here, so that a full disk is reported like other errors
        return code if isinstance(code, int) else 0
    except click.ClickException as error:
        context = getattr(error, "ctx", None)
        if context and error.message == context.get_help():  # a group without a command
            sys.stderr.write(f"{error.message}\n")
            return error.exit_code
        hint = f" (see '{context.command_path} --help')" if context else ""
        message = error.format_message()
        if isinstance(error, click.NoSuchOption):
            from stack.cli.suggestions import explain_option

            message = explain_option(error)
        return _failure(f"{message}{hint}", error.exit_code)
    except StackError as error:
        from stack.engine_api.wording import abridged

        # Other errors may have a long command that the user is to copy.
        message = abridged(str(error)) if isinstance(error, ComposeError) else str(error)
        return _failure("\n".join([message, *getattr(error, "__notes__", ())]), error.exit_code)
    except KeyboardInterrupt, click.Abort:
        sys.stderr.write("interrupted\n")
        return _INTERRUPTED_EXIT_CODE
    except BrokenPipeError, SystemExit:  # click exits when a pipe is broken
        sys.stderr.close()  # or the interpreter would report the broken pipe once more
        return 1
    except OSError as error:  # without a file name it comes from writing the output
        return _failure(f"{error.filename or 'standard output'}: {error.strerror}")
    except UnicodeEncodeError as error:
        character = ascii(error.object[error.start])  # only this one: the rest may be secret
        problem = f"cannot be encoded as {error.encoding}: use UTF-8 in arguments and the locale"
        return _failure(f"character {character} {problem}")


def _failure(message: str, code: int = 1) -> int:
    from stack.console.terminal import RED, paint, say

    say(f"{paint('error:', RED, err=True)} {message}", err=True)
    return code
