"""Who needs whom and who replicates whom, from a compose file to placement, health and failover."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.conditions.faults import fault_of
from cluster.dispatcher.network_views import NetworkViews
from cluster.features.backups.failover_findings import key_warnings
from cluster.features.backups.leader import recovery
from cluster.features.backups.rules.groups import groups_of
from cluster.features.backups.rules.obstacles import is_left_to_peers
from cluster.features.backups.rules.stack_runs import dependencies_first
from cluster.locality.claims import observe
from cluster.locality.service_calls import StackCalls
from cluster.locality.sites import RelationCache
from cluster.locality.storage import Storage
from cluster.model.networks.network_view import SEARCH_DOMAIN
from cluster.model.tasks.task import FailedCheck
from cluster.network.names.dns_records import build_directory, look_up
from cluster.store.transaction import Transaction
from tests.simulation.many_sites import Sites, part
from tests.support.cluster_model import Behaviour
from tests.support.growth import lines_of
from tests.support.storage_cases import volume
from tests.unit.cluster.features.backups.recovery_world import World
from tools.support.builders import make_service, make_state

ROOT = Path(__file__).parents[2]
FAILING_OVER = {"x-stack": {"backups": 1, "failover_after": "100s"}}
WEB = {"image": "app", "ports": ["80"]}
DB = {"image": "postgres:17"}


@pytest.fixture(autouse=True)
def project_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def deployed(top=None, /, **services):
    return Sites(a=8, b=8, c=8).deploy_file(json.dumps({"services": services, **(top or {})}))


def nodes_of(model, *names):
    return {node for name in names for node in model.nodes_of(f"shop_{name}")}


def service_of(model, name):
    return model.state.service_by_name(f"shop_{name}")


def fail_check(model, name):
    [task] = model.running(service_of(model, name).id)
    tx = Transaction(model.state, model.now)
    observe(tx, task, replace(task.status, failed_check=FailedCheck(), error="unhealthy"))
    model.put(*(change.item for change in tx.changes))
    return task


def is_kept(model, task):
    return task.id in {one.id for one in model.running(task.service_id)}


@pytest.mark.parametrize(
    ("of_db", "of_web"),
    [
        ({"container_name": "shop-postgres"}, {"environment": {"DB_HOST": "shop-postgres"}}),
        ({"hostname": "Store"}, {"environment": {"URL": "postgres://me:pw@sTORE/shop"}}),
        ({"networks": {"default": {"aliases": ["sql"]}}}, {"command": "serve --db-host sql"}),
        ({}, {"environment": {"DB_HOST": "tasks.db.shop_default."}}),
        ({}, {"environment": {"DB": "shop-db-1:5432"}}),
        ({}, {"environment": {"DB_HOSTS": "elsewhere,db"}}),
    ],
)
def test_a_site_shares_a_node_under_any_name_of_its_database(of_db, of_web):
    assert len(nodes_of(deployed(web=WEB | of_web, db=DB | of_db), "web", "db")) == 1


@pytest.mark.parametrize(
    ("of_db", "variables"),
    [
        ({"networks": ["back"]}, {"DB_HOST": "db"}),
        ({"networks": ["back", "default"]}, {"DB_HOST": "db.shop_back"}),
        ({}, {"ALLOWED_HOSTS": "localhost,db", "URL": "x://db:a,db@elsewhere/db"}),
    ],
)
def test_a_name_that_does_not_lead_to_a_service_makes_no_need(of_db, variables):
    web = WEB | {"environment": variables}
    model = deployed({"networks": {"back": {}}}, web=web, db=DB | of_db)
    assert len(nodes_of(model, "web", "db")) == 2


def test_each_lasting_name_that_the_dns_answers_is_known():
    model = deployed(
        web=WEB | {"links": ["db:linked"]},
        db=DB | {"container_name": "Own", "networks": {"default": {"aliases": ["sql"]}}},
        pool={"image": "pool", "hostname": "pool-{{.Task.Slot}}", "deploy": {"replicas": 2}},
    )
    web = service_of(model, "web")
    [task] = model.running(web.id)
    directory = build_directory(NetworkViews(model.state).view_of(task.node_id))
    [zone] = directory.zones.values()
    [address] = (one.address for one in zone.view.tasks if one.task_id == task.id)
    names = {name.decode() for name in zone.names}
    names -= {one.container_name for one in model.state.tasks}
    assert {"linked", "own", "tasks.sql", "shop_db_1", "shop-pool-2"} <= names
    for name in names:
        for host in (name, f"{name}.shop_default", f"{name}.{SEARCH_DOMAIN}"):
            answer = look_up(directory, zone.view.id, address, host.encode()).addresses
            owners = {zone.reverse[one].decode().partition(".")[0] for one in answer}
            template = web.spec.task_template
            container = replace(template.container, env=(f"HOST={host}",))
            spec = replace(web.spec, task_template=replace(template, container_spec=container))
            services = model.state.services.put(replace(web, spec=spec))
            assert set(StackCalls(services, model.state.networks).of("shop_web")) == owners, host


@pytest.mark.parametrize("word", ["CRAFT_DB_SERVER", "RUN_SEEDS", "VOTE_QUORUM", "DB_REPLICATION"])
def test_a_word_in_a_variables_name_does_not_take_a_web_server_from_its_site(word):
    common = {"environment": {word: "db", "DB_HOST": "db", "SITE_URL": "http://web"}}
    model = deployed(web=WEB | common, worker={"image": "app", "command": "work"} | common, db=DB)
    assert len(nodes_of(model, "web", "db")) == 1


@pytest.mark.parametrize(
    ("of_web", "has_data"),
    [
        ({"depends_on": ["cache", "queue"]}, False),
        ({"environment": {"CACHE": "redis://cache", "QUEUE": "redis://queue"}}, False),
        ({"environment": {"CACHE": "redis://cache", "QUEUE": "redis://queue"}}, True),
    ],
)
def test_a_cache_and_a_queue_stay_with_their_site(of_web, has_data):
    names = ("cache", "queue")
    redis = {
        name: {"image": "redis", "volumes": [f"{name}:/data"] if has_data else []} for name in names
    }
    model = deployed({"volumes": dict.fromkeys(names)}, web=WEB | of_web, **redis)
    assert len(nodes_of(model, "web", *names)) == 1


@pytest.mark.parametrize(
    ("names", "variables", "of_second"),
    [
        (("blue", "green"), {"UPSTREAMS": "blue:80,green:80"}, {}),
        (("one", "two"), {"NODE1": "one:80", "NODE2": "two:80"}, {}),
        (("one", "two"), {"WRITE_HOST": "one", "READ_HOST": "two"}, {}),
        (("primary", "standby"), {"A_HOST": "primary", "B_HOST": "standby"}, {}),
        (("one", "two"), {"A_HOST": "one", "B_HOST": "two"}, {"command": "r --replicaof one 6379"}),
        (
            ("one", "two"),
            {"A_HOST": "one", "B_HOST": "two"},
            {"environment": {"REDIS_REPLICATION_MODE": "slave", "REDIS_MASTER_HOST": "one"}},
        ),
    ],
)
def test_twins_that_one_client_needs_are_spread(names, variables, of_second):
    twins = {names[0]: {"image": "redis"}, names[1]: {"image": "redis"} | of_second}
    assert len(nodes_of(deployed(web=WEB | {"environment": variables}, **twins), *names)) == 2


@pytest.mark.parametrize(
    ("project", "groups"),
    [
        ("etcd", ["etcd1 etcd2 etcd3"]),
        ("mongodb", ["mongo1 mongo2 mongo3"]),
        ("sentinel", ["primary replica", "sentinel1 sentinel2 sentinel3"]),
    ],
)
def test_the_twins_of_real_applications_are_spread(project, groups):
    text = (ROOT / "tools/applications/projects" / project / "compose.yaml").read_text()
    model = Sites(a=2, b=8, c=32).deploy_file(text)
    for names in map(str.split, groups):
        assert len(nodes_of(model, *names)) == len(names)


def test_a_database_is_backed_up_before_an_application_that_knows_its_containers_name():
    model = deployed(
        {"volumes": {"files": FAILING_OVER, "rows": FAILING_OVER}},
        web=WEB | {"environment": {"DB_HOST": "sql"}, "volumes": ["files:/files"]},
        db=DB | {"container_name": "sql", "volumes": ["rows:/rows"]},
    )
    groups = sorted(groups_of(model.state), key=lambda group: group.names)
    ordered = dependencies_first(model.state, groups)
    assert [group.names for group in ordered] == [("shop_rows",), ("shop_files",)]


def test_an_unhealthy_container_is_spared_while_the_database_in_its_variable_is_away():
    model = deployed(web=WEB | {"environment": {"DB_HOST": "db"}}, db=DB)
    model.run_for(200)
    model.behaviours["postgres:17"] = Behaviour(start_s=400)
    model.kill_container(model.running(service_of(model, "db").id)[0])
    model.run_for(10)
    assert fault_of(model.state, service_of(model, "web"), model.now) is None
    task = fail_check(model, "web")
    model.run_for(300)
    assert is_kept(model, task)
    problem = fault_of(model.state, service_of(model, "web"), model.now)
    assert problem.summary.startswith("needs shop_db")
    model.run_for(300)
    assert not is_kept(model, task)


def test_a_hanging_client_of_a_group_is_replaced_while_one_member_is_away():
    web = WEB | {"environment": {"URL": "mongodb://db1,db2,db3/shop"}}
    model = deployed(web=web, db1=DB, db2=DB, db3=DB | {"deploy": {"replicas": 0}})
    task = fail_check(model, "web")
    model.run_for(200)
    assert not is_kept(model, task)


def test_hanging_services_that_call_each_other_are_replaced():
    calling = {"web": "api", "api": "auth", "auth": "web"}
    model = deployed(**{a: {"image": a, "command": f"run http://{b}"} for a, b in calling.items()})
    tasks = [fail_check(model, name) for name in calling]
    model.run_for(200)
    assert not any(is_kept(model, task) for task in tasks)


def with_data(*, first, second=None, policy=FAILING_OVER):
    """Deploy "one" and "two" with a volume each; that of "one" is the volume of a `World`."""
    volumes = {"one": {"name": "data"} | policy, "two": policy}
    one = {"image": "db:1", "volumes": ["one:/data"]} | first
    two = {"image": "db:1", "volumes": ["two:/data"]} | (first if second is None else second)
    return deployed({"volumes": volumes}, one=one, two=two)


def joining(host, **more):
    return {"command": f"db --join http://{host}:2380", **more}


async def fails_over(model, monkeypatch, volume_name="data"):
    monkeypatch.setattr(recovery, "LOOK_S", 0)
    world = World(volume_name, failover_after_s=100)
    one = service_of(model, "one")
    others = (service for service in model.state.services if service is not one)
    world.store.put(replace(world.service, spec=one.spec), *others, *model.state.networks)
    async with world.leading():
        await world.wait(10**6)
    return bool(world.started)


def warning_of(model):
    """Return the warning about replication; the one about too few managers comes first."""
    return " ".join(list(key_warnings(model.state, service_of(model, "one").spec))[1:])


MEMBERS = {
    "one image": (joining("two"), joining("one")),
    "two tags": (joining("two"), joining("one", image="db:2")),
    "one build": (
        joining("two", image=f"shop-one@sha256:{'a' * 64}"),
        joining("one", image=f"shop-two@sha256:{'a' * 64}"),
    ),
    "two builds": (
        joining("two", image=f"shop-one@sha256:{'a' * 64}"),
        joining("one", image=f"shop-two@sha256:{'b' * 64}"),
    ),
    "other names": (joining("Second", hostname="first"), joining("first", container_name="second")),
    "host network": (joining("two", network_mode="host"), joining("one", network_mode="host")),
    "further data": (joining("two", volumes=["one:/data", "/srv/log:/log"]), joining("one")),
    "galera": ({"command": "--wsrep-cluster-address=gcomm://one,two"}, None),
    "elasticsearch": ({"environment": ["discovery.seed_hosts=one,two"]}, None),
}


@pytest.mark.parametrize("case", MEMBERS)
async def test_a_member_of_a_group_is_never_put_back_to_a_backup(case, monkeypatch):
    model = with_data(first=MEMBERS[case][0], second=MEMBERS[case][1])
    assert not await fails_over(model, monkeypatch)
    assert "no effect, as shop_one, shop_two replicate each other" in warning_of(model)
    assert len(nodes_of(model, "one", "two")) == 2


@pytest.mark.parametrize(
    ("first", "second", "is_warned"),
    [
        ({}, {}, False),
        ({"environment": {"CRAFT_DB_SERVER": "db"}}, None, False),
        ({"hostname": "db", "environment": {"PGHOST": "db"}}, None, False),
        (
            {"image": "gitea", "environment": {"S3": "http://two"}},
            {"image": "minio", "environment": {"WEBHOOK": "http://one"}},
            False,
        ),
        ({}, {"command": "db --primary one:5432", "image": "db:2"}, True),
        ({"command": "db --replSet rs"}, None, True),
        ({"environment": {"PATRONI_SCOPE": "shop"}}, None, True),
    ],
)
async def test_services_that_are_no_members_fail_over(first, second, is_warned, monkeypatch):
    model = with_data(first=first, second=second)
    assert await fails_over(model, monkeypatch)
    assert ("breaks shop_one, shop_two if they replicate" in warning_of(model)) == is_warned


@pytest.mark.parametrize(
    ("variable", "warning"),
    [
        ("CLUSTER=a=http://etcd-1:2380,b=http://etcd-2:2380", "has no effect"),
        ("DISCOVERY_HOST=tasks.one", "has no effect"),
        ("PRIMARY_HOST=etcd-1", "if they replicate"),
        ("PATRONI_NAME=etcd-{{.Task.Slot}}", "if they replicate"),
        ("OWN_URL=http://one:80", ""),
    ],
)
async def test_replicas_that_call_each_other_are_members(variable, warning, monkeypatch):
    one = {"hostname": "etcd-{{.Task.Slot}}", "volumes": ["data:/data"], "environment": [variable]}
    volumes = {"data": {"name": "data-{{.Task.Slot}}"} | FAILING_OVER}
    model = deployed({"volumes": volumes}, one=DB | one | {"deploy": {"replicas": 2}})
    assert warning in warning_of(model) if warning else not warning_of(model)
    assert await fails_over(model, monkeypatch, "data-1") == (warning != "has no effect")


@pytest.mark.parametrize(("first", "is_left"), [(joining("two"), True), ({}, False)])
def test_only_members_may_leave_their_data_to_each_other(first, is_left):
    declined = {"x-stack": {"backups": 0, "offsite": False}}
    model = with_data(first=first, second=joining("one"), policy=declined)
    assert is_left_to_peers(model.state, Storage("volume", "data")) == is_left


def test_the_work_for_a_stacks_relations_grows_like_the_stack():
    def lines(count):
        names = [f"db{number}" for number in range(count)]
        specs = [
            part("big", name, volume(name), image="db", env=[f"PEERS={names[number - 1]}:1234"])
            for number, name in enumerate(names)
        ]
        variables = [f"{name}_HOST={name}" for name in names]
        specs.append(part("big", "web", public=True, env=variables))
        state = make_state(*(replace(make_service(spec.name), spec=spec) for spec in specs))
        relations = RelationCache().of(state, "big")
        return lines_of(lambda: (relations.sites, relations.twins, relations.partners))

    assert lines(200) < 4.2 * lines(50)
