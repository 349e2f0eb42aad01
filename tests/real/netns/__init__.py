"""Real Serf agents in network namespaces, with cuts, losses, killed and paused processes.

| module | |
| --- | --- |
| `namespace` | network namespaces that vanish with their processes |
| `faults` | cuts and losses as rules of the packet filter |
| `cluster` | a cluster with a namespace for each node |
| `record` | the history of all commands and their answers, for the judge |
| `recorded_cluster` | a cluster with such a record |
| `halting_command` | a command that pauses itself between two messages |
| `storm` | random commands and random faults |
| `worker`, `supervised_runs`, `slot_jobs`, `runs_storm` | the same for commands under `polity run` |
| `outages` | a service with a short lease, whose machine loses power or its network |
"""
