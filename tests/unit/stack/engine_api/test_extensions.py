import json

from stack.engine_api.extensions import (
    BlockIo,
    ContainerExtensions,
    Dependency,
    Device,
    DeviceWeight,
    Extensions,
    NetworkExtensions,
    PortExtensions,
    dependencies_of,
    label_text,
    port_settings_of,
)
from stack.engine_api.well_known import EXTENSION_LABEL


def test_a_document_without_settings_needs_no_label() -> None:
    assert label_text(Extensions()) == ""
    assert label_text(Extensions(container=ContainerExtensions(blkio=BlockIo()))) == ""


def test_the_text_has_only_set_members_and_is_the_same_in_every_release() -> None:
    document = Extensions(
        container=ContainerExtensions(
            annotations={"b": "ü", "a": ""},
            blkio=BlockIo(weight_device=(DeviceWeight(path="/dev/sda", weight=0),)),
            devices=(Device(source="/dev/a"), Device(source="/dev/b", permissions="")),
            mem_swappiness=0,
        ),
        depends_on={"db": Dependency(), "cache": Dependency(required=False, restart=True)},
        networks={"front": NetworkExtensions(priority=-1)},
        ports=(PortExtensions(target=80, hide_client=True),),
    )
    assert label_text(document) == (
        '{"container":{"annotations":{"a":"","b":"ü"},'
        '"blkio":{"weight_device":[{"path":"/dev/sda","weight":0}]},'
        '"devices":[{"permissions":"rwm","source":"/dev/a"},{"source":"/dev/b"}],'
        '"mem_swappiness":0},'
        '"depends_on":{"cache":{"condition":"service_started","required":false,"restart":true},'
        '"db":{"condition":"service_started"}},'
        '"networks":{"front":{"priority":-1}},'
        '"ports":[{"hide_client":true,"protocol":"tcp","published":0,"target":80}]}'
    )


def test_parts_of_the_document_are_read_from_labels() -> None:
    document = Extensions(
        depends_on={"db": Dependency(condition="service_healthy")},
        ports=(PortExtensions(target=80, published=8080, host_ips=("127.0.0.1",)),),
    )
    labels = {EXTENSION_LABEL: label_text(document)}
    assert dependencies_of(labels) == document.depends_on
    assert port_settings_of(labels) == document.ports
    for unreadable in ({}, {EXTENSION_LABEL: json.dumps({"depends_on": 1, "ports": 1})}):
        assert dependencies_of(unreadable) == {}
        assert port_settings_of(unreadable) == ()
