#!/bin/sh
# Kills the services and removes the virtual IPs when a supervisor has died. Python would start too slowly.
# unit_texts.py copies this script into ExecStopPost=, so it works while polity's files are being replaced.
#
# Usage: last_resort.sh RUNTIME_FOLDER KILL_GRACE_SECONDS CGROUP_ROOT [ADDRESS...]
#
# Names of units and of their groups have no blanks, and are split into words on purpose.
# find_sessions.sh is prepended to this script.
# shellcheck disable=SC2034,SC2086,SC2154
set -f
folder=$1
kill_grace=$2
cgroup_root=$3
shift 3

# Like cgroup.kill, this spares stop commands, which alone have the variable SERVICE_RESULT.
kill_processes_in() {
    find "$@" -name cgroup.procs -exec cat {} + |
        sed 's,.*,/proc/&/environ,' |
        xargs -r grep -Lz ^SERVICE_RESULT= |
        cut -d/ -f3 |
        while read -r pid; do kill -9 $pid; done
}

kill_groups() {
    # A process may fork while its group is read.
    for _ in 1 2 3; do
        kill_processes_in "$@" 2>/dev/null
    done
}

kill_sessions_of() {
    for record in $(sessions_of $1); do
        scope=$(field SCOPE)
        if test -n "$scope" && ! grep -qz ^SERVICE_RESULT= "/proc/$(field LEADER)/environ"; then
            kill_groups "$cgroup_root/user.slice/user-$(field UID).slice/$scope"
        fi
    done
}

for address in "$@"; do
    ip address flush to $address
done

# After a verified stop, the supervisor has removed its list of units.
test -s $folder/units || exit 0
units=$(cat $folder/units)

# Without a permit the supervisor had begun the stop, so the time for it may be over.
if test -e $folder/permit; then
    rm $folder/permit
    timeout $kill_grace systemctl stop -- $units
fi

# A main process may have moved to any other control group.
systemctl kill --kill-who=main --signal=KILL -- $units 2>/dev/null &
groups=$(systemctl show --value -p ControlGroup -- $units | sed -n "s,^/.,$cgroup_root&,p")
if test -n "$groups"; then
    kill_groups $groups
fi
if test -d $records; then
    for unit in $units; do
        kill_sessions_of $unit 2>/dev/null &
    done
fi
wait
systemctl stop --no-block --job-mode=ignore-dependencies -- $units
