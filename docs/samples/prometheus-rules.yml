# Alerts on polity for Prometheus. They need no names of roles.
# prometheus.yml needs this to read the metrics of the agents:
#
#   scrape_configs:
#     - job_name: polity
#       static_configs:
#         - targets: ["db1:7380", "db2:7380", "db3:7380"]
groups:
  - name: polity
    rules:
      - alert: PolityAgentDown
        expr: up{job="polity"} == 0
        for: 5m
        annotations:
          summary: "The agent at {{ $labels.instance }} does not answer; see `systemctl status polity` there"
      - alert: PolityNoMetrics
        # Without metrics, the alerts below cannot fire.
        expr: absent(polity_has_quorum)
        for: 2m
        annotations:
          summary: "No node reports polity's metrics: all agents are down, or Prometheus does not scrape them"
      - alert: PolityNoQuorum
        expr: polity_has_quorum == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} reaches no quorum: its roles cannot change hands"
      - alert: PolityVoterSilent
        # A node that is cut off still reaches its own voter.
        expr: max by (voter) (polity_voter_up and on (instance) polity_has_quorum == 1) == 0
        for: 5m
        annotations:
          summary: "The voter of {{ $labels.voter }} does not answer; run `polity doctor` there"
      - alert: PolityWorkNotDone
        # The delay leaves time for a take-over, and for one retry of a job.
        expr: max by (role) (polity_problem{level="error"})
        for: 2m
        annotations:
          summary: "The work of {{ $labels.role }} is not being done; see `polity status`"
      - alert: PolityWorkAtRisk
        expr: max by (kind, role) (polity_problem{level="warning"})
        for: 10m
        annotations:
          summary: "{{ or $labels.role \"The cluster\" }} has the warning {{ $labels.kind }}; see `polity status`"
      - alert: PolityDeliveriesWait
        expr: polity_watch_pending > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} cannot deliver changes to its {{ $labels.sink }}"
      - alert: PolityLedgerDamaged
        expr: polity_ledger_healthy == 0
        annotations:
          summary: "The ledger of {{ $labels.instance }} is damaged; run `polity doctor` there"
