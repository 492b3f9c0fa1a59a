#!/bin/sh
# Main process of the test containers, named by NAME. It serves its status over HTTP, and reports
# its stop signal to the external server. If PEER is set, the stop handler also reports which
# container responds at that name. If /share is mounted, the handler writes a file there.
set -u
external=http://198.51.100.1

# The instance ID changes whenever the container starts.
mkdir -p /tmp/www/cgi-bin
echo "$NAME" >/tmp/www/index.html
cat >/tmp/www/cgi-bin/status <<STATUS
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
echo name=$NAME instance=$(cat /proc/sys/kernel/random/uuid)
echo memory=\$(cat /sys/fs/cgroup/memory.max) pids=\$(cat /sys/fs/cgroup/pids.max)
echo egress=\$(timeout 20 wget -qO- $external/)
STATUS
chmod 0755 /tmp/www/cgi-bin/status

report() {
    timeout 20 wget -qO /dev/null "$external/$NAME:$1"
}

stop() {
    # The delay shows that the network and the mounts remain available during the grace period.
    sleep 3
    report "signal=$1"
    [ -z "${PEER:-}" ] || report "peer=$(timeout 20 wget -qO- "http://$PEER/")"
    [ ! -d /share ] || { echo "$1" >"/share/$NAME" && sync "/share/$NAME"; }
    exit 0
}
for signal in TERM USR1 USR2; do
    # shellcheck disable=SC2064
    trap "stop $signal" "$signal"
done

httpd -f -h /tmp/www &
wait
