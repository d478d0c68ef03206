#!/bin/sh
# Sends one node's files and the wheel to its host by ssh, and runs the installer there.
# The host gets no key of an authority or of another node.
set -eu

fail() { echo "error: $*" >&2; exit 1; }

[ $# = 2 ] || [ $# = 3 ] || fail "usage: $0 NODE_ID root@HOST [PYTHON_ON_THE_HOST]"
node=$1 target=$2 python=${3:-}
cd "$(dirname "$0")"
set -- logeion-*.whl
[ $# = 1 ] && [ -f "$1" ] ||
    fail "put exactly one wheel into $PWD: LOGEION_BUILD=compiled pip wheel --no-deps CLONE_OF_LOGEION"
set -- "$1" "node-$node.toml" install.sh logeion.service cluster.secret
[ ! -e "node-$node.files" ] || set -- "$@" "node-$node.files" $(cat "node-$node.files")
[ ! -e tiering.keys ] || set -- "$@" tiering.keys
for file; do
    [ -f "$file" ] && [ -r "$file" ] || fail "cannot read $PWD/$file"
done
tar -chf - "$@" | ssh -- "$target" "set -e; work=\$(mktemp -d); trap 'rm -rf \"\$work\"' EXIT; cd \"\$work\";
    tar -xof -; PYTHON='$python' sh install.sh '$node' logeion-*.whl"
