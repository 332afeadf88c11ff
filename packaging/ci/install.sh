#!/bin/bash
# Installs the client of this copy of the repository as .client/stackyard in it, for deploy.sh.
# It needs Python 3.11 or newer, and PyPI.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
client=$root/.client
unset STACK_TOKEN

if [ ! -x "$client/stackyard" ]; then
    "${STACKYARD_PYTHON:-python3}" -m venv "$client/venv"
    install=("$client/venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile --no-deps)
    "${install[@]}" --require-hashes --requirement "$root/requirements.lock"
    "${install[@]}" "$root"
    ln -sf venv/bin/stackyard "$client/stackyard"
fi
# Later steps get only this program, and keep their own `python` and `stack`.
echo "$client" >>"${GITHUB_PATH:-/dev/null}"
"$client/stackyard" --version
