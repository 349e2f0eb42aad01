#!/bin/sh
# Finds the login sessions of a unit. unit_texts.py prepends this file to the scripts that need it.
# shellcheck disable=SC2086
set -f
records=/run/systemd/sessions
claims=/run/polity-sessions

field() {
    sed -n "s/^$1=//p" $record
}

# Prints logind's records of the sessions that belong to a unit. login_sessions.py explains the rules.
sessions_of() {
    mark=polity-$(printf %s $1 | tr '\134' +)
    grep -rlxF DESKTOP=$mark $records | while read -r record; do
        service=$(field SERVICE)
        case $service,$(field TTY) in
            su, | su-l, | runuser, | runuser-l, | sudo, | sudo-i,) echo $record ;;
            ?*,*) test "$service" = "$(systemctl show --value -p PAMName -- $1)" && echo $record ;;
        esac
    done
    grep -rlxF $mark $claims | while read -r claim; do
        record=$records/${claim##*/}
        grep -qxF "$(field MONOTONIC)" $claim && echo $record
    done
}
