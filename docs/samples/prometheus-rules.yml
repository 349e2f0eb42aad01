# Prometheus alerts for polity. They cover all roles without configuration.
# Each runbook is a section of the manual, which the Debian package has in /usr/share/polity.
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
          runbook: "docs/operations/troubleshooting.md#a-node-does-not-answer"
      - alert: PolityNoMetrics
        # Without metrics, the alerts below cannot fire.
        expr: absent(polity_has_quorum)
        for: 2m
        annotations:
          summary: "No node reports polity's metrics: all agents are down, or Prometheus does not scrape them"
          runbook: "docs/operations/http.md#metrics"
      - alert: PolityNoQuorum
        expr: polity_has_quorum == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} cannot reach a quorum, so it cannot hold elections or fail over"
          runbook: "docs/operations/troubleshooting.md#no_quorum"
      - alert: PolityVoterSilent
        # A partitioned node can still reach its own voter.
        expr: max by (voter) (polity_voter_up and on (instance) polity_has_quorum == 1) == 0
        for: 5m
        annotations:
          summary: "Voter {{ $labels.voter }} is not responding; run `polity doctor` there"
          runbook: "docs/operations/troubleshooting.md#a-node-does-not-answer"
      - alert: PolityWorkNotDone
        # The delay allows for a failover, or one retry of a job. The alert omits the `kind` label, because a change
        # of kind during an outage would restart the delay.
        expr: max by (role) (polity_problem{level="error"})
        for: 2m
        annotations:
          summary: "polity reports an error for {{ or $labels.role \"the cluster\" }}; run `polity status`"
          runbook: "docs/operations/troubleshooting.md#{{ with printf `polity_problem{level='error',role=%q}` $labels.role | query }}{{ first . | label `kind` }}{{ end }}"
      - alert: PolityWorkAtRisk
        expr: max by (kind, role) (polity_problem{level="warning"})
        for: 10m
        annotations:
          summary: "{{ or $labels.role \"The cluster\" }} has the warning {{ $labels.kind }}; see `polity status`"
          runbook: "docs/operations/troubleshooting.md#{{ $labels.kind }}"
      - alert: PolityDeliveriesWait
        expr: polity_watch_pending > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} cannot deliver changes to its {{ $labels.sink }}"
          runbook: "docs/guides/watching.md#in-polity-agent"
      - alert: PolityLedgerDamaged
        expr: polity_ledger_healthy == 0
        annotations:
          summary: "The ledger of {{ $labels.instance }} is damaged; run `polity doctor` there"
          runbook: "docs/operations/nodes.md#ledgers"
