"""Pins the images of ``pre_start`` steps to digests, like those of services.

A step is a container that runs before a service's task, and is described as JSON in the service's
`EXTENSION_LABEL`. `image_digests` can only pin the image of a service's spec. So each step that
names an image gets a stand-in spec, and the pinned image is then written back into the label.
"""

import json
from collections.abc import Iterable, Iterator, Mapping

from stack.engine.payloads import Json, Service
from stack.engine_api.extensions import label_json
from stack.engine_api.well_known import EXTENSION_LABEL, IMAGE_LABEL
from stack.translate.json_members import plain
from stack.translate.object_names import full_image, pinned_image


def step_specs(spec: Json) -> Iterator[Json]:
    """Yield a spec for each step of a service that names an image."""
    for number, step in enumerate(_steps(spec)):
        if image := _image_of(step):
            yield {
                "Name": _name(spec, number),
                "Labels": {IMAGE_LABEL: image.partition("@")[0]},
                "TaskTemplate": {"ContainerSpec": {"Image": image}},
            }


def observed_steps(services: Iterable[Service]) -> dict[str, Service]:
    """Return a stand-in service for each step of the cluster's services, by the stand-in's name."""
    return {
        step["Name"]: {**service, "Spec": step}
        for service in services
        for step in step_specs(service["Spec"])
    }


def with_step_images(spec: Json, pinned: Iterable[Json]) -> Json:
    """Return a service's spec whose steps have the images of their `pinned` stand-in specs."""
    images = {one["Name"]: one["TaskTemplate"]["ContainerSpec"]["Image"] for one in pinned}
    return _with_images(
        spec, {n: images.get(_name(spec, n), "") for n, _ in enumerate(_steps(spec))}
    )


def with_running_images(spec: Json, running: Json) -> Json:
    """Return a spec in which each step with an unchanged image keeps its `running` digest."""
    known = dict(enumerate(map(_image_of, _steps(running))))
    kept = {}
    for number, step in enumerate(_steps(spec)):
        image = _image_of(step)
        digest = known.get(number, "").partition("@")[2]
        if image and digest and "@" not in image:
            pinned = pinned_image(image, digest)
            kept[number] = pinned if full_image(known[number]) == full_image(pinned) else ""
    return _with_images(spec, kept)


def _with_images(spec: Json, images: Mapping[int, str]) -> Json:
    """Return a spec whose steps have these images, by step number; "" leaves a step as it is."""
    if not any(images.values()):
        return spec
    spec = plain(spec)
    document = json.loads(spec["Labels"][EXTENSION_LABEL])
    for number, image in images.items():
        if image:
            document["pre_start"][number]["template"]["ContainerSpec"]["Image"] = image
    spec["Labels"][EXTENSION_LABEL] = label_json(document)
    return spec


def _steps(spec: Json) -> list[Json]:
    text = (spec.get("Labels") or {}).get(EXTENSION_LABEL, "")
    return list(json.loads(text).get("pre_start") or ()) if '"pre_start"' in text else []


def _image_of(step: Json) -> str:
    container = step.get("template", {}).get("ContainerSpec") or {}
    return str(container.get("Image") or "")


def _name(spec: Json, number: int) -> str:
    return f"{spec['Name']}: pre_start step {number + 1}"
