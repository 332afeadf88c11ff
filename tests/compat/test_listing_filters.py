"""``stack … --filter`` lists what Docker's client lists with the same filters."""

import pytest

from tests.compat.conftest import IMAGE, DockerCli, StackCli
from tests.compat.memory_node import MANAGER_ID, WORKER_ID, MemoryNode, node
from tests.compat.running_tasks import run_tasks

pytestmark = pytest.mark.integration

NAME, HOST, TASK = "{{.Name}}", "{{.Hostname}}", "{{.Name}} {{.DesiredState}}"
ASKED = (
    ("service ls", NAME, ("mode=global",), 1),
    ("service ls", NAME, ("name=web", "mode=replicated"), 1),
    ("service ls", NAME, ("name=web", "NAME = eve"), 2),
    ("service ls", NAME, ("label=a=1", "label=b"), 1),
    ("service ls", NAME, ("label=a=1", "label=b=none"), 0),
    ("stack services st", NAME, ("label=a=1",), 1),
    ("stack services st", NAME, ("name=every",), 0),
    ("service ps web", TASK, ("desired-state=running", "name=web.2"), 1),
    ("service ps web", TASK, ("node=self",), 2),
    ("service ps web", TASK, ("node=other",), 0),
    ("stack ps st", TASK, ("name=web.1", "desired-state=running"), 1),
    ("node ps self", TASK, ("name=web.1",), 1),
    ("node ls", HOST, ("role=worker",), 1),
    ("node ls", HOST, ("name=other", "membership=accepted"), 1),
    ("node ls", HOST, ("node.label=zone=a",), 1),
    ("secret ls", NAME, ("name=on", "label=x"), 1),
    ("config ls", NAME, ("id=zzz",), 0),
    ("network ls", NAME, ("scope=swarm", "name=fro"), 1),
    ("network ls", NAME, ("scope=local", "driver=bridge"), 1),
)
REFUSED = (
    ("service ls", "foo=bar", "invalid filter 'foo'"),
    ("service ls", "mode=some", "invalid mode filter: 'some'"),
    ("service ps web", "desired-state=up", "invalid desired-state filter: 'up'"),
    ("node ls", "role=boss", "invalid role filter: 'boss'"),
    ("node ls", "rank=1", "invalid filter 'rank'"),
    ("stack ps st", "nope=1", "invalid filter 'nope'"),
    ("stack services st", "nope=1", "invalid filter 'nope'"),
    ("network ls", "nope=1", "invalid filter 'nope'"),
    ("secret ls", "nope=1", "invalid filter 'nope'"),
    ("config ls", "nope=1", "invalid filter 'nope'"),
)


async def _as_docker(stack: StackCli, *arguments: str) -> tuple[int, str]:
    """Run our command as Docker's is run; gives its exit code and what it printed."""
    words = list(arguments[1:] if arguments[0] == "stack" else arguments)
    if words[0] == "config":
        words[0] = "configs"
    return await stack.run(*words)


@pytest.fixture
async def filled(swarm: DockerCli, local_node: MemoryNode) -> DockerCli:
    """A cluster with something to choose from in every list."""
    memory = local_node.memory
    assert memory is not None
    memory.put(node(WORKER_ID, "other"))
    create = ("service", "create", "--detach", "--no-resolve-image")
    labels = ("com.docker.stack.namespace=st", "a=1", "b=2")
    given = [word for label in labels for word in ("--label", label)]
    await swarm(*create, *given, "--name", "web", "--replicas", "2", IMAGE)
    await swarm(*create, "--label", "a=1", "--name", "every", "--mode", "global", IMAGE)
    await swarm("node", "update", "--label-add", "zone=a", MANAGER_ID)
    await swarm("secret", "create", "--label", "x=1", "one", "-", stdin=b"x")
    await swarm("secret", "create", "only", "-", stdin=b"x")
    await swarm("config", "create", "one", "-", stdin=b"x")
    await swarm("network", "create", "--driver", "overlay", "front")
    await swarm("network", "create", "--driver", "overlay", "back")
    web = next(one for one in memory.view().services if one.spec.name == "web")
    run_tasks(memory, web, 2)
    return swarm


async def test_both_clients_list_the_same_objects(filled: DockerCli, stack: StackCli) -> None:
    for command, template, filters, count in ASKED:
        options = [word for one in filters for word in ("--filter", one)]
        words = (*command.split(), *options, "--format", template)
        code, out = await _as_docker(stack, *words)
        assert code == 0, (words, out)
        lines = sorted(out.splitlines())
        assert len(lines) == count, (words, lines)
        assert lines == sorted((await filled(*words)).splitlines()), words


async def test_unknown_filters_are_rejected_for_both_clients(
    filled: DockerCli, stack: StackCli
) -> None:
    for command, given, message in REFUSED:
        words = (*command.split(), "--filter", given)
        code, err = await _as_docker(stack, *words)
        assert (code, message in err) == (1, True), (words, err)
        assert message in await filled(*words, rc=1), words
