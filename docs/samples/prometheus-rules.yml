# Alerts on polity for Prometheus. What to change: the names of roles, in the last three alerts.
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
      - alert: PolityNoVoterMayFail
        expr: max(polity_voters_may_fail) == 0
        for: 5m
        annotations:
          summary: "If one more voter fails, no role can change hands"
      - alert: PolityHolderGone
        expr: max by (role, holder) (polity_role_holder_gone) == 1
        for: 2m
        annotations:
          summary: "{{ $labels.holder }} holds {{ $labels.role }}, and is gone"
      - alert: PolityRoleIdle
        expr: max by (role, holder) (polity_role_idle) == 1
        for: 1m
        annotations:
          summary: "{{ $labels.holder }} holds {{ $labels.role }}, but no run works there; see `polity doctor`"
      - alert: PolitySlotFailed
        expr: max by (role, outcome) (polity_slot_begun_timestamp_seconds{outcome=~"failed|cut_off"}) > 0
        annotations:
          summary: "The latest run of {{ $labels.role }} ended badly; see `polity slots`"
      - alert: PolityDeliveriesWait
        expr: polity_watch_pending > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} cannot deliver changes to its {{ $labels.sink }}"
      - alert: PolityLedgerDamaged
        expr: polity_ledger_healthy == 0
        annotations:
          summary: "The ledger of {{ $labels.instance }} is damaged; run `polity doctor` there"
      - alert: PolityRoleVacant
        # A role with slots is vacant between its runs. After role!~, name your other roles that may be vacant:
        # locks, and jobs without slots. `polity forget` removes a role that is no longer used.
        expr: >-
          max by (role) (polity_role_term{holder="", role!~"backup|deploy"})
          unless on (role) polity_slot_begun_timestamp_seconds
        for: 5m
        annotations:
          summary: "No node holds {{ $labels.role }}; see `polity log`"
      - alert: BackupIsLate
        expr: time() - max(polity_slot_begun_timestamp_seconds{role="backup"}) > 25 * 3600
        annotations:
          summary: "No backup has begun for 25 hours"
      - alert: BackupNeverBegan
        # A job has no metric before its first slot. A restart of Prometheus may start the 25 hours again.
        expr: absent(polity_slot_begun_timestamp_seconds{role="backup"})
        for: 25h
        annotations:
          summary: "No backup is known to have begun; check its cron line, and see `polity slots backup`"
