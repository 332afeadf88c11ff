"""Which directories of a host count as shared with other nodes."""

from cluster.executor.disks import network_mounts, read_network_mounts

TABLE = r"""nas:/roots/h1 / nfs4 rw 0 0
/dev/vdb /srv ext4 rw 0 0
systemd-1 /mnt/my\040files autofs rw 0 0
nas:/files /mnt/my\040files nfs4 rw 0 0
nas:/old /mnt/covered nfs rw 0 0
/dev/vdc /mnt/covered xfs rw 0 0
h1:/gv0 /mnt/gluster fuse.glusterfs rw 0 0
:/export /var/lib/docker/volumes/shop_files/_data nfs rw 0 0
"""


def test_only_shares_that_the_host_has_mounted_count() -> None:
    assert network_mounts(TABLE) == ("/mnt/gluster", "/mnt/my files")


def test_the_kernels_own_table_can_be_read() -> None:
    assert not {"/", "/proc"} & set(read_network_mounts())
