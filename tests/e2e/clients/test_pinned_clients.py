"""A pipeline that has pinned the last release's client does not end backups and domains in silence."""

from tools.lab.cluster import Cluster, lean
from tools.lab.programs import released_client
from tools.workloads.checkouts import AT_ONCE, Checkout
from tools.workloads.deploying_machines import laptop

OVERRIDE = """
x-stack: {volumes: {backups: 1}}
services:
  web: {x-stack: {http: "pinned.example.com:80"}}
"""
CAREFUL = "--atomic --strict --protect-data"
NO_DOMAIN = "--accept pinned.example.com"


def test_the_last_releases_client_keeps_backups_and_domains_unless_told(cluster: Cluster) -> None:
    def deploy(options: str, code: int = 0) -> str:
        return project.type(f"{released_client()} deploy {AT_ONCE} {options}", code=code)

    with laptop(cluster) as machine:
        project = Checkout(machine, "pinned")
        web = {
            "image": lean()["image"],
            "command": "busybox httpd -f -p 80",
            "stop_signal": "SIGKILL",
        }
        services = {"web": web, "db": {**lean(), "volumes": ["data:/data"]}}
        project.describe(services, volumes={"data": {}})
        project.write({"compose.stackyard.yaml": OVERRIDE})
        project.deploy()

        with cluster.unchanged("pinned_web", "pinned_db"):
            deploy(CAREFUL)
            said = deploy("-c compose.yaml", code=1)
            assert "--accept pinned_data" not in said, "the default backups would take over"
            assert NO_DOMAIN in said

        project.write({"compose.stackyard.yaml": OVERRIDE.replace("backups: 1", "backups: 0")})
        deploy(CAREFUL)
