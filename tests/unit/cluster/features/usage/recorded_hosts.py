"""Files of ``/proc`` and ``/sys`` as kernels with control groups 1 and 2 have them.

Each host runs one container with process 4711, of 64 MiB at most, in a network of its own.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

PID: Final = 4711
UPTIME_S: Final = 4295.56
CONTAINER: Final = "3f5e0c8a4b7d91e2f60a1c3b5d7e9f0a2b4c6d8e0f1a3b5c7d9e1f2a4b6c8d0e"

_DEVICES: Final = """\
Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    lo: 2530199442 3529675    0    0    0     0          0         0 2530199442 3529675    0    0    0     0       0          0
"""

_HOST: Final = {
    "proc/loadavg": "45.54 32.40 24.69 12/402 13643\n",
    "proc/meminfo": """\
MemTotal:       24683724 kB
MemFree:        20314108 kB
MemAvailable:   21733588 kB
""",
    "proc/stat": """\
cpu  494127 141569 157194 35541 1414 0 7809 20938 0 1
cpu0 249598 68747 75738 21478 487 0 2739 10505 0 0
cpu1 244528 72821 81456 14062 927 0 5069 10433 0 0
intr 1 2 3
""",
    "proc/self/net/dev": f"""\
{_DEVICES}\
  ifb0:       0       0    0    0    0     0          0         0        0       0    0    0    0     0       0          0
  eth0: 1338936904   39019    0    0    0     0          0         0  2091968   23583    0    0    0     0       0          0
vethf3a: 5000       5    0    0    0     0          0         0     6000       6    0    0    0     0       0          0
""",
    f"proc/{PID}/stat": f"{PID} (a) b (c) S 1 1 1 0 -1 4194560 257899 43739411 0 25930 727 847 2 4 10"
    " -10 47 0 419556 75268096 5722 18446744073709551615 1 1 0 0 0\n",
    f"proc/{PID}/net/dev": f"""\
{_DEVICES}\
  eth0:    6204      16    0    0    0     0          0         0     5252       6    0    0    0     0       0          0
  eth1:     100       1    0    0    0     0          0         0       50       2    0    0    0     0       0          0
""",
}

_LINKS: Final = {"proc/self/ns/net": "net:[4026531840]", f"proc/{PID}/ns/net": "net:[4026532281]"}

VERSION_1: Final = _HOST | {
    "proc/self/mountinfo": """\
32 23 0:29 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755
33 32 0:30 / /sys/fs/cgroup/cpu,cpuacct rw,relatime - cgroup cgroup rw,cpu,cpuacct
36 32 0:33 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
39 32 0:36 / /sys/fs/cgroup/blkio rw,relatime - cgroup cgroup rw,blkio
40 32 0:37 / /sys/fs/cgroup/pids rw,relatime - cgroup cgroup rw,pids
41 32 0:38 / /sys/fs/cgroup/systemd rw,relatime - cgroup cgroup rw,name=systemd
42 32 0:39 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw
""",
    f"proc/{PID}/cgroup": f"""\
9:name=systemd:/docker/{CONTAINER}
8:pids:/docker/{CONTAINER}
7:blkio:/docker/{CONTAINER}
4:memory:/docker/{CONTAINER}
2:cpu,cpuacct:/docker/{CONTAINER}
0::/
""",
    f"sys/fs/cgroup/cpu,cpuacct/docker/{CONTAINER}/cpuacct.usage": "8023799504453\n",
    f"sys/fs/cgroup/cpu,cpuacct/docker/{CONTAINER}/cpuacct.stat": "user 637029\nsystem 165350\n",
    f"sys/fs/cgroup/memory/docker/{CONTAINER}/memory.usage_in_bytes": "468623360\n",
    f"sys/fs/cgroup/memory/docker/{CONTAINER}/memory.stat": """\
cache 0
rss 0
inactive_file 0
hierarchical_memory_limit 67108864
hierarchical_memsw_limit 9223372036854771712
total_cache 31641600
total_rss 420405248
total_rss_huge 385875968
total_inactive_anon 420372480
total_active_anon 24576
total_inactive_file 18800640
total_active_file 12840960
total_unevictable 0
""",
    f"sys/fs/cgroup/blkio/docker/{CONTAINER}/blkio.throttle.io_service_bytes_recursive": """\
254:0 Read 4096
254:0 Write 8192
254:0 Sync 12288
254:0 Async 0
254:0 Discard 0
254:0 Total 12288
8:0 Read 1000
8:0 Write 0
8:0 Total 1000
Total 13288
""",
    f"sys/fs/cgroup/blkio/docker/{CONTAINER}/blkio.throttle.io_serviced_recursive": """\
254:0 Read 1
254:0 Write 2
254:0 Total 3
Total 3
""",
    f"sys/fs/cgroup/pids/docker/{CONTAINER}/pids.current": "3\n",
}
"""A host with a hierarchy for each controller, and an empty one of version 2 beside them."""


_SCOPE: Final = f"sys/fs/cgroup/system.slice/docker-{CONTAINER}.scope"

VERSION_2: Final = _HOST | {
    "proc/self/mountinfo": "19 26 0:26 / /sys/fs/cgroup rw,nosuid,nodev,noexec,relatime"
    " - cgroup2 cgroup2 rw,nsdelegate,memory_recursiveprot\n",
    f"proc/{PID}/cgroup": f"0::/system.slice/docker-{CONTAINER}.scope\n",
    f"{_SCOPE}/cpu.stat": """\
usage_usec 6280000
user_usec 5970000
system_usec 310000
nr_periods 124
nr_throttled 120
throttled_usec 4630000
nr_bursts 0
burst_usec 0
""",
    f"{_SCOPE}/memory.current": "21938176\n",
    f"{_SCOPE}/memory.max": "67108864\n",
    f"{_SCOPE}/memory.stat": """\
anon 8224768
file 12849152
kernel 864256
kernel_stack 49152
pagetables 86016
sec_pagetables 0
percpu 0
sock 0
vmalloc 0
shmem 0
zswap 0
zswapped 0
file_mapped 0
file_dirty 8192
file_writeback 0
swapcached 0
inactive_anon 8216576
active_anon 8192
inactive_file 10752000
active_file 2097152
unevictable 0
slab_reclaimable 180088
slab_unreclaimable 542784
slab 722872
workingset_refault_anon 0
workingset_refault_file 0
workingset_activate_anon 0
workingset_activate_file 0
workingset_restore_anon 0
workingset_restore_file 0
workingset_nodereclaim 0
pgscan 0
pgsteal 0
pgscan_kswapd 0
pgscan_direct 0
pgsteal_kswapd 0
pgsteal_direct 0
pgfault 7136
pgmajfault 1
pgrefill 0
pgactivate 520
pgdeactivate 3
pglazyfree 0
pglazyfreed 0
zswpin 0
zswpout 0
""",
    f"{_SCOPE}/io.stat": """\
7:0 rbytes=2099200 wbytes=2097152 rios=18 wios=2 dbytes=0 dios=0
98:0 rbytes=10489856 wbytes=8388608 rios=163 wios=66 dbytes=0 dios=0
8:0 \n""",
    f"{_SCOPE}/pids.current": "3\n",
}
"""A host with one hierarchy, where systemd makes the containers' groups.

The files of the group are from Debian 12 with user-mode Linux 6.1 and Docker 20.10. Its container
used half a processor, held 8 MB, and wrote and read files on a disk and on a loop device. Only the
last line of ``io.stat`` is added: older kernels name devices without transfers.
"""


def write_host(root: Path, files: Mapping[str, str]) -> None:
    """Write the files of a host below a directory."""
    for name, content in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)
    for name, target in _LINKS.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.symlink_to(target)
