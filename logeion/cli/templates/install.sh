#!/bin/sh
# Installs or updates one node as a service of systemd. Needs Python 3.14 or newer with venv.
# PYTHON names it. The default is the first of python3, python3.15 and python3.14 that fits.
# A running node is restarted only if something has changed, and only while the cluster is healthy.
# If the node then ends, it gets its earlier release and settings back.
set -eu
umask 022

fail() { echo "error: $*" >&2; exit 1; }

[ $# = 2 ] || fail "usage: sudo $0 NODE_ID WHEEL_OR_CLONE"
here=$(cd "$(dirname "$0")" && pwd)
settings=$here/node-$1.toml
[ -f "$settings" ] || fail "$settings is missing"
[ -e "$2" ] || fail "$2 is missing; name a wheel or a clone of Logeion"
[ "$(id -u)" = 0 ] || fail "run this as root"
# A secured node has a list of further files for /etc/logeion.
files=
[ ! -e "$here/node-$1.files" ] || files=$(cat "$here/node-$1.files")
[ ! -e "$here/tiering.keys" ] || files="$files tiering.keys"
for file in $files; do
    [ -f "$here/$file" ] || fail "$here/$file is missing"
done
source=$(realpath "$2")

# Sets $python to this Python's own file, which stays the same when a link or a version manager's choice changes.
# If the Python does not fit, adds the reason to $unfit.
try_python() {
    if ! command -v "$1" > /dev/null; then
        reason="is not installed"
    elif ! "$1" -c 'import sys; sys.exit(sys.version_info < (3, 14))' 2> /dev/null; then
        reason="is too old or does not start ($("$1" -V 2>&1 | head -n 1))"
    elif ! python=$("$1" -c 'import ensurepip, os, sys; print(os.path.realpath(sys.executable))' 2> /dev/null); then
        reason="lacks venv (Debian and Ubuntu have it as a package of its own)"
    elif grep -qx ProtectHome=yes "$here/logeion.service" && echo "$python" | grep -Eq '^/(root|home)/'; then
        reason="is $python, and logeion.service hides /root and /home from the node"
    else
        return 0
    fi
    unfit="$unfit
  $1 $reason"
    return 1
}

unfit=
if [ -n "${PYTHON:-}" ]; then
    try_python "$PYTHON"
else
    try_python python3 || try_python python3.15 || try_python python3.14
fi || fail "Logeion needs Python 3.14 or newer with venv; nothing was changed$unfit
Install one for all users, and keep the Python of the installed release. Then run this again.
To name it: the third argument of push.sh, logeion_python in Ansible, or the variable PYTHON of install.sh."

if [ -e /etc/logeion/cluster.secret ] && ! cmp -s "$here/cluster.secret" /etc/logeion/cluster.secret; then
    fail "/etc/logeion/cluster.secret is another secret; use the folder that installed this cluster"
fi
if [ -e /var/lib/logeion/meta.properties ] && ! grep -qx "node.id=$1" /var/lib/logeion/meta.properties; then
    fail "/var/lib/logeion holds the data of another node than $1"
fi

work=$(mktemp -d)
staged=/etc/logeion.new
trap 'rm -rf "$work" $staged' EXIT
if [ -d "$source" ]; then
    build=$work/build
    "$python" -m venv "$build"
    # With a fixed date, the same code gives the same wheel. It is compiled below, if it is new.
    LOGEION_BUILD=plain SOURCE_DATE_EPOCH=315532800 \
        "$build/bin/pip" wheel --quiet --no-deps --wheel-dir "$build" "$source"
    source=$(echo "$build"/logeion-*.whl)
fi

# Each wheel has an environment of its own, so the files of a running node never change.
release=/opt/logeion/$(sha256sum < "$source" | cut -c 1-12)
extras=
# A schema registry needs the libraries of JSON Schema and Protobuf.
if grep -Eq '^[[:space:]]*(\[registry\]|registry[[:space:]]*[.=])' "$settings"; then
    release=$release-schemas
    extras=schemas
fi
if grep -Eq "^[^#]*[\"']s3://" "$settings"; then
    release=$release-s3
    extras=${extras:+$extras,}s3
fi
source=$source${extras:+[$extras]}
if [ ! -e "$release/complete" ]; then
    "$python" -m venv --clear "$release"
    "$release/bin/pip" install --quiet "$source"
    # Compiles if the wheel has no code for this host, the host has a compiler, and LOGEION_BUILD is not plain.
    nice "$release/bin/python" -I -m logeion.builds --fetch
    touch "$release/complete"
fi

unchanged() {
    cmp -s "$settings" /etc/logeion/node.toml && cmp -s "$here/logeion.service" $unit || return 1
    for file in $files; do
        # The node does not read the installer's profile.
        [ "$file" = client.properties ] || cmp -s "$here/$file" "/etc/logeion/$file" || return 1
    done
}

# Copies the listed files from the first folder into the second one.
put() {
    for file in $files; do
        case $file in
            *.properties) mode=600 ;;
            certs/*ca.pem) mode=644 ;;
            *) mode=640 ;;
        esac
        [ ! -e "$1/$file" ] || install -D -m $mode -g logeion "$1/$file" "$2/$file"
    done
}

unit=/etc/systemd/system/logeion.service
earlier=$(readlink /opt/logeion/current || true)
running=false
if systemctl is-active --quiet logeion; then
    running=true
    if [ "$earlier" = "$release" ] && unchanged; then
        case $files in *client.properties*) files=client.properties; put "$here" /etc/logeion ;; esac
        echo "node $1 is unchanged"
        exit
    fi
fi

# The check runs as the service does: with its user, and without root's environment. It runs in a copy of the service's
# folder, because a running node would read changed files at once.
check() (
    cd $staged
    setpriv --reuid logeion --regid "$(id -g logeion)" --init-groups \
        env -i LANG=C.UTF-8 "$release/bin/logeion" serve --check --config node.toml
)

# Arguments: the release, the settings, the unit, and the folder of the listed files.
start() {
    systemctl stop logeion 2> /dev/null || ! systemctl is-active --quiet logeion || fail "the node does not stop"
    install -m 644 "$2" /etc/logeion/node.toml
    install -m 644 "$3" $unit
    put "$4" /etc/logeion
    ln -sfn "$1" /opt/logeion/current
    ln -sf /opt/logeion/current/bin/logeion /usr/local/bin/logeion
    systemctl daemon-reload
    systemctl enable --quiet logeion
    systemctl start logeion || echo "systemd cannot start the node" >&2
}

# Watches the node for the given number of seconds, or until it is ready. Fails as soon as the node has ended.
survives() {
    pid=$(systemctl show logeion --value -p MainPID)
    for _ in $(seq "$1"); do
        systemctl is-active --quiet logeion && [ "$(systemctl show logeion --value -p MainPID)" = "$pid" ] || return 1
        [ ! -s /run/logeion/ready ] || return 0
        sleep 1
    done
}

wait_for_health() {
    echo "waiting for a healthy cluster"
    survives 300 && [ -s /run/logeion/ready ] || return 1
    set -- -b "$(head -n 1 /run/logeion/ready)"
    [ ! -e /etc/logeion/client.properties ] || set -- --profile /etc/logeion/client.properties
    "$release/bin/logeion" cluster health --wait 300 "$@"
}

id logeion > /dev/null 2>&1 || useradd --system --user-group --home-dir /var/lib/logeion --shell /bin/false logeion
mkdir -p /var/lib/logeion
# systemd would do the same at the start, for a new volume or for copied data.
[ "$(stat -L -c %U /var/lib/logeion)" = logeion ] || chown -R logeion: /var/lib/logeion/
[ -e /etc/logeion/cluster.secret ] || install -D -m 600 "$here/cluster.secret" /etc/logeion/cluster.secret
chown logeion /etc/logeion/cluster.secret
rm -rf $staged
cp -a /etc/logeion/. $staged
install -m 644 "$settings" $staged/node.toml
put "$here" $staged
if ! check; then
    [ -n "$earlier" ] || rm /etc/logeion/cluster.secret
    fail "node $1 would not work with $settings as the user logeion; the service is left as it was"
fi

# A node of a new cluster gets ready only when most voters run, so it is watched only for a short time.
# A node that is no voter joins a cluster that runs.
seconds=10
grep -q "[\"']$1@" "$settings" || seconds=120
if $running; then
    wait_for_health || fail "the cluster is not healthy; to update this node anyway, first: systemctl stop logeion"
    cp /etc/logeion/node.toml $unit "$work"
    put /etc/logeion "$work"
    seconds=300
fi
echo "starting node $1"
start "$release" "$settings" "$here/logeion.service" "$here"
if ! survives $seconds; then
    journalctl -u logeion -n 20 -o cat --no-pager >&2 || true
    $running || fail "node $1 has ended after its start; see: journalctl -u logeion"
    start "$earlier" "$work/node.toml" "$work/logeion.service" "$work"
    survives 300 || fail "node $1 has ended, also with its earlier release and settings; see: journalctl -u logeion"
    fail "node $1 has ended after its start; it runs again with its earlier release and settings"
fi
if $running; then
    wait_for_health || fail "the cluster is not healthy after the restart; see: journalctl -u logeion"
fi
echo "node $1 is started"
