#!/bin/sh
# Installs or updates one node as a service of systemd. Needs Python 3.11 or newer with venv; PYTHON names another one.
# A running node is restarted only if something has changed, and only while the cluster is healthy.
set -eu
umask 022

fail() { echo "error: $*" >&2; exit 1; }

[ $# = 2 ] || fail "usage: sudo $0 NODE_ID WHEEL_OR_CLONE"
here=$(cd "$(dirname "$0")" && pwd)
settings=$here/node-$1.toml
[ -f "$settings" ] || fail "$settings is missing"
[ -e "$2" ] || fail "$2 is missing; name a wheel or a clone of Logeion"
[ "$(id -u)" = 0 ] || fail "run this as root"
source=$(realpath "$2")
python=${PYTHON:-python3}
"$python" -c 'import sys, ensurepip; sys.exit(sys.version_info < (3, 11))' ||
    fail "$python is not Python 3.11 or newer with venv; on Debian: apt-get install python3-venv"
if [ -e /etc/logeion/cluster.secret ] && ! cmp -s "$here/cluster.secret" /etc/logeion/cluster.secret; then
    fail "/etc/logeion/cluster.secret is another secret; use the folder that installed this cluster"
fi
if [ -e /var/lib/logeion/meta.properties ] && ! grep -qx "node.id=$1" /var/lib/logeion/meta.properties; then
    fail "/var/lib/logeion holds the data of another node than $1"
fi

if [ -d "$source" ]; then
    build=$(mktemp -d)
    trap 'rm -rf "$build"' EXIT
    "$python" -m venv "$build"
    # With a fixed date, the same code gives the same wheel.
    SOURCE_DATE_EPOCH=315532800 "$build/bin/pip" wheel --quiet --no-deps --wheel-dir "$build" "$source"
    source=$(echo "$build"/logeion-*.whl)
fi

# Each wheel has an environment of its own, so the files of a running node never change.
release=/opt/logeion/$(sha256sum < "$source" | cut -c 1-12)
if [ ! -e "$release/complete" ]; then
    "$python" -m venv --clear "$release"
    "$release/bin/pip" install --quiet "$source"
    touch "$release/complete"
fi
"$release/bin/logeion" config show --config "$settings" > /dev/null

wait_for_health() {
    for _ in $(seq 300); do [ -s /run/logeion/ready ] || sleep 1; done
    [ -s /run/logeion/ready ] || return 1
    set -- -b "$(head -n 1 /run/logeion/ready)"
    [ ! -e /etc/logeion/client.properties ] || set -- --profile /etc/logeion/client.properties
    "$release/bin/logeion" cluster health --wait 300 "$@"
}

running=false
if systemctl is-active --quiet logeion; then
    running=true
    if [ "$(readlink /opt/logeion/current)" = "$release" ] && cmp -s "$settings" /etc/logeion/node.toml &&
        cmp -s "$here/logeion.service" /etc/systemd/system/logeion.service; then
        echo "node $1 is unchanged"
        exit
    fi
    wait_for_health || fail "the cluster is not healthy; to update this node anyway, first: systemctl stop logeion"
    systemctl stop logeion
fi

id logeion > /dev/null 2>&1 || useradd --system --user-group --home-dir /var/lib/logeion --shell /bin/false logeion
install -D -m 644 "$settings" /etc/logeion/node.toml
install -m 600 -o logeion "$here/cluster.secret" /etc/logeion/cluster.secret
install -m 644 "$here/logeion.service" /etc/systemd/system/logeion.service
ln -sfn "$release" /opt/logeion/current
ln -sf /opt/logeion/current/bin/logeion /usr/local/bin/logeion
systemctl daemon-reload
systemctl enable --quiet --now logeion
if $running; then
    wait_for_health || fail "the cluster is not healthy after the restart; see: journalctl -u logeion"
fi
echo "node $1 is started"
