"""The applications of `scripts/soak applications`, and how their clients write and read.

To add one, put its compose file into a directory of `projects/`, write two functions, and list them
in `APPLICATIONS`. The first stores a word, and may be repeated. The second returns any text that has
all stored words. Images come from scripts/build-test-image.
"""

import base64
import struct
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol


class Run(Protocol):
    """Runs a command in the container of a service, and returns what it prints."""

    def __call__(self, service: str, /, *command: str) -> str: ...


@dataclass(frozen=True)
class Application:
    """A directory of `projects/`, and its client.

    Attributes:
        images: the set of scripts/build-test-image that it needs.
        needs_its_container: Compose loses its data when it recreates the container.
    """

    name: str
    write: Callable[[Run, str], None]
    read: Callable[[Run], str]
    images: str = "applications"
    needs_its_container: bool = False


_WORDPRESS = """
import sys, urllib.parse, urllib.request, xmlrpc.client
site = xmlrpc.client.ServerProxy("http://wordpress/xmlrpc.php").wp
login = (0, "admin", "only-for-tests")
"""
_PUBLISH = """
form = dict(weblog_title="Blog", user_name=login[1], admin_email="admin@example.com", pw_weak=1)
form |= dict(admin_password=login[2], admin_password2=login[2])
installer = "http://wordpress/wp-admin/install.php?step=2"
urllib.request.urlopen(installer, urllib.parse.urlencode(form).encode()).read()
upload = site.uploadFile(*login, dict(name="a.txt", type="text/plain", bits=sys.argv[1].encode()))
site.newPost(*login, dict(post_title="File", post_content=upload["url"], post_status="publish"))
"""
_READ_UPLOADS = """
for post in site.getPosts(*login, dict(number=100)):
    if post["post_title"] == "File":
        print(urllib.request.urlopen(post["post_content"]).read().decode())
"""


def write_wordpress(run: Run, word: str) -> None:
    """Upload a file, and publish a post with its address; the first call installs the site."""
    run("wordpress", "python3", "-c", _WORDPRESS + _PUBLISH, word)


def read_wordpress(run: Run) -> str:
    return run("wordpress", "python3", "-c", _WORDPRESS + _READ_UPLOADS)


_NEW_QUEUE_S = 5.0
"""RabbitMQ 3 can lose a queue that was declared just before a crash, under Compose too."""

_RABBITMQ = """
import sys, pika
channel = pika.BlockingConnection().channel()
channel.queue_declare("orders", durable=True)
"""
_SEND = """
channel.confirm_delivery()
channel.basic_publish("", "orders", sys.argv[1], pika.BasicProperties(delivery_mode=2))
"""
_RECEIVE = """
while body := channel.basic_get("orders")[2]:
    print(body.decode())
channel.connection.close()
"""


def write_rabbitmq(run: Run, word: str) -> None:
    run("mq", "python3", "-c", _RABBITMQ + _SEND, word)
    time.sleep(_NEW_QUEUE_S)


def read_rabbitmq(run: Run) -> str:
    """Read the messages without acknowledging them, so they return to their queue."""
    return run("mq", "python3", "-c", _RABBITMQ + _RECEIVE)


def write_etcd(run: Run, word: str) -> None:
    run("etcd1", "etcdctl", "--endpoints", "etcd2:2379", "put", f"orders/{word}", "")


def read_etcd(run: Run) -> str:
    run("etcd2", "etcdctl", "endpoint", "health", "--cluster")
    return run("etcd2", "etcdctl", "--endpoints", "etcd3:2379", "get", "--prefix", "orders/")


_MONGODB = """
import sys, pymongo
url = "mongodb://mongo1,mongo2,mongo3/?replicaSet=rs0&w=3&journal=true&wTimeoutMS=20000"
orders = pymongo.MongoClient(url).shop.orders
"""


def write_mongodb(run: Run, word: str) -> None:
    """Write to all three members."""
    run("mongo1", "python3", "-c", _MONGODB + "orders.insert_one({'word': sys.argv[1]})", word)


def read_mongodb(run: Run) -> str:
    return run("mongo2", "python3", "-c", _MONGODB + "print(orders.distinct('word'))")


_REMOTE_WRITE = """
import base64, sys, urllib.request
urllib.request.urlopen("http://prometheus:9090/api/v1/write", base64.b64decode(sys.argv[1]))
"""


def write_prometheus(run: Run, word: str) -> None:
    request = base64.b64encode(_remote_write_request({"__name__": "orders", "word": word}))
    run("prometheus", "python3", "-c", _REMOTE_WRITE, request.decode())


def read_prometheus(run: Run) -> str:
    query = "last_over_time(orders[1d])"
    return run("prometheus", "promtool", "query", "instant", "http://prometheus:9090", query)


def _remote_write_request(labels: dict[str, str]) -> bytes:
    """Return one sample as a short protocol buffer, in a Snappy block with a single literal."""

    def field(number: int, content: bytes) -> bytes:
        return bytes([number << 3 | 2, len(content)]) + content

    now_ms = time.time_ns() // 1_000_000
    varint = bytes([*(now_ms >> shift & 0x7F | 0x80 for shift in range(0, 35, 7)), now_ms >> 35])
    sample = field(2, b"\x09" + struct.pack("<d", 1) + b"\x10" + varint)
    pairs = (field(1, name.encode()) + field(2, value.encode()) for name, value in labels.items())
    message = field(1, b"".join(field(1, pair) for pair in pairs) + sample)
    return bytes([len(message), 0xF0, len(message) - 1]) + message


def write_mosquitto(run: Run, word: str) -> None:
    """Publish a retained message, and wait until it is saved: the broker acknowledges it sooner."""
    options = ("-h", "mosquitto", "-q", "1", "--retain")
    run("mosquitto", "mosquitto_pub", *options, "-t", f"orders/{word}", "-m", word)
    run("mosquitto", "grep", "-q", word, "/mosquitto/data/mosquitto.db")


def read_mosquitto(run: Run) -> str:
    """Listen for some seconds, after which the client ends with 27."""
    return run(
        "mosquitto", "sh", "-c", "mosquitto_sub -h mosquitto -t 'orders/#' -W 3; [ $? = 27 ]"
    )


def write_sqlite(run: Run, word: str) -> None:
    run("app", "wget", "-qO-", "--post-data=", f"http://127.0.0.1:8000/{word}")


def read_sqlite(run: Run) -> str:
    return run("app", "wget", "-qO-", "http://127.0.0.1:8000/")


APPLICATIONS = {
    application.name: application
    for application in (
        Application("wordpress", write_wordpress, read_wordpress, images="wordpress"),
        Application("rabbitmq", write_rabbitmq, read_rabbitmq, needs_its_container=True),
        Application("etcd", write_etcd, read_etcd),
        Application("mongodb", write_mongodb, read_mongodb, images="mongodb"),
        Application("prometheus", write_prometheus, read_prometheus, images="prometheus"),
        Application("mosquitto", write_mosquitto, read_mosquitto),
        Application("sqlite", write_sqlite, read_sqlite, needs_its_container=True),
    )
}
