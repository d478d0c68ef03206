#!/bin/sh
# Boots systemd in the folder $1. Run only by trial.py, as process 1 of new namespaces.
# The host sees this machine's /usr and the folder $2, both read-only. It knows none of this machine's units.
set -eu
[ $$ = 1 ]
mount --bind "$1" "$1"
cd "$1"
mkdir -p usr etc/systemd/system etc/pam.d dev proc sys run tmp var/tmp var/log opt root home old shared
chmod 1777 tmp var/tmp
for name in bin sbin lib lib64; do ln -sfn "usr/$name" $name; done
mount -o bind,ro /usr usr
mount -o bind,ro "$2" shared
mount -t tmpfs none usr/local
mkdir usr/local/bin
# As on a host whose distribution has an older python3.
for file in shared/python/bin/python3.??; do ln -s "/$file" usr/local/bin; done
for name in system system-generators; do mount -t tmpfs none usr/lib/systemd/$name; done
for name in sysinit basic multi-user network-online; do echo '[Unit]' > usr/lib/systemd/system/$name.target; done
if [ ! -e etc/passwd ]; then
    echo 'root:x:0:0::/root:/bin/sh' > etc/passwd
    echo 'root:x:0:' > etc/group
    echo '127.0.0.1 localhost' > etc/hosts
    tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
    printf '[global]\nno-index = true\nfind-links = /shared/wheels\n' > etc/pip.conf
    printf '[Manager]\nDefaultStandardOutput=null\n' > etc/systemd/system.conf
    mkdir etc/systemd/system/service.d
    printf '[Service]\nStandardOutput=append:/var/log/services\n' > etc/systemd/system/service.d/log.conf
fi
mount -t tmpfs -o mode=755 none dev
for name in null zero random urandom; do cp -a /dev/$name dev/; done
mount -t tmpfs -o mode=755 none run
mount -t proc none proc
mount -o bind,ro proc/sys proc/sys
mount -t sysfs -o ro none sys
mount -t cgroup2 none sys/fs/cgroup
pivot_root . old
umount -l /old
exec env -i container=other /usr/bin/setpriv --bounding-set -sys_time,-sys_module,-sys_boot,-sys_rawio \
    /usr/lib/systemd/systemd --unit=multi-user.target
