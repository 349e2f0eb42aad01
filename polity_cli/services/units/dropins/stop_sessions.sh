#!/bin/sh
# Stops the workers that a service has left in login sessions. As its ExecStopPost=, this delays
# `systemctl stop` and the start half of a restart until they are gone.
#
# Usage: stop_sessions.sh UNIT PERMIT_FILE CGROUP_ROOT GRACE_SECONDS
#
# find_sessions.sh is prepended to this script.
# shellcheck disable=SC2034,SC2046,SC2086
PATH=/usr/bin:/bin
unit=$1
cgroup_root=$3

workers() {
    for record in $(sessions_of $unit); do
        scope=$(field SCOPE)
        if test -n "$scope"; then
            find "$cgroup_root/user.slice/user-$(field UID).slice/$scope" -name cgroup.procs -exec cat {} +
        fi
    done 2>/dev/null | grep -vx 0
}

# When the service leaves the node, the supervisor stops the workers and records any kill in the role's log.
test -e "$2" || exit 0
test -n "$(workers)" || exit 0
test "$(systemctl is-system-running)" != stopping || exit 0

kill -TERM $(workers) 2>/dev/null
for _ in $(seq $(($4 * 5))); do
    test -n "$(workers)" || exit 0
    sleep 0.2
done
echo "polity: killing the workers of $unit that did not stop within $4 s"
for _ in 1 2 3 4 5; do
    kill -KILL $(workers) 2>/dev/null
    sleep 0.1
    test -n "$(workers)" || exit 0
done
