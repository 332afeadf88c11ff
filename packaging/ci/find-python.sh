#!/bin/bash
# Prints the path of a Python on this machine with which install.sh can install the client.
# If there is none, it prints nothing.
set -euo pipefail

# Debian and Ubuntu ship `ensurepip` separately. Without it, a pip that has --python will do.
is_usable() {
    "$1" -I -c 'import ssl, sys, venv; sys.exit(sys.version_info < (3, 15))' &&
        { "$1" -I -c 'from ensurepip import version' || [[ $("$1" -m pip --help) == *--python\ * ]]; }
}

# `python3` is last, as it may be so new that the locked libraries have no wheels for it.
for name in python3.15 python3; do
    python=$(command -v "$name") || continue
    if is_usable "$python" >/dev/null 2>&1; then
        echo "$python"
        break
    fi
done
