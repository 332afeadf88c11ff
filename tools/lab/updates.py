"""Offers updates to a host, in a repository that replaces its sources of packages."""

import shlex

_PUBLISH = """
name=$1 version=$2
mkdir -p /root/updates /root/package/DEBIAN; cd /root/updates
printf '%s\\n' "Package: $name" "Version: $version" 'Architecture: all' 'Maintainer: lab' \\
    'Description: an update' >/root/package/DEBIAN/control
printf '#!/bin/sh\\n%s\\n' "$3" >/root/package/DEBIAN/postinst
chmod +x /root/package/DEBIAN/postinst
file=${name}_$version.deb
dpkg-deb --build /root/package $file
dpkg-deb --field $file >>Packages
printf 'Filename: ./%s\\nSize: %s\\nSHA256: %.64s\\n\\n' $file $(stat -c %s $file) \\
    "$(sha256sum $file)" >>Packages
echo 'deb [trusted=yes] copy:/root/updates ./' >/etc/apt/sources.list
"""


def publishing(name: str, version: str, script: str = "") -> str:
    """Return the script that offers /root/updates/NAME_VERSION.deb, whose setup runs `script`."""
    return f"set -- {shlex.join((name, version, script))}{_PUBLISH}"
