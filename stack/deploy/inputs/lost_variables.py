"""Finds the variables that a running service would lose, because this machine lacks their values.

`record` has the variables that had a value, and `effects` the settings that depend on one. Of a
stack without recorded inputs, any variable may have had a value.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from stack.compose.loader import Reading
from stack.deploy.inputs.effects import (
    Settings,
    effect_of,
    is_changed,
    settings_of,
    variable_place,
)
from stack.deploy.inputs.record import own_inputs, remembered, service_files, unset_variables
from stack.deploy.planning.plan import Step
from stack.engine.client import EngineClient
from stack.engine_api.deployment_inputs import DeploymentInputs
from stack.engine_api.losses import Loss
from stack.engine_api.well_known import IMAGE_LABEL
from stack.engine_api.wording import name_some
from stack.translate.object_names import scoped

_NAMED_SERVICES: Final = 3


class _Update(NamedTuple):
    """The settings of a service before and after a deployment."""

    running: Settings
    wanted: Settings


def lost_variables(
    client: EngineClient, reading: Reading, steps: Sequence[Step], rebuilt: Collection[str]
) -> Iterator[Loss]:
    """Yield a loss for each variable whose missing value changes a running service.

    `rebuilt` has the running services whose images the deployment may build.
    """
    stack = reading.resolved.name
    comparison = _Comparison(client, reading, steps, remembered(client, stack))
    yield from comparison.of_compose_files(rebuilt)
    yield from comparison.of_service_files()
    yield from comparison.of_forgotten_env_files()


class _Comparison:
    """Compares the variables of a project with those that its stack was deployed with."""

    def __init__(
        self,
        client: EngineClient,
        reading: Reading,
        steps: Sequence[Step],
        former: DeploymentInputs | None,
    ) -> None:
        self._reading = reading
        self._former = former
        self._present = own_inputs(reading)
        self._explained: set[tuple[str, tuple[str, ...]]] = set()  # services and places
        updates = [step for step in steps if (step.kind, step.action) == ("service", "update")]
        names = {}
        if any(step.request["TaskTemplate"].get("Networks") for step in updates):
            names = {network["Id"]: network["Name"] for network in client.networks()}
        self._updates = {
            step.name: _Update(
                settings_of(step.current["Spec"], names), settings_of(step.request, names)
            )
            for step in updates
        }

    def of_compose_files(self, rebuilt: Collection[str]) -> Iterator[Loss]:
        """Yield the losses of the variables that the shell, ``.env`` or --env-file should give."""
        if self._former is None:
            missing = unset_variables(self._reading) if self._updates else []
            state = "is unset or empty, and may have had a value"
        else:
            missing = sorted(set(self._former.variables) - set(self._present.variables))
            state = "had a value, and is now unset or empty"
        for name in missing:
            if self._reading.source.environment.get(name):  # the files no longer use it
                continue
            services = set(self._changed_by(name))
            effect = effect_of(self._reading, name)
            if effect is not None and self._former is not None:
                services.update(effect.builds.intersection(rebuilt))
            if services:
                text = f"variable {name} {state}, which changes {_listed(services)}"
                yield Loss("setting", name, f"{text}: set it in the environment or in .env")

    def of_service_files(self) -> Iterator[Loss]:
        """Yield the losses of variables that are empty in an ``env_file``, or gone with it."""
        found: dict[tuple[str, str], set[str]] = {}  # services by variable and file
        resolved = self._reading.resolved
        for file in service_files(self._reading):
            service = scoped(resolved.name, file.service)
            if service not in self._updates:
                continue
            running, wanted = self._updates[service]
            names = [name for name, value in file.values.items() if not value]
            if not file.values and not (self._reading.source.read_file(file.path) or b"").strip():
                written = resolved.whole.below("services").below(file.service)
                own = written.entries_at("environment")
                names += (one for one in self._given_before(file.name, service) if one not in own)
            for name in names:
                place = variable_place(name)
                is_lost = running.get(place) and running[place] != wanted.get(place)
                if is_lost and (service, place) not in self._explained:
                    found.setdefault((name, file.name), set()).add(service)
        for (name, path), services in sorted(found.items()):
            text = (
                f"variable {name} gets no value from {path}, which changes {_listed(services)}:"
                " set it in that file"
            )
            yield Loss("setting", name, text, (path,))

    def of_forgotten_env_files(self) -> Iterator[Loss]:
        """Yield a loss if the values of ``.env`` replace those that --env-file gave last time."""
        source = self._reading.source
        named = self._former.env_files if self._former is not None else ()
        if source.has_chosen_env_files or not self._updates or set(named) <= {".env"}:
            return
        given = {pair for file in source.env_files for pair in file.values.items()}
        names = (
            one for one in self._present.variables if (one, source.environment.get(one)) in given
        )
        if services := {service for name in names for service in self._changed_by(name)}:
            options = " ".join(f"--env-file {name}" for name in named)
            text = (
                f"the values of .env would change {_listed(services)}, as the stack was deployed"
                f" with other ones: add {options}"
            )
            yield Loss("setting", ".env", text, ("./.env",))

    def _changed_by(self, variable: str) -> Iterator[str]:
        """Yield the services in which the deployment changes what depends on a variable."""
        effect = effect_of(self._reading, variable)
        if effect is None:
            if self._former is not None:  # it had a value, and may have chosen any setting
                yield from (name for name, one in self._updates.items() if _is_beyond_image(one))
            return
        for service, (running, wanted) in self._updates.items():
            for place, difference in effect.settings.get(service, {}).items():
                if self._former is None and place not in running:  # the files have a new setting
                    continue
                if is_changed(difference, running.get(place), wanted.get(place)):
                    self._explained.add((service, place))
                    yield service

    def _given_before(self, file: str, service: str) -> Iterable[str]:
        """Return the variables that a service has, or may have, from a file that is gone."""
        if self._former is not None:
            return self._former.service_files.get(file, ())
        running, wanted = self._updates[service]
        return (one[-1] for one in running.keys() - wanted if one == variable_place(one[-1]))


def _is_beyond_image(update: _Update) -> bool:
    differing = update.running.items() ^ update.wanted.items()
    return any(place[-1] not in {IMAGE_LABEL, "Platforms", "ForceUpdate"} for place, _ in differing)


def _listed(services: Iterable[str]) -> str:
    return name_some(sorted(services), _NAMED_SERVICES)
