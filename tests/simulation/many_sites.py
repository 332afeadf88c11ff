"""A cluster in virtual time to which many small stacks are deployed, as ``stack deploy`` does."""

import json
from collections import Counter

from msgspec.structs import replace

from cluster.api.payloads.stacks import decode_deployment
from cluster.api.versions import NEWEST
from cluster.commands.deployments.stacks import Deployment, WantedService, deploy_stack
from cluster.model.nodes.node import NETWORK_PLUGIN
from cluster.model.services.resources import Limits, ResourceRequirements
from cluster.store.transaction import Transaction
from stack.deploy.apply import deployment_request
from stack.deploy.planning.plan import ObservedStack, make_plan
from stack.engine_api.extensions import Dependency, Extensions, label_text
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tests.support.cluster_model import ClusterModel
from tests.support.storage_cases import host, mounting, volume
from tests.unit.cluster.rules.shop_project import wanted_by
from tools.support.builders import GIB, make_cluster, make_network

SETTLING_S = 20


class Sites(ClusterModel):
    """Nodes of the given sizes in GiB."""

    def __init__(self, **sizes):
        ingress = make_network("ingress", subnet="10.0.0.0/16", is_ingress=True)
        super().__init__(make_cluster(), ingress, *(server(*item) for item in sizes.items()))
        self.requests = 0

    def deploy(self, stack, *specs):
        wanted = []
        for spec in specs:
            known = self.state.service_by_name(spec.name)
            version = known.meta.version if known else 0
            service_id = known.id if known else ""
            wanted.append(WantedService(service_id=service_id, version=version, spec=spec))
        tx = Transaction(self.state, self.now)
        deploy_stack(tx, stack, Deployment(services=tuple(wanted)), self.new_id)
        self._commit(tx)
        self.settle()
        self.run_for(SETTLING_S)

    def deploy_file(self, text):
        """Translate a compose file in the current directory, and deploy it as the stack "shop"."""
        steps = make_plan(wanted_by(text), ObservedStack({}, {}), prune=False)
        body = json.dumps(deployment_request(steps, {})).encode()
        tx = Transaction(self.state, self.now)
        deploy_stack(tx, "shop", decode_deployment(body, NEWEST), self.new_id)
        self._commit(tx)
        self.settle()
        self.run_for(SETTLING_S)
        return self

    def rebalance(self):
        """Rebalance to the end, and return the number of moved tasks."""
        self.requests += 1
        self.request_rebalancing(str(self.requests))
        self.run_for(200)
        progress = self.state.cluster.rebalancing
        assert progress.state == "done", progress
        return progress.moved

    def reboot(self, node_id):
        self.set_node(node_id, availability="drain")
        self.run_for(SETTLING_S)
        self.set_node(node_id, availability="active")
        self.run_for(SETTLING_S)

    def nodes_of(self, name):
        """Return the nodes on which a service runs, once for each task."""
        return sorted(task.node_id for task in self.running(self.state.service_by_name(name).id))

    def nodes_of_stack(self, stack):
        services = self.state.services.find("stack", stack)
        return {node for service in services for node in self.nodes_of(service.spec.name)}

    def stacks_per_node(self):
        stacks = (stack.name for stack in self.state.stacks)
        return Counter(node for stack in stacks for node in self.nodes_of_stack(stack))

    def tasks_per_node(self):
        names = (service.spec.name for service in self.state.services)
        counts = Counter(node for name in names for node in self.nodes_of(name))
        return [counts[node.id] for node in self.state.nodes]


def server(name, gib):
    node = host(name, memory=round(gib * GIB))
    engine = replace(node.description.engine, plugins=(NETWORK_PLUGIN,))
    return replace(node, description=replace(node.description, engine=engine))


def part(stack, name, *mounts, needs=(), public=False, limit_gib=0, env=(), args=(), **settings):
    """Make the spec of a service, whose image is named after it unless `settings` has one."""
    settings.setdefault("image", f"{name}:1")
    depends_on = {f"{stack}_{other}": Dependency() for other in needs}
    labels = {NAMESPACE_LABEL: stack}
    if depends_on:
        labels[EXTENSION_LABEL] = label_text(Extensions(depends_on=depends_on))
    ports = [80] if public else []
    spec = mounting(f"{stack}_{name}", *mounts, labels=labels, ingress_ports=ports, **settings).spec
    if public:  # the cluster chooses a free port
        any_port = replace(spec.ports[0], published_port=0)
        spec = replace(spec, endpoint_spec=replace(spec.endpoint_spec, ports=(any_port,)))
    template = spec.task_template
    container = replace(template.container, env=tuple(env), args=tuple(args))
    template = replace(template, container_spec=container)
    if limit_gib:
        limits = Limits(memory_bytes=round(limit_gib * GIB))
        template = replace(template, resources=ResourceRequirements(limits=limits))
    return replace(spec, task_template=template)


def with_cache(stack, release=1, *, has_data=True):
    """A web server that needs a database and Redis."""
    data = [volume(f"{stack}_data")] if has_data else []
    return (
        part(stack, "db", *data),
        part(stack, "redis"),
        part(stack, "web", needs=("db", "redis"), public=True, image=f"web:{release}"),
    )


def with_uploads(stack):
    """A web server with uploads, which names its database only in a variable."""
    return (
        part(stack, "web", volume(f"{stack}_uploads"), public=True, env=["DB_HOST=db"]),
        part(stack, "db", volume(f"{stack}_data")),
    )
