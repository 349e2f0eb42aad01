"""A random operator, who types commands and causes outages on hosts with systemd.

| file | job |
| --- | --- |
| `view` | what is seen of the hosts, and what `polity status` says |
| `steps` | actions, steps and their results |
| `draws` | chooses the next step |
| `procedures` | chooses the steps of a rename, a rescue and the like |
| `data_procedures` | chooses the steps of a long job, a cold backup, a restore and a full disk |
| `failing_changes` | chooses the steps of an adoption or a change that fails |
| `healing` | chooses the steps that bring all work back |
| `stage` | sets the hosts up, and carries actions out |
| `units`, `workload` | the servers and jobs, which write continuously |
| `observer` | reads processes, mounts, addresses and files from outside |
| `status_server` | runs `polity status` on a host, cheaply |
| `promises` | what exit code 0 of each command means |
| `contracts` | what each action may stop and may change |
| `judges` | compares all that |
| `writes` | checks where and when each write landed |
| `trial` | the order: act, wait, judge |
| `rejoining` | a trial of its own: outages of the majority, while Serf forgets its members |
"""
