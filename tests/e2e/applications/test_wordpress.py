"""WordPress with MariaDB, protected by nothing but the block at the top of its compose file."""

import time
from collections.abc import Iterator
from functools import partial

import pytest
import yaml

from tools.applications.catalogue import write_wordpress
from tools.applications.installation import PROJECTS
from tools.lab.cluster import WORKERS, Cluster, wait_for
from tools.workloads.checkouts import Checkout
from tools.workloads.deploying_machines import laptop

pytestmark = pytest.mark.timeout(2400)

POWER_CUTS = 5
SQL = "mariadb -N -h 127.0.0.1 -uroot -ponly-for-tests wordpress -e"
FAULTY_START = """
echo '<?php (new mysqli("db", "root", "only-for-tests", "wordpress"))
    ->query("update wp_posts set post_content = 0");' > migrate.php
(until wget -q -O - http://127.0.0.1/migrate.php; do sleep 0.1; done) &
exec apache2 -DFOREGROUND
"""
UPLOADS = """
import uuid, xmlrpc.client
site = xmlrpc.client.ServerProxy("http://wordpress/xmlrpc.php").wp
login = (0, "admin", "only-for-tests")
for _ in range(1000):
    upload = site.uploadFile(*login, dict(name=f"{uuid.uuid4()}.txt", type="text/plain", bits=b"a"))
    site.newPost(*login, dict(post_title="File", post_content=upload["url"], post_status="publish"))
"""


@pytest.fixture
def blog(cluster: Cluster) -> Iterator[Checkout]:
    cluster.load_images("wordpress")
    with laptop(cluster) as machine:
        yield Checkout(machine, "blog")


def describe(blog: Checkout, block: dict[str, object], **wordpress: object) -> None:
    services = yaml.safe_load((PROJECTS / "wordpress/compose.yaml").read_text())["services"]
    services["wordpress"] |= {"volumes": ["./wp-content:/var/www/html/wp-content"], **wordpress}
    for service in services.values():
        service["deploy"] = {"placement": {"constraints": ["node.role == worker"]}}
        service["healthcheck"] |= {"interval": "3s"}
    blog.describe(services, volumes={"db_data": {}}, **{"x-stack": {"volumes": block}})


def run(blog: Checkout, service: str, *command: str, options: tuple[str, ...] = ()) -> str:
    [container] = blog.cluster.wait_running(f"blog_{service}", 1, limit_s=300)
    return blog.cluster.docker("exec", *options, container.id, *command, host=container.host).stdout


def posts(blog: Checkout) -> list[str]:
    query = "select post_content from wp_posts where post_title = 'File' and post_type = 'post'"
    return run(blog, "db", *SQL.split(), query).split()


@pytest.mark.variant(of="test_one_block_brings_back_all_storage_of_a_stack")
def test_a_release_that_damages_a_table_is_undone_with_all_posts(blog: Checkout) -> None:
    block = {"backups": 1, "every": "5m", "before_deploy": True}
    describe(blog, block)
    blog.deploy()
    for number in range(9):
        write_wordpress(partial(run, blog), f"order{number}")
    written = posts(blog)
    assert len(written) == 9
    for host in WORKERS:
        blog.cluster.lab.engine(host, "POST", "/images/stackyard/wordpress:1/tag?repo=blog&tag=2")
    describe(blog, block, image="blog:2", command=["sh", "-ec", FAULTY_START])
    blog.deploy()
    assert set(posts(blog)) == {"0"}
    blog.type("stack rollback blog --with-data")
    assert posts(blog) == written
    blog.type("stack backup run blog_db_data")
    assert "its service is healthy" in blog.type("stack backup verify blog_db_data")
    assert "does not work without blog_db" in blog.type("stack backup verify blog_dir-wp-content")


@pytest.mark.variant(of="test_one_block_brings_back_all_storage_of_a_stack")
def test_no_post_lacks_its_file_after_power_cuts_under_uploads(blog: Checkout) -> None:
    cluster = blog.cluster
    describe(blog, {"backups": 1, "every": "10s", "before_deploy": True, "failover_after": "15s"})
    blog.deploy()
    write_wordpress(partial(run, blog), "first")
    kept = 1
    for cut in range(POWER_CUTS):
        [host] = {blog.container(service).host for service in ("db", "wordpress")}
        run(blog, "wordpress", "python3", "-c", UPLOADS, options=("--detach",))
        wait_for("uploads", lambda kept=kept: len(posts(blog)) > kept, pause_s=1)
        blog.type("stack backup run --keep 0 blog_db_data blog_dir-wp-content")
        time.sleep(8 + 2 * cut)  # so the cuts fall into different parts of the scheduled runs
        cluster.lab.poweroff(host)
        cluster.wait_for_node(host, "down")
        found = posts(blog)
        files = run(blog, "wordpress", "find", "wp-content", "-type", "f", "-size", "+0").split()
        print(f"cut {cut + 1}: {len(found)} posts")
        assert len(found) > kept
        assert {url.removeprefix("http://wordpress/") for url in found} <= set(files)
        kept = len(found)
        cluster.lab.poweron(host)
        cluster.wait_for_node(host, "ready")
