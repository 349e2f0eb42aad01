# Prometheus alerts for polity. They cover all roles without configuration.
# Each runbook is a section of the manual, which the Debian package has in /usr/share/polity.
# prometheus.yml needs this to read the metrics of the agents:
#
#   scrape_configs:
#     - job_name: polity
#       static_configs:
#         - targets: ["db1:7380", "db2:7380", "db3:7380"]
#           labels: {cluster: shop}
#
# Each scrape of /metrics asks every node. Above 50 nodes, list only three there, and add the others to the same job:
#
#         - targets: ["web4:7380", "web5:7380"]
#           labels: {cluster: shop, __metrics_path__: /node-metrics}
#
# Give each cluster its own label, or a job whose name starts with "polity". The alerts keep all labels of the targets
# except `instance`. If other labels differ between the nodes of one cluster, add them to each `without` below.
groups:
  - name: polity
    rules:
      - alert: PolityAgentDown
        expr: up{job=~"polity.*"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} does not answer; run `polity doctor` there"
          runbook: "docs/operations/troubleshooting.md#a-node-does-not-answer"
      - alert: PolityNoMetrics
        # Without metrics, the alerts below cannot fire. The last line covers a missing scrape configuration.
        expr: |
          group without (instance) (up{job=~"polity.*"}) unless group without (instance) (polity_has_quorum)
          or (absent(polity_has_quorum) and absent(up{job=~"polity.*"}))
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "No node reports the cluster's metrics: the agents that serve /metrics are down, or Prometheus does not scrape them"
          runbook: "docs/operations/http.md#metrics"
      - alert: PolityNoQuorum
        expr: polity_has_quorum == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot reach a quorum, so it cannot hold elections or fail over"
          runbook: "docs/operations/troubleshooting.md#no_quorum"
      - alert: PolityVoterSilent
        # A partitioned node can still reach its own voter.
        expr: max without (instance) (polity_voter_up and ignoring (voter) polity_has_quorum == 1) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Voter {{ $labels.voter }} is not responding; run `polity doctor` there"
          runbook: "docs/operations/troubleshooting.md#a-node-does-not-answer"
      - alert: PolityWorkNotDone
        # The delay allows for a failover, or one retry of a job. The alert omits the `kind` label, because a change
        # of kind during an outage would restart the delay.
        expr: max without (instance, kind, level) (polity_problem{level="error"})
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "polity reports an error for {{ or $labels.role \"the cluster\" }}; run `polity status`"
          runbook: "docs/operations/troubleshooting.md#{{ $same := printf `role=%q` $labels.role }}{{ range $name, $value := $labels }}{{ $same = printf `%s,%s=%q` $same $name $value }}{{ end }}{{ with printf `polity_problem{level='error',%s}` $same | query }}{{ first . | label `kind` }}{{ end }}"
      - alert: PolityWorkAtRisk
        expr: max without (instance, level) (polity_problem{level="warning"})
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.role \"The cluster\" }} has the warning {{ $labels.kind }}; see `polity status`"
          runbook: "docs/operations/troubleshooting.md#{{ $labels.kind }}"
      - alert: PolityDeliveriesWait
        expr: polity_watch_pending > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot deliver changes to its {{ $labels.sink }}"
          runbook: "docs/guides/watching.md#in-polity-agent"
      - alert: PolityLedgerDamaged
        expr: polity_ledger_healthy == 0
        labels:
          severity: critical
        annotations:
          summary: "The ledger of {{ $labels.instance }} is damaged; run `polity doctor` there"
          runbook: "docs/operations/nodes.md#ledgers"
