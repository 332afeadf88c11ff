"""Finds the values of ``.env`` that reach a service although --env-file replaces that file.

``--env-file`` only feeds interpolation, so ``env_file: .env`` still reads the developer's values.
Under Compose that file is the server's. Previews have a rule of their own for this.
"""

import os
from collections.abc import Iterator, Sequence
from typing import Final

from stack.compose.loader import Reading
from stack.deploy.inputs.record import own_inputs, service_files
from stack.deploy.planning.plan import Step
from stack.engine.payloads import Json
from stack.engine_api.losses import Loss
from stack.engine_api.wording import name_some
from stack.translate.object_names import scoped

_DOT_ENV: Final = ".env"
_OF_COMPOSE: Final = "COMPOSE_"  # such variables choose the project, and mean nothing to a service
_NAMED: Final = 3


def replaced_env_file(reading: Reading, steps: Sequence[Step]) -> Iterator[Loss]:
    """Yield a loss if a service would get a new value from ``.env`` that --env-file lacks."""
    source = reading.source
    own_path = os.path.join(source.directory, _DOT_ENV)
    if not source.has_chosen_env_files or os.path.abspath(source.env_files[-1].name) == own_path:
        return  # it has the last word, so nothing replaces it
    chosen = {name: value for file in source.env_files for name, value in file.values.items()}
    changes = {step.name: step for step in steps if step.kind == "service" and step.request}
    services = set()
    variables = set()
    for file in service_files(reading):
        step = changes.get(scoped(reading.resolved.name, file.service))
        if step is None or file.name != _DOT_ENV:
            continue
        running = _environment(step.current.get("Spec", {}))
        is_sent = _environment(step.request) != running
        for name, value in file.values.items():
            is_same = value in (chosen.get(name, ""), source.environment.get(name))
            is_new = is_sent and f"{name}={value}" not in running
            if is_new and not is_same and not name.startswith(_OF_COMPOSE):
                services.add(step.name)
                variables.add(name)
    if services:
        other = own_inputs(reading).env_files[-1]
        listed = name_some(sorted(variables), _NAMED)
        text = (
            f"{name_some(sorted(services), _NAMED)} would get {listed}"
            f" from .env, as --env-file {other} does not replace an env_file: write"
            f" `env_file: ${{ENV_FILE:-.env}}`, and put ENV_FILE={other} into {other}"
        )
        yield Loss("setting", _DOT_ENV, text, (f"./{_DOT_ENV}",))


def _environment(spec: Json) -> set[str]:
    return set(spec.get("TaskTemplate", {}).get("ContainerSpec", {}).get("Env") or ())
