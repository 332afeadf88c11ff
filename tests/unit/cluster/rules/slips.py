"""Compose files with one slip each, and the key at which it is told.

The line of a slip ends with ``#!``. Most texts are the further keys of a service ``web``; a line
``--`` begins what stands at the top level.
"""

from typing import NamedTuple


class Slip(NamedTuple):
    key: str
    words: str  # a part of the message
    text: str

    @property
    def file(self) -> str:
        service, _, top = self.text.partition("--\n")
        lines = "".join(f"    {line}\n" for line in service.splitlines())
        image = "" if service.startswith("image:") else "    image: i\n"
        return f"services:\n  web:\n{image}{lines}{top}\n"

    @property
    def line(self) -> int:
        marked = (n for n, line in enumerate(self.file.splitlines(), 1) if line.endswith("#!"))
        return next(marked, 2)  # else that of the service


def web(key: str, words: str, text: str) -> Slip:
    return Slip(f"services.web.{key}", words, text)


def deploy(key: str, words: str, text: str) -> Slip:
    lines = "".join(f"  {line}\n" for line in text.splitlines())
    return web(f"deploy.{key}", words, f"deploy:\n{lines}")


def network(key: str, words: str, text: str) -> Slip:
    top = f"networks:\n  back:\n    internal: false\n    {text}"
    return Slip(f"networks.back.{key}", words, f"networks: [back]\n--\n{top}")


def subnet(key: str, words: str, *configs: str) -> Slip:
    items = "".join(f"\n        - {config}" for config in configs)
    return network(f"ipam.config{key}", words, f"ipam:\n      config:{items} #!")


def volume(key: str, words: str, text: str) -> Slip:
    return Slip(
        f"volumes.data.{key}", words, f"volumes: [data:/d]\n--\nvolumes:\n  data:\n    {text}"
    )


def config(key: str, words: str, text: str) -> Slip:
    return Slip(f"configs.c.{key}", words, f"configs: [c]\n--\nconfigs:\n  c:\n    {text}")


FILES = "--\nconfigs: {z: {content: z}, a: {content: a}}\nsecrets: {s: {file: compose.yaml}}"
BACK = "--\nnetworks: {back: {ipam: {config: [{subnet: 10.5.0.0/24}]}}}"
HOST_PORT = "{target: 81, published: 81, mode: host"
RESERVED = "resources.reservations"

# fmt: off
BY_HAND = [
    ("not valid JSON", "{"),
    ("must be a JSON object", "[]"),
    ("expected `array`", '{"ports": 1}'),
    ("did you mean target?", '{"ports": [{"targt": 1}]}'),
    ("publishes no port", '{"ports": [{"target": 1, "host_ips": ["10.0.0.1"]}]}'),
    ("cannot depend on itself", '{"depends_on": {"shop_web": {}}}'),
    ("a step has no such setting", '{"pre_start": [{"template": {"Mode": 1}}]}'),
    ("exclude each other", '{"container": {"device_requests": [{"driver": "a", "count": 1, "device_ids": ["b"]}]}}'),
    ("is below -1", '{"container": {"device_requests": [{"driver": "a", "count": -2}]}}'),
    ("-1 is below 0", '{"container": {"blkio": {"device_read_bps": [{"path": "/a", "rate": -1}]}}}'),
]
"""Labels that a file can set in place of the client."""

REFUSED = [
    Slip("services.my..db", "digits, -, _ and single dots", "--\n  my..db: #!\n    image: i"),
    Slip(f"services.{'a' * 196}", "200 characters or fewer", f"--\n  {'a' * 196}: #!\n    image: i"),
    Slip("services.WEB", "another service is called shop_WEB", "--\n  WEB: #!\n    image: i"),
    Slip("services.web", "the limit is 1500000", f"environment: {{A: &a {'a' * 800_000}, B: *a}}"),
    Slip("services.web", "at most 65536 are allowed", f"annotations: {{a: {'a' * 70_000}}}"),
    web("image", "not a valid repository/tag", "image: shop/Web #!"),
    web("environment.FORMAT", "{{json …}} is unknown", "environment:\n  Z: z\n  FORMAT: '{{json .Task}}' #!\n  A: a"),
    web("environment.F", "for braces that begin no template", "environment:\n- Z=z\n- F={{.Task.Slot}}{{ #!"),
    web("environment.A", "NUL character", 'environment:\n  A: "hush\\0" #!'),
    web(r"labels.'a\nb'", "the key contains a line break", 'labels:\n  "a\\nb": c #!'),
    web(r"labels.'a\x00b'", "the key contains a NUL", 'labels:\n  "a\\0b": c #!'),
    web(r"environment.'a\nb'", "holds a line break", 'environment:\n  "a\\nb": c #!'),
    web("hostname", "at most 64", f"hostname: {'h' * 65} #!"),
    web("extra_hosts[1]", "is not an IP address", "extra_hosts:\n- a:10.0.0.1\n- db:database #!"),
    web("stop_signal", "invalid signal", "stop_signal: SIGTREM #!"),
    web("healthcheck.interval", "less than 1ms", "healthcheck:\n  test: 'true'\n  interval: 5us #!"),
    web("volumes[1].target", "must be an absolute path", "volumes:\n- /a:/a\n- /b:b/c #!"),
    web("volumes[0].source", "is not an absolute path", "volumes:\n- c:/data:/data #!"),
    web("environment.", "a variable without a name", "environment:\n- =a #!"),
    web("stop_grace_period", "a negative duration", "stop_grace_period: -1s #!"),
    web("volumes[0].target", "the container's root", "volumes:\n- /b:/ #!"),
    web("volumes[0].target", "one letter is read as a Windows", "volumes:\n- d:/data #!"),
    web("tmpfs[1]", "must be an absolute path", "volumes: [/a:/a]\ntmpfs:\n- /run\n- tmp #!"),
    web("volumes[0].type", "cluster volumes", "volumes:\n- {type: cluster, source: 'group:a', target: /a} #!"),
    web("volumes", "at most 1000", "volumes: #!\n" + "".join(f"- /a:/{n}\n" for n in range(1001))),
    web("configs[0].uid", "'www-data' is not a numeric", f"configs:\n- source: z\n  uid: www-data #!\n- a\n{FILES}"),
    web("secrets[0].mode", "is above 4294967295", f"secrets:\n- source: s\n  mode: 99999999999 #!\n{FILES}"),
    web("configs[0].target", "conflicting target", f"configs:\n- {{source: z, target: a}} #!\n- a\n{FILES}"),
    web("credential_spec", "for Windows only", f"credential_spec: {{config: a}} #!\n{FILES}"),
    web("mem_limit", "at least 4MiB, and a limit 6MiB", "mem_limit: 512 #!"),
    deploy(f"{RESERVED}.memory", "at least 4MiB", "resources:\n  reservations:\n    memory: 1m #!"),
    deploy("resources.limits.cpus", "at least 0.001", "resources:\n  limits:\n    cpus: 0.0001 #!"),
    deploy(f"{RESERVED}.generic_resources[0].discrete_resource_spec.value", "0 is below 1", "resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: a, value: 0}}]}} #!"),
    deploy(f"{RESERVED}.generic_resources[0].discrete_resource_spec", "it is required", "resources: {reservations: {generic_resources: [{discrete_resource_spec: {value: 1}}]}} #!"),
    deploy("replicas", "above 100000", "replicas: 100001 #!"),
    web("scale", "above 100000", "scale: 100001 #!"),
    deploy("placement.constraints[1]", "is invalid", "placement:\n  constraints:\n  - node.role==worker\n  - node.labels.a=='b' #!"),
    deploy("placement.constraints[0]", "expected one operator", "placement:\n  constraints:\n  - node.role=worker #!"),
    deploy("placement.preferences", "at most 32", "placement:\n  preferences: #!\n" + "".join(f"  - spread: node.labels.a{n}\n" for n in range(33))),
    deploy("placement.preferences[0].spread", "it is required", "placement:\n  preferences:\n  - spread: '' #!"),
    deploy("update_config.max_failure_ratio", "not between 0 and 1", "update_config:\n  max_failure_ratio: 30 #!"),
    deploy("endpoint_mode", "neither vip nor dnsrr", "endpoint_mode: dns #!"),
    web("ports[2].published", "duplicate published ports", "ports:\n- 90:90\n- 80:80\n- 80:8080 #!\n- 70:70"),
    web("ports[0].target", "0 is not a port number", "ports:\n- target: 0 #!"),
    web("ports[0]", "can't be used with dnsrr", "deploy: {endpoint_mode: dnsrr}\nports:\n- 80:80 #!"),
    web("ports[0].protocol", "sctp ports cannot", "ports:\n- 80:80/sctp #!"),
    web("ports[1]", "needs a published port", "ports:\n- 80:80\n- {target: 81, mode: host} #!"),
    web("ports[0].x-hide-client", "only to ports in mode ingress", f"ports:\n- {HOST_PORT}, x-hide-client: true}} #!"),
    web("ports[0].x-allow[1]", "is neither cluster", f"ports:\n- {HOST_PORT}, x-allow: [cluster, 'fe80::1%a b']}} #!"),
    web("ports[0].x-allow[0]", "write 10.0.0.0/8 or 10.0.0.1", f"ports:\n- {HOST_PORT}, x-allow: [10.0.0.1/8]}} #!"),
    web("ports[0].x-allow", "at most 100", f"ports:\n- {HOST_PORT}, x-allow: [{', '.join(f'10.0.0.{n}' for n in range(101))}]}} #!"),
    web("ports[0].host_ip", "17 addresses, at most 16", f"ports: [{', '.join(f'10.0.0.{n}:80:80' for n in range(17))}] #!"),
    web("ports[1]", "without the x-allow of its other entry", "ports:\n- {target: 81, published: 81, x-allow: cluster}\n- 82:81 #!"),
    web("ports[0].x-allow", "needs a published port", "ports:\n- {target: 81, mode: host, x-allow: cluster} #!"),
    web("ports[0].x-allow", "is for TCP and UDP", f"ports:\n- {HOST_PORT}, protocol: sctp, x-allow: cluster}} #!"),
    Slip("services.api.ports[0]", "in use by service 'shop_web'", "ports: [80:80]\n--\n  api:\n    image: i\n    ports:\n    - 80:81 #!"),
    web("network_mode", "published in mode ingress", "ports: [80:80]\nnetwork_mode: host #!"),
    web("networks.h", "cannot be combined", "networks:\n  default:\n  h: #!\n--\nnetworks: {h: {external: true, name: host}}"),
    web("networks.b", "is listed twice", "networks:\n  a:\n  b: #!\n--\nnetworks: {a: {name: n}, b: {external: true, name: n}}"),
    web("networks.back.ipv4_address", "is no IPv4 address", f"networks:\n  back:\n    ipv4_address: 10.5.0.300 #!\n{BACK}"),
    web("networks.back.ipv4_address", "is not in 10.5.0.0/24", f"networks:\n  back:\n    ipv4_address: 10.6.0.3 #!\n{BACK}"),
    web("networks.back.mac_address", "is not a MAC address", f"networks:\n  back:\n    mac_address: '02:42' #!\n{BACK}"),
    web("devices[0].source", "not an absolute path of a device", "devices:\n- nvidia.com/gpu=all #!"),
    web("devices[0].target", "not an absolute path", "devices:\n- {source: /dev/a, target: b} #!"),
    web("devices[0].permissions", "not made of r, w and m", "devices:\n- {source: /dev/a, target: /dev/a, permissions: x} #!"),
    web("device_cgroup_rules[0]", "is not like 'c 1:3 rwm'", "device_cgroup_rules:\n- c 1 #!"),
    web("mac_address", "is not a MAC address", "mac_address: '02:42' #!"),
    web("cpuset", "is not like '0-2,4'", "cpuset: all #!"),
    web("cpu_shares", "-1 is below 0", "cpu_shares: -1 #!"),
    web("mem_swappiness", "not from 0 to 100", "mem_swappiness: 101 #!"),
    web("blkio_config.weight", "not from 10 to 1000", "blkio_config:\n  weight: 5 #!"),
    deploy(f"{RESERVED}.devices[0]", "needs a driver or capabilities", "resources: {reservations: {devices: [{capabilities: []}]}} #!"),
    web("uts", "'private' is not one of host", "uts: private #!"),
    web("post_start[0].command", "names no program", "post_start:\n- command: [''] #!"),
    web("pre_stop[0].command", "names no program", "pre_stop:\n- command: '' #!"),
    web("pre_stop[0].environment", "is not a valid variable name", "pre_stop:\n- command: a\n  environment: {'a=b': c} #!"),
    web("pre_start[1].cpuset", "is not like", "pre_start:\n- command: a\n- command: b\n  cpuset: all #!"),
    web("pre_start[0].stop_signal", "invalid signal", "pre_start:\n- command: a\n  stop_signal: NO #!"),
    web("cpuset", "is not like", "cpuset: all #!\npre_start: [{command: a}]"),
    *(deploy("labels.com.stackyard.ext", words, f"labels:\n  com.stackyard.ext: '{label}' #!") for words, label in BY_HAND),
    web("pre_start[0].image", "not a valid repository/tag", "pre_start:\n- image: No Image #!"),
    volume("name", "use at most 255", "name: my data #!"),
    volume("driver_opts.device", "{{.Task.Solt}} is unknown", "driver_opts:\n      type: none\n      device: '/{{.Task.Solt}}' #!"),
    network("name", "already exists", "name: HOST #!"),
    network("driver", "overlay", "driver: weave #!"),
    network("ipam.driver", "the cluster allocates addresses", "ipam:\n      driver: dhcp #!"),
    network("driver_opts.com.docker.network.driver.mtu", "invalid MTU", "driver_opts:\n      com.docker.network.driver.mtu: 1k #!"),
    network("driver_opts.com.docker.network.bridge.host_binding_ipv4", "not an IP address", "driver_opts:\n      com.docker.network.bridge.host_binding_ipv4: localhost #!"),
    Slip("networks.b.name", "invalid network name", "--\n  api: {image: i, networks: [b]}\nnetworks:\n  b:\n    name: a b #!"),
    subnet("[0].subnet", "invalid subnet", "subnet: 172.28.0.0/33"),
    subnet("[0].subnet", "too small", "subnet: 172.28.0.0/30"),
    *(
        network(f"ipam.config{place}", words, f"enable_ipv6: true\n    ipam:\n      config: [{config}] #!")
        for place, words, config in (
            ("[1].subnet", "one IPv6 subnet", "{subnet: 'fd00::/64'}, {subnet: 'fd01::/64'}"),
            ("[0].subnet", "cannot be routed", "{subnet: 'fe80::/64'}"),
            ("[0].subnet", "at least a /112 is needed", "{subnet: 'fd00::/120'}, {subnet: 10.1.0.0/16}"),
        )
    ),
    network("driver_opts.com.docker.network.driver.mtu", "from 1280 to", "enable_ipv6: true\n    driver_opts:\n      com.docker.network.driver.mtu: 1200 #!"),
    subnet("[1].subnet", "one IPv4 subnet", "subnet: 172.28.0.0/24", "subnet: 172.29.0.0/24"),
    subnet("[0]", "required with a gateway", "gateway: 172.28.0.1"),
    subnet("[0].gateway", "is not in the subnet", "{subnet: 172.28.0.0/24, gateway: 172.29.0.1}"),
    subnet("[0].ip_range", "does not appear to be", "{subnet: 172.28.0.0/24, ip_range: 172.28.0.5-9}"),
    Slip("networks.b.ipam.config[0].subnet", "overlaps 10.5.0.0/16 of network shop_a", "networks: [a, b]\n--\nnetworks:\n  a: {ipam: {config: [{subnet: 10.5.0.0/16}]}}\n  b: {ipam: {config: [{subnet: 10.5.1.0/24}]}} #!"),
    Slip("secrets.s.file", "is empty", "secrets: [s]\n--\nsecrets:\n  s:\n    file: empty #!"),
    Slip("secrets.s.driver", "secrets of plugins", "secrets: [s]\n--\nsecrets:\n  s:\n    driver: vault #!"),
    config("name", "only 255 [a-zA-Z0-9-_.]", "content: a\n    name: conf_ #!"),
    config("template_driver", "use golang", "content: a\n    template_driver: jinja #!"),
    config("content", "in UTF-16", 'template_driver: golang\n    content: "{\\0{\\0" #!'),
    config("content", "{{.A}} is unknown", "template_driver: golang\n    content: '{{.A}}' #!"),
    web("x-stack.http", "'*' only as in", 'x-stack: {http: "*.com"} #!'),
    web("x-stack.http[1]", "is there twice", "x-stack: {http: [a.test, A.test.]} #!"),
    web("x-stack.http[0]", "'*' only", "x-stack:\n  http:\n  - a.test, b*.test #!\n  - c.test"),
    web("x-stack.http", "virtual address", "x-stack: {http: a.test} #!\nnetwork_mode: host"),
    web("x-stack.schedule", "is not a valid schedule: bad hour", 'x-stack: {schedule: "0 25 * * *"} #!'),
    web("x-stack.time_limit", "add x-stack.schedule", "x-stack: {time_limit: 1h} #!"),
    web("x-stack.time_limit", "between 1s and 366d", "x-stack:\n  schedule: '@daily'\n  time_limit: 5ms #!"),
    volume("x-stack.backups", "9 is not between", "x-stack:\n      every: 1h\n      backups: 9 #!"),
    volume("x-stack.backups", "9 is not between", "x-stack:\n      every: 1h\n      backups: 9 #!"),
    volume("x-stack.verify_at", "is not a valid schedule", "x-stack:\n      backups: 1\n      verify_at: soon #!"),
    volume("x-stack.every", "1s is not between", "x-stack: {backups: 1, every: 1s} #!"),
    volume("x-stack", "scratch volume has no data", "x-stack: {backups: 1, scratch: true} #!"),
    volume("x-stack", "a fixed name", "x-stack: {backups: 1} #!\n    name: 'd-{{.Node.ID}}'"),
    volume("x-stack", "own driver or device", "x-stack: {backups: 1} #!\n    driver: far"),
    Slip("volumes.data.x-stack", "on each node", "volumes: [data:/d]\ndeploy: {mode: global}\n--\nvolumes:\n  data:\n    x-stack: {backups: 1} #!"),
    volume("x-stack.shared", "one name for all tasks", "x-stack: {shared: true} #!\n    name: 'd-{{.Task.Slot}}'"),
    volume("x-stack.shared", "own driver or device", "x-stack: {shared: true} #!\n    driver: far"),
    Slip("volumes.data.x-stack.shared", "is global", "volumes: [data:/d]\ndeploy: {mode: global}\n--\nvolumes:\n  data:\n    x-stack: {shared: true} #!"),
    Slip("volumes.data.x-stack.shared", "max_replicas_per_node: 1 does not", "volumes: [data:/d]\ndeploy: {replicas: 2, placement: {max_replicas_per_node: 1}}\n--\nvolumes:\n  data:\n    x-stack: {shared: true} #!"),
    Slip("volumes.data.x-stack.shared", "mode: host of port 81", "volumes: [data:/d]\nscale: 2\nports: [{target: 80, published: 81, mode: host}]\n--\nvolumes:\n  data:\n    x-stack: {shared: true} #!"),
    Slip("services.web.deploy.labels.com.stackyard.same-paths", "a JSON list of paths", "deploy: {labels: {com.stackyard.same-paths: /srv}} #!"),
    Slip("volumes.data.x-stack", "no fixed slot", "volumes: [data:/d]\ndeploy: {mode: replicated-job}\n--\nvolumes:\n  data:\n    x-stack: {backups: 1} #!\n    name: 'd{{.Task.Slot}}'"),
]
"""What managers have refused for as long as they know the key."""

FAILING = [
    web("configs[0].target", "a bind mount is at '/etc/a' already", f"volumes: [/tmp:/etc/a]\nconfigs:\n- {{source: a, target: /etc/a}} #!\n{FILES}"),
    web("configs[0].target", "a secret is at '/run/secrets/s' already", f"secrets: [s]\nconfigs:\n- {{source: a, target: /run/secrets/s}} #!\n{FILES}"),
    web("ulimits.nofile", "soft limit 2048 of nofile is above", "ulimits:\n  nproc: 5000\n  nofile: {soft: 2048, hard: 1024} #!"),
    web("ulimits.nofile", "soft limit -1 of nofile is above", "ulimits:\n  nofile: {soft: -1, hard: 1024} #!"),
    web("ulimits.nofiles", "did you mean nofile?", "ulimits:\n  nofiles: 1024 #!"),
    web("cap_add[0]", "did you mean SYS_PTRACE?", "cap_add:\n- sys_trace #!\n- NET_ADMIN"),
    web("cap_drop[0]", "did you mean NET_RAW?", "cap_drop:\n- CAP_NETRAW #!"),
    web("working_dir", "not an absolute path", "working_dir: app #!"),
    web("sysctls.vm.max_map_count", "applies to the whole node", "sysctls:\n  net.core.somaxconn: 1024\n  vm.max_map_count: 262144 #!"),
    web("sysctls.net.core.somaxconn", "applies to the whole node", "network_mode: host\nsysctls:\n  net.core.somaxconn: 1024 #!"),
    web("security_opt[1]", "did you mean no-new-privileges?", "security_opt:\n- seccomp=unconfined\n- no-new-privilege:true #!"),
    web("security_opt", "JSON", "security_opt: ['seccomp={'] #!"),
    web("mem_limit", "at least 6MiB", "mem_limit: 5m #!"),
    web("memswap_limit", "memory and swap together", "mem_limit: 64m\nmemswap_limit: 32m #!"),
    web("memswap_limit", "memory and swap together", "memswap_limit: 32m #!"),
    web("cpus", "at least 0.01 CPUs", "cpus: 0.005 #!"),
    web("cpu_quota", "conflicts with a CPU limit", "cpus: 0.5\ncpu_quota: 50000 #!"),
    web("cpu_quota", "below 1000", "cpu_quota: 50 #!"),
    web("cpu_period", "not from 1000 to 1000000", "cpu_period: 100 #!"),
    web("isolation", "for Windows only", "isolation: hyperv #!"),
    web("credential_spec", "for Windows only", "credential_spec: {file: a.json} #!"),
    web("volumes[0].type", "type image are not supported", "volumes:\n- {type: image, source: i, target: /a} #!"),
    web("volumes[0].bind.propagation", "did you mean shared?", "volumes:\n- {type: bind, source: /tmp, target: /a, bind: {propagation: share}} #!"),
    web("volumes[0].volume.subpath", "not within the volume", "volumes:\n- {type: volume, source: data, target: /a, volume: {subpath: /b}} #!\n--\nvolumes: {data: }"),
    volume("driver_opts.opts", "has no option 'opts'", "driver_opts:\n      type: tmpfs\n      device: tmpfs\n      opts: size=1m #!"),
    volume("driver_opts", "needs type too", "driver_opts: {o: bind, device: /tmp} #!"),
    web("logging.options.max_size", "did you mean max-size?", "logging:\n  driver: json-file\n  options:\n    max_size: 1m #!"),
    web("logging.options.maxsize", "local has no option", "logging:\n  driver: local\n  options:\n    maxsize: 1m #!"),
    web("logging.options.max-size", "is not a size", "logging:\n  driver: json-file\n  options:\n    max-size: 10 megs #!"),
]
"""What earlier releases have accepted, although no task could start with it."""

NOT_LOADED = {
    "image reference must be provided": "image: '' #!",
    "is not one of bind, volume, tmpfs": "volumes: [{type: disk, target: /a}] #!",
    "_of_mounts: (yield Problem(f'{place}.Target', 'it is required'": "volumes: [{type: tmpfs, target: ''}] #!",
    "duplicate mount point": "volumes: [/a:/b]\ntmpfs: [/b] #!",
    "{value} is below 0": "healthcheck: {retries: -1} #!",
    "is below -1, which is no limit": "pids_limit: -2 #!",
    "is not from -1000 to 1000": "oom_score_adj: 1001 #!",
    "Jobs may not have": "deploy: {mode: global-job, update_config: {delay: 1s}} #!",
    "{port.published_port} is not a port number": "ports: [70000:80] #!",
}
"""Words of refusals, and a file for each that the loader cannot translate, as it has the slip."""
# fmt: on
