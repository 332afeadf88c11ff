"""A pipeline that has pinned an earlier client does not end backups and domains in silence."""

from tools.lab.cluster import Cluster, lean
from tools.lab.programs import tool
from tools.workloads.checkouts import AT_ONCE, Checkout
from tools.workloads.deploying_machines import laptop

WITHOUT_NO_BACKUPS = "8cfdb067"
"""Release 0.6.0, which sends `backups: 0` and a missing key alike."""

WITHOUT_OVERRIDES = "46f78cfa"
"""Release 0.5.0, which reads neither the stack's block nor `compose.stackyard.yaml`."""

OVERRIDE = """
x-stack: {volumes: {backups: 1}}
services:
  web: {x-stack: {http: "pinned.example.com:80"}}
"""
CAREFUL = "--atomic --strict --protect-data"
NO_BACKUPS = "volume pinned_data gets no more backups"


def test_the_managers_name_what_an_earlier_client_removes(cluster: Cluster) -> None:
    def deploy(release: str, options: str, code: int = 0) -> str:
        client = f"{tool(f'stackyard-{release}')}/.venv/bin/stack"
        return project.type(f"{client} deploy {AT_ONCE} {options}", code=code)

    with laptop(cluster) as machine:
        project = Checkout(machine, "pinned")
        web = {"image": lean()["image"], "stop_signal": "SIGKILL"}
        services = {"web": web, "db": {**lean(), "volumes": ["data:/data"]}}
        project.describe(services, volumes={"data": {}})
        project.write({"compose.stackyard.yaml": OVERRIDE})
        project.deploy()

        with cluster.unchanged("pinned_web", "pinned_db"):
            assert NO_BACKUPS not in deploy(WITHOUT_NO_BACKUPS, CAREFUL)
            assert NO_BACKUPS in deploy(
                WITHOUT_NO_BACKUPS, "--protect-data -c compose.yaml", code=1
            )
            assert NO_BACKUPS in deploy(WITHOUT_OVERRIDES, CAREFUL, code=1)
        said = deploy(WITHOUT_OVERRIDES, "--atomic --strict")
        assert NO_BACKUPS in said
        assert "domain pinned.example.com is removed" in said

        project.deploy()
        project.describe(services, volumes={"data": {"x-stack": {"backups": 0}}})
        assert NO_BACKUPS in deploy(WITHOUT_NO_BACKUPS, CAREFUL)

        project.describe(services, volumes={"data": {}})
        project.deploy()
        without_block = "--protect-data -c compose.yaml"
        assert "write `backups: 0, offsite: false`" in deploy(
            WITHOUT_NO_BACKUPS, without_block, code=1
        )
        project.describe(services, volumes={"data": {"x-stack": {"backups": 0, "offsite": False}}})
        assert NO_BACKUPS in deploy(WITHOUT_NO_BACKUPS, without_block)

        project.describe(services, volumes={"data": {"x-stack": {"backups": 1}}})
        deploy(WITHOUT_NO_BACKUPS, without_block)
        project.describe(services, volumes={"data": {"x-stack": {"backups": 0}}})
        assert NO_BACKUPS in deploy(WITHOUT_NO_BACKUPS, without_block)


def test_the_mount_of_a_path_can_end_its_backups(cluster: Cluster) -> None:
    def describe(**keys: int) -> None:
        mount = {"type": "bind", "source": "./rows", "target": "/rows", "x-stack": keys}
        project.describe({"db": {**lean(), "volumes": [mount]}})

    with laptop(cluster) as machine:
        project = Checkout(machine, "paths")
        deploy = f"stack deploy {AT_ONCE} --protect-data"
        project.write({"rows/first": "1"})
        describe(backups=1)
        project.type(deploy)
        describe()
        assert "write `backups: 0`" in project.type(deploy, code=1)
        describe(backups=0)
        assert "gets no more backups" in project.type(deploy)
