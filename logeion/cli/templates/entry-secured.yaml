  # A mounted file keeps its owner of the host. So root copies the keys into memory, and then drops its privileges.
  user: "0:0"
  cap_add: [CHOWN, DAC_OVERRIDE, KILL, SETGID, SETUID]
  tmpfs: [/run/logeion]
  entrypoint:
    - sh
    - -ec
    - |
      umask 077
      cd /run/logeion
      cp -r /etc/logeion/secrets/. .
      chown -R 9092:9092 .
      exec setpriv --reuid 9092 --regid 9092 --clear-groups --inh-caps -all --no-new-privs logeion "$$@"
    - logeion
